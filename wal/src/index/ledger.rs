//! A queue's ledger: the items that it accepted and their outcomes.
//!
//! `accepted` grows when a group is committed, and `delivered` and `dropped` when the cursor passes
//! a record. The queued amount is computed independently, from the streams' totals.
//! `accepted = delivered + dropped + queued` is therefore a real check.

use std::collections::BTreeMap;

use crate::index::window::{CORRUPT_REASON, SlotOutcome};

/// Maximum distinct drop reasons per queue; further ones are counted together. Callers supply the
/// reasons, and each is written with every group.
pub const REASONS_MAX: usize = 32;

/// Maximum length of a reason in bytes.
pub const REASON_BYTES_MAX: usize = 64;

/// The reason under which further reasons are counted.
const OTHER: &str = "other";

/// The reason for records that were appended again to their own queue. They were accepted a second
/// time, so [`crate::QueueStats`] subtracts them instead of reporting them as dropped.
pub(crate) const REQUEUED: &str = "requeued";

/// The outcome of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// All items were delivered.
    Delivered,
    /// No item will ever be delivered.
    Dropped {
        /// The reason to record in the ledger.
        reason: &'a str,
    },
    /// Some items were delivered. Items in neither count are considered dropped.
    Partial {
        /// The number of delivered items.
        delivered: u64,
        /// The number of permanently rejected items.
        dropped: u64,
        /// The reason to record in the ledger.
        reason: &'a str,
    },
    /// Items were dropped for several reasons. The rest are considered delivered.
    Mixed {
        /// The number of dropped items per reason.
        dropped: &'a [(&'a str, u64)],
    },
}

/// Numbers of dropped items by reason.
pub(crate) type Dropped = Vec<(Box<str>, u64)>;

impl Outcome<'_> {
    /// Splits `items` into delivered items and dropped items by reason. They always add up to
    /// `items`.
    pub(crate) fn split(self, items: u64) -> (u64, Dropped) {
        let dropped_part = |reason: &str, count| match count {
            0 => Vec::new(),
            count => vec![(reason.into(), count)],
        };

        match self {
            Self::Delivered => (items, Vec::new()),
            Self::Dropped { reason } => (0, dropped_part(reason, items)),
            Self::Partial {
                delivered,
                dropped,
                reason,
            } => {
                let delivered = delivered.min(items.saturating_sub(dropped));
                (delivered, dropped_part(reason, items - delivered))
            }
            Self::Mixed { dropped } => {
                let mut remaining = items;
                let mut parts = Vec::with_capacity(dropped.len());
                for (reason, count) in dropped {
                    let count = remaining.min(*count);
                    remaining -= count;
                    parts.extend(dropped_part(reason, count));
                }
                (remaining, parts)
            }
        }
    }
}

/// Item counts by outcome, persisted with the queue's cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueLedger {
    pub(crate) accepted: u64,
    pub(crate) delivered: u64,
    pub(crate) dropped: BTreeMap<Box<str>, u64>,
}

impl QueueLedger {
    /// Records the outcome of a record.
    pub(crate) fn count(&mut self, outcome: &SlotOutcome) {
        self.delivered += outcome.delivered;
        for (reason, items) in &outcome.dropped {
            self.drop_items(reason, *items);
        }
        self.drop_items(CORRUPT_REASON, outcome.lost);
    }

    pub(crate) fn drop_items(&mut self, reason: &str, items: u64) {
        if items == 0 {
            return;
        }

        let mut end = reason.len().min(REASON_BYTES_MAX);
        while !reason.is_char_boundary(end) {
            end -= 1;
        }
        let reason = if end == 0 { OTHER } else { &reason[..end] };

        if let Some(count) = self.dropped.get_mut(reason) {
            *count = count.saturating_add(items);
            return;
        }

        let name = if self.dropped.len() < REASONS_MAX {
            reason
        } else {
            OTHER
        };
        let count = self.dropped.entry(name.into()).or_default();
        *count = count.saturating_add(items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_always_adds_up() {
        for (outcome, expected) in [
            (Outcome::Delivered, (10, 0)),
            (Outcome::Dropped { reason: "r" }, (0, 10)),
            (
                Outcome::Partial {
                    delivered: 7,
                    dropped: 3,
                    reason: "r",
                },
                (7, 3),
            ),
            (
                Outcome::Partial {
                    delivered: 2,
                    dropped: 3,
                    reason: "r",
                },
                (2, 8),
            ),
            (
                Outcome::Partial {
                    delivered: 9,
                    dropped: 3,
                    reason: "r",
                },
                (7, 3),
            ),
            (
                Outcome::Partial {
                    delivered: 90,
                    dropped: 0,
                    reason: "r",
                },
                (10, 0),
            ),
            (
                Outcome::Partial {
                    delivered: 0,
                    dropped: 90,
                    reason: "r",
                },
                (0, 10),
            ),
            (
                Outcome::Mixed {
                    dropped: &[("r", 3), ("s", 4), ("t", 0)],
                },
                (3, 7),
            ),
            (
                Outcome::Mixed {
                    dropped: &[("r", 9), ("s", 9)],
                },
                (0, 10),
            ),
        ] {
            let (delivered, dropped) = outcome.split(10);
            let dropped = dropped.iter().map(|(_, items)| items).sum();
            assert_eq!((delivered, dropped), expected, "{outcome:?}");
        }
    }

    #[test]
    fn reasons_are_bounded_and_all_items_are_counted() {
        let mut ledger = QueueLedger::default();
        for number in 0..100 {
            ledger.drop_items(&format!("reason {number}"), 2);
        }
        ledger.drop_items(&"ä".repeat(100), 5);
        ledger.drop_items("", 1);
        assert_eq!(ledger.dropped.len(), REASONS_MAX + 1);
        assert_eq!(ledger.dropped.values().sum::<u64>(), 206);
    }
}
