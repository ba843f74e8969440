//! Only the streams that were an hour old when they were accepted get requests of their own.

use std::time::{SystemTime, UNIX_EPOCH};

use protos::loki;

use super::{outage::until, *};
use crate::{
    batch::{OtlpFrame, RequestMetadata},
    delivery::{PayloadFamily, PayloadFormat, QueueName, record},
};

const MINUTE: Duration = Duration::from_secs(60);

/// The number of lines in each stream, so that the size of a request identifies its streams.
const RECENT_STREAMS: [u32; 2] = [1, 4];
const LATE_STREAMS: [u32; 2] = [2, 8];

/// Records the number of lines in each request's body.
struct LineCounter {
    format: PayloadFormat,
    may_be_loki: bool,
    requests: Mutex<Vec<u64>>,
}

impl Destination for LineCounter {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        let runs = self.format.runs(&request.metadata, &request.frame.bytes);
        let lines = runs.iter().map(|run| run.items).sum();
        self.requests.lock().push(lines);
        Box::pin(async { DeliveryVerdict::Delivered })
    }

    fn may_be_loki(&self) -> bool {
        self.may_be_loki
    }
}

fn encode_stream(format: PayloadFormat, lines: u32, time: SystemTime) -> Vec<u8> {
    let time = time.duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64;
    if format == PayloadFormat::Loki {
        let mut writer = loki::Writer::default();
        for _ in 0..lines {
            writer.entry(time.cast_signed(), "line", std::iter::empty());
        }
        writer.end_stream(&format!("{{n=\"{lines}\"}}"));
        return writer.finish().0;
    }
    let mut message = ExportLogsServiceRequest::decode(logs(vec![time; lines as usize])).unwrap();
    let resource = message.resource_logs[0].resource.get_or_insert_default();
    resource.dropped_attributes_count = lines;
    message.encode_to_vec()
}

/// A record that was accepted `queued` ago, when its late streams had the age `late`.
fn encode_record(format: PayloadFormat, queued: Duration, late: Duration) -> wal::Record {
    let accepted_at = SystemTime::now() - queued;
    let mut body = Vec::new();
    for (recent, old) in RECENT_STREAMS.into_iter().zip(LATE_STREAMS) {
        body.extend(encode_stream(format, recent, accepted_at));
        body.extend(encode_stream(format, old, accepted_at - late));
    }
    let frame = OtlpFrame {
        codec: Codec::Identity,
        plain_length: body.len() as u64,
        bytes: body.into(),
    };
    let (metadata, context) = (RequestMetadata::default(), BatchContext::default());
    wal::Record {
        accepted_at,
        ..record::encode(&frame, 15, &metadata, &context)
    }
}

async fn deliver(backend: &Arc<LineCounter>, queue: QueueSettings, record: wal::Record) {
    let family = match backend.format {
        PayloadFormat::Loki => PayloadFamily::Loki,
        _ => PayloadFamily::Otlp,
    };
    let settings = DeliverySettings {
        queue: Some(queue),
        ..settings()
    };
    let mut rig = DeliveryFixture::new(&Arc::default(), settings.clone());
    let name = QueueName::Known(rig.ctx.id().clone());
    let sender = QueueSender::for_family(family, name, rig.ctx.clone(), settings, backend.clone());
    rig.sender = Arc::new(sender);

    let wal = rig.services.wal().clone();
    let name = format!("{}/logs/", rig.ctx.id());
    let queue = wal.queue(&name, wal::QueueLimits::default()).unwrap();
    let queues = (&queue).into();
    wal.commit(vec![wal::Append { queues, record }])
        .await
        .unwrap();
    rig.run();
    until("the queue is empty", || queue.pending_records() == 0).await;
    rig.end().await;
}

#[test]
fn only_streams_that_were_old_when_accepted_travel_alone() {
    for format in [PayloadFormat::Loki, PayloadFormat::Otlp(Signal::Logs)] {
        for (queued, late, may_be_loki, accepts_out_of_order, expected) in [
            (0, 61, true, false, &[2_u64, 8, 5][..]),
            (180, 61, true, false, &[2, 8, 5]),
            (0, 59, true, false, &[15]),
            (180, 59, true, false, &[15]),
            (0, 61, false, false, &[15]),
            (0, 61, true, true, &[15]),
        ] {
            let backend = Arc::new(LineCounter {
                format,
                may_be_loki,
                requests: Mutex::default(),
            });
            let queue = QueueSettings {
                accepts_out_of_order,
                ..QueueSettings::default()
            };
            let record = encode_record(format, MINUTE * queued, MINUTE * late);
            clock::run(deliver(&backend, queue, record));
            let requests = backend.requests.lock().clone();
            assert_eq!(requests, expected, "{format:?} {queued} {late}");
        }
    }
}

#[test]
fn old_stream_is_split_further_at_the_maximum_number_of_items() {
    for format in [PayloadFormat::Loki, PayloadFormat::Otlp(Signal::Logs)] {
        let backend = Arc::new(LineCounter {
            format,
            may_be_loki: true,
            requests: Mutex::default(),
        });
        let queue = QueueSettings {
            merging: Some(MergeSettings {
                items: 3,
                items_max: 3,
                wait_milliseconds: 0,
            }),
            ..QueueSettings::default()
        };
        let record = encode_record(format, Duration::ZERO, MINUTE * 61);
        clock::run(deliver(&backend, queue, record));
        assert_eq!(*backend.requests.lock(), [2, 3, 3, 2, 3, 2], "{format:?}");
    }
}
