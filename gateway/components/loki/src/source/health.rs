//! Aggregates the errors of a component that reads many sources into its health.

use std::collections::BTreeMap;

use engine::graph::{ComponentContext, Health};
use parking_lot::Mutex;

/// Maximum number of errors in the health message. The rest are counted.
const NAMED_MAX: usize = 3;

/// The current errors, by source.
pub(super) struct HealthErrors {
    ctx: ComponentContext,
    /// The health message when there are no errors.
    fine: &'static str,
    known: Mutex<BTreeMap<String, String>>,
}

impl HealthErrors {
    pub(super) fn new(ctx: &ComponentContext, fine: &'static str) -> Self {
        Self {
            ctx: ctx.clone(),
            fine,
            known: Mutex::default(),
        }
    }

    /// Records a source's error. Returns true if it is new and should be logged.
    pub(super) fn add(&self, place: &str, why: &str) -> bool {
        let mut known = self.known.lock();
        if known.get(place).is_some_and(|known| known == why) {
            return false;
        }
        known.insert(place.to_owned(), why.to_owned());
        self.report(&known);
        true
    }

    /// Clears a source's error.
    pub(super) fn remove(&self, place: &str) {
        let mut known = self.known.lock();
        if known.remove(place).is_some() {
            self.report(&known);
        }
    }

    /// Whether a source has an error.
    pub(super) fn has(&self, place: &str) -> bool {
        let known = self.known.lock();
        known.contains_key(place)
    }

    fn report(&self, known: &BTreeMap<String, String>) {
        self.ctx.report(if known.is_empty() {
            Health::healthy(self.fine)
        } else {
            Health::unhealthy(sum(known))
        });
    }
}

fn sum(known: &BTreeMap<String, String>) -> String {
    let named: Vec<&str> = known.values().take(NAMED_MAX).map(String::as_str).collect();
    match known.len().saturating_sub(NAMED_MAX) {
        0 => named.join("; "),
        others => format!("{}; and {others} more", named.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_first_errors_and_counts_the_rest() {
        let known = |count: usize| {
            let places = (0..count).map(|number| (number.to_string(), format!("no {number}")));
            sum(&places.collect())
        };
        assert_eq!(known(1), "no 0");
        assert_eq!(known(3), "no 0; no 1; no 2");
        assert_eq!(known(5), "no 0; no 1; no 2; and 2 more");
    }
}
