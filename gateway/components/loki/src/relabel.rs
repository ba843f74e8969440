//! Rewrites the labels of log streams, or drops streams, with relabeling rules.
//!
//! ```alloy
//! loki.relabel "prod" {
//!     forward_to = [loki.write.default.receiver]
//!
//!     rule {
//!         source_labels = ["env"]
//!         regex         = "dev"
//!         action        = "drop"
//!     }
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, LokiPayload, LokiStream, Payload, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
    relabel::RelabelRules,
};
use prometheus_client::metrics::counter::Counter;
use support::{
    component_metrics::counter,
    relabeller::{RelabelArguments, Relabeller},
};

use super::{LogsReceiver, fanout};

pub(super) use support::relabeller::relabel;

/// Arguments of `loki.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    #[squash]
    relabel: RelabelArguments,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts log entries.
    #[attr]
    receiver: LogsReceiver,
    /// The relabeling rules, for use in other components.
    #[attr]
    rules: RelabelRules,
}

/// The `loki.relabel` component.
pub type Component = ProcessorComponent<LogRelabeler>;

/// The relabeling rules and their metrics.
pub struct LogRelabeler {
    relabeller: Relabeller,
    processed: Counter,
    written: Counter,
}

impl Processor for LogRelabeler {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "relabel";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let metric = |name, help| counter(ctx, name, help);
        let cache = [
            metric(
                "loki_relabel_cache_hits",
                "Total number of streams relabeled without running a regular expression",
            ),
            metric(
                "loki_relabel_cache_misses",
                "Total number of streams for which a regular expression had to run",
            ),
        ];
        Ok(Self {
            relabeller: Relabeller::new(&arguments.relabel, cache)?,
            processed: metric(
                "loki_relabel_entries_processed",
                "Total number of log entries processed",
            ),
            written: metric(
                "loki_relabel_entries_written",
                "Total number of log entries forwarded",
            ),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            receiver: LogsReceiver(input),
            rules: self.relabeller.rules().clone(),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let loki = batch.payload.loki()?;
        let relabeled = self.apply(loki);
        effects.add(&self.processed, loki.entries());
        effects.add(&self.written, relabeled.entries());
        batch.payload = Payload::Loki(relabeled);
        Ok(())
    }
}

impl LogRelabeler {
    fn apply(&self, loki: &LokiPayload) -> LokiPayload {
        let mut relabel = self.relabeller.for_batch();
        let streams = loki.streams().iter().filter_map(|stream| {
            let labels = relabel(&stream.labels)?;
            Some(LokiStream {
                labels,
                entries: stream.entries.clone(),
            })
        });
        LokiPayload::new(streams.collect())
    }
}
