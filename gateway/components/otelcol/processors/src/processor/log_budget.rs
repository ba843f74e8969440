//! Keeps each tenant's logs within a budget for the whole cluster, and keeps the rare lines.
//!
//! Under the budget, every record passes unchanged. Above it, services share the budget fairly, and
//! only their most frequent patterns are thinned. The other records go to `overflow_to` in the same
//! commit, or are dropped and counted. Metrics and traces pass unchanged.
//!
//! ```alloy
//! otelcol.processor.log_budget "default" {
//!     bytes_per_second = "3MiB"
//!     by               = ["k8s.namespace.name", "service.name"]
//!     keep             = `log.attributes["audit"] == true`
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod exemption;
mod records;

use std::sync::Arc;

use engine::{
    batch::{
        Batch, CommitEffects, ConsumeFuture, Consumer, OtlpPayload, Payload, Refusal, Signal,
        StagedWrites,
    },
    graph::{self, ComponentContext, ComponentError, Fanout},
};
use log_budget::{Candidates, Verdict};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, output::SignalRouter};
use support::{
    ArgumentError,
    line_budget::{BudgetArguments, BudgetOutputs, LineBudget},
};
use tokio_util::sync::CancellationToken;

use self::exemption::KeepCondition;

/// Arguments of `otelcol.processor.log_budget`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    #[squash]
    budget: BudgetArguments,
    /// The attributes that identify a service. Each is read from the resource, or else from the
    /// record.
    #[attr(default = vec!["service.name".to_owned()])]
    by: Vec<String>,
    /// An OTTL condition, or a LogQL selector such as `{audit="true"}` that matches the attributes of
    /// the record and its resource. Matching records always pass, and are charged only to their own
    /// service.
    #[attr(default)]
    keep: String,
    /// Consumers of the records over the budget, such as an archive. Without any, they are dropped.
    #[attr(default)]
    overflow_to: Vec<ConsumerHandle>,
    /// Where to send the kept records, and all metrics and traces.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let condition = KeepCondition::new(&self.keep).map(drop);
        condition.map_err(|error| ArgumentError::new("keep", error))
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.log_budget` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    budget: LineBudget,
    by: Vec<String>,
    keep: KeepCondition,
    log_outputs: BudgetOutputs,
    outputs: SignalRouter,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = arguments.output.outputs(&ctx);
        let overflow = Fanout::new(arguments.overflow_to.iter().map(|handle| handle.0.clone()));
        let overflow = overflow.for_signal_of(&ctx, Signal::Logs);
        let keep = KeepCondition::new(&arguments.keep)?;
        keep.declare_headers(&ctx);
        Ok(Self {
            budget: LineBudget::new(arguments.budget, &ctx),
            by: arguments.by,
            keep,
            log_outputs: BudgetOutputs::new(
                &ctx,
                outputs.for_signal(Signal::Logs).clone(),
                overflow,
            ),
            outputs,
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        stop.run_until_cancelled(self.budget.maintain()).await;
        Ok(())
    }
}

impl Component {
    /// Charges a request, and returns the verdict for each record unless all pass.
    fn judge(
        &self,
        batch: &Batch,
        body: &[u8],
        effects: &mut CommitEffects,
    ) -> Result<Option<Vec<Verdict>>, Refusal> {
        let tally = records::tally(body, &self.by, support::time::now());
        let mut memory = self.ctx.working_memory(batch);
        memory.reserve(tally.memory_size())?;
        let Some(mut charge) = self.budget.charge(&batch.context.tenant, tally) else {
            return Ok(None);
        };

        let mut verdicts = None;
        if charge.has_candidates() {
            memory.reserve(batch.items() as usize * Candidates::LINE_BYTES)?;
            let exemptions = self.keep.evaluate(body, &batch.context, &self.ctx);
            let add = |candidates: &mut Candidates, (index, (resource, record))| {
                let is_exempt = |text: &str| exemptions.includes(index, resource, record, text);
                records::add_candidate(candidates, record, is_exempt);
            };
            verdicts =
                self.budget
                    .select(&mut charge, records::all(body).enumerate(), add, effects);
        }
        charge.keep_on_commit(effects);
        Ok(verdicts)
    }

    async fn forward_thinned(
        &self,
        batch: Batch,
        body: &[u8],
        verdicts: &[Verdict],
    ) -> Result<StagedWrites, Refusal> {
        let excess_lines = verdicts
            .iter()
            .filter(|verdict| **verdict == Verdict::Overflow)
            .count() as u64;
        let mut memory = self.ctx.working_memory(&batch);
        let kept = records::kept(body, verdicts, &mut memory);
        let needs_overflow = excess_lines > 0 && self.log_outputs.has_overflow();
        let overflow = needs_overflow.then(|| records::overflow(body, verdicts, &mut memory));

        let kept_lines = verdicts.len() as u64 - excess_lines;
        let mut context = batch.context;
        memory.attach(
            &mut context,
            kept.len() + overflow.as_ref().map_or(0, Vec::len),
        )?;
        let payload = |items, body: Vec<u8>| {
            Payload::from(OtlpPayload::plain(protos::Signal::Logs, items, body.into()))
        };
        let overflow = overflow.map(|body| payload(excess_lines, body));
        self.log_outputs
            .forward(context, payload(kept_lines, kept), overflow, excess_lines)
            .await
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        if batch.signal() != Signal::Logs {
            return self.outputs.consume(batch);
        }
        Box::pin(async move {
            let body = batch.payload.otlp_body()?;
            let mut effects = CommitEffects::default();
            let mut staged = match self.judge(&batch, &body, &mut effects)? {
                None => self.outputs.consume(batch).await?,
                Some(verdicts) => Box::pin(self.forward_thinned(batch, &body, &verdicts)).await?,
            };
            staged.effects.merge(effects);
            Ok(staged)
        })
    }
}
