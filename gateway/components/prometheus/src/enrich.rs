//! Gives series labels of the targets that they are of, such as those that discovery finds for their host.
//!
//! ```alloy
//! prometheus.enrich "hosts" {
//!     targets            = [{hostname = "web-1", rack = "a"}]
//!     target_match_label = "hostname"
//!     forward_to         = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc};

use common::enrich::Matcher;
use engine::{
    batch::{Batch, Consumer, Effects, Payload, Prometheus, Refusal},
    discovery::Target,
    graph::{ComponentContext, Port, Processing, Processor},
};
use protos::prometheus::{Edit, LabelSet, Labels, edit};

use super::{MetricsReceiver, ReceiverExports, fanout};

/// Where series go, and how their targets are found.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the series.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Labels of the target that series get, in place of those that they may have; all if it is empty.
    #[attr(default)]
    labels_to_copy: Vec<String>,
    /// The label of a series that says which target it is of; `target_match_label` if it is empty.
    #[attr(default)]
    metrics_match_label: String,
    /// The label of a target that has the same value. `target_to_metric_match` goes before it.
    #[attr(default)]
    target_match_label: String,
    /// Labels of a target, and the labels of its series that have the same values. All have to be the same.
    #[attr(default)]
    target_to_metric_match: BTreeMap<String, String>,
    /// The targets. Of several with the same values the last counts.
    #[attr]
    targets: Vec<Target>,
}

impl Arguments {
    fn check(&self) -> Result<(), String> {
        if !self.target_to_metric_match.is_empty() || !self.target_match_label.is_empty() {
            return Ok(());
        }
        Err(match self.metrics_match_label.is_empty() {
            true => {
                "at least one match mechanism must be specified: set target_match_label or \
                     target_to_metric_match"
            }
            false => "target_match_label must be set when using legacy match fields",
        }
        .to_owned())
    }

    fn matcher(&self) -> Matcher {
        let name = match self.metrics_match_label.is_empty() {
            true => &self.target_match_label,
            false => &self.metrics_match_label,
        };
        let one = BTreeMap::from([(self.target_match_label.clone(), name.clone())]);
        let match_labels = match self.target_to_metric_match.is_empty() {
            true => &one,
            false => &self.target_to_metric_match,
        };
        Matcher::new(&self.targets, match_labels, &self.labels_to_copy)
    }
}

/// The targets, and the way on.
pub type Component = Processing<Enricher>;

/// The targets, by the labels that series name them with.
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
        Ok(Self {
            matcher: arguments.matcher(),
        })
    }

    fn exports(&self, input: Arc<Port>) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        let series = batch.payload.prometheus()?;
        let edited = edit(series.body(), |labels| enriched(&self.matcher, labels));
        if let Some((body, written)) = edited {
            batch.payload = Payload::Prometheus(Prometheus::new(body.into(), written));
        }
        Ok(())
    }
}

/// A series with the labels of its target.
fn enriched(matcher: &Matcher, labels: Labels<'_>) -> Edit {
    let mut copied = matcher.labels(|name| Some(labels.get(name))).peekable();
    if copied.peek().is_none() {
        return Edit::Keep;
    }
    let mut set = LabelSet::new();
    labels
        .iter()
        .for_each(|(name, value)| set.push(name, value));
    // An empty value takes the label away.
    copied.for_each(|(name, value)| set.set(name, value));
    let mut encoded = Vec::with_capacity(labels.encoded().len());
    match set.encode(&mut encoded) {
        Ok(()) if encoded != labels.encoded() => Edit::Relabel(encoded.into()),
        _ => Edit::Keep,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(text: &str) -> Result<Arguments, String> {
        let text = format!(
            r#"forward_to = []
            targets = [
                {{ namespace = "shop", pod = "web-1", node = "a", zone = "" }},
                {{ namespace = "shop", pod = "web-2", node = "b" }},
                {{ pod = "web-1", node = "none" }},
            ]
            {text}"#
        );
        common::testing::decode(&text)
    }

    #[test]
    fn series_get_the_labels_of_their_target() {
        let enriched = |text: &str| {
            let matcher = arguments(text).unwrap().matcher();
            let mut set = LabelSet::new();
            for (name, value) in [
                ("__name__", "up"),
                ("ns", "shop"),
                ("pod", "web-1"),
                ("zone", "z"),
            ] {
                set.push(name, value);
            }
            let mut encoded = Vec::new();
            set.encode(&mut encoded).unwrap();
            let edit = enriched(&matcher, Labels::new(&encoded));
            let encoded = match edit {
                Edit::Relabel(labels) => labels.to_vec(),
                _ => encoded,
            };
            let labels: Vec<_> = Labels::new(&encoded)
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            labels.join(" ")
        };
        let both = r#"target_to_metric_match = { namespace = "ns", pod = "pod" }"#;
        assert_eq!(
            enriched(both),
            "__name__=up namespace=shop node=a ns=shop pod=web-1"
        );
        let some = format!("{both}\nlabels_to_copy = [\"node\"]");
        assert_eq!(
            enriched(&some),
            "__name__=up node=a ns=shop pod=web-1 zone=z"
        );
        // Of two targets the last counts.
        let old = r#"target_match_label = "pod"
            labels_to_copy = ["node"]"#;
        assert_eq!(
            enriched(old),
            "__name__=up node=none ns=shop pod=web-1 zone=z"
        );
        let nobody = r#"target_match_label = "pod"
            metrics_match_label = "ns""#;
        assert_eq!(enriched(nobody), "__name__=up ns=shop pod=web-1 zone=z");
    }

    #[test]
    fn a_way_to_find_targets_has_to_be_named() {
        assert!(
            arguments("")
                .unwrap_err()
                .contains("at least one match mechanism")
        );
        let error = arguments(r#"metrics_match_label = "a""#).unwrap_err();
        assert!(error.contains("target_match_label must be set"), "{error}");
    }
}
