//! Resources, series and streams whose items a backend refused lately. What comes of them goes in a request of
//! its own, so that it does not hold up, or cost, what comes of others.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    time::Duration,
};

use tokio::time::Instant;

use super::item_order::ItemOrder;

/// How long after its last refusal an origin is taken for what it was: longer than the intervals at which most
/// things are measured, and short enough for a limit that was raised.
const MEMORY: Duration = Duration::from_secs(5 * 60);

/// Origins that are remembered: those of some hundred requests.
const SUSPECTS_MAX: usize = 100_000;

/// The origins whose items were refused, and when that was found out.
#[derive(Debug, Default)]
pub(crate) struct RecentlyRejected {
    known: HashMap<u64, Instant>,
    /// Origins of which it was found out that they are not refused, and when: they are not asked about again when
    /// something beside them is.
    good: HashMap<u64, Instant>,
    /// Those of `known` whose items were refused for their time alone: the next one may be in time.
    late: HashSet<u64>,
    /// The words with which a rule was cited by which whole requests are refused, and when.
    cited: Option<(String, Instant)>,
    /// How often they have changed.
    changes: u64,
}

impl RecentlyRejected {
    /// Whether there are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.cited().is_none()
    }

    /// Whether items of this origin are taken, as far as is known.
    pub(crate) fn has_cleared(&self, identity: u64) -> bool {
        let found = self.good.get(&identity);
        found.is_some_and(|since| since.elapsed() < MEMORY)
    }

    /// Words that cite a rule: what breaks it is refused, and everything beside it.
    pub(crate) fn cited(&self) -> Option<&str> {
        let cited = self.cited.as_ref();
        let cited = cited.filter(|(_, since)| since.elapsed() < MEMORY);
        cited.map(|(words, _)| words.as_str())
    }

    /// Notes such words.
    pub(crate) fn cite(&mut self, words: &str) {
        self.changes += u64::from(self.cited() != Some(words));
        self.cited = Some((words.to_owned(), Instant::now()));
    }

    /// A number that is another one after each change.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether items of this origin are refused, as far as is known.
    pub(crate) fn has(&self, identity: u64) -> bool {
        let found = self.known.get(&identity);
        found.is_some_and(|since| since.elapsed() < MEMORY)
    }

    /// Whether whatever comes of this origin is refused, as far as is known.
    pub(crate) fn is_refused(&self, identity: u64) -> bool {
        self.has(identity) && !self.late.contains(&identity)
    }

    /// Learns from a request in which something was refused, in these places, for its time or not, and others are not
    /// judged yet. An
    /// origin most of whose items were taken is none to suspect.
    pub(crate) fn learn<'r>(
        &mut self,
        layout: &ItemOrder,
        items: u64,
        refused: impl IntoIterator<Item = (&'r Range<u64>, bool)>,
        open: impl IntoIterator<Item = &'r Range<u64>>,
    ) {
        let mut counts: HashMap<u64, (u64, u64)> = HashMap::new();
        let open = open.into_iter().flat_map(|places| layout.origins(places));
        let open: HashSet<u64> = open.collect();
        for identity in layout.origins(&(0..items)) {
            counts.entry(identity).or_default().0 += 1;
        }
        for (places, is_late) in refused {
            for identity in layout.origins(places) {
                counts.entry(identity).or_default().1 += 1;
                match is_late {
                    true if !self.known.contains_key(&identity) => drop(self.late.insert(identity)),
                    true => {}
                    false => drop(self.late.remove(&identity)),
                }
            }
        }
        let now = Instant::now();
        if counts.values().all(|(_, refused)| *refused == 0) {
            // One of those that were cleared may be at fault by now.
            self.good.clear();
        }
        for (identity, (all, refused)) in counts {
            if refused > 0 {
                self.good.remove(&identity);
            } else if self.good.len() < SUSPECTS_MAX && !open.contains(&identity) {
                self.good.insert(identity, now);
            }
            if open.contains(&identity) && refused == 0 {
                continue;
            }
            let was_known = self.known.contains_key(&identity);
            match refused * 2 > all {
                true if was_known || self.known.len() < SUSPECTS_MAX => {
                    let since = self.known.entry(identity).or_insert(now);
                    // It was proved once more.
                    if since.elapsed() >= MEMORY {
                        *since = now;
                    }
                }
                true => {}
                false => drop(self.known.remove(&identity)),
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
        super::item_order::{Run, SplitBoundary},
        *,
    };

    #[tokio::test(start_paused = true)]
    async fn an_origin_is_suspected_for_as_long_as_its_items_are_refused() {
        let run = |identity, items| Run {
            identity,
            items,
            joint: SplitBoundary::Origin,
        };
        let layout = ItemOrder::new([vec![run(1, 10), run(2, 1), run(3, 1)]], false);
        let mut suspects = RecentlyRejected::default();
        // One line of ten, and the only one.
        suspects.learn(
            &layout,
            12,
            [(&(0..1), false), (&(10..11), true)],
            [&(11..12)],
        );
        assert!(!suspects.is_refused(2), "the next one may be in time");
        assert_eq!([1, 2, 3].map(|one| suspects.has_cleared(one)), [false; 3]);
        assert_eq!([1, 2, 3].map(|one| suspects.has(one)), [false, true, false]);
        let changes = suspects.changes();
        suspects.learn(&layout, 12, [(&(10..11), false)], []);
        assert!(suspects.is_refused(2));
        let cleared = [1, 2, 3].map(|one| suspects.has_cleared(one));
        assert_eq!(cleared, [true, false, true]);
        assert_eq!(suspects.changes(), changes);
        tokio::time::sleep(MEMORY).await;
        assert!(!suspects.has(2), "it is to be proved once more");
        suspects.learn(&layout, 12, [], []);
        assert!(suspects.is_empty() && suspects.changes() > changes);
    }
}
