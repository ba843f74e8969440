//! Adds labels from matching discovery targets to profiles.
//!
//! ```alloy
//! pyroscope.enrich "hosts" {
//!     targets            = [{hostname = "web-1", rack = "a"}]
//!     target_match_label = "hostname"
//!     forward_to         = [pyroscope.write.default.receiver]
//! }
//!
//! pyroscope.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:4040"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{
        Batch, CommitEffects, Consumer, LabeledProfile, Labels, Payload, PyroscopePayload, Refusal,
    },
    discovery::Target,
    graph::{
        ArgumentChange, ComponentContext, ComponentError, ComponentPort, ComponentUpdate,
        Processor, ProcessorComponent, UpdateResult,
    },
};
use support::enrich::TargetMatcher;
use tokio::sync::watch;

use super::{ProfilesReceiver, ReceiverExports, fanout};

/// Arguments of `pyroscope.enrich`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to forward profiles to.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Target labels to copy, overwriting existing ones. If empty, all are copied.
    #[attr(default)]
    labels_to_copy: Vec<String>,
    /// The profile label to match on. Defaults to `target_match_label`.
    #[attr(default)]
    profiles_match_label: String,
    /// The target label to match on.
    #[attr]
    target_match_label: String,
    /// Targets to match. If several have the same value, the last wins.
    #[attr]
    targets: Vec<Target>,
}

/// The `pyroscope.enrich` component.
pub type Component = ProcessorComponent<ProfileEnricher>;

/// Matches profiles to targets by a label.
pub struct ProfileEnricher {
    matcher: watch::Sender<TargetMatcher>,
}

impl Processor for ProfileEnricher {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let name = if arguments.profiles_match_label.is_empty() {
            &arguments.target_match_label
        } else {
            &arguments.profiles_match_label
        };
        let match_labels = BTreeMap::from([(arguments.target_match_label.clone(), name.clone())]);
        Ok(Self {
            matcher: watch::Sender::new(TargetMatcher::new(
                &arguments.targets,
                &match_labels,
                &arguments.labels_to_copy,
            )),
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        if !change.is_limited_to(|arguments| &mut arguments.targets) {
            return Ok(None);
        }
        let matcher = self
            .matcher
            .borrow()
            .with_targets(&change.new.targets, change.is_discovery_pending);
        Ok(Some(ComponentUpdate::send(&self.matcher, matcher)))
    }

    fn exports(&self, input: Arc<ComponentPort>) -> ReceiverExports {
        ReceiverExports {
            receiver: ProfilesReceiver(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let profiles = batch.payload.pyroscope()?.profiles().iter();
        let profiles = profiles.map(|profile| LabeledProfile {
            labels: self.enriched(&profile.labels),
            content: profile.content.clone(),
        });
        batch.payload = Payload::Pyroscope(PyroscopePayload::new(profiles.collect()));
        Ok(())
    }
}

impl ProfileEnricher {
    /// Returns the labels merged with those of the matching target.
    fn enriched(&self, labels: &Labels) -> Labels {
        let mut enriched = labels.clone();
        let matcher = self.matcher.borrow();
        let found = matcher.labels(|name| labels.get(name));
        for (name, value) in found.filter(|(_, value)| !value.is_empty()) {
            enriched.set(name, value);
        }
        enriched
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    #[test]
    fn profiles_get_the_labels_of_their_target() {
        let enriched = |more: &str| {
            let text = format!(
                r#"forward_to = []
                targets = [{{ host = "web-1", rack = "a", zone = "" }}]
                target_match_label = "host"
                {more}"#
            );
            let arguments = support::testing::decode(&text).unwrap();
            let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
            let ctx = ComponentContext::alone("pyroscope.enrich.x", services);
            let component = ProfileEnricher::new(arguments, &ctx).unwrap();
            let labels = [("host", "web-1"), ("node", "web-2"), ("zone", "old")];
            let labels = labels.into_iter().collect();
            component.enriched(&labels).to_string()
        };
        let all = r#"{host="web-1", node="web-2", rack="a", zone="old"}"#;
        assert_eq!(enriched(""), all);
        let same = r#"{host="web-1", node="web-2", zone="old"}"#;
        assert_eq!(enriched(r#"labels_to_copy = ["zone"]"#), same);
        assert_eq!(enriched(r#"profiles_match_label = "node""#), same);
    }
}
