//! Gives profiles labels of the targets that they are of, such as those that discovery finds for their host.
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

use common::enrich::Matcher;

use super::{ProfilesReceiver, ReceiverExports, fanout};
use crate::{
    batch::{Batch, Consumer, Effects, Labels, Payload, Profile, Pyroscope, Refusal},
    discovery::Target,
    graph::{ComponentContext, Port, Processing, Processor},
};

/// Where profiles go, and how their targets are found.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the profiles.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Labels of the target that profiles get, in place of those that they may have; all if it is empty.
    #[attr(default)]
    labels_to_copy: Vec<String>,
    /// The label of a profile that says which target it is of; `target_match_label` if it is empty.
    #[attr(default)]
    profiles_match_label: String,
    /// The label of a target that has the same value.
    #[attr]
    target_match_label: String,
    /// The targets. Of several with the same value the last counts.
    #[attr]
    targets: Vec<Target>,
}

/// The targets, and the way on.
pub type Component = Processing<Enricher>;

/// The targets, by the label that profiles name them with.
pub struct Enricher {
    matcher: Matcher,
}

impl Processor for Enricher {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).of(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let name = match arguments.profiles_match_label.is_empty() {
            true => &arguments.target_match_label,
            false => &arguments.profiles_match_label,
        };
        let match_labels = BTreeMap::from([(arguments.target_match_label.clone(), name.clone())]);
        Ok(Self {
            matcher: Matcher::new(&arguments.targets, &match_labels, &arguments.labels_to_copy),
        })
    }

    fn exports(&self, input: Arc<Port>) -> ReceiverExports {
        ReceiverExports {
            receiver: ProfilesReceiver(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        let profiles = batch.payload.pyroscope()?.profiles().iter();
        let profiles = profiles.map(|profile| Profile {
            labels: self.enriched(&profile.labels),
            content: profile.content.clone(),
        });
        batch.payload = Payload::Pyroscope(Pyroscope::new(profiles.collect()));
        Ok(())
    }
}

impl Enricher {
    /// Labels with those of the target that they name.
    fn enriched(&self, labels: &Labels) -> Labels {
        let mut enriched = labels.clone();
        let found = self.matcher.labels(|name| labels.get(name));
        for (name, value) in found.filter(|(_, value)| !value.is_empty()) {
            enriched.set(name, value);
        }
        enriched
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batch::MemoryBudget, services::Services, telemetry::Logs};

    #[test]
    fn profiles_get_the_labels_of_their_target() {
        let enriched = |more: &str| {
            let text = format!(
                r#"forward_to = []
                targets = [{{ host = "web-1", rack = "a", zone = "" }}]
                target_match_label = "host"
                {more}"#
            );
            let arguments = common::testing::decode(&text).unwrap();
            let services = Services::new(MemoryBudget::new(1 << 20), Logs::start());
            let ctx = ComponentContext::alone("pyroscope.enrich.x", services);
            let component = Enricher::new(arguments, &ctx).unwrap();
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
