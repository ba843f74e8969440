//! Tests of shutdowns and reloads.

use super::*;

/// Starts the drain, and waits until it would end.
pub(super) async fn drain(fixture: &Fixture) {
    let shutdown = fixture.services.shutdown();
    shutdown.begin_drain();
    for _ in 0..5000 {
        let queue = fixture.queue().unwrap();
        if queue.items == 0 || shutdown.is_retained(&queue) {
            return;
        }
        // With steps of a second, a tick would always restart the wait for quiet input.
        tokio::time::advance(Duration::from_millis(200)).await;
        yield_now().await;
        std::thread::sleep(Duration::from_millis(2));
    }
    panic!("timed out waiting until the drain ends");
}

#[tokio::test(start_paused = true)]
async fn shutdown_forwards_sampled_traces_and_keeps_the_others_undecided() {
    // With the small limit, the last request is still unread at the end of the drain.
    for limit in ["", "num_traces = 2"] {
        let directory = tempfile::tempdir().unwrap();
        let blocks = format!("decision_wait = \"1h\"\n{limit}\n{ERRORS}");
        let fixture = Fixture::new(&directory, &blocks);
        fixture.send(&[-1, 2]).await;
        drain(&fixture).await;
        assert_eq!(fixture.forwarded(), [(1, 1)]);

        // Upstream components flush during the drain.
        for traces in [&[3, 4], &[2, 3]] {
            fixture.send(traces).await;
            drain(&fixture).await;
        }
        assert!(fixture.queue().unwrap().dropped.is_empty());
        fixture.end(true).await;

        let fixture = Fixture::new(&directory, ERRORS);
        fixture.send(&[1, -2, -4]).await;
        advance_until("all are decided", || fixture.queue().unwrap().items == 0).await;
        assert_eq!(fixture.forwarded(), [(1, 1), (2, 3), (4, 2)], "{limit}");
        fixture.end(true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn error_that_arrives_during_the_drain_samples_its_trace() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &format!("decision_wait = \"1h\"\n{ERRORS}"));
    for traces in [&[1, 2], &[-1, 2]] {
        fixture.send(traces).await;
        drain(&fixture).await;
    }
    assert_eq!((fixture.forwarded(), fixture.open()), (vec![(1, 2)], 1));
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn removed_sampler_decides_all_traces_at_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &format!("decision_wait = \"1h\"\n{ERRORS}"));
    fixture.send(&[-1, 2]).await;
    fixture.services.configured().replace(&"".into(), [].into());
    drain(&fixture).await;

    assert_eq!(fixture.forwarded(), [(1, 1)]);
    assert_eq!(fixture.queue().unwrap().dropped["not_sampled"], 1);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn reload_during_a_blocked_round_repeats_no_spans() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, ERRORS);
    fixture.send(&[-1]).await;
    // Other metadata puts these spans into a batch of their own.
    let context = BatchContext {
        metadata: RequestMetadata::new([(":batch".to_owned(), "2".to_owned())]),
        ..BatchContext::default()
    };
    fixture
        .submit_with(&*fixture.component, context, &[1, -2])
        .await;
    fixture.send(&[-3, 2]).await;
    wait_until("all are read", || fixture.open() == 3).await;
    *fixture.output.refusal.lock() = Some((3, Refusal::unavailable("queue_full", "full")));
    advance_until("one batch is forwarded", || {
        fixture.forwarded() == [(1, 1), (2, 1)]
    })
    .await;

    let fixture = fixture.reload(ERRORS).await;
    advance_until("all are forwarded", || fixture.queue().unwrap().items == 0).await;
    assert_eq!(fixture.forwarded(), [(1, 1), (2, 1), (3, 1)]);
    fixture.end(true).await;
}
