//! Limits an operation to the records of its plan, so that a late or repeated confirmation affects no
//! others.

use std::{collections::BTreeMap, fmt};

use xxhash_rust::xxh3::xxh3_64;

use super::{QueueAdmin, QueueContents, QueueOperation, QueueOperationError};

/// The records of a plan, by the hash of their WAL queue's name. Each queue needs its own end,
/// because parked records are older than their positions suggest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedRecords(BTreeMap<u64, PlannedRange>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PlannedRange {
    /// The position after the last record.
    end: wal::Position,
    /// The number of further records that are only in the shared log, and have no position yet.
    unread: u64,
}

impl PlannedRecords {
    /// The records in the result of [`QueueAdmin::plan`].
    pub fn of_plan(plan: &[QueueContents]) -> Self {
        let mut all = Self::default();
        for contents in plan {
            all.add(&contents.planned);
        }
        all
    }

    /// Parses the displayed form.
    pub fn parse(text: &str) -> Option<Self> {
        let ranges = text.split_terminator('.').map(|range| {
            let (queue, rest) = range.split_once('-')?;
            let (end, unread) = rest.split_once('-')?;
            let range = PlannedRange {
                end: wal::Position::from_sequence(end.parse().ok()?),
                unread: unread.parse().ok()?,
            };
            Some((u64::from_str_radix(queue, 16).ok()?, range))
        });
        ranges.collect::<Option<_>>().map(Self)
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    pub(super) fn set_end(&mut self, queue: &str, end: wal::Position) {
        self.0.entry(queue_hash(queue)).or_default().end = end;
    }

    pub(super) fn set_unread(&mut self, queue: &str, records: u64) {
        self.0.entry(queue_hash(queue)).or_default().unread = records;
    }
}

impl fmt::Display for PlannedRecords {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (queue, PlannedRange { end, unread }) in &self.0 {
            write!(
                formatter,
                "{separator}{queue:x}-{}-{unread}",
                end.sequence()
            )?;
            separator = ".";
        }
        Ok(())
    }
}

fn queue_hash(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

impl QueueAdmin {
    /// Consumes the planned records that are still in a queue.
    pub(super) async fn consume_planned(
        &self,
        queue: &wal::Queue,
        operation: &QueueOperation,
        target: Option<&wal::Queue>,
        done: &mut QueueContents,
        planned: &PlannedRecords,
    ) -> Result<(), QueueOperationError> {
        let Some(range) = planned.0.get(&queue_hash(queue.name())) else {
            return Ok(());
        };
        let records_before = done.stats.records;
        let records_max = operation.records_max();
        done.end = range.end;
        self.consume(queue, operation, target, done, records_max)
            .await?;

        // The unread records are known to be next only while the queue still had a planned one.
        if range.unread == 0 || done.stats.records == records_before {
            return Ok(());
        }
        let records_max = records_max.min(done.stats.records.saturating_add(range.unread));
        self.consume_with_unread(queue, operation, target, done, records_max)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_records_round_trip() {
        let mut planned = PlannedRecords::default();
        assert_eq!(PlannedRecords::parse("").as_ref(), Some(&planned));
        planned.set_end("a", wal::Position::from_sequence(7));
        planned.set_end("b", wal::Position::from_sequence(9));
        planned.set_unread("b", 3);
        assert_eq!(PlannedRecords::parse(&planned.to_string()), Some(planned));
        for invalid in ["1", "1-2", "x-1-2", "1-2-3-4"] {
            assert_eq!(PlannedRecords::parse(invalid), None, "{invalid}");
        }
    }
}
