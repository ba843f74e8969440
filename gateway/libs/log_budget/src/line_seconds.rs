//! Amounts by the second of the lines' own timestamps, which can be of any age.

use std::{cmp::Reverse, collections::BTreeMap};

use protos::StateCharge;

use crate::seconds::{SecondAmounts, WINDOW_SECONDS};

const PAGE_SECONDS: i64 = 64;

/// The pages that remain after a batch. Senders that lag by different amounts each use their own.
const PAGES_MAX: usize = 32;

/// The memory of a page and its entry in the map.
const PAGE_BYTES: usize = size_of::<SecondPage>() + 64;

#[derive(Debug)]
struct SecondPage {
    amounts: [f32; PAGE_SECONDS as usize],
    /// The second of arrival of the last change.
    written_at: i64,
}

/// The seconds that were recently written. All others are empty.
#[derive(Debug, Default)]
pub(crate) struct LineSeconds {
    pages: BTreeMap<i64, Box<SecondPage>>,
}

impl LineSeconds {
    fn locate(second: i64) -> (i64, usize) {
        let index = second.rem_euclid(PAGE_SECONDS) as usize;
        (second.div_euclid(PAGE_SECONDS), index)
    }

    /// Without memory for its page, the second stays empty, so that more lines are kept.
    pub(crate) fn set(&mut self, second: i64, amount: f64, now: i64, memory: &mut StateCharge) {
        let (number, index) = Self::locate(second);
        if let Some(page) = self.pages.get_mut(&number) {
            page.amounts[index] = amount as f32;
            page.written_at = now;
        } else if amount > 0.0 && memory.grow(PAGE_BYTES) {
            let mut page = Box::new(SecondPage {
                amounts: [0.0; PAGE_SECONDS as usize],
                written_at: now,
            });
            page.amounts[index] = amount as f32;
            self.pages.insert(number, page);
        }
    }

    /// `amount` is negative for a refund.
    pub(crate) fn add(&mut self, second: i64, amount: f64, now: i64, memory: &mut StateCharge) {
        self.set(second, (self.get(second) + amount).max(0.0), now, memory);
    }

    /// Forgets the pages beyond the maximum. Of those in use, the newest remain, so that a fast
    /// backlog does not displace live seconds.
    pub(crate) fn trim(&mut self, now: i64, memory: &mut StateCharge) {
        if self.pages.len() <= PAGES_MAX {
            return;
        }
        let mut ranks: Vec<_> = (self.pages.iter())
            .map(|(number, page)| Reverse((page.written_at.min(now - WINDOW_SECONDS), *number)))
            .collect();
        ranks.select_nth_unstable(PAGES_MAX);
        for Reverse((_, number)) in &ranks[PAGES_MAX..] {
            self.pages.remove(number);
            memory.shrink(PAGE_BYTES);
        }
    }

    /// Forgets the pages that were last written before the second of arrival `cutoff`.
    pub(crate) fn expire(&mut self, cutoff: i64) {
        self.pages.retain(|_, page| page.written_at >= cutoff);
    }

    pub(crate) fn charged_bytes(&self) -> usize {
        self.pages.len() * PAGE_BYTES
    }
}

impl SecondAmounts for LineSeconds {
    fn get(&self, second: i64) -> f64 {
        let (number, index) = Self::locate(second);
        let page = self.pages.get(&number);
        page.map_or(0.0, |page| f64::from(page.amounts[index]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_is_bounded_and_does_not_displace_live_seconds() {
        let now = 1_800_000_000;
        let (mut seconds, mut memory) = (LineSeconds::default(), StateCharge::default());
        seconds.add(now - 1, 7.0, now - 1, &mut memory);
        for second in -10_000..10_000 {
            seconds.add(second, 1.0, now, &mut memory);
        }
        assert_eq!(seconds.get(-10_000), 1.0);

        seconds.trim(now, &mut memory);
        assert_eq!(seconds.charged_bytes(), PAGES_MAX * PAGE_BYTES);
        let amounts = [-10_000, 9_999, now - 1].map(|second| seconds.get(second));
        assert_eq!(amounts, [0.0, 1.0, 7.0]);
    }
}
