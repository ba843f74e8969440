//! Adds labels from discovered targets to log entries, matched by a label such as the host name.
//!
//! ```alloy
//! loki.enrich "hosts" {
//!     targets            = [{hostname = "web-1", rack = "a"}]
//!     target_match_label = "hostname"
//!     forward_to         = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{Batch, CommitEffects, Consumer, Labels, LokiPayload, LokiStream, Payload, Refusal},
    discovery::Target,
    graph::{
        ArgumentChange, ComponentContext, ComponentError, ComponentPort, ComponentUpdate,
        Processor, ProcessorComponent, UpdateResult,
    },
};
use support::enrich::TargetMatcher;
use tokio::sync::watch;

use super::{LogsReceiver, ReceiverExports, fanout};

/// Arguments of `loki.enrich`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Target labels to copy to matching entries, replacing existing values. If empty, all labels
    /// are copied.
    #[attr(default)]
    labels_to_copy: Vec<String>,
    /// The log entry label to match targets by. Defaults to `target_match_label`.
    #[attr(default)]
    logs_match_label: String,
    /// The target label to match log entries by.
    #[attr]
    target_match_label: String,
    /// Targets to copy labels from. If several have the same match value, the last one is used.
    #[attr]
    targets: Vec<Target>,
}

/// The `loki.enrich` component.
pub type Component = ProcessorComponent<LogEnricher>;

/// Looks up targets by the match label.
pub struct LogEnricher {
    matcher: watch::Sender<TargetMatcher>,
    copies_all: bool,
}

impl Processor for LogEnricher {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let name = if arguments.logs_match_label.is_empty() {
            &arguments.target_match_label
        } else {
            &arguments.logs_match_label
        };
        let match_labels = BTreeMap::from([(arguments.target_match_label.clone(), name.clone())]);
        let copied = &arguments.labels_to_copy;
        Ok(Self {
            matcher: watch::Sender::new(TargetMatcher::new(
                &arguments.targets,
                &match_labels,
                copied,
            )),
            copies_all: copied.is_empty(),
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
            receiver: LogsReceiver(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let streams = batch.payload.loki()?.streams().iter();
        let streams = streams.map(|stream| LokiStream {
            labels: self.enriched(&stream.labels),
            entries: stream.entries.clone(),
        });
        batch.payload = Payload::Loki(LokiPayload::new(streams.collect()));
        Ok(())
    }
}

impl LogEnricher {
    /// Returns `labels` with the matching target's labels added.
    fn enriched(&self, labels: &Labels) -> Labels {
        let mut enriched = labels.clone();
        let matcher = self.matcher.borrow();
        for (name, value) in matcher.labels(|name| labels.get(name)) {
            if self.copies_all || !value.is_empty() {
                enriched.set(name, value);
            }
        }
        enriched
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    #[test]
    fn copies_labels_from_matching_target() {
        let enriched = |more: &str| {
            let text = format!(
                r#"forward_to = []
                targets = [
                    {{ host = "web-1", rack = "a", zone = "" }},
                    {{ rack = "b" }},
                ]
                target_match_label = "host"
                {more}"#
            );
            let arguments = support::testing::decode(&text).unwrap();
            let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
            let ctx = ComponentContext::alone("loki.enrich.x", services);
            let component = LogEnricher::new(arguments, &ctx).unwrap();
            let labels = [("host", "web-1"), ("node", "web-2"), ("rack", "old")];
            component
                .enriched(&labels.into_iter().collect())
                .to_string()
        };
        let all = r#"{host="web-1", node="web-2", rack="a", zone=""}"#;
        assert_eq!(enriched(""), all);
        let some = r#"{host="web-1", node="web-2", rack="a"}"#;
        assert_eq!(enriched(r#"labels_to_copy = ["rack", "zone"]"#), some);
        let none = r#"{host="web-1", node="web-2", rack="old"}"#;
        assert_eq!(enriched(r#"logs_match_label = "node""#), none);
    }
}
