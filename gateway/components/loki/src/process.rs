//! Takes lines through stages that read, change and drop them.
//!
//! Some stages put several lines together. Their lines wait in the log, as those of a destination do: whoever
//! sent them is answered, and what is not complete holds up nobody else. The other lines go straight on.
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

mod containers;
mod filter;
mod formats;
mod geoip;
mod jmespath;
mod json;
mod labels;
mod limit;
mod line;
mod logfmt;
mod matcher;
mod metadata;
mod metrics;
mod multiline;
mod pattern;
mod regex;
mod rewrite;
mod sets;
mod stage;
mod stored;
#[cfg(test)]
mod tests;
mod text;
mod timestamp;
mod unfinished;
mod windows;
mod worker;

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, Effects, Loki, Payload, Refusal, Signal, Staged, Tenant,
    },
    delivery::Backlog,
    graph::{self, ComponentContext, Fanout},
};
use limit::Gate;
use line::Line;
use tokio_util::sync::CancellationToken;

use super::{LogsReceiver, ReceiverExports, fanout};
use metrics::Custom;
use stage::{Builder, Pass, Stage};
use unfinished::Unfinished;
use worker::Worker;

/// Where lines go, and what is done to them.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the lines that are kept.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// What is done to each line, in this order.
    #[stages(prefix = "stage")]
    stages: Vec<StageBlock>,
}

/// A stage.
#[derive(syntax::BlockEnum, Clone, Debug, PartialEq)]
pub enum StageBlock {
    /// Reads lines as container runtimes write them.
    #[block("cri")]
    Cri(containers::CriStage),
    /// Takes colours out of lines.
    #[block("decolorize")]
    Decolorize(formats::DecolorizeStage),
    /// Reads lines of Docker's JSON log files.
    #[block("docker")]
    Docker(containers::DockerStage),
    /// Drops lines.
    #[block("drop")]
    Drop(filter::DropStage),
    /// Takes values out of messages of Windows, by lines.
    #[block("eventlogmessage")]
    EventLogMessage(windows::EventLogMessageStage),
    /// Finds out where an address is.
    #[block("geoip")]
    GeoIp(geoip::GeoIpStage),
    /// Takes values out of JSON.
    #[block("json")]
    Json(json::JsonStage),
    /// Takes labels away.
    #[block("label_drop")]
    LabelDrop(labels::LabelDropStage),
    /// Takes all other labels away.
    #[block("label_keep")]
    LabelKeep(labels::LabelKeepStage),
    /// Makes labels of values.
    #[block("labels")]
    Labels(labels::LabelsStage),
    /// Drops lines beyond a rate, or lets their senders wait.
    #[block("limit")]
    Limit(limit::LimitStage),
    /// Takes values out of `key=value` pairs.
    #[block("logfmt")]
    Logfmt(logfmt::LogfmtStage),
    /// Replaces numbers of payment cards.
    #[block("luhn")]
    Luhn(text::LuhnStage),
    /// Runs stages for some lines.
    #[block("match")]
    Match(matcher::MatchStage),
    /// Makes metrics of lines.
    #[block("metrics")]
    Metrics(metrics::MetricsStage),
    /// Makes one of several lines.
    #[block("multiline")]
    Multiline(multiline::MultilineStage),
    /// Makes a value the line.
    #[block("output")]
    Output(text::OutputStage),
    /// Packs values and labels into the line.
    #[block("pack")]
    Pack(text::PackStage),
    /// Takes values out of a text by what stands between them.
    #[block("pattern")]
    Pattern(pattern::PatternStage),
    /// Takes values out of a text by named groups.
    #[block("regex")]
    Regex(regex::RegexStage),
    /// Replaces what groups capture.
    #[block("replace")]
    Replace(rewrite::ReplaceStage),
    /// Keeps a share of all lines.
    #[block("sampling")]
    Sampling(filter::SamplingStage),
    /// Makes a line of each item of a list.
    #[block("split_json")]
    SplitJson(formats::SplitJsonStage),
    /// Adds labels.
    #[block("static_labels")]
    StaticLabels(labels::StaticLabelsStage),
    /// Makes structured metadata of values and labels.
    #[block("structured_metadata")]
    StructuredMetadata(metadata::StructuredMetadataStage),
    /// Takes structured metadata away.
    #[block("structured_metadata_drop")]
    StructuredMetadataDrop(metadata::StructuredMetadataDropStage),
    /// Makes a value of a template.
    #[block("template")]
    Template(rewrite::TemplateStage),
    /// Says whose a line is.
    #[block("tenant")]
    Tenant(labels::TenantStage),
    /// Takes a line's time from a value.
    #[block("timestamp")]
    Timestamp(timestamp::TimestampStage),
    /// Cuts texts off that are too long.
    #[block("truncate")]
    Truncate(text::TruncateStage),
    /// Takes values out of messages of Windows, by sections.
    #[block("windowsevent")]
    WindowsEvent(windows::WindowsEventStage),
}

impl StageBlock {
    fn build(&self, builder: &mut Builder) -> Result<Box<dyn Stage>, String> {
        Ok(match self {
            Self::Cri(stage) => Box::new(stage.build(builder)),
            Self::Decolorize(stage) => Box::new(stage.clone()),
            Self::Docker(stage) => Box::new(stage.build(builder)),
            Self::Drop(stage) => Box::new(stage.build(builder)?),
            Self::EventLogMessage(stage) => Box::new(stage.clone()),
            Self::GeoIp(stage) => Box::new(stage.build()?),
            Self::Json(stage) => Box::new(stage.build()?),
            Self::LabelDrop(stage) => Box::new(stage.clone()),
            Self::LabelKeep(stage) => Box::new(stage.clone()),
            Self::Labels(stage) => Box::new(stage.clone()),
            Self::Limit(stage) => stage.build(builder),
            Self::Logfmt(stage) => Box::new(stage.build()?),
            Self::Luhn(stage) => Box::new(stage.build()?),
            Self::Match(stage) => Box::new(stage.build(builder)?),
            Self::Metrics(stage) => Box::new(stage.build(builder)),
            Self::Multiline(stage) => Box::new(stage.build(builder)?),
            Self::Output(stage) => Box::new(stage.clone()),
            Self::Pack(stage) => Box::new(stage.clone()),
            Self::Pattern(stage) => Box::new(stage.build()?),
            Self::Regex(stage) => Box::new(stage.build()?),
            Self::Replace(stage) => Box::new(stage.build()?),
            Self::Sampling(stage) => Box::new(stage.build(builder)),
            Self::SplitJson(stage) => Box::new(stage.clone()),
            Self::StaticLabels(stage) => Box::new(stage.clone()),
            Self::StructuredMetadata(stage) => Box::new(stage.build()?),
            Self::StructuredMetadataDrop(stage) => Box::new(stage.clone()),
            Self::Template(stage) => Box::new(stage.build()?),
            Self::Tenant(stage) => Box::new(stage.clone()),
            Self::Timestamp(stage) => Box::new(stage.build()?),
            Self::Truncate(stage) => Box::new(stage.build(builder)),
            Self::WindowsEvent(stage) => Box::new(stage.clone()),
        })
    }
}

/// Which lines may belong to others that have not come yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Joining {
    /// None.
    Nothing,
    /// Those that a container runtime has marked as parts.
    Parts,
    /// All.
    Everything,
}

impl Joining {
    /// What these stages put together. `is_raw` is whether lines are still as their source has read them.
    fn of(stages: &[StageBlock], is_raw: &mut bool) -> Self {
        let of_stage = |stage: &StageBlock| match stage {
            StageBlock::Multiline(_) => Self::Everything,
            StageBlock::Cri(_) | StageBlock::Docker(_) if *is_raw => Self::Parts,
            StageBlock::Cri(_) | StageBlock::Docker(_) => Self::Everything,
            StageBlock::Match(stage) => Self::of(&stage.stages, is_raw),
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

/// Stages, one after the other.
struct Pipeline(Vec<Box<dyn Stage>>);

impl Pipeline {
    fn new(blocks: &[StageBlock], builder: &mut Builder) -> Result<Self, String> {
        let stages = blocks.iter().map(|block| block.build(builder));
        stages.collect::<Result<_, _>>().map(Self)
    }

    fn run(&self, lines: Vec<Line>, pass: &mut Pass<'_>) -> Vec<Line> {
        let stages = self.0.iter();
        stages.fold(lines, |lines, stage| stage.run(lines, pass))
    }
}

/// The stages of a configuration.
pub struct Component {
    ctx: ComponentContext,
    pipeline: Pipeline,
    joining: Joining,
    /// What waits for further lines.
    backlog: Backlog,
    /// Stages for which senders wait.
    gates: Vec<Arc<Gate>>,
    custom: Arc<Custom>,
    /// The metrics that the stages make.
    metrics: BTreeSet<String>,
    outputs: Fanout,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let mut builder = Builder::new(&ctx);
        Ok(Self {
            pipeline: Pipeline::new(&arguments.stages, &mut builder)?,
            joining: Joining::of(&arguments.stages, &mut true),
            backlog: Backlog::new(ctx.clone()),
            gates: builder.gates,
            custom: builder.custom,
            metrics: builder.metrics,
            outputs: fanout(&arguments.forward_to).of(&ctx),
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

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        self.custom.keep(&self.metrics);
        let work = |key, queue| Worker::new(self.clone(), key, queue).run(stop.clone());
        self.backlog.run(stop.clone(), work).await
    }
}

impl Component {
    /// Whether lines of a batch may go on with what has not come yet, or with what waits.
    fn waits(&self, batch: &Batch, loki: &Loki) -> bool {
        // What the process says of itself is never put off: it may be about the log.
        if self.joining == Joining::Nothing || batch.context.own || loki.entries() == 0 {
            return false;
        }
        let has_part = || {
            let streams = loki.streams().iter();
            let mut entries = streams.flat_map(|stream| &stream.entries);
            entries.any(|entry| containers::is_part(&entry.line))
        };
        self.joining == Joining::Everything
            || has_part()
            || self.backlog.has_some(Signal::Logs, &batch.context.tenant)
    }

    /// Waits until the rates of all stages allow for more.
    ///
    /// # Errors
    /// If that takes too long.
    async fn open_gates(&self) -> Result<(), Refusal> {
        for gate in &self.gates {
            gate.open().await?;
        }
        Ok(())
    }

    /// What there is to count of lines that went through the stages.
    fn effects(&self, tenant: &Tenant, pass: Pass<'_>) -> Effects {
        let mut effects = pass.effects;
        for (reason, items) in pass.drops {
            effects.dropped(self.ctx.id(), Signal::Logs, tenant, reason, items);
        }
        effects
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let loki = batch.payload.loki()?;
            if self.waits(&batch, loki) {
                let body = stored::write(loki, 0);
                let (context, entries) = (&batch.context, loki.entries());
                let backlog = &self.backlog;
                return backlog.stage_as(Signal::Logs, context, body, entries).await;
            }
            self.open_gates().await?;
            let (changed, effects) = {
                let (sets, mut unfinished) = (Rc::default(), Unfinished::default());
                let mut lines = Vec::new();
                for stream in loki.streams() {
                    lines.extend(Line::of(stream, &sets, lines.len()));
                }
                let mut pass = Pass::new(&mut unfinished, sets);
                let changed = run(&self.pipeline, lines, &mut pass);
                (changed, self.effects(&batch.context.tenant, pass))
            };
            let mut staged = match changed.entries() {
                0 => Staged::nothing(),
                _ => {
                    let payload = Payload::Loki(changed);
                    self.outputs.consume(Batch { payload, ..batch }).await?
                }
            };
            staged.effects.merge(effects);
            Ok(staged)
        })
    }
}

/// What becomes of lines.
fn run(pipeline: &Pipeline, lines: Vec<Line>, pass: &mut Pass<'_>) -> Loki {
    let lines = pipeline.run(lines, pass).into_iter();
    Loki::gather(lines.map(|line| (line.labels, line.entry)))
}
