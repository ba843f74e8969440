//! Runs log entries through a pipeline of stages that parse, transform and filter them.
//!
//! Some stages join several lines into one. Lines that these stages may need are queued in the WAL
//! and acknowledged immediately, so an incomplete block delays only its own stream. All other lines
//! are forwarded directly. Queued lines finish through the stages and outputs that were configured
//! when they were accepted, also after a reload or a restart.
//!
//! ```alloy
//! loki.process "shop" {
//!     forward_to = [loki.write.default.receiver]
//!
//!     stage.json {
//!         expressions = {level = ""}
//!     }
//!
//!     stage.labels {
//!         values = {level = ""}
//!     }
//!
//!     stage.drop {
//!         source = "level"
//!         value  = "debug"
//!     }
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod budget;
mod constant_tenants;
mod containers;
mod filter;
mod formats;
mod geoip;
mod jmespath;
mod joiner;
mod json;
mod json_fields;
mod labels;
mod limit;
mod line;
mod logfmt;
mod matcher;
mod metadata;
mod metrics;
mod missing_source;
mod multiline;
mod parse_failure;
mod pattern;
mod pending_blocks;
mod progress;
mod queues;
mod regex;
mod rewrite;
mod sets;
mod stage;
mod stored;
#[cfg(test)]
mod tests;
mod text;
mod timestamp;
mod windows;
mod worker;

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use budget::StreamBudget;
use engine::{
    batch::{
        Batch, CommitEffects, ConsumeFuture, Consumer, LokiPayload, LokiStream, Payload, Refusal,
        Revision, Signal, StagedWrites, Tenant, TenantAssignments, WorkingMemory,
    },
    graph::{self, ComponentContext, ComponentError},
};
use futures::future::OptionFuture;
use limit::BlockingLimit;
use line::PipelineLine;
use support::{ArgumentError, rounds::ActiveRounds, tenant_assignment::TenantAssigner};
use tokio_util::sync::CancellationToken;

use super::{LogsReceiver, ReceiverExports, fanout};
use metrics::CustomMetrics;
use pending_blocks::PendingBlocks;
pub(crate) use progress::read_progress;
use queues::LineQueues;
use stage::{PipelinePass, PipelineStage, StageBuilder, StageMemory};

/// The size of the queued lines, each with its labels, that pass through the stages together.
const CHUNK_BYTES: usize = 1 << 20;

/// The same for lines that are not queued. They stay in the CPU cache from one stage to the next.
const DIRECT_CHUNK_BYTES: usize = 32 << 10;

/// The error for any other position of `stage.budget`, which it follows.
const BUDGET_POSITION: &str = "must be the last stage, outside any stage.match, because its overflow \
     would skip later stages such as masking";

/// Arguments of `loki.process`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send the processed entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Stages to apply to each entry, in order.
    #[stages(prefix = "stage")]
    stages: Vec<StageBlock>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.split_budget().0.iter().any(StageBlock::has_budget) {
            return Err(ArgumentError::new("stage.budget", BUDGET_POSITION));
        }
        Ok(())
    }

    /// Returns the stages before a final `stage.budget`, and that stage.
    fn split_budget(&self) -> (&[StageBlock], Option<&budget::BudgetStage>) {
        match &self.stages[..] {
            [others @ .., StageBlock::Budget(budget)] => (others, Some(budget)),
            stages => (stages, None),
        }
    }
}

/// A pipeline stage.
#[derive(syntax::BlockEnum, Clone, Debug, PartialEq)]
pub enum StageBlock {
    /// Keeps each tenant's lines within a budget, by thinning the most frequent patterns.
    #[block("budget")]
    Budget(budget::BudgetStage),
    /// Parses lines in the CRI log format.
    #[block("cri")]
    Cri(containers::CriStage),
    /// Strips ANSI color codes from lines.
    #[block("decolorize")]
    Decolorize(formats::DecolorizeStage),
    /// Parses lines in Docker's JSON log format.
    #[block("docker")]
    Docker(containers::DockerStage),
    /// Drops entries that match conditions.
    #[block("drop")]
    Drop(filter::DropStage),
    /// Extracts `key: value` lines from a Windows event message.
    #[block("eventlogmessage")]
    EventLogMessage(windows::EventLogMessageStage),
    /// Looks up the location of an IP address.
    #[block("geoip")]
    GeoIp(geoip::GeoIpStage),
    /// Extracts values from JSON.
    #[block("json")]
    Json(json::JsonStage),
    /// Removes the listed labels.
    #[block("label_drop")]
    LabelDrop(labels::LabelDropStage),
    /// Removes all labels except the listed ones.
    #[block("label_keep")]
    LabelKeep(labels::LabelKeepStage),
    /// Sets labels from extracted values.
    #[block("labels")]
    Labels(labels::LabelsStage),
    /// Limits the rate of lines by dropping them or applying backpressure.
    #[block("limit")]
    Limit(limit::LimitStage),
    /// Extracts values from logfmt `key=value` pairs.
    #[block("logfmt")]
    Logfmt(logfmt::LogfmtStage),
    /// Redacts payment card numbers.
    #[block("luhn")]
    Luhn(text::LuhnStage),
    /// Applies nested stages to, or drops, entries that match a selector.
    #[block("match")]
    Match(matcher::MatchStage),
    /// Generates metrics from entries.
    #[block("metrics")]
    Metrics(metrics::MetricsStage),
    /// Joins multiple lines into one entry.
    #[block("multiline")]
    Multiline(multiline::MultilineStage),
    /// Replaces the line with an extracted value.
    #[block("output")]
    Output(text::OutputStage),
    /// Embeds extracted values and labels in the line as JSON.
    #[block("pack")]
    Pack(text::PackStage),
    /// Extracts values with a LogQL pattern.
    #[block("pattern")]
    Pattern(pattern::PatternStage),
    /// Extracts values with the named groups of a regular expression.
    #[block("regex")]
    Regex(regex::RegexStage),
    /// Replaces the text that a regular expression's groups capture.
    #[block("replace")]
    Replace(rewrite::ReplaceStage),
    /// Keeps a random fraction of entries.
    #[block("sampling")]
    Sampling(filter::SamplingStage),
    /// Splits a JSON array into one entry per element.
    #[block("split_json")]
    SplitJson(formats::SplitJsonStage),
    /// Adds labels with fixed values.
    #[block("static_labels")]
    StaticLabels(labels::StaticLabelsStage),
    /// Sets structured metadata from extracted values and labels.
    #[block("structured_metadata")]
    StructuredMetadata(metadata::StructuredMetadataStage),
    /// Removes structured metadata.
    #[block("structured_metadata_drop")]
    StructuredMetadataDrop(metadata::StructuredMetadataDropStage),
    /// Sets an extracted value from a Go template.
    #[block("template")]
    Template(rewrite::TemplateStage),
    /// Sets the tenant ID of an entry.
    #[block("tenant")]
    Tenant(labels::TenantStage),
    /// Sets an entry's timestamp from an extracted value.
    #[block("timestamp")]
    Timestamp(timestamp::TimestampStage),
    /// Truncates lines, labels and values that exceed a size limit.
    #[block("truncate")]
    Truncate(text::TruncateStage),
    /// Extracts values from the sections of a Windows event message.
    #[block("windowsevent")]
    WindowsEvent(windows::WindowsEventStage),
}

impl StageBlock {
    fn has_budget(&self) -> bool {
        match self {
            Self::Budget(_) => true,
            Self::Match(stage) => stage.stages.iter().any(Self::has_budget),
            _ => false,
        }
    }

    fn build(&self, builder: &mut StageBuilder) -> Result<Box<dyn PipelineStage>, ComponentError> {
        builder.started_stages += 1;
        let stage: Box<dyn PipelineStage> = match self {
            Self::Budget(_) => return Err(format!("stage.budget {BUDGET_POSITION}").into()),
            Self::Cri(stage) => Box::new(stage.build(builder)),
            Self::Decolorize(stage) => Box::new(stage.clone()),
            Self::Docker(stage) => Box::new(stage.build(builder)),
            Self::Drop(stage) => Box::new(stage.build(builder)?),
            Self::EventLogMessage(stage) => Box::new(stage.clone()),
            Self::GeoIp(stage) => Box::new(stage.build()?),
            Self::Json(stage) => Box::new(stage.build(builder.failure_log(stage))?),
            Self::LabelDrop(stage) => Box::new(stage.clone()),
            Self::LabelKeep(stage) => Box::new(stage.clone()),
            Self::Labels(stage) => Box::new(stage.clone()),
            Self::Limit(stage) => stage.build(builder),
            Self::Logfmt(stage) => Box::new(stage.build(builder.failure_log(stage))?),
            Self::Luhn(stage) => Box::new(stage.build()?),
            Self::Match(stage) => Box::new(stage.build(builder)?),
            Self::Metrics(stage) => Box::new(stage.build(builder)),
            Self::Multiline(stage) => Box::new(stage.build(builder)?),
            Self::Output(stage) => Box::new(stage.clone()),
            Self::Pack(stage) => Box::new(stage.clone()),
            Self::Pattern(stage) => Box::new(stage.build(builder.failure_log(stage))?),
            Self::Regex(stage) => Box::new(stage.build(builder.failure_log(stage))?),
            Self::Replace(stage) => Box::new(stage.build()?),
            Self::Sampling(stage) => Box::new(stage.build(builder)),
            Self::SplitJson(stage) => Box::new(stage.build(builder.failure_log(stage))),
            Self::StaticLabels(stage) => Box::new(stage.clone()),
            Self::StructuredMetadata(stage) => Box::new(stage.build()?),
            Self::StructuredMetadataDrop(stage) => Box::new(stage.clone()),
            Self::Template(stage) => Box::new(stage.build()?),
            Self::Tenant(stage) => Box::new(stage.clone()),
            Self::Timestamp(stage) => Box::new(stage.build(builder.failure_log(stage))?),
            Self::Truncate(stage) => Box::new(stage.build(builder)),
            Self::WindowsEvent(stage) => Box::new(stage.clone()),
        };
        let stage: Box<dyn PipelineStage> = match self {
            Self::Limit(_) | Self::Sampling(_) | Self::Timestamp(_) => {
                Box::new(joiner::SkippedInDryRun(stage))
            }
            _ => stage,
        };
        let stage = missing_source::with_source_check(self, stage, builder);
        builder
            .declared_fields
            .extend(missing_source::declared_fields(self));
        Ok(stage)
    }
}

/// Which lines a pipeline may join with lines that arrive later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JoinScope {
    /// No lines.
    Nothing,
    /// Lines that a container runtime marked as partial.
    Parts,
    /// Any line.
    Everything,
}

impl JoinScope {
    /// Determines which lines `stages` may join. `is_raw` tracks whether earlier stages left lines
    /// unmodified.
    fn from_stages(stages: &[StageBlock], is_raw: &mut bool) -> Self {
        let of_stage = |stage: &StageBlock| match stage {
            StageBlock::Multiline(_) => Self::Everything,
            StageBlock::Cri(_) | StageBlock::Docker(_) if *is_raw => Self::Parts,
            StageBlock::Cri(_) | StageBlock::Docker(_) => Self::Everything,
            StageBlock::Match(stage) => Self::from_stages(&stage.stages, is_raw),
            StageBlock::Decolorize(_)
            | StageBlock::Luhn(_)
            | StageBlock::Output(_)
            | StageBlock::Pack(_)
            | StageBlock::Replace(_)
            | StageBlock::SplitJson(_)
            | StageBlock::Truncate(_) => {
                *is_raw = false;
                Self::Nothing
            }
            _ => Self::Nothing,
        };
        stages.iter().map(of_stage).max().unwrap_or(Self::Nothing)
    }
}

/// A sequence of stages.
struct StagePipeline(Vec<Box<dyn PipelineStage>>);

impl StagePipeline {
    fn new(blocks: &[StageBlock], builder: &mut StageBuilder) -> Result<Self, ComponentError> {
        let stages = blocks.iter().map(|block| block.build(builder));
        stages.collect::<Result<_, _>>().map(Self)
    }

    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let stages = self.0.iter();
        stages.fold(lines, |lines, stage| stage.run(lines, pass))
    }
}

/// The stages and outputs of one instance. They belong to the component's revision.
struct ConfiguredStages {
    pipeline: StagePipeline,
    /// Rate limits that apply backpressure.
    blocking_limits: Vec<Arc<BlockingLimit>>,
    budget: Option<Arc<StreamBudget>>,
    /// Forwards to the next components, through the budget if there is one.
    outputs: TenantAssigner,
}

impl ConfiguredStages {
    /// Waits until all rate limits allow more lines.
    ///
    /// # Errors
    /// Fails if a wait would exceed `wait_max`.
    async fn wait_for_limits(&self, wait_max: Duration) -> Result<(), Refusal> {
        for gate in &self.blocking_limits {
            gate.open(wait_max).await?;
        }
        Ok(())
    }
}

/// The `loki.process` component.
pub struct Component {
    ctx: ComponentContext,
    stages: ConfiguredStages,
    joining: JoinScope,
    queues: Arc<LineQueues>,
    rounds: ActiveRounds,
    custom: Arc<CustomMetrics>,
    /// Names of the metrics that the stages generate.
    metrics: BTreeSet<String>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let (stages, budget) = arguments.split_budget();
        let mut builder = StageBuilder::new(&ctx);
        let mut pipeline = StagePipeline::new(stages, &mut builder)?;
        let tenants: Arc<[Tenant]> =
            constant_tenants::find_constant_tenants(&arguments.stages).into();
        if !tenants.is_empty() {
            let marker = constant_tenants::UntrustedTenantMarker(tenants.clone());
            pipeline.0.push(Box::new(marker));
        }

        let kept = fanout(&arguments.forward_to).for_component(&ctx);
        let budget = budget.map(|stage| stage.build(&ctx, kept.clone()).map(Arc::new));
        let budget = budget.transpose()?;
        let outputs = match &budget {
            Some(budget) => TenantAssigner::new(&ctx, budget.clone()),
            None => TenantAssigner::new(&ctx, Arc::new(kept)),
        };
        let assigns_tenants = constant_tenants::assigns_tenants(&arguments.stages);
        ctx.input().set_assigns_tenants(assigns_tenants);
        Ok(Self {
            stages: ConfiguredStages {
                pipeline,
                blocking_limits: builder.blocking_limits,
                budget,
                outputs: outputs.with_constants(tenants),
            },
            joining: JoinScope::from_stages(&arguments.stages, &mut true),
            queues: LineQueues::for_component(&ctx),
            rounds: ActiveRounds::new(ctx.services().memory()),
            custom: builder.custom,
            metrics: builder.metrics,
            ctx,
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: LogsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.custom.keep(&self.metrics);
        let budget = self.stages.budget.as_deref().map(StreamBudget::maintain);
        tokio::select! {
            Some(never) = OptionFuture::from(budget) => match never {},
            result = worker::run_workers(&self, stop) => result,
        }
    }
}

impl Component {
    /// The instance that has the stages and outputs of a revision.
    fn instance_in(self: &Arc<Self>, revision: &Revision) -> Arc<Self> {
        let instance = revision.processor(self.ctx.id());
        instance.unwrap_or_else(|| self.clone())
    }

    /// Whether a batch must be queued, because its lines may be joined with queued or future lines.
    fn waits(&self, batch: &Batch, loki: &LokiPayload) -> bool {
        // Corten's own logs are never queued: they may report a WAL failure.
        if batch.context.own || loki.entries() == 0 {
            return false;
        }
        let has_part = || {
            let streams = loki.streams().iter();
            let mut entries = streams.flat_map(|stream| &stream.entries);
            entries.any(|entry| containers::is_part(&entry.line))
        };
        let has_pending = || self.queues.has_pending(&self.ctx, &batch.context.tenant);
        match self.joining {
            // The lines may continue a record that began under other stages.
            JoinScope::Nothing => has_pending(),
            JoinScope::Parts => has_part() || has_pending(),
            JoinScope::Everything => true,
        }
    }

    /// Runs a batch through the pipeline in chunks, and charges the result of each. Stages can copy
    /// the labels of a stream into every line.
    fn process(
        &self,
        loki: &LokiPayload,
        tenant: &Tenant,
        memory: &mut WorkingMemory,
    ) -> Result<(LokiPayload, CommitEffects), Refusal> {
        let sets = Rc::<sets::LabelSets>::default();
        let mut pending_blocks = PendingBlocks::default();
        let mut pass = PipelinePass::new(
            &mut pending_blocks,
            sets.clone(),
            StageMemory::Request(&mut *memory),
        );

        let mut changed = Vec::new();
        let mut run_chunk = |chunk: Vec<PipelineLine>| {
            let lines = self.stages.pipeline.run(chunk, &mut pass);
            let entries: usize = lines.iter().map(|line| line.entry.memory_size()).sum();
            changed.extend(lines.into_iter().map(|line| (line.labels, line.entry)));
            pass.memory.release(std::mem::take(&mut pass.added_bytes));
            // Grouping by stream copies the labels, and the next component encodes the entries.
            pass.memory.charge(2 * (entries + sets.take_added_bytes()))
        };

        let mut chunk = Vec::new();
        let mut bytes = 0;
        let mut origin = 0;
        'streams: for stream in loki.streams() {
            let overhead = line_overhead(stream);
            for line in PipelineLine::from_stream(stream, &sets, origin) {
                if bytes >= DIRECT_CHUNK_BYTES {
                    if !run_chunk(std::mem::take(&mut chunk)) {
                        break 'streams;
                    }
                    bytes = 0;
                }
                bytes += overhead + line.entry.line.len();
                chunk.push(line);
            }
            origin += stream.entries.len();
        }
        run_chunk(chunk);

        let effects = self.effects(tenant, pass);
        memory.check()?;
        Ok((LokiPayload::gather(changed), effects))
    }

    /// Stages a batch for the tenant's worker.
    async fn enqueue(&self, batch: &Batch, loki: &LokiPayload) -> Result<StagedWrites, Refusal> {
        let mut memory = self.ctx.working_memory(batch);
        let mut records = Vec::new();
        self.queues.mark_used();
        for (body, lines) in stored::write_chunks(loki) {
            // The WAL copies the records, and the worker reads them back.
            memory.reserve(3 * body.len())?;
            records.push((body, lines));
        }
        let mut staged = StagedWrites::nothing();
        let mut context = batch.context.clone();
        memory.attach_all(&mut context)?;
        for (body, lines) in records {
            staged.merge(
                self.queues
                    .backlog
                    .stage_as(Signal::Logs, &context, body, lines)
                    .await?,
            );
        }
        staged.reservations.extend(context.reservation);
        Ok(staged)
    }

    /// Collects the counter updates of a pass.
    fn effects(&self, tenant: &Tenant, pass: PipelinePass<'_>) -> CommitEffects {
        let mut effects = pass.effects;
        for (reason, items) in pass.drops {
            effects.dropped(self.ctx.id(), Signal::Logs, tenant, reason, items);
        }

        // The data must not add tenants to the usage that the policy does not allow.
        let policy = || self.ctx.services().tenants().policy(self.ctx.id());
        let is_allowed = |tenant: &Tenant| policy().is_none_or(|it| it.resolve(tenant).is_ok());
        let dropped = pass.dropped_by_tenant.into_iter();
        let dropped = dropped.map(|(name, usage)| (Tenant::sanitize(&name), usage.into()));
        let dropped = dropped.filter(|(assigned, _)| assigned != tenant && is_allowed(assigned));
        effects.assignments = TenantAssignments::of_parts(Signal::Logs, dropped.collect());
        effects
    }
}

impl Consumer for Component {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let loki = batch.payload.loki()?;
            if self.waits(&batch, loki) {
                return self.enqueue(&batch, loki).await;
            }
            let wait_max = if batch.context.is_combined {
                limit::COMBINED_WAIT_MAX
            } else {
                limit::WAIT_MAX
            };
            self.stages.wait_for_limits(wait_max).await?;
            let mut memory = self.ctx.working_memory(&batch);
            let (changed, effects) = self.process(loki, &batch.context.tenant, &mut memory)?;
            memory.attach_all(&mut batch.context)?;
            let mut staged = match changed.entries() {
                0 => StagedWrites::nothing(),
                _ => {
                    let payload = Payload::Loki(changed);
                    self.stages
                        .outputs
                        .consume(Batch { payload, ..batch })
                        .await?
                }
            };
            staged.effects.merge(effects);
            Ok(staged)
        })
    }
}

/// The memory of each line of `stream` in the pipeline, without its entry.
fn line_overhead(stream: &LokiStream) -> usize {
    size_of::<PipelineLine>() + stream.labels.memory_size()
}

/// Runs `lines` through the pipeline and groups the result by stream.
fn run_pipeline(
    pipeline: &StagePipeline,
    lines: Vec<PipelineLine>,
    pass: &mut PipelinePass<'_>,
) -> LokiPayload {
    let lines = pipeline.run(lines, pass).into_iter();
    LokiPayload::gather(lines.map(|line| (line.labels, line.entry)))
}
