//! Converts Kafka records to entries, and stores their offsets in the same WAL commit.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{Labels, LokiEntry, LokiPayload, Tenant},
    graph::{ComponentContext, ComponentError, Health, StateKind, StatePublisher, TargetState},
};
use futures::future::join_all;
use kafka::{
    KafkaError, PartitionId,
    consumer::{ConsumedRecord, FetchedRecords, RecordHandler},
};
use kafka_support::record_tenant;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use support::time::log_time;
use xxhash_rust::xxh3::xxh3_64;

use crate::source::{
    labeler::EntryLabeler,
    positions::{PositionStore, TargetPosition},
    source_output::{AttachedState, Drops, PipelineRefused, SourceOutput},
};

/// Stored in a position if the group has no committed offset.
const NONE: u64 = u64::MAX;

/// A log line in a record.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::source) struct RecordLine {
    pub text: String,
    /// The line's own time in Unix nanoseconds, which takes precedence over the record's.
    pub timestamp: Option<i64>,
    /// An additional label for the relabeling rules.
    pub label: Option<(&'static str, String)>,
}

impl RecordLine {
    /// A line without a time or label of its own.
    pub(in crate::source) fn plain(value: &[u8]) -> Self {
        Self {
            text: String::from_utf8_lossy(value).into_owned(),
            timestamp: None,
            label: None,
        }
    }
}

/// Appends the lines in a record's value, and returns the number of invalid lines that it skipped.
type SplitRecord = Box<dyn Fn(&[u8], &mut Vec<RecordLine>) -> u64 + Send + Sync>;

/// The parts of a [`RecordConverter`] that depend on the component.
pub(in crate::source) struct ConverterSettings {
    pub output: SourceOutput,
    pub labeler: EntryLabeler,
    pub keeps_time: bool,
    pub tenant_header: Option<String>,
    pub split: SplitRecord,
    pub entries: Counter,
}

/// Converts records to entries.
pub(in crate::source) struct RecordConverter {
    topic_states: StatePublisher,
    ctx: ComponentContext,
    group: String,
    output: SourceOutput,
    keeps_time: bool,
    tenant_header: Option<String>,
    positions: PositionStore<2>,
    split: SplitRecord,
    state: Mutex<ConverterState>,
    entries: Counter,
}

struct ConverterState {
    labeler: EntryLabeler,
    /// This consumer's member ID.
    member: String,
    positions: BTreeMap<PartitionId, TargetPosition<2>>,
}

impl RecordConverter {
    pub(in crate::source) async fn new(
        ctx: &ComponentContext,
        group: &str,
        settings: ConverterSettings,
    ) -> Result<Self, ComponentError> {
        let names = ["committed", "taken"];
        let positions = PositionStore::open(ctx.services(), ctx.id(), names).await?;
        Ok(Self {
            ctx: ctx.clone(),
            topic_states: ctx.states().publisher(),
            group: group.to_owned(),
            output: settings.output,
            keeps_time: settings.keeps_time,
            tenant_header: settings.tenant_header,
            split: settings.split,
            positions,
            state: Mutex::new(ConverterState {
                labeler: settings.labeler,
                member: String::new(),
                positions: BTreeMap::new(),
            }),
            entries: settings.entries,
        })
    }

    fn state(&self) -> parking_lot::MutexGuard<'_, ConverterState> {
        self.state.lock()
    }

    fn position_key(&self, PartitionId { topic, number }: &PartitionId) -> u64 {
        xxh3_64(format!("{}\0{topic}\0{number}", self.group).as_bytes()).max(1)
    }

    /// Returns the WAL metadata updates that move a partition's position to `next`.
    fn notes(&self, partition: &PartitionId, next: i64) -> Vec<(wal::PersistentCounter, u64)> {
        let state = self.state();
        let Some(position) = state.positions.get(partition) else {
            return Vec::new();
        };
        let committed = position.get().map_or(NONE, |[committed, _]| committed);
        position.to([committed, next.cast_unsigned()])
    }

    async fn forward(&self, tenant: Tenant, loki: LokiPayload, attached: AttachedState) {
        let output = self.output.for_tenant(tenant);
        let lines = loki.entries();
        let forwarded = output.forward(loki, attached).await;
        forwarded.unwrap_or_else(PipelineRefused::skip);
        self.entries.inc_by(lines);
    }

    fn gather(
        &self,
        read: Vec<(PartitionId, FetchedRecords)>,
    ) -> (Vec<(Tenant, LokiPayload)>, Drops) {
        let header = self.tenant_header();
        let mut state = self.state();
        let state = &mut *state;

        let mut lines = BTreeMap::<Tenant, Vec<_>>::new();
        let mut drops = Drops::new();
        let mut split = Vec::new();
        for (partition, read) in read {
            for record in read.records {
                let invalid = (self.split)(record.value.as_deref().unwrap_or_default(), &mut split);
                if invalid > 0 {
                    *drops.entry("malformed").or_default() += invalid;
                }
                for line in split.drain(..) {
                    let Some(labels) = entry_labels(state, &self.group, &partition, &record, &line)
                    else {
                        *drops.entry("relabel").or_default() += 1;
                        continue;
                    };
                    if labels.is_empty() {
                        *drops.entry("empty_labels").or_default() += 1;
                        continue;
                    }

                    let tenant = record_tenant(&record, header);
                    let incoming_time = incoming_time(&line, &record).filter(|_| self.keeps_time);
                    let entry = LokiEntry {
                        timestamp_nanoseconds: incoming_time.unwrap_or_else(log_time),
                        line: line.text,
                        metadata: Vec::new(),
                    };
                    lines.entry(tenant).or_default().push((labels, entry));
                }
            }
        }

        let payloads = lines
            .into_iter()
            .map(|(tenant, lines)| (tenant, LokiPayload::gather(lines)));
        (payloads.collect(), drops)
    }
}

/// Returns a line's time in Unix nanoseconds. Old producers write records without a timestamp.
fn incoming_time(line: &RecordLine, record: &ConsumedRecord) -> Option<i64> {
    let record_time = record.timestamp.saturating_mul(1_000_000);
    line.timestamp.or((record_time >= 0).then_some(record_time))
}

/// Returns an entry's labels, or `None` if relabeling drops it.
fn entry_labels(
    state: &mut ConverterState,
    group: &str,
    partition: &PartitionId,
    record: &ConsumedRecord,
    line: &RecordLine,
) -> Option<Arc<Labels>> {
    let has_rules = state.labeler.has_rules();
    let set = state.labeler.begin();
    if has_rules {
        let key = record.key.as_deref().unwrap_or_default();
        let key = match String::from_utf8_lossy(key) {
            key if key.is_empty() => "none".into(),
            key => key,
        };
        set.push("__meta_kafka_topic", &partition.topic);
        set.push("__meta_kafka_partition", &partition.number.to_string());
        set.push("__meta_kafka_member_id", &state.member);
        set.push("__meta_kafka_group_id", group);
        set.push("__meta_kafka_message_key", &key);
        set.push("__meta_kafka_message_offset", &record.offset.to_string());
        if let Some((name, value)) = &line.label {
            set.push(name, value);
        }
    }
    state.labeler.finish()
}

impl RecordHandler for RecordConverter {
    fn assigned(&self, member: &str, partitions: &[PartitionId]) {
        let mut state = self.state();
        state.member = member.to_owned();
        state
            .positions
            .retain(|partition, _| partitions.contains(partition));
        drop(state);
        let keys = partitions
            .iter()
            .map(|partition| self.position_key(partition));
        self.positions.set_targets(Some(keys.collect()));

        let partitions = partitions.len();
        tracing::info!(partitions, member, "joined the consumer group");
        self.ctx.report(Health::healthy(format!(
            "consuming {partitions} partitions as {member}"
        )));
    }

    fn start(&self, partition: &PartitionId, committed: Option<i64>) -> Option<i64> {
        match self.positions.for_key(self.position_key(partition)) {
            Ok(position) => {
                let start = resume_offset(committed, position.get());
                self.state().positions.insert(partition.clone(), position);
                start
            }
            // Without a local position, a crash can cause duplicates.
            Err(error) => {
                tracing::warn!(
                    "failed to load the local position; relying on Kafka's committed offsets: \
                     {error}"
                );
                committed
            }
        }
    }

    fn missing_topics(&self, message: Option<String>) {
        let state = message.map(|message| TargetState::new("topics", StateKind::NoMatch, message));
        self.topic_states.replace(Vec::from_iter(state));
    }

    fn failed(&self, error: &KafkaError) {
        self.ctx.report(Health::unhealthy(error.to_string()));
    }

    fn tenant_header(&self) -> &str {
        match &self.tenant_header {
            Some(name) => name,
            None if self
                .ctx
                .services()
                .tenants()
                .policy(self.ctx.id())
                .is_some() =>
            {
                "X-Scope-OrgID"
            }
            None => "",
        }
    }

    async fn handle_records(&self, read: Vec<(PartitionId, FetchedRecords)>) {
        let notes = read.iter();
        let notes = notes.flat_map(|(partition, read)| self.notes(partition, read.next));
        let notes: Vec<(wal::PersistentCounter, u64)> = notes.collect();
        let (mut payloads, drops) = self.gather(read);
        let Some((tenant, loki)) = payloads.pop() else {
            self.output.dropped(drops);
            for (counter, change) in notes {
                counter.add(change);
            }
            return;
        };
        // The position moves with the last tenant, once the lines of all others are durable.
        let mut others = Vec::new();
        for (tenant, loki) in payloads {
            others.push(self.forward(tenant, loki, AttachedState::default()));
        }
        join_all(others).await;
        let attached = AttachedState {
            notes,
            drops,
            ..AttachedState::default()
        };
        self.forward(tenant, loki, attached).await;
    }

    fn rewound(&self, partition: &PartitionId) {
        if let Some(position) = self.state().positions.get(partition) {
            position.set([NONE, 0]);
        }
    }

    fn committed(&self, partition: &PartitionId, next: i64) {
        let state = self.state();
        if let Some(position) = state.positions.get(partition)
            && let Some([_, taken]) = position.get()
        {
            position.set([next.cast_unsigned(), taken]);
        }
    }
}

/// Chooses the offset to resume at. After a crash, the WAL may be ahead of the group's committed
/// offset. If that offset is not one that this node committed, another member has advanced it or an
/// operator has reset it, and it takes precedence.
fn resume_offset(committed: Option<i64>, position: Option<[u64; 2]>) -> Option<i64> {
    let Some([noted, taken]) = position else {
        return committed;
    };
    let is_ours = match committed.map(i64::cast_unsigned) {
        None => noted == NONE,
        Some(committed) => (noted == NONE || noted <= committed) && committed <= taken,
    };
    if is_ours {
        Some(taken.cast_signed())
    } else {
        committed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumes_after_last_ingested_offset() {
        for (committed, position, expected) in [
            // First start.
            (None, None, None),
            (Some(5), None, Some(5)),
            // Killed before the first or the latest commit to the group.
            (None, Some([NONE, 7]), Some(7)),
            (Some(5), Some([5, 7]), Some(7)),
            (Some(6), Some([5, 7]), Some(7)),
            // Another member advanced the offset, or an operator reset it.
            (Some(9), Some([5, 7]), Some(9)),
            (Some(2), Some([7, 7]), Some(2)),
            // The group was removed.
            (None, Some([7, 7]), None),
        ] {
            assert_eq!(
                resume_offset(committed, position),
                expected,
                "{committed:?} {position:?}"
            );
        }
    }

    #[test]
    fn missing_timestamp_is_not_a_time() {
        for (timestamp, expected) in [(-1, None), (2, Some(2_000_000))] {
            let record = ConsumedRecord {
                timestamp,
                ..ConsumedRecord::default()
            };
            assert_eq!(incoming_time(&RecordLine::plain(b""), &record), expected);
        }
    }
}
