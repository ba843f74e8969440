//! Delivery of small compressed records to a backend that is far away.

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

/// Records the size of each request.
struct SizeRecorder {
    latency: Duration,
    requests: Mutex<Vec<(u64, u64)>>,
}

impl Destination for SizeRecorder {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            tokio::time::sleep(self.latency).await;
            let size = (request.items, request.frame.plain_length);
            self.requests.lock().push(size);
            DeliveryVerdict::Delivered
        })
    }
}

#[test]
fn unordered_backlog_is_merged_only_if_latency_limits_it() {
    const RECORDS: u64 = 400;
    const BYTES_MAX: u64 = 20_000;
    for (milliseconds, expected) in [(0, RECORDS..=RECORDS), (100, 10..=40)] {
        clock::run(async {
            let backend = Arc::new(SizeRecorder {
                latency: Duration::from_millis(milliseconds),
                requests: Mutex::default(),
            });
            let mut settings = settings();
            settings.codec = Codec::Gzip;
            settings.queue = Some(QueueSettings {
                merge_bytes_max: BYTES_MAX,
                ..QueueSettings::default()
            });
            let mut rig = DeliveryFixture::new(&Arc::default(), settings.clone());
            rig.sender = Arc::new(QueueSender::new(rig.ctx.clone(), settings, backend.clone()));

            let wal = rig.services.wal().clone();
            let name = "otelcol.exporter.otlp.x/logs/";
            let queue = wal.queue(name, wal::QueueLimits::default()).unwrap();
            let plain = logs(1..=20);
            let frame = OtlpFrame {
                codec: Codec::Gzip,
                bytes: Codec::Gzip.compress(&plain),
                plain_length: plain.len() as u64,
            };
            let (metadata, context) = (RequestMetadata::default(), BatchContext::default());
            let appends = (0..RECORDS).map(|_| wal::Append {
                queues: (&queue).into(),
                record: record::encode(&frame, 20, &metadata, &context),
            });
            wal.commit(appends.collect::<Vec<_>>()).await.unwrap();

            clock::wait_for(&wal);
            rig.run();
            while queue.pending_records() > 0 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            rig.end().await;

            let requests = backend.requests.lock();
            assert!(expected.contains(&(requests.len() as u64)), "{requests:?}");
            assert!(requests.iter().all(|(_, bytes)| *bytes <= BYTES_MAX));
            let items: u64 = requests.iter().map(|(items, _)| items).sum();
            assert_eq!(items, 20 * RECORDS);
        });
    }
}

/// Records the number of distinct resources in each request.
struct ResourceCounter {
    may_be_loki: bool,
    requests: Mutex<Vec<usize>>,
}

impl Destination for ResourceCounter {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let body = request.frame.plain().unwrap();
            let resources = protos::resources(&body).map(|resource| resource.identity());
            let resources: std::collections::HashSet<&[u8]> = resources.collect();
            self.requests.lock().push(resources.len());
            DeliveryVerdict::Delivered
        })
    }

    fn may_be_loki(&self) -> bool {
        self.may_be_loki
    }
}

fn line_of_resource(resource: u32, codec: Codec) -> wal::Record {
    // Old resources would not share a request.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let mut message = ExportLogsServiceRequest::decode(logs([now])).unwrap();
    let own = message.resource_logs[0].resource.get_or_insert_default();
    own.dropped_attributes_count = resource;
    let plain = Bytes::from(message.encode_to_vec());
    let frame = OtlpFrame {
        codec,
        bytes: codec.compress(&plain),
        plain_length: plain.len() as u64,
    };
    let (metadata, context) = (RequestMetadata::default(), BatchContext::default());
    record::encode(&frame, 1, &metadata, &context)
}

#[test]
fn backlog_of_logs_merges_resources_only_if_no_error_can_be_hidden() {
    let batching = Some(MergeSettings {
        items: 100,
        items_max: 0,
        wait_milliseconds: 200,
    });
    for (codec, may_be_loki, accepts_out_of_order, merging, expected) in [
        (Codec::Gzip, true, false, None, 1),
        (Codec::Identity, true, false, None, 1),
        (Codec::Gzip, false, false, None, 4),
        (Codec::Gzip, true, true, None, 4),
        (Codec::Gzip, true, false, batching, 4),
    ] {
        clock::run(async {
            let backend = Arc::new(ResourceCounter {
                may_be_loki,
                requests: Mutex::default(),
            });
            let mut settings = settings();
            settings.codec = Codec::Gzip;
            settings.queue = Some(QueueSettings {
                merging,
                accepts_out_of_order,
                ..QueueSettings::default()
            });
            let mut rig = DeliveryFixture::new(&Arc::default(), settings.clone());
            rig.sender = Arc::new(QueueSender::new(rig.ctx.clone(), settings, backend.clone()));

            let wal = rig.services.wal().clone();
            let name = "otelcol.exporter.otlp.x/logs/";
            let queue = wal.queue(name, wal::QueueLimits::default()).unwrap();
            let appends = (0..400).map(|number| wal::Append {
                queues: (&queue).into(),
                record: line_of_resource(number % 4, codec),
            });
            wal.commit(appends.collect::<Vec<_>>()).await.unwrap();

            clock::wait_for(&wal);
            rig.run();
            while queue.pending_records() > 0 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            rig.end().await;

            let requests = backend.requests.lock();
            assert_eq!(requests.iter().max(), Some(&expected), "{requests:?}");
            assert!(requests.len() <= 40, "{requests:?}");
        });
    }
}
