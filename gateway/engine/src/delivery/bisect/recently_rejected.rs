//! Remembers the resources, series and streams whose items a backend rejected recently. New items
//! of these suspects are sent separately, so that they do not delay or fail other data.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    time::Duration,
};

use tokio::time::Instant;

use super::item_order::ItemOrder;

/// How long an entry is valid: longer than common scrape intervals, and short enough to notice a
/// raised limit.
const MEMORY: Duration = Duration::from_secs(5 * 60);

/// The most origins that are remembered, which covers some hundred requests.
const SUSPECTS_MAX: usize = 100_000;

/// The origins whose items were rejected, and when that was found.
#[derive(Debug, Default)]
pub(crate) struct RecentlyRejected {
    known: HashMap<u64, Instant>,
    /// Origins that were found to be accepted, and when. A later bisection sends them together.
    good: HashMap<u64, Instant>,
    /// The origins in `known` that were rejected only for a timestamp, so their next item may be
    /// valid.
    late: HashSet<u64>,
    /// An error message that cited a rule for which whole requests are rejected, and when it came.
    cited: Option<(String, Instant)>,
    /// A version number.
    changes: u64,
}

impl RecentlyRejected {
    /// Whether there are no suspects.
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.cited().is_none()
    }

    /// Whether this origin's items were accepted recently.
    pub(crate) fn was_accepted(&self, identity: u64) -> bool {
        let found = self.good.get(&identity);
        found.is_some_and(|since| since.elapsed() < MEMORY)
    }

    /// The recent error message that cited a rule, if any. An item that breaks the rule fails its
    /// whole request.
    pub(crate) fn cited(&self) -> Option<&str> {
        let cited = self.cited.as_ref();
        let cited = cited.filter(|(_, since)| since.elapsed() < MEMORY);
        cited.map(|(message, _)| message.as_str())
    }

    /// Remembers an error message that cites a rule.
    pub(crate) fn cite(&mut self, message: &str) {
        self.changes += u64::from(self.cited() != Some(message));
        self.cited = Some((message.to_owned(), Instant::now()));
    }

    /// A number that changes whenever the suspects do.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether this origin's items were rejected recently.
    pub(crate) fn has(&self, identity: u64) -> bool {
        let found = self.known.get(&identity);
        found.is_some_and(|since| since.elapsed() < MEMORY)
    }

    /// Whether this origin was rejected recently for a reason that also applies to its next items.
    pub(crate) fn is_refused(&self, identity: u64) -> bool {
        self.has(identity) && !self.late.contains(&identity)
    }

    /// Learns from a bisected request. `refused` holds the rejected ranges, each with whether the
    /// timestamp was the cause, and `open` those with an unknown outcome. An origin becomes a
    /// suspect if most of its items were rejected.
    pub(crate) fn learn<'r>(
        &mut self,
        item_order: &ItemOrder,
        items: u64,
        refused: impl IntoIterator<Item = (&'r Range<u64>, bool)>,
        unresolved: impl IntoIterator<Item = &'r Range<u64>>,
    ) {
        let mut counts: HashMap<u64, (u64, u64)> = HashMap::new();
        let unresolved = unresolved
            .into_iter()
            .flat_map(|indexes| item_order.origins(indexes));
        let unresolved: HashSet<u64> = unresolved.collect();

        for identity in item_order.origins(&(0..items)) {
            counts.entry(identity).or_default().0 += 1;
        }
        for (indexes, is_late) in refused {
            for identity in item_order.origins(indexes) {
                counts.entry(identity).or_default().1 += 1;
                if !is_late {
                    self.late.remove(&identity);
                } else if !self.known.contains_key(&identity) {
                    self.late.insert(identity);
                }
            }
        }

        let now = Instant::now();
        if counts.values().all(|(_, refused)| *refused == 0) {
            // Nothing was found, so one of the accepted origins may be the cause.
            self.good.clear();
        }

        for (identity, (total, refused)) in counts {
            if refused > 0 {
                self.good.remove(&identity);
            } else if self.good.len() < SUSPECTS_MAX && !unresolved.contains(&identity) {
                self.good.insert(identity, now);
            }
            if unresolved.contains(&identity) && refused == 0 {
                continue;
            }

            let was_known = self.known.contains_key(&identity);
            if refused * 2 > total {
                if was_known || self.known.len() < SUSPECTS_MAX {
                    let since = self.known.entry(identity).or_insert(now);
                    // The rejection is confirmed, so an expired entry is renewed.
                    if since.elapsed() >= MEMORY {
                        *since = now;
                    }
                }
            } else {
                self.known.remove(&identity);
            }
            self.changes += u64::from(was_known != self.known.contains_key(&identity));
        }

        for known in [&mut self.known, &mut self.good] {
            if known.len() >= SUSPECTS_MAX {
                known.retain(|_, since| since.elapsed() < MEMORY);
            }
        }
        self.late
            .retain(|identity| self.known.contains_key(identity));
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::item_order::{ItemRun, SplitBoundary},
        *,
    };

    #[tokio::test(start_paused = true)]
    async fn origin_is_suspect_while_its_items_are_rejected() {
        let run = |identity, items| ItemRun {
            identity,
            items,
            boundary: SplitBoundary::Origin,
        };
        let item_order = ItemOrder::new([vec![run(1, 10), run(2, 1), run(3, 1)]], false);
        let mut suspects = RecentlyRejected::default();
        // One of ten items of origin 1 is rejected, and the only item of origin 2.
        suspects.learn(
            &item_order,
            12,
            [(&(0..1), false), (&(10..11), true)],
            [&(11..12)],
        );
        assert!(!suspects.is_refused(2), "its next item may be valid");
        assert_eq!([1, 2, 3].map(|one| suspects.was_accepted(one)), [false; 3]);
        assert_eq!([1, 2, 3].map(|one| suspects.has(one)), [false, true, false]);
        let changes = suspects.changes();
        suspects.learn(&item_order, 12, [(&(10..11), false)], []);
        assert!(suspects.is_refused(2));
        let cleared = [1, 2, 3].map(|one| suspects.was_accepted(one));
        assert_eq!(cleared, [true, false, true]);
        assert_eq!(suspects.changes(), changes);
        tokio::time::sleep(MEMORY).await;
        assert!(!suspects.has(2), "the entry has expired");
        suspects.learn(&item_order, 12, [], []);
        assert!(suspects.is_empty() && suspects.changes() > changes);
    }
}
