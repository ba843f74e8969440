//! Fixed scenarios on the simulated gateway, one for each guarantee of the send path.

use super::*;

const METRICS: [Protocol; 2] = [Protocol::RemoteWrite, Protocol::OtlpMetrics];

const MIMIR: Behaviour = Behaviour {
    rolls_back: false,
    on_poison: Failure::Status(500),
    lost_responses: 0.0,
    latency: Duration::from_millis(40),
};

/// A gateway with one destination, which sends each batch as a request unless it `merges`.
fn start(protocol: Protocol, behaviour: Behaviour, merges: bool) -> (Gateway, Arc<ModelBackend>) {
    let backend = Arc::new(ModelBackend::new(protocol, behaviour, 0));
    let mut settings = settings();
    settings.retry.initial = Duration::from_millis(500);
    settings.queue = Some(QueueSettings {
        merging: (!merges).then_some(Merging::NONE),
        ..QueueSettings::default()
    });
    (
        Gateway::start(protocol, vec![(backend.clone(), settings)], None),
        backend,
    )
}

async fn drain(gateway: &Gateway) {
    let is_drained = gateway
        .wait(5 * MINUTE, |gateway| gateway.totals(0).queued == 0)
        .await;
    assert!(is_drained, "{:?} {:?}", gateway.protocol, gateway.totals(0));
}

fn is_unhealthy(gateway: &Gateway, message: &str) -> bool {
    format!("{:?}", gateway.pauses).contains(message)
}

#[tokio::test(start_paused = true)]
async fn metric_backlog_is_stored_in_order() {
    let _clock = steady(20);
    for protocol in METRICS {
        for failure in [Failure::ConnectionRefused, Failure::Status(503)] {
            let (mut gateway, backend) = start(protocol, MIMIR, false);
            backend.state().outage = Some(failure);
            for _ in 0..40 {
                gateway.submit(0, 0..100, |_| false).await;
            }
            sleep(MINUTE).await;
            backend.state().outage = None;
            drain(&gateway).await;
            assert_eq!(gateway.missing(0).len(), 0, "{protocol:?} {failure:?}");
            assert_eq!(gateway.totals(0).delivered, 4000);
            gateway.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn poison_requests_block_nothing_else() {
    let _clock = steady(20);
    for protocol in Protocol::ALL {
        for (number, on_poison) in AMBIGUOUS.into_iter().enumerate() {
            let behaviour = Behaviour { on_poison, ..MIMIR };
            let (mut gateway, _) = start(protocol, behaviour, number % 2 == 0);
            for _ in 0..12 {
                gateway.submit(0, [9], |_| true).await;
            }
            for batch in 0..12 {
                gateway.submit(0, 0..5, |series| series == batch).await;
            }
            let context = format!("{protocol:?} {on_poison:?}");
            let has_all = gateway
                .wait(2 * MINUTE, |gateway| gateway.missing(0).is_empty())
                .await;
            assert!(
                has_all,
                "{context}: {:?} {:?}",
                gateway.missing(0),
                gateway.totals(0)
            );
            // Poison becomes a dead letter only while the backend accepts other data.
            for _ in 0..30 {
                gateway.submit(0, 0..5, |_| false).await;
                sleep(Duration::from_secs(1)).await;
            }
            drain(&gateway).await;
            assert_eq!(gateway.dead_letters(0).await.len(), 17, "{context}");
            gateway.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn poison_sample_does_not_block_its_own_series() {
    let _clock = steady(20);
    let (mut gateway, _) = start(Protocol::RemoteWrite, MIMIR, false);
    for batch in 0..10 {
        gateway.submit(0, [0], |_| batch == 0).await;
    }
    drain(&gateway).await;
    assert_eq!(gateway.missing(0).len(), 0);
    assert_eq!(gateway.dead_letters(0).await, [0].into());
    gateway.stop().await;
}

#[tokio::test(start_paused = true)]
async fn backend_that_rejects_everything_pauses_the_queue() {
    let _clock = steady(20);
    let (mut gateway, backend) = start(Protocol::OtlpTraces, MIMIR, true);
    backend.state().outage = Some(Failure::Status(400));
    for _ in 0..4 {
        gateway.submit(0, 0..500, |_| false).await;
    }
    sleep(2 * MINUTE).await;
    assert!(
        is_unhealthy(&gateway, "rejects all data"),
        "{:?}",
        gateway.pauses
    );
    assert!(
        backend.state().requests < 600,
        "{}",
        backend.state().requests
    );
    backend.state().outage = None;
    drain(&gateway).await;
    assert_eq!(gateway.totals(0).delivered, 2000);
    assert!(!is_unhealthy(&gateway, "rejects"));
    gateway.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stalled_queue_is_unhealthy_until_it_delivers() {
    let _clock = steady(500);
    let (mut gateway, backend) = start(Protocol::Loki, MIMIR, true);
    backend.state().outage = Some(Failure::ConnectionRefused);
    gateway.submit(0, [0], |_| false).await;
    let is_stalled = |gateway: &Gateway| is_unhealthy(gateway, "has delivered nothing");
    assert!(!gateway.wait(4 * MINUTE, is_stalled).await);
    assert!(gateway.wait(2 * MINUTE, is_stalled).await);
    backend.state().outage = None;
    assert!(
        gateway
            .wait(2 * MINUTE, |gateway| !is_stalled(gateway))
            .await
    );
    gateway.stop().await;
}

#[tokio::test(start_paused = true)]
async fn overtaken_backlog_becomes_dead_letters_and_is_not_counted_as_delivered() {
    let _clock = steady(20);
    for (protocol, rolls_back) in METRICS
        .into_iter()
        .flat_map(|one| [(one, false), (one, true)])
    {
        let (mut gateway, backend) = start(
            protocol,
            Behaviour {
                rolls_back,
                ..MIMIR
            },
            true,
        );
        backend.state().outage = Some(Failure::ConnectionRefused);
        for batch in 0..6 {
            gateway.submit(0, 0..4, |_| false).await;
            if batch == 2 {
                gateway.overtake(0, 0, 4);
            }
        }
        assert!(gateway.wait(MINUTE, |_| backend.state().requests > 2).await);
        gateway.restart(false).await;
        backend.state().outage = None;
        drain(&gateway).await;
        let (totals, context) = (gateway.totals(0), format!("{protocol:?} {rolls_back}"));
        assert_eq!(gateway.missing(0), (0..12).collect(), "{context}");
        assert!(
            gateway
                .dead_letters(0)
                .await
                .is_superset(&gateway.missing(0)),
            "{context}"
        );
        assert!(
            totals.delivered <= 12 && totals.dropped_for("replayed") == 0,
            "{context} {totals:?}"
        );
        gateway.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn drain_cancels_backoff_and_batch_wait() {
    let _clock = steady(20);
    for is_down in [true, false] {
        let backend = Arc::new(ModelBackend::new(Protocol::Loki, MIMIR, 0));
        backend.state().outage = is_down.then_some(Failure::ConnectionRefused);
        let mut settings = settings();
        (settings.retry.initial, settings.retry.max) = (60 * MINUTE, 60 * MINUTE);
        settings.queue.as_mut().unwrap().merging = Some(Merging {
            items: 100,
            items_max: 0,
            wait_milliseconds: if is_down { 0 } else { 3_600_000 },
        });
        let mut gateway = Gateway::start(Protocol::Loki, vec![(backend.clone(), settings)], None);
        gateway.submit(0, [0], |_| false).await;
        sleep(MINUTE / 2).await;
        backend.state().outage = None;
        assert_eq!(gateway.totals(0).queued, 1);
        gateway.services.shutdown().begin_drain();
        drain(&gateway).await;
        gateway.stop().await;
    }
}
