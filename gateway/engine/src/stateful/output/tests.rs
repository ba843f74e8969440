//! Tests of the output path, on a real WAL.

use super::*;
use crate::{
    batch::MemoryBudget,
    delivery::record_of,
    graph::Fanout,
    services::Services,
    stateful::{InputBacklog, Journal},
    telemetry::LogHandle,
};

/// Stages different data for each queue, and permanently refuses batches of three items.
struct Destinations(Vec<wal::Queue>);

impl Consumer for Destinations {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if batch.items() == 3 {
                return Err(Refusal::invalid("odd", "three items"));
            }
            let mut staged = StagedWrites::nothing();
            for queue in &self.0 {
                let record = record_of(&batch.context, Bytes::from_static(b"x"), batch.items());
                staged.add_part(StagedWrites::append(queue.clone(), record));
            }
            Ok(staged)
        })
    }
}

struct Fixture {
    ctx: ComponentContext,
    path: OutputPath,
    journal: Journal,
    /// The second one is full with one record.
    queues: Vec<wal::Queue>,
    _directory: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::unstarted());
        services.open(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
        let open = |(name, records)| {
            let limits = wal::QueueLimits {
                records,
                ..wal::QueueLimits::default()
            };
            services.wal().queue(name, limits).unwrap()
        };
        let queues = Vec::from([("a/logs/", None), ("b/logs/", Some(1))].map(open));
        let journal = Journal::open_named(services.wal(), "journal/p:".to_owned()).await;

        let ctx = ComponentContext::alone("p", services);
        Self {
            path: OutputPath::new(&ctx, Arc::new(Destinations(queues.clone()))),
            ctx,
            journal: journal.unwrap(),
            queues,
            _directory: directory,
        }
    }

    fn output(&self, parts: &[u64]) -> Output {
        let part = |items: &u64| OtlpPayload::plain(protos::Signal::Logs, *items, Bytes::new());
        let checkpoint = Checkpoint {
            appends: vec![self.journal.stage(Bytes::from_static(b"state"))],
            ..Checkpoint::default()
        };
        let parts = parts.iter().map(part).map(Payload::Otlp);
        Output::new(BatchContext::default(), parts).with_checkpoint(checkpoint)
    }

    async fn try_send(&self, output: &mut Output) -> Result<(), Refusal> {
        self.path.try_send(output, &CancellationToken::new()).await
    }

    /// The records of both destinations and of the journal.
    fn records(&self) -> [u64; 3] {
        [&self.queues[0], &self.queues[1], self.journal.queue()].map(wal::Queue::pending_records)
    }
}

#[tokio::test]
async fn checkpoint_is_committed_although_its_part_is_dropped() {
    let fixture = Fixture::new().await;
    let mut output = fixture.output(&[2, 3]);
    fixture.try_send(&mut output).await.unwrap();
    assert_eq!(output.refused(), [("odd", 3)]);
    assert_eq!(fixture.records(), [1, 1, 1]);
}

#[tokio::test]
async fn routed_parts_share_a_commit_unless_one_is_refused_permanently() {
    let fixture = Fixture::new().await;
    let routed = |items: [u64; 2]| {
        let parts = fixture.queues.iter().zip(items).map(|(queue, items)| {
            let consumer: Arc<dyn Consumer> = Arc::new(Destinations(vec![queue.clone()]));
            let part = OtlpPayload::plain(protos::Signal::Logs, items, Bytes::new());
            (consumer, Payload::Otlp(part))
        });
        let output = Output::routed(BatchContext::default(), parts);
        output.with_checkpoint(fixture.output(&[]).checkpoint)
    };

    fixture.try_send(&mut routed([1, 1])).await.unwrap();
    assert_eq!(fixture.records(), [1, 1, 1]);
    fixture.try_send(&mut routed([1, 1])).await.unwrap_err();
    assert_eq!(fixture.records(), [1, 1, 1]);

    let mut output = routed([1, 3]);
    fixture.try_send(&mut output).await.unwrap();
    assert_eq!(output.refused(), [("odd", 3)]);
    assert_eq!(fixture.records(), [2, 1, 2]);
}

#[tokio::test]
async fn full_destination_is_skipped_only_if_no_source_can_wait() {
    let fixture = Fixture::new().await;
    let [scrape, receiver] = ["s", "r"].map(|id| {
        let source = ComponentContext::alone(id, fixture.ctx.services().clone());
        let link = Fanout::new([fixture.ctx.input()]).for_component(&source);
        (Intake::new(&source), link)
    });
    let _scrape = (scrape.0.without_backpressure(), scrape.1);

    let mut output = fixture.output(&[1, 2]);
    let refusal = fixture.try_send(&mut output).await.unwrap_err();
    assert_eq!(
        (refusal.reason, fixture.records()),
        ("queue_full", [1, 1, 0])
    );

    drop(receiver);
    fixture.try_send(&mut output).await.unwrap();
    assert_eq!(fixture.records(), [2, 1, 1]);
}

#[tokio::test]
async fn data_of_a_removed_source_that_could_wait_skips_no_destination() {
    let fixture = Fixture::new().await;
    let source = |id| ComponentContext::alone(id, fixture.ctx.services().clone());
    let scrape = source("s");
    let _link = Fanout::new([fixture.ctx.input()]).for_component(&scrape);
    let _scrape = Intake::new(&scrape).without_backpressure();

    let backlog = InputBacklog::new(fixture.ctx.clone());
    let batch = Batch {
        context: BatchContext::default(),
        payload: OtlpPayload::plain(protos::Signal::Logs, 1, Bytes::new()).into(),
    };
    let receiver = Intake::new(&source("r"));
    receiver.submit(&backlog, batch).await.unwrap();
    drop(receiver);

    let mut output = fixture.output(&[1, 2]);
    let refusal = fixture.try_send(&mut output).await.unwrap_err();
    assert_eq!(refusal.reason, "queue_full");
    assert!(output.context.has_waiting_source);

    let queue = backlog.open(&backlog.keys()[0]).await.unwrap();
    let mut reader = queue.reader().unwrap();
    let entry = reader.next().await.unwrap();
    queue.ack(entry.position, wal::Outcome::Delivered);
    fixture.try_send(&mut output).await.unwrap();
    assert_eq!(fixture.records(), [2, 1, 1]);
}
