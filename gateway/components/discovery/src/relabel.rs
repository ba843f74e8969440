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

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use engine::{
    discovery::{ReservedAddressError, Target, assembles_reserved_address},
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Health,
        UpdateResult,
    },
    relabel::{RelabelRules, RelabelScratch},
};
use protos::prometheus::LabelSet;
use support::blocks::rule::{self, RuleBlock};
use tokio::sync::watch;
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

/// The `discovery.relabel` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    rules: RelabelRules,
    targets: watch::Sender<RelabeledTargets>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let rules = rule::compile(&arguments.rules)?;
        let targets = RelabeledTargets::default().with_input(&rules, &arguments.targets);
        Ok(Self {
            ctx,
            rules,
            targets: watch::Sender::new(targets),
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        if !change.is_limited_to(|arguments| &mut arguments.targets) {
            return Ok(None);
        }
        let targets = self
            .targets
            .borrow()
            .with_input(&self.rules, &change.new.targets);
        let exports = Exports {
            output: targets.output.clone(),
            rules: self.rules.clone(),
        };
        Ok(Some(
            ComponentUpdate::send(&self.targets, targets).with_exports(&exports),
        ))
    }

    fn exports(&self) -> Exports {
        Exports {
            output: self.targets.borrow().output.clone(),
            rules: self.rules.clone(),
        }
    }

    fn targets_of_paths(&self, _: &[String], inputs: &[Target]) -> Vec<Target> {
        RelabeledTargets::default()
            .with_input(&self.rules, inputs)
            .output
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let mut targets = self.targets.subscribe();
        loop {
            targets.borrow_and_update().report(&self.ctx);
            if stop.run_until_cancelled(targets.changed()).await.is_none() {
                return Ok(());
            }
        }
    }
}

/// The result of relabeling a list of targets.
#[derive(Debug, Default)]
struct RelabeledTargets {
    input_count: usize,
    /// The allocations of the input targets whose result lost its reserved address.
    stripped: HashSet<usize>,
    output: Vec<Target>,
    /// Each input target and its result, keyed by the target's allocation.
    by_input: HashMap<usize, (Target, Option<Target>)>,
}

impl RelabeledTargets {
    /// Relabels another list with the same rules, and reuses the results of unchanged targets.
    fn with_input(&self, rules: &RelabelRules, targets: &[Target]) -> Self {
        let mut next = Self {
            input_count: targets.len(),
            ..Self::default()
        };
        if rules.is_empty() {
            next.output = targets.to_vec();
            return next;
        }

        let mut set = LabelSet::new();
        let mut scratch = RelabelScratch::default();
        let mut stripped = self.stripped.clone();
        let mut relabel = |target: &Target| {
            target.fill(&mut set);
            let stays = rules.apply(&mut set, &mut scratch);
            let result = stays.then(|| Target::from_set(&set))?;
            if result.has_reserved_address() && assembles_reserved_address(rules, target) {
                stripped.insert(target.allocation_id());
                return Some(result.without_reserved_address());
            }
            Some(result)
        };
        for target in targets {
            let id = target.allocation_id();
            let result = match self.by_input.get(&id) {
                Some((_, result)) => result.clone(),
                None => relabel(target),
            };
            next.output.extend(result.clone());
            next.by_input.insert(id, (target.clone(), result));
        }
        stripped.retain(|id| next.by_input.contains_key(id));
        Self { stripped, ..next }
    }

    fn report(&self, ctx: &ComponentContext) {
        if !self.stripped.is_empty() {
            ctx.states()
                .bad_input("reserved_address", ReservedAddressError);
        }
        let all = self.input_count;
        match self.output.len() {
            0 if all > 0 => ctx.report_no_match(format!(
                "the rules drop all {all} targets; the \"Why missing?\" page names the rule"
            )),
            kept => ctx.report(Health::healthy(format!(
                "the rules keep {kept} of {all} targets"
            ))),
        }
    }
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

        let first = RelabeledTargets::default().with_input(&rules, &targets);
        assert_eq!(first.output, [expected]);

        // An unchanged target keeps its result.
        let again = first.with_input(&rules, &[targets[0].clone(), target("c", "other")]);
        assert_eq!(
            (again.output.len(), again.output[0].allocation_id()),
            (1, first.output[0].allocation_id())
        );
        assert_eq!(again.by_input.len(), 2);
        let unchanged = RelabeledTargets::default().with_input(&RelabelRules::default(), &targets);
        assert_eq!(unchanged.output, targets);
    }
}
