//! Ordered delivery to a backend that is far away.

use protos::otlp::{
    ExportMetricsServiceRequest,
    metrics::v1::{Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric::Data},
};

use super::*;
use crate::{
    batch::{OtlpFrame, RequestMetadata},
    delivery::record,
};

/// Records the timestamps in each request.
#[derive(Default)]
struct DistantBackend(Mutex<Vec<Vec<u64>>>);

impl Destination for DistantBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let plain = Codec::Gzip
                .decompress(&request.frame.bytes, 1 << 20)
                .unwrap();
            let message = ExportMetricsServiceRequest::decode(plain).unwrap();
            let scopes = message
                .resource_metrics
                .into_iter()
                .flat_map(|resource| resource.scope_metrics);
            let points =
                scopes
                    .flat_map(|scope| scope.metrics)
                    .flat_map(|metric| match metric.data {
                        Some(Data::Gauge(gauge)) => gauge.data_points,
                        other => panic!("{other:?}"),
                    });
            self.0
                .lock()
                .push(points.map(|point| point.time_unix_nano).collect());
            DeliveryVerdict::Delivered
        })
    }
}

fn compressed_point(time_unix_nano: u64) -> wal::Record {
    let data_points = vec![NumberDataPoint {
        time_unix_nano,
        ..NumberDataPoint::default()
    }];
    let metrics = vec![Metric {
        name: "up".into(),
        data: Some(Data::Gauge(Gauge { data_points })),
        ..Metric::default()
    }];
    let scope_metrics = vec![ScopeMetrics {
        metrics,
        ..ScopeMetrics::default()
    }];
    let resource_metrics = vec![ResourceMetrics {
        scope_metrics,
        ..ResourceMetrics::default()
    }];

    let plain = Bytes::from(ExportMetricsServiceRequest { resource_metrics }.encode_to_vec());
    let frame = OtlpFrame {
        codec: Codec::Gzip,
        bytes: Codec::Gzip.compress(&plain),
        plain_length: plain.len() as u64,
    };
    record::encode(
        &frame,
        1,
        &RequestMetadata::default(),
        &BatchContext::default(),
    )
}

#[test]
fn backlog_of_compressed_samples_is_merged_in_order() {
    clock::run(async {
        let backend = Arc::new(DistantBackend::default());
        let settings = DeliverySettings {
            codec: Codec::Gzip,
            ..settings()
        };
        let mut rig = DeliveryFixture::new(&Arc::default(), settings.clone());
        rig.sender = Arc::new(QueueSender::new(rig.ctx.clone(), settings, backend.clone()));

        let wal = rig.services.wal().clone();
        let queue = wal
            .queue(
                "otelcol.exporter.otlp.x/metrics/",
                wal::QueueLimits::default(),
            )
            .unwrap();
        let times: Vec<u64> = (1..=200).map(|second| second * 1_000_000_000).collect();
        let appends = times.iter().map(|time| wal::Append {
            queues: (&queue).into(),
            record: compressed_point(*time),
        });
        wal.commit(appends.collect::<Vec<_>>()).await.unwrap();

        clock::wait_for(&wal);
        rig.run();
        while queue.pending_records() > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        rig.end().await;

        let requests = backend.0.lock();
        assert_eq!(requests.concat(), times);
        assert!(requests.len() <= 5, "{} requests", requests.len());
    });
}
