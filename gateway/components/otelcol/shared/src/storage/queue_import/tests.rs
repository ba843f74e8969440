//! Fixtures: a queue of 400 requests from Collector 0.158, and one in the format before 0.130.

use std::io::Read;

use engine::{
    batch::{ConsumeFuture, MemoryBudget, Refusal, StagedWrites},
    services::Services,
    telemetry::LogHandle,
};
use parking_lot::Mutex;
use protos::otlp::{ExportLogsServiceRequest, common::v1::any_value::Value};
use tokio::time::timeout;

use super::*;

const NEW: &[u8] = include_bytes!("collector-0.158.gz");
const OLD: &[u8] = include_bytes!("collector-0.120.gz");

/// Records the number of each log record and accepts up to `room` of them.
struct RecordingOutput {
    taken: Mutex<Vec<u64>>,
    room: usize,
}

impl RecordingOutput {
    fn new(room: usize) -> Self {
        let taken = Mutex::default();
        Self { taken, room }
    }

    fn taken(&self) -> Vec<u64> {
        self.taken.lock().clone()
    }
}

impl Consumer for RecordingOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut taken = self.taken.lock();
            if taken.len() == self.room {
                return Err(Refusal::unavailable("queue_full", "full"));
            }
            let body = batch.payload.otlp()?.bytes().unwrap();
            taken.push(request_number(&body));
            Ok(StagedWrites::nothing())
        })
    }
}

fn request_number(body: &[u8]) -> u64 {
    let request = ExportLogsServiceRequest::decode(body).unwrap();
    let record = &request.resource_logs[0].scope_logs[0].log_records[0];
    let Some(Value::StringValue(text)) = &record.body.as_ref().unwrap().value else {
        panic!("{record:?}");
    };
    text.strip_prefix("unsent ").unwrap().parse().unwrap()
}

fn decompress_fixture(packed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(packed)
        .read_to_end(&mut bytes)
        .unwrap();
    bytes
}

fn test_context(directory: &Path) -> ComponentContext {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    services.open(wal::Wal::open(wal::Options::new(directory)).unwrap());
    ComponentContext::alone("otelcol.exporter.otlp.default", services)
}

/// Runs an import until `expected` requests have arrived, and a little longer to detect extra ones.
async fn run_import(
    ctx: &ComponentContext,
    directory: &Path,
    to: &RecordingOutput,
    expected: usize,
) {
    let unsent = QueueImporter {
        ctx,
        to,
        folder: Some(directory),
        kinds: &["otlp", "otlp_grpc"],
    };
    // The import never returns: it waits when it is done or the output is full.
    let mut running = Box::pin(unsent.import());
    for _ in 0..120 {
        let is_complete = to.taken().len() >= expected;
        let ended = timeout(Duration::from_millis(500), &mut running).await;
        assert!(ended.is_err());
        if is_complete {
            return;
        }
    }
    panic!("imported {} of {expected} requests", to.taken().len());
}

#[tokio::test]
async fn imports_once_across_restarts_without_modifying_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("log");
    let left = directory.path().join("left");
    std::fs::create_dir(&left).unwrap();
    let path = left.join("exporter_otlp__logs");
    std::fs::write(&path, decompress_fixture(NEW)).unwrap();
    let before = test_context(&log);
    let first = RecordingOutput::new(150);
    run_import(&before, &left, &first, 150).await;
    before.services().wal().clone().close();

    let after = test_context(&log);
    let second = RecordingOutput::new(usize::MAX);
    run_import(&after, &left, &second, 250).await;
    let taken = [first.taken(), second.taken()].concat();
    assert_eq!(taken, (0..400).collect::<Vec<_>>());
    let third = RecordingOutput::new(usize::MAX);
    run_import(&after, &left, &third, 0).await;
    assert!(third.taken().is_empty());
    assert!(std::fs::read(&path).unwrap() == decompress_fixture(NEW));
}

#[test]
fn reads_the_old_format() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("queue");
    std::fs::write(&path, decompress_fixture(OLD)).unwrap();
    let queue = PersistentQueue::open(&path).unwrap();
    // In-flight requests come first. Request 5 was sent but is still listed.
    assert_eq!(queue.requests, [1, 3, 4, 5, 6]);
    let found = queue
        .requests
        .iter()
        .filter_map(|at| queue.request(*at).unwrap());
    assert_eq!(
        found.map(|body| request_number(&body)).collect::<Vec<_>>(),
        [1, 3, 4, 6]
    );
}

#[test]
fn corrupt_files_fail_cleanly() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("queue");
    let whole = decompress_fixture(NEW);
    for cut in [0, 10, 4096, 9000, 40_000] {
        std::fs::write(&path, &whole[..cut]).unwrap();
        let read = |queue: PersistentQueue| {
            let mut requests = queue.requests.iter();
            requests.try_for_each(|at| queue.request(*at).map(drop))
        };
        let error = PersistentQueue::open(&path).and_then(read).unwrap_err();
        assert!(!error.to_string().is_empty(), "{cut}");
    }
    // No single corrupt byte may cause a panic or a hang.
    for at in (0..whole.len()).step_by(97) {
        let mut bytes = whole.clone();
        bytes[at] ^= 0xFF;
        std::fs::write(&path, &bytes).unwrap();
        if let Ok(queue) = PersistentQueue::open(&path) {
            for number in queue.requests.iter().take(5) {
                let _ = queue.request(*number);
            }
        }
    }
}
