//! Commits a batch to all destinations, and records which of them received it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protos::pyroscope;
use tokio::time::Instant;

use super::{backend::BackendProtocol, plain_sender::PlainSender};
use crate::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, OtlpPayload, Payload, PrometheusPayload,
        QueueKey, Refusal, RequestMetadata, StagedWrites, Tenant,
    },
    delivery::{HaLabels, QueueSender},
    ledger::ItemOutcome,
    services::Services,
};

/// The ledger reasons for data that one destination of a fan-out misses.
pub(super) const MISS_REASONS: [&str; 2] = ["queue_full", "log_full"];

pub(super) struct FanOut {
    pub(super) protocol: BackendProtocol,
    pub(super) senders: Vec<Arc<QueueSender>>,
    pub(super) plain_senders: Vec<Arc<PlainSender>>,
    /// Whether a stateful stage has merged the requests of a tenant's clients.
    pub(super) is_merged: bool,
    pub(super) services: Services,
    pub(super) history: SharedHistory,
}

/// What was committed to the destinations, over all restarts.
#[derive(Debug, Default)]
pub(super) struct History {
    /// When each item was last committed.
    pub(super) committed: HashMap<u32, Instant>,
    /// The items of each committed record.
    pub(super) records: Vec<Vec<u32>>,
    /// The items that the ledger counted as missed, by destination.
    pub(super) missed: HashMap<usize, BTreeSet<u32>>,
}

pub(super) type SharedHistory = Arc<Mutex<History>>;

/// Wraps a request of any protocol. Nothing between the source and the senders decodes it.
pub(super) fn batch(protocol: BackendProtocol, tenant: Tenant, items: u64, body: Bytes) -> Batch {
    // OTLP payloads have no signal for profiles, so those are wrapped as traces.
    let signal = protocol.signal().otlp().unwrap_or(protos::Signal::Traces);
    Batch {
        context: BatchContext {
            tenant,
            ..BatchContext::default()
        },
        payload: Payload::Otlp(OtlpPayload::plain(signal, items, body)),
    }
}

fn body(batch: &Batch) -> Bytes {
    batch.payload.otlp().unwrap().bytes().unwrap()
}

impl FanOut {
    /// Adds a committed batch to the history. `before` are the missed items before its commit.
    fn record(&self, ids: &[u32], tenant: &Tenant, before: &[u64]) {
        let mut history = self.history.lock();
        let now = Instant::now();
        history.committed.extend(ids.iter().map(|id| (*id, now)));
        for (index, after) in self.missed_items(tenant).into_iter().enumerate() {
            if after > before[index] {
                assert_eq!(after - before[index], ids.len() as u64);
                history.missed.entry(index).or_default().extend(ids);
            }
        }

        let is_profiles = self.protocol == BackendProtocol::Pyroscope;
        for record in ids.chunks(if is_profiles { 1 } else { ids.len() }) {
            history.records.push(record.to_vec());
            for sender in &self.plain_senders {
                // The first series of a request identifies its client.
                let first = sender.backend.state().items[record[0] as usize];
                let client = if self.is_merged { 0 } else { first.series };
                sender.enqueue((first.tenant, client), record.to_vec());
            }
        }
    }

    /// Stages a batch as the protocol's exporter does.
    async fn stage(&self, sender: &QueueSender, batch: &Batch) -> Result<StagedWrites, Refusal> {
        let key = QueueKey {
            signal: self.protocol.signal(),
            tenant: batch.context.tenant.clone(),
        };
        match self.protocol {
            BackendProtocol::OtlpMetrics => sender.consume(batch.clone()).await,
            BackendProtocol::RemoteWrite | BackendProtocol::RemoteWrite2 => {
                let request =
                    PrometheusPayload::new(body(batch), protos::prometheus::Written::default());
                let mut staged = StagedWrites::nothing();
                for (_, part) in HaLabels::DEFAULT.partition(&request) {
                    let items = self.protocol.decode(part.body()).len() as u64;
                    staged.add_part(
                        sender
                            .stage_body(key.clone(), part.body().clone(), items)
                            .await?,
                    );
                }
                Ok(staged)
            }
            BackendProtocol::Pyroscope => {
                let mut staged = StagedWrites::nothing();
                let headers = RequestMetadata::default();
                let body = body(batch);
                let push = |series: pyroscope::Series<'_>| {
                    pyroscope::write(series.labels(), &series.profiles().next().unwrap())
                };
                let pushes: Vec<Vec<u8>> = pyroscope::series(&body).map(push).collect();
                for push in pushes {
                    staged.merge(
                        sender
                            .stage_alone(key.clone(), push.into(), &headers)
                            .await?,
                    );
                }
                Ok(staged)
            }
            _ => sender.stage_body(key, body(batch), batch.items()).await,
        }
    }

    /// The ledger's count of missed items for each destination.
    fn missed_items(&self, tenant: &Tenant) -> Vec<u64> {
        let ledger = self.services.ledger();
        let signal = self.protocol.signal();
        let missed = |sender: &Arc<QueueSender>| {
            let counter = |reason| {
                ledger.counter(&sender.name(), signal, tenant, ItemOutcome::Dropped(reason))
            };
            MISS_REASONS
                .map(|reason| counter(reason).unwrap().get())
                .iter()
                .sum::<u64>()
        };
        self.senders.iter().map(missed).collect()
    }
}

/// Stages a batch for all destinations. The commits of one tenant must not overlap.
pub(super) struct RecordingFanOut(pub(super) Arc<FanOut>);

impl Consumer for RecordingFanOut {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let fan_out = self.0.clone();
            let mut staged = StagedWrites::nothing();
            for sender in &fan_out.senders {
                staged.merge(fan_out.stage(sender, &batch).await?);
            }

            let ids = fan_out.protocol.decode(&body(&batch));
            let tenant = batch.context.tenant;
            let before = fan_out.missed_items(&tenant);
            let record = move || fan_out.record(&ids, &tenant, &before);
            staged.effects.then(record);
            Ok(staged)
        })
    }
}
