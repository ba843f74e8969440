use std::{pin::pin, time::SystemTime};

use bytes::Bytes;
use tokio::time::sleep;

use super::*;
use crate::batch::RequestMetadata;

const CORTEN: Option<ReceiverFeatures> = Some(ReceiverFeatures { zstd: true });

fn test_uplink(negotiate: bool, codec: Codec) -> Uplink {
    let settings = UplinkSettings {
        negotiate,
        ..UplinkSettings::default()
    };
    Uplink::new(settings, codec, Duration::from_secs(5))
}

fn export_request(signal: Signal, tenant: &str) -> ExportRequest {
    ExportRequest {
        signal,
        frame: OtlpFrame {
            codec: Codec::Identity,
            bytes: Bytes::from_static(b"body"),
            plain_length: 4,
        },
        preceding: Vec::new(),
        items: 1,
        tenant: Tenant::new(tenant).unwrap(),
        metadata: RequestMetadata::default(),
        accepted_at: SystemTime::now(),
        again: false,
        attempt: 0,
    }
}

/// Sends a request that gets this response, and returns its codec and verdict.
async fn exchange_request(
    uplink: &Uplink,
    verdict: DeliveryVerdict,
    features: Option<ReceiverFeatures>,
) -> (Codec, DeliveryVerdict) {
    let mut request = export_request(Signal::Logs, "a");
    let encoding = uplink.prepare(&mut request, &mut HeaderMap::new()).await;
    let response = pin!(async { UplinkResponse { verdict, features } });
    (
        request.frame.codec,
        uplink.send(&request, encoding, response).await.unwrap(),
    )
}

#[tokio::test]
async fn zstd_replaces_only_gzip_to_a_corten() {
    for (negotiate, codec, features, expected) in [
        (true, Codec::Gzip, CORTEN, Codec::Zstd),
        (true, Codec::Gzip, None, Codec::Identity),
        (false, Codec::Gzip, CORTEN, Codec::Identity),
        (true, Codec::Identity, CORTEN, Codec::Identity),
    ] {
        let uplink = test_uplink(negotiate, codec);
        exchange_request(&uplink, DeliveryVerdict::Delivered, features).await;
        let (sent, _) = exchange_request(&uplink, DeliveryVerdict::Delivered, features).await;
        assert_eq!(sent, expected);
        assert_eq!(uplink.may_be_corten(), negotiate && features.is_some());
    }
}

#[tokio::test]
async fn rejection_of_negotiated_zstd_is_retried_with_gzip() {
    let uplink = test_uplink(true, Codec::Gzip);
    let rejection = || DeliveryVerdict::rejected("invalid", "400");
    exchange_request(&uplink, DeliveryVerdict::Delivered, CORTEN).await;
    assert_eq!(
        exchange_request(&uplink, rejection(), CORTEN).await,
        (Codec::Zstd, rejection())
    );
    let (_, verdict) = exchange_request(&uplink, rejection(), None).await;
    assert!(
        matches!(verdict, DeliveryVerdict::Retry { .. }),
        "{verdict:?}"
    );
    assert_eq!(
        exchange_request(&uplink, rejection(), None).await,
        (Codec::Gzip, rejection())
    );
}

#[tokio::test(start_paused = true)]
async fn timeout_counts_from_the_last_progress_only_for_a_corten() {
    for (features, progress_seconds, expected) in [
        (CORTEN, 0, 5),
        (CORTEN, 20, 25),
        (CORTEN, 999, 120),
        (None, 20, 5),
    ] {
        let uplink = test_uplink(true, Codec::Gzip);
        exchange_request(&uplink, DeliveryVerdict::Delivered, features).await;
        let start = Instant::now();
        let upload = pin!(async {
            for _ in 0..progress_seconds {
                sleep(Duration::from_secs(1)).await;
                uplink.progress.record();
            }
            std::future::pending::<UplinkResponse>().await
        });
        assert_eq!(
            uplink
                .send(
                    &export_request(Signal::Logs, "a"),
                    UplinkEncoding::Configured,
                    upload
                )
                .await,
            None
        );
        assert_eq!(start.elapsed().as_secs(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn permits_follow_the_bandwidth_limit_and_priority_tenants() {
    let settings = UplinkSettings {
        bytes_per_second: NonZeroU64::new(1000),
        priority_tenants: vec![Tenant::new("alerts").unwrap()],
        ..UplinkSettings::default()
    };
    for (settings, expected) in [(settings, [0, 4, 2]), (UplinkSettings::default(), [0; 3])] {
        let uplink = &Uplink::new(settings, Codec::Snappy, Duration::from_secs(1));
        let start = Instant::now();
        let requests = ["a", "a", "alerts"].map(|tenant| async move {
            let permit = uplink
                .acquire(&export_request(Signal::Logs, tenant), 2000)
                .await;
            permit.finish(&DeliveryVerdict::Delivered);
            start.elapsed().as_secs()
        });
        assert_eq!(futures::future::join_all(requests).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn fast_link_gets_columnar_bodies_up_to_a_rate() {
    let uplink = test_uplink(true, Codec::Gzip);
    uplink.scheduler.start(1 << 20).completed(8 << 20);
    let columnar_bodies = || {
        (0..100)
            .filter_map(|_| uplink.columnar_level(1_250_000, true))
            .count()
    };
    assert_eq!(columnar_bodies(), 8);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(columnar_bodies(), 4);
}

#[tokio::test(start_paused = true)]
async fn medium_link_gets_columnar_bodies_while_the_cpu_keeps_up() {
    let uplink = test_uplink(true, Codec::Gzip);
    let turn = uplink.scheduler.start(1 << 20);
    sleep(Duration::from_secs(1)).await;
    turn.completed(8 << 20);
    let levels = [false, false, true].map(|is_idle| uplink.columnar_level(20 << 20, is_idle));
    assert_eq!(levels, [Some(MEDIUM_LEVEL), None, Some(MEDIUM_LEVEL)]);
}

#[test]
fn priority_tenants_precede_signals() {
    let mut uplink = test_uplink(true, Codec::Gzip);
    uplink.settings.priority_tenants = vec![Tenant::new("alerts").unwrap()];
    let order = [
        (Signal::Logs, "alerts"),
        (Signal::Metrics, "a"),
        (Signal::Traces, "a"),
        (Signal::Logs, "a"),
    ];
    let ranks = order.map(|(signal, tenant)| uplink.rank(signal, &Tenant::new(tenant).unwrap()));
    assert!(ranks.is_sorted_by(|one, next| one < next), "{ranks:?}");
}
