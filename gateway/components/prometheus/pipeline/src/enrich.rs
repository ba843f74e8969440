//! Adds labels from matching targets, such as discovered hosts, to series.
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

use engine::{
    batch::{Batch, CommitEffects, Consumer, Payload, PrometheusPayload, Refusal},
    discovery::Target,
    graph::{
        ArgumentChange, ComponentContext, ComponentError, ComponentPort, ComponentUpdate,
        Processor, ProcessorComponent, UpdateResult,
    },
};
use protos::prometheus::{Edit, LabelSet, Labels, edit};
use support::enrich::TargetMatcher;
use tokio::sync::watch;

use super::{MetricsReceiver, ReceiverExports, fanout};

/// Arguments of `prometheus.enrich`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward the enriched series to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Target labels to copy to matching series, overwriting existing values. If empty, all labels
    /// are copied.
    #[attr(default)]
    labels_to_copy: Vec<String>,
    /// Series label to match against `target_match_label`. Defaults to the value of
    /// `target_match_label`.
    #[attr(default)]
    metrics_match_label: String,
    /// Target label to match against `metrics_match_label`. Ignored if `target_to_metric_match` is
    /// set.
    #[attr(default)]
    target_match_label: String,
    /// Map of target label names to series label names. A series matches a target if the values of
    /// all pairs are equal.
    #[attr(default)]
    target_to_metric_match: BTreeMap<String, String>,
    /// Targets to copy labels from. If several targets match, the last one wins.
    #[attr]
    targets: Vec<Target>,
}

impl Arguments {
    fn check(&self) -> Result<(), String> {
        if !self.target_to_metric_match.is_empty() || !self.target_match_label.is_empty() {
            return Ok(());
        }
        Err(if self.metrics_match_label.is_empty() {
            "at least one match mechanism must be specified: set target_match_label or \
                     target_to_metric_match"
        } else {
            "target_match_label must be set when using legacy match fields"
        }
        .to_owned())
    }

    fn matcher(&self) -> TargetMatcher {
        let name = if self.metrics_match_label.is_empty() {
            &self.target_match_label
        } else {
            &self.metrics_match_label
        };
        let one = BTreeMap::from([(self.target_match_label.clone(), name.clone())]);
        let match_labels = if self.target_to_metric_match.is_empty() {
            &one
        } else {
            &self.target_to_metric_match
        };
        TargetMatcher::new(&self.targets, match_labels, &self.labels_to_copy)
    }
}

/// The `prometheus.enrich` component.
pub type Component = ProcessorComponent<SeriesEnricher>;

/// Looks up the target of each series and copies its labels.
pub struct SeriesEnricher {
    matcher: watch::Sender<TargetMatcher>,
}

impl Processor for SeriesEnricher {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            matcher: watch::Sender::new(arguments.matcher()),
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
            receiver: MetricsReceiver(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let series = batch.payload.prometheus()?;
        let matcher = self.matcher.borrow();
        let edited = edit(series.body(), |labels| enrich_labels(&matcher, labels));
        if let Some((body, written)) = edited {
            batch.payload = Payload::Prometheus(PrometheusPayload::new(body.into(), written));
        }
        Ok(())
    }
}

/// Adds the labels of the matching target to a series.
fn enrich_labels(matcher: &TargetMatcher, labels: Labels<'_>) -> Edit {
    let mut copied = matcher.labels(|name| Some(labels.get(name))).peekable();
    if copied.peek().is_none() {
        return Edit::Keep;
    }
    let mut set = LabelSet::new();
    labels
        .iter()
        .for_each(|(name, value)| set.push(name, value));
    // An empty value removes the label.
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

    fn decode_arguments(text: &str) -> Result<Arguments, String> {
        let text = format!(
            r#"forward_to = []
            targets = [
                {{ namespace = "shop", pod = "web-1", node = "a", zone = "" }},
                {{ namespace = "shop", pod = "web-2", node = "b" }},
                {{ pod = "web-1", node = "none" }},
            ]
            {text}"#
        );
        support::testing::decode(&text)
    }

    #[test]
    fn copies_labels_from_matching_target() {
        let enriched = |text: &str| {
            let matcher = decode_arguments(text).unwrap().matcher();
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
            let edit = enrich_labels(&matcher, Labels::new(&encoded));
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

        // The last of two matching targets wins.
        let old = r#"target_match_label = "pod"
            labels_to_copy = ["node"]"#;
        assert_eq!(
            enriched(old),
            "__name__=up node=none ns=shop pod=web-1 zone=z"
        );

        let unmatched = r#"target_match_label = "pod"
            metrics_match_label = "ns""#;
        assert_eq!(enriched(unmatched), "__name__=up ns=shop pod=web-1 zone=z");
    }

    #[test]
    fn match_labels_are_required() {
        assert!(
            decode_arguments("")
                .unwrap_err()
                .contains("at least one match mechanism")
        );
        let error = decode_arguments(r#"metrics_match_label = "a""#).unwrap_err();
        assert!(error.contains("target_match_label must be set"), "{error}");
    }
}
