//! Rewrites and filters targets with relabeling rules.
//!
//! ```alloy
//! discovery.relabel "prod" {
//!     targets = [{__address__ = "web-1:9100", __meta_env = "prod"}]
//!
//!     rule {
//!         source_labels = ["__meta_env"]
//!         target_label  = "env"
//!     }
//! }
//! ```

use std::{collections::HashMap, sync::Arc};

use engine::{
    discovery::{Target, assembles_reserved_address},
    graph::{self, ComponentContext, ComponentError},
    relabel::{RelabelRules, RelabelScratch},
};
use parking_lot::Mutex;
use protos::prometheus::LabelSet;
use support::blocks::rule::{self, RuleBlock};
use tokio_util::sync::CancellationToken;

/// Arguments of `discovery.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Targets to relabel.
    #[attr]
    targets: Vec<Target>,
    /// Relabeling rules to apply to each target, in order.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The relabeled targets, excluding dropped ones.
    #[attr]
    output: Vec<Target>,
    /// The rules, for use in other components.
    #[attr]
    rules: RelabelRules,
}

/// The `discovery.relabel` component. It does its work when it is built, because new targets
/// rebuild it.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    input_count: usize,
    output: Vec<Target>,
    rules: RelabelRules,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let rules = rule::compile(&arguments.rules)?;
        let memory = ctx.reload_state::<Mutex<TargetRelabelCache>>();
        let mut memory = memory.lock();
        if memory.rules != arguments.rules {
            *memory = TargetRelabelCache {
                rules: arguments.rules,
                known: HashMap::new(),
            };
        }
        Ok(Self {
            output: relabel_targets(&rules, &arguments.targets, &mut memory.known),
            rules,
            input_count: arguments.targets.len(),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            output: self.output.clone(),
            rules: self.rules.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let all = self.input_count;
        if self.output.is_empty() && all > 0 {
            self.ctx.report_no_match(format!(
                "the rules drop all {all} targets; the \"Why missing?\" page names the rule"
            ));
        }
        stop.cancelled().await;
        Ok(())
    }
}

/// Caches results across rebuilds, because most targets do not change.
#[derive(Debug, Default)]
struct TargetRelabelCache {
    rules: Vec<RuleBlock>,
    known: CachedResults,
}

/// Each input target and its result, keyed by the target's allocation.
type CachedResults = HashMap<usize, (Target, Option<Target>)>;

/// Relabels the targets and returns those that are kept.
fn relabel_targets(
    rules: &RelabelRules,
    targets: &[Target],
    cache: &mut CachedResults,
) -> Vec<Target> {
    if rules.is_empty() {
        return targets.to_vec();
    }
    let mut set = LabelSet::new();
    let mut scratch = RelabelScratch::default();
    let mut relabel = |target: &Target| {
        target.fill(&mut set);
        let stays = rules.apply(&mut set, &mut scratch);
        let result = stays.then(|| Target::from_set(&set))?;
        if result.has_reserved_address() && assembles_reserved_address(rules, target) {
            // A scraper then reports the target, because it has no address.
            return Some(result.without_reserved_address());
        }
        Some(result)
    };
    let mut previous = std::mem::take(cache);
    let mut output = Vec::new();
    for target in targets {
        let identity = target.allocation_id();
        let entry = previous.remove(&identity);
        let entry = entry.or_else(|| cache.get(&identity).cloned());
        let entry = entry.unwrap_or_else(|| (target.clone(), relabel(target)));
        output.extend(entry.1.clone());
        cache.insert(identity, entry);
    }
    output
}

#[cfg(test)]
mod tests {
    use engine::relabel::{RelabelAction, RelabelRule, RuleSettings};

    use super::*;

    #[test]
    fn targets_are_relabeled_and_dropped() {
        let target =
            |address: &str, app: &str| Target::new([("__address__", address), ("app", app)]);
        let rules = RelabelRules::new([
            RelabelRule::new(RuleSettings {
                action: RelabelAction::Keep,
                source_labels: vec!["app".to_owned()],
                regex: "shop".to_owned(),
                ..RuleSettings::default()
            })
            .unwrap(),
            RelabelRule::new(RuleSettings {
                target_label: "cluster".to_owned(),
                replacement: "eu".to_owned(),
                ..RuleSettings::default()
            })
            .unwrap(),
        ]);
        let targets = [target("a", "shop"), target("b", "other")];
        let expected = Target::new([("__address__", "a"), ("app", "shop"), ("cluster", "eu")]);

        let mut cache = CachedResults::new();
        let first = relabel_targets(&rules, &targets, &mut cache);
        assert_eq!(first, [expected]);

        // An unchanged target comes from the cache.
        let again = relabel_targets(
            &rules,
            &[targets[0].clone(), target("c", "other")],
            &mut cache,
        );
        assert_eq!(
            (again.len(), again[0].allocation_id()),
            (1, first[0].allocation_id())
        );
        assert_eq!(cache.len(), 2);
        assert_eq!(
            relabel_targets(&RelabelRules::default(), &targets, &mut cache),
            targets
        );
    }
}
