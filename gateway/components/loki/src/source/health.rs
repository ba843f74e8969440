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
    errors: Mutex<BTreeMap<String, String>>,
}

impl HealthErrors {
    pub(super) fn new(ctx: &ComponentContext, fine: &'static str) -> Self {
        Self {
            ctx: ctx.clone(),
            fine,
            errors: Mutex::default(),
        }
    }

    /// Records a source's error. Returns true if it is new and should be logged.
    pub(super) fn add(&self, source: &str, message: &str) -> bool {
        let mut errors = self.errors.lock();
        if errors
            .get(source)
            .is_some_and(|previous| previous == message)
        {
            return false;
        }
        errors.insert(source.to_owned(), message.to_owned());
        self.report(&errors);
        true
    }

    /// Clears a source's error.
    pub(super) fn remove(&self, source: &str) {
        let mut errors = self.errors.lock();
        if errors.remove(source).is_some() {
            self.report(&errors);
        }
    }

    /// Whether a source has an error.
    pub(super) fn has(&self, source: &str) -> bool {
        let errors = self.errors.lock();
        errors.contains_key(source)
    }

    fn report(&self, errors: &BTreeMap<String, String>) {
        self.ctx.report(if errors.is_empty() {
            Health::healthy(self.fine)
        } else {
            Health::unhealthy(summarize_errors(errors))
        });
    }
}

fn summarize_errors(errors: &BTreeMap<String, String>) -> String {
    let named: Vec<&str> = errors
        .values()
        .take(NAMED_MAX)
        .map(String::as_str)
        .collect();
    match errors.len().saturating_sub(NAMED_MAX) {
        0 => named.join("; "),
        others => format!("{}; and {others} more", named.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_first_errors_and_counts_the_rest() {
        let errors = |count: usize| {
            let errors = (0..count).map(|number| (number.to_string(), format!("no {number}")));
            summarize_errors(&errors.collect())
        };
        assert_eq!(errors(1), "no 0");
        assert_eq!(errors(3), "no 0; no 1; no 2");
        assert_eq!(errors(5), "no 0; no 1; no 2; and 2 more");
    }
}
