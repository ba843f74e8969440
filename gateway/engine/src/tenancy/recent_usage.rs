//! A tenant's usage in the last two minutes.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

const SLOT_SECONDS: u64 = 10;

/// Two minutes hold a whole number of scrapes at the usual intervals.
const WINDOW_SLOTS: u64 = 12;

/// A tenant's average rates per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantRates {
    /// Accepted uncompressed bytes.
    pub bytes: f64,
    /// Refused items.
    pub refused_items: f64,
}

/// The usage within [`SLOT_SECONDS`].
#[derive(Debug)]
struct UsageSlot {
    number: u64,
    bytes: u64,
    refused_items: u64,
}

/// The slots that have usage, oldest first. Times are seconds since the node started.
#[derive(Debug, Default)]
pub(super) struct RecentUsage(VecDeque<UsageSlot>);

impl RecentUsage {
    pub(super) fn add(&mut self, uptime: u64, bytes: u64, refused_items: u64) {
        let number = uptime / SLOT_SECONDS;
        match self.0.back_mut() {
            Some(slot) if slot.number >= number => {
                slot.bytes += bytes;
                slot.refused_items += refused_items;
            }
            _ => self.0.push_back(UsageSlot {
                number,
                bytes,
                refused_items,
            }),
        }
    }

    /// Removes the slots before the window.
    pub(super) fn expire(&mut self, uptime: u64) {
        self.0
            .retain(|slot| slot.number + WINDOW_SLOTS >= uptime / SLOT_SECONDS);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    /// Omits the current slot, so that the window has a fixed length.
    pub(super) fn rates(&self, uptime: u64) -> TenantRates {
        let end = uptime / SLOT_SECONDS;
        let window = end.saturating_sub(WINDOW_SLOTS)..end;
        let seconds = ((window.end - window.start).max(1) * SLOT_SECONDS) as f64;
        let rate = |count: fn(&UsageSlot) -> u64| {
            let slots = self.0.iter().filter(|slot| window.contains(&slot.number));
            slots.map(count).sum::<u64>() as f64 / seconds
        };
        TenantRates {
            bytes: rate(|slot| slot.bytes),
            refused_items: rate(|slot| slot.refused_items),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_scrape_per_minute_has_a_steady_rate_that_ends_with_the_scrapes() {
        let mut recent = RecentUsage::default();
        for uptime in 0..1000 {
            if uptime % 60 == 7 && uptime < 600 {
                recent.add(uptime, 6000, 120);
            }
            recent.expire(uptime);
            let rates = recent.rates(uptime);
            let rates = (rates.bytes, rates.refused_items);
            match uptime {
                60..70 | 120..600 => assert_eq!(rates, (100.0, 2.0), "{uptime}"),
                670.. => assert_eq!(rates, (0.0, 0.0), "{uptime}"),
                _ => {}
            }
        }
        assert!(recent.0.is_empty());
    }
}
