//! Describes the oldest record of a queue to other nodes.

use std::{cmp::Reverse, fmt};

use xxhash_rust::xxh64::xxh64;

use super::{OrderStamp, unix_milliseconds};
use crate::batch::{QueueKey, QueueLocation, Signal, exporter_type};

/// The seed of [`QueueScopes::destination`]. Members compare scopes, so with another seed they would
/// not wait for each other's summarised backlogs during an upgrade.
const DESTINATION_SEED: u64 = 16;

/// The prefix of the WAL counters that hold the hash of each destination's block.
pub(crate) const BLOCK_HASH: &str = "destination-block/";

/// The hashes by which nodes refer to a queue of metrics or logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueScopes {
    /// The queues of its destination and tenant.
    pub(crate) tenant: u32,
    /// All queues of its destination.
    pub(crate) destination: u32,
}

impl QueueScopes {
    /// The scope of a head that stands for every queue.
    pub(crate) const ALL: u32 = 0;

    /// Returns `None` unless the queue holds metrics for a backend.
    pub(crate) fn from_name(queue: &str) -> Option<Self> {
        Self::of_signal(queue, Signal::Metrics)
    }

    /// Returns `None` unless the queue holds this signal for a backend. The scopes do not depend on
    /// the signal.
    pub(crate) fn of_signal(queue: &str, signal: Signal) -> Option<Self> {
        let (destination, key) = QueueKey::parse(queue)?;
        exporter_type(destination)?;

        let tenant_hash = xxh64(key.tenant.as_str().as_bytes(), 0);
        let hash_destination = |seed| xxh64(destination.as_bytes(), seed) as u32;
        (key.signal == signal).then(|| Self {
            tenant: hash_destination(tenant_hash),
            destination: hash_destination(DESTINATION_SEED),
        })
    }

    /// A scope for the queue's tenant that a rename of its exporter leaves the same, or 0.
    pub(crate) fn block_scope(wal: &wal::Wal, queue: &str) -> u32 {
        let scope = QueueKey::parse(queue).and_then(|(destination, key)| {
            let hash = wal
                .open_counter(&format!("{BLOCK_HASH}{destination}"))
                .ok()?
                .get();
            (hash != 0).then(|| xxh64(key.tenant.as_str().as_bytes(), hash) as u32)
        });
        scope.unwrap_or_default()
    }

    pub(crate) fn contains(self, scope: u32) -> bool {
        [Self::ALL, self.tenant, self.destination].contains(&scope)
    }
}

/// The oldest record of a queue, or a lower bound for several queues. See [`OrderStamp`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueHead {
    pub(crate) epoch: u64,
    /// Unix milliseconds on the writer's clock.
    pub(crate) accepted: u64,
    /// One of the queue's [`QueueScopes`].
    pub(crate) scope: u32,
    pub(crate) writer: u32,
    pub(crate) depth: u64,
    /// Whether the record may itself be waiting for another queue.
    pub(crate) may_wait: bool,
    /// Whether the record has yet to be written to a shared log. It then also `may_wait`.
    pub(crate) is_outbox: bool,
    /// See [`QueueScopes::block_scope`].
    pub(crate) block_scope: u32,
}

impl QueueHead {
    /// Stands for the data that a member may have accepted in this epoch without reporting it.
    pub(crate) fn open_epoch(epoch: u64) -> Self {
        Self {
            epoch,
            accepted: u64::MAX,
            ..Self::default()
        }
    }

    pub(crate) fn unstamped(scope: u32, accepted: u64) -> Self {
        Self {
            epoch: accepted,
            accepted,
            scope,
            ..Self::default()
        }
    }

    pub(crate) fn from_record(scope: u32, location: QueueLocation, record: &wal::Record) -> Self {
        let stamp = OrderStamp::read(record);
        let accepted = unix_milliseconds(record.accepted_at);
        if stamp.writer == 0 {
            return Self::unstamped(scope, accepted);
        }

        Self {
            epoch: stamp.epoch,
            accepted,
            scope,
            // Failing data must not stop the writer's other series.
            writer: if location.is_parked() {
                0
            } else {
                stamp.writer
            },
            depth: stamp.depth.max(location.depth()),
            may_wait: location.is_waiting() || location.is_inherited(),
            is_outbox: location.is_outbox(),
            block_scope: 0,
        }
    }

    /// Whether one node accepted both records, and would have sent this one first.
    pub(crate) fn precedes_on_writer(&self, other: &Self) -> bool {
        let position = |head: &Self| (head.epoch, Reverse(head.depth), head.accepted);
        self.writer != 0 && self.writer == other.writer && position(self) < position(other)
    }

    /// A lower bound of two heads, for a scope that includes both.
    pub(super) fn widen(self, other: Self, scope: u32) -> Self {
        Self {
            epoch: self.epoch.min(other.epoch),
            accepted: self.accepted.min(other.accepted),
            scope,
            may_wait: self.may_wait || other.may_wait,
            is_outbox: self.is_outbox || other.is_outbox,
            ..Self::default()
        }
    }

    /// Reads the output of `to_string`.
    pub(in crate::cluster) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(',');
        let [epoch, accepted, scope, writer, depth, flags, block_scope] =
            std::array::from_fn(|_| u64::from_str_radix(fields.next()?, 16).ok());
        Some(Self {
            epoch: epoch?,
            accepted: accepted?,
            scope: scope?.try_into().ok()?,
            writer: writer?.try_into().ok()?,
            depth: depth?,
            may_wait: flags? & 1 != 0,
            is_outbox: flags? & 2 != 0,
            block_scope: block_scope?.try_into().ok()?,
        })
    }
}

impl fmt::Display for QueueHead {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            epoch,
            accepted,
            scope,
            writer,
            depth,
            may_wait,
            is_outbox,
            block_scope,
        } = *self;
        let flags = u8::from(may_wait) | u8::from(is_outbox) << 1;
        write!(
            formatter,
            "{epoch:x},{accepted:x},{scope:x},{writer:x},{depth:x},{flags},{block_scope:x}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_separate_destinations_tenants_and_signals() {
        let scopes = |rest| QueueScopes::from_name(&format!("otelcol.exporter.otlp.{rest}"));
        let red = scopes("a/metrics/red").unwrap();
        let blue = scopes("a/metrics/blue").unwrap();

        assert!(red.contains(blue.destination) && !red.contains(blue.tenant));
        assert!(!red.contains(scopes("b/metrics/red").unwrap().destination));
        assert_eq!(scopes("a/logs/red"), None);
    }

    #[test]
    fn flags_tell_an_outbox_from_other_queues_that_may_wait() {
        for (flags, expected) in [(0, (false, false)), (1, (true, false)), (3, (true, true))] {
            let text = format!("8,7,1,2,0,{flags},0");
            let head = QueueHead::parse(&text).unwrap();
            assert_eq!((head.may_wait, head.is_outbox), expected);
            assert_eq!(head.to_string(), text);
        }
    }

    #[test]
    fn scopes_are_the_same_in_every_version() {
        let hash = |seed| xxh64(b"otelcol.exporter.otlp.a", seed) as u32;
        let expected = QueueScopes {
            tenant: hash(xxh64(b"red", 0)),
            destination: hash(16),
        };
        let scopes = QueueScopes::from_name("otelcol.exporter.otlp.a/metrics/red");
        assert_eq!(scopes, Some(expected));
    }
}
