//! The interface between stages and the pipeline.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{DefaultHasher, Hasher},
    rc::Rc,
    sync::Arc,
};

use engine::{
    batch::{CommitEffects, SignalUsage, TENANT_LABEL, WorkingMemory},
    graph::{ComponentContext, ComponentError},
};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use protos::MemoryMeter;
use support::{component_metrics::counter, rate_limited_log::RateLimitedLog};

use super::{
    limit::BlockingLimit,
    line::PipelineLine,
    metrics::CustomMetrics,
    parse_failure::ParseFailureLog,
    pending_blocks::{PendingBlocks, StageBlocksView},
    sets::LabelSets,
};

/// One step of a pipeline. It receives all lines of a batch at once, in order.
pub(super) trait PipelineStage: Send + Sync + 'static {
    /// Returns the lines to pass to the next stage.
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine>;
}

/// A stage that processes each line independently.
pub(super) trait LineStage: Send + Sync + 'static {
    /// Modifies a line. Returns false to drop it.
    fn apply(&self, line: &mut PipelineLine) -> bool;

    /// The memory that [`LineStage::apply`] needs, if that can be many times the size of the line.
    fn scratch_bytes(&self, _line: &PipelineLine) -> usize {
        0
    }

    /// The reason under which dropped lines are counted.
    fn reason(&self) -> Option<&DropReason> {
        None
    }
}

impl<S: LineStage> PipelineStage for S {
    fn run(&self, mut lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let before = lines.len();
        lines.retain_mut(|line| {
            let bytes = self.scratch_bytes(line);
            if !pass.memory.charge(bytes) {
                pass.has_skipped_line = true;
                return true;
            }
            let retains = self.apply(line);
            pass.memory.release(bytes);
            if !retains {
                pass.record_dropped_tenant(line);
            }
            retains
        });
        pass.dropped(self.reason(), before - lines.len());
        lines
    }
}

/// The memory for stages that expand a line. A stage skips a line for which a charge fails.
pub(super) enum StageMemory<'m> {
    /// The memory of a request, which is refused after a failed charge.
    Request(&'m mut WorkingMemory),
    /// The bytes that remain for queued lines, which can no longer be refused.
    Remaining(usize),
}

impl StageMemory<'_> {
    pub(super) fn charge(&mut self, bytes: usize) -> bool {
        match self {
            Self::Request(memory) => memory.charge(bytes),
            Self::Remaining(remaining) if bytes <= *remaining => {
                *remaining -= bytes;
                true
            }
            Self::Remaining(_) => {
                tracing::warn!(
                    bytes,
                    "skipping a stage for a line that needs too much memory; {}",
                    engine::batch::MemoryBudget::RAISE_REQUEST_MAX
                );
                false
            }
        }
    }

    pub(super) fn release(&mut self, bytes: usize) {
        match self {
            Self::Request(memory) => memory.release(bytes),
            Self::Remaining(remaining) => *remaining += bytes,
        }
    }
}

/// The state of one run of a batch through the pipeline.
pub(super) struct PipelinePass<'u> {
    pending_blocks: &'u mut PendingBlocks,
    sets: Rc<LabelSets>,
    pub(super) memory: StageMemory<'u>,
    /// The bytes charged for lines that stages have added.
    pub(super) added_bytes: usize,
    /// Whether a stage has skipped a line for lack of memory.
    pub(super) has_skipped_line: bool,
    /// Number of dropped lines by reason.
    pub(super) drops: BTreeMap<&'static str, u64>,
    /// The dropped lines that had a tenant label, by its value.
    pub(super) dropped_by_tenant: BTreeMap<String, SignalUsage>,
    /// Counter updates to apply once the output is durable.
    pub(super) effects: CommitEffects,
}

impl<'u> PipelinePass<'u> {
    pub(super) fn new(
        pending_blocks: &'u mut PendingBlocks,
        sets: Rc<LabelSets>,
        memory: StageMemory<'u>,
    ) -> Self {
        Self {
            pending_blocks,
            sets,
            memory,
            added_bytes: 0,
            has_skipped_line: false,
            drops: BTreeMap::new(),
            dropped_by_tenant: BTreeMap::new(),
            effects: CommitEffects::default(),
        }
    }

    /// Returns the pending blocks of a joining stage.
    pub(super) fn blocks(&mut self, stage: usize) -> StageBlocksView<'_> {
        self.pending_blocks.for_stage(stage, self.sets.clone())
    }

    /// Whether the output is discarded, and the same lines are processed again.
    pub(super) fn is_dry_run(&self) -> bool {
        self.pending_blocks.is_dry_run()
    }

    /// Records the tenant of a dropped line, because the saving belongs to that tenant.
    pub(super) fn record_dropped_tenant(&mut self, line: &PipelineLine) {
        let Some(name) = line.labels.get(TENANT_LABEL) else {
            return;
        };
        let usage = SignalUsage {
            bytes: line.entry.size(),
            items: 1,
        };
        if let Some(total) = self.dropped_by_tenant.get_mut(name) {
            *total += usage;
        } else {
            self.dropped_by_tenant.insert(name.to_owned(), usage);
        }
    }

    /// Records dropped lines.
    pub(super) fn dropped(&mut self, reason: Option<&DropReason>, lines: usize) {
        if lines > 0 {
            let name = reason.map_or(MALFORMED, |reason| reason.name);
            *self.drops.entry(name).or_default() += lines as u64;
            if let Some(reason) = reason {
                self.effects.add(&reason.counter, lines as u64);
            }
        }
    }
}

/// Drop reason for unparsable lines, used by stages without a configurable reason.
const MALFORMED: &str = "malformed";

/// A drop reason and its counter.
#[derive(Clone, Debug)]
pub(super) struct DropReason {
    name: &'static str,
    counter: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DropLabels {
    component_id: String,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TruncationLabels {
    component_id: String,
    field: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PerLabelDropLabels {
    component_id: String,
    label_name: String,
    label_value: String,
}

/// Counts dropped lines by the value of a label.
#[derive(Debug)]
pub(super) struct DropsByLabel {
    component_id: String,
    name: String,
    family: Family<PerLabelDropLabels, Counter>,
}

impl DropsByLabel {
    pub(super) fn count(&self, value: &str, lines: u64) {
        let labels = self.labels(value);
        self.family.get_or_create(&labels).inc_by(lines);
    }

    /// Removes this stage's series for `value`.
    pub(super) fn forget(&self, value: &str) {
        self.family.remove(&self.labels(value));
    }

    fn labels(&self, value: &str) -> PerLabelDropLabels {
        PerLabelDropLabels {
            component_id: self.component_id.clone(),
            label_name: self.name.clone(),
            label_value: value.to_owned(),
        }
    }
}

/// The dropped lines metrics of a component.
#[derive(Clone, Debug)]
pub(super) struct DropCounters {
    component_id: String,
    family: Family<DropLabels, Counter>,
    by_label: Family<PerLabelDropLabels, Counter>,
}

impl DropCounters {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            component_id: ctx.id().to_string(),
            family: ctx
                .services()
                .metrics()
                .family("loki_process_dropped_lines", "Log lines dropped by a stage"),
            by_label: ctx.services().metrics().family(
                "loki_process_dropped_lines_by_label",
                "Log lines dropped by a stage, by label value",
            ),
        }
    }

    /// Returns the counters for the label `name`.
    pub(super) fn by_label(&self, name: &str) -> DropsByLabel {
        DropsByLabel {
            component_id: self.component_id.clone(),
            name: name.to_owned(),
            family: self.by_label.clone(),
        }
    }

    /// Returns the counter for a drop reason.
    pub(super) fn for_reason(&self, reason: &str) -> DropReason {
        let labels = DropLabels {
            component_id: self.component_id.clone(),
            reason: reason.to_owned(),
        };
        DropReason {
            name: intern_reason(reason),
            counter: self.family.get_or_create(&labels).clone(),
        }
    }
}

/// Interns a reason, because the ledger needs `&'static str`. The leak is bounded by the reasons in
/// all loaded configurations.
fn intern_reason(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    // The ledger uses slashes as separators in its keys.
    let name = name.replace('/', "_");
    let mut names = NAMES.lock();
    if let Some(known) = names.get(name.as_str()) {
        return known;
    }
    let name: &'static str = name.leak();
    names.insert(name);
    name
}

/// Shared state for building a component's stages.
pub(super) struct StageBuilder {
    pub(super) drops: DropCounters,
    pub(super) custom: Arc<CustomMetrics>,
    /// Names of the metrics that the stages built so far generate.
    pub(super) metrics: BTreeSet<String>,
    /// The blocking rate limits built so far.
    pub(super) blocking_limits: Vec<Arc<BlockingLimit>>,
    /// Number of joining stages built so far.
    joining: usize,
    /// The fields that the JSON and logfmt stages built so far extract if a line has them.
    pub(super) declared_fields: BTreeSet<String>,
    /// Number of stages built so far, including the current one.
    pub(super) started_stages: usize,
    /// The names of the failure logs created so far.
    failure_names: Vec<String>,
    ctx: ComponentContext,
}

impl StageBuilder {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            drops: DropCounters::new(ctx),
            custom: CustomMetrics::for_component(ctx),
            metrics: BTreeSet::new(),
            blocking_limits: Vec::new(),
            joining: 0,
            declared_fields: BTreeSet::new(),
            started_stages: 0,
            failure_names: Vec::new(),
            ctx: ctx.clone(),
        }
    }

    /// Creates the log to which a stage reports a limit that it has reached.
    pub(super) fn limit_log(&self) -> RateLimitedLog {
        RateLimitedLog::for_component(&self.ctx)
    }

    /// Registers a counter for the component.
    pub(super) fn counter(&self, name: &'static str, help: &'static str) -> Counter {
        counter(&self.ctx, name, help)
    }

    /// Returns the truncation counter for a field type.
    pub(super) fn truncated(&self, field: &'static str) -> Counter {
        let family: Family<TruncationLabels, Counter> = self.ctx.services().metrics().family(
            "loki_process_truncated_fields",
            "Log lines, labels and values that were truncated",
        );
        let component_id = self.ctx.id().to_string();
        let labels = TruncationLabels {
            component_id,
            field,
        };
        family.get_or_create(&labels).clone()
    }

    /// Creates the failure log of the parser with these arguments.
    pub(super) fn failure_log(&mut self, arguments: &impl fmt::Debug) -> ParseFailureLog {
        let mut hasher = DefaultHasher::new();
        hasher.write(format!("{arguments:?}").as_bytes());
        self.named_failure_log(format!("parser {:08x}", hasher.finish() >> 32))
    }

    /// The name must not depend on the stage's position. After a stage is inserted, a fleet trial
    /// would otherwise see the existing warnings of later stages as new.
    pub(super) fn named_failure_log(&mut self, name: String) -> ParseFailureLog {
        let unique = match self
            .failure_names
            .iter()
            .filter(|other| **other == name)
            .count()
        {
            0 => name.clone(),
            earlier => format!("{name} ({})", earlier + 1),
        };
        self.failure_names.push(name);
        ParseFailureLog::new(&self.ctx, unique, self.started_stages.saturating_sub(1))
    }

    /// Allocates the index of a joining stage.
    pub(super) fn joins(&mut self) -> usize {
        self.joining += 1;
        self.joining
    }
}

/// Compiles an unanchored regular expression.
///
/// # Errors
/// Fails if it is invalid.
pub(super) fn compile_regex(source: &str) -> Result<regex::Regex, ComponentError> {
    engine::relabel::search(source).map_err(ComponentError::from)
}
