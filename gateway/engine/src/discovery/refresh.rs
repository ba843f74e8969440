//! State shared by all polling discovery components: the last successful result is retained, and
//! the exports change only when the targets do.

use parking_lot::Mutex;

use super::Target;

/// The most recently discovered targets.
#[derive(Debug, Default)]
pub struct DiscoveredTargets {
    targets: Mutex<Vec<Target>>,
}

impl DiscoveredTargets {
    /// The targets to export.
    pub fn targets(&self) -> Vec<Target> {
        self.targets.lock().clone()
    }

    /// Stores newly discovered targets, in any order, and returns whether they have changed.
    pub fn update(&self, mut targets: Vec<Target>) -> bool {
        targets.sort();
        targets.dedup();
        let mut last = self.targets.lock();
        let has_changed = *last != targets;
        // Keep the old allocations if nothing changed, because other components share them.
        if has_changed {
            *last = targets;
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_duplicates_are_not_a_change() {
        let target = |address: &str| Target::new([("__address__", address)]);
        let refresh = DiscoveredTargets::default();
        assert!(!refresh.update(Vec::new()));
        assert!(refresh.update(vec![target("b"), target("a")]));
        assert!(!refresh.update(vec![target("a"), target("b"), target("a")]));
        assert_eq!(refresh.targets(), [target("a"), target("b")]);
        assert!(refresh.update(Vec::new()));
    }
}
