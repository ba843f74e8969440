//! Changes the labels of streams, and drops streams, by rules.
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

use common::{
    meters::counter,
    relabeller::{RelabelArguments, Relabeller},
};
use engine::{
    batch::{Batch, Consumer, Effects, Loki, Payload, Refusal, Stream},
    graph::{ComponentContext, Port, Processing, Processor},
    relabel::Rules,
};
use prometheus_client::metrics::counter::Counter;

use super::{LogsReceiver, fanout};

pub(super) use common::relabeller::relabel;

/// Where streams go, and the rules for them.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the streams that are kept.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    #[squash]
    relabel: RelabelArguments,
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes streams of log lines.
    #[attr]
    receiver: LogsReceiver,
    /// The rules, for components that apply the same ones.
    #[attr]
    rules: Rules,
}

/// The rules, and the way on.
pub type Component = Processing<Relabel>;

/// The rules, and what is counted of them.
pub struct Relabel {
    relabeller: Relabeller,
    processed: Counter,
    written: Counter,
}

impl Processor for Relabel {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "relabel";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).of(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let metric = |name, help| counter(ctx, name, help);
        let cache = [
            metric("loki_relabel_cache_hits", "Streams whose labels were known"),
            metric("loki_relabel_cache_misses", "Streams whose labels were new"),
        ];
        Ok(Self {
            relabeller: Relabeller::new(&arguments.relabel, cache)?,
            processed: metric("loki_relabel_entries_processed", "Log entries that came in"),
            written: metric("loki_relabel_entries_written", "Log entries that were kept"),
        })
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            receiver: LogsReceiver(input),
            rules: self.relabeller.rules().clone(),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let loki = batch.payload.loki()?;
        let kept = self.apply(loki);
        effects.add(&self.processed, loki.entries());
        effects.add(&self.written, kept.entries());
        batch.payload = Payload::Loki(kept);
        Ok(())
    }
}

impl Relabel {
    fn apply(&self, loki: &Loki) -> Loki {
        let mut relabelling = self.relabeller.begin();
        let streams = loki.streams().iter().filter_map(|stream| {
            let labels = relabelling.labels(&stream.labels)?;
            Some(Stream {
                labels,
                entries: stream.entries.clone(),
            })
        });
        Loki::new(streams.collect())
    }
}
