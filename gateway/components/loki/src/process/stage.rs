//! What a stage is to the pipeline.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
};

use common::meters::counter;
use engine::{batch::Effects, graph::ComponentContext};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};

use super::{
    limit::Gate,
    line::Line,
    metrics::Custom,
    sets::LabelSets,
    unfinished::{Blocks, Unfinished},
};

/// One step of a pipeline. It sees all lines of a batch at once, in their order.
pub(super) trait Stage: Send + Sync + 'static {
    /// What becomes of the lines.
    fn run(&self, lines: Vec<Line>, pass: &mut Pass<'_>) -> Vec<Line>;
}

/// A step that looks at each line by itself.
pub(super) trait Each: Send + Sync + 'static {
    /// Changes a line. Whether it is kept.
    fn apply(&self, line: &mut Line) -> bool;

    /// Why a line is not kept.
    fn reason(&self) -> Option<&Reason> {
        None
    }
}

impl<S: Each> Stage for S {
    fn run(&self, mut lines: Vec<Line>, pass: &mut Pass<'_>) -> Vec<Line> {
        let before = lines.len();
        lines.retain_mut(|line| self.apply(line));
        pass.dropped(self.reason(), before - lines.len());
        lines
    }
}

/// One way of lines through the stages.
pub(super) struct Pass<'u> {
    unfinished: &'u mut Unfinished,
    sets: Rc<LabelSets>,
    /// Lines that were dropped, by the reason.
    pub(super) drops: BTreeMap<&'static str, u64>,
    /// What else is counted when the others are durable.
    pub(super) effects: Effects,
}

impl<'u> Pass<'u> {
    /// The way of lines with these label sets, which may go on with these blocks.
    pub(super) fn new(unfinished: &'u mut Unfinished, sets: Rc<LabelSets>) -> Self {
        Self {
            unfinished,
            sets,
            drops: BTreeMap::new(),
            effects: Effects::default(),
        }
    }

    /// The blocks of a stage, by its number.
    pub(super) fn blocks(&mut self, stage: usize) -> Blocks<'_> {
        self.unfinished.of(stage, self.sets.clone())
    }

    /// So many lines were dropped.
    pub(super) fn dropped(&mut self, reason: Option<&Reason>, lines: usize) {
        if lines > 0 {
            let name = reason.map_or(MALFORMED, |reason| reason.name);
            *self.drops.entry(name).or_default() += lines as u64;
            if let Some(reason) = reason {
                self.effects.add(&reason.counter, lines as u64);
            }
        }
    }
}

/// Why a line is dropped that a stage cannot read, where a configuration has no name for it.
const MALFORMED: &str = "malformed";

/// Why lines are dropped, and how many were.
#[derive(Clone, Debug)]
pub(super) struct Reason {
    name: &'static str,
    counter: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DropLabels {
    component_id: String,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Truncated {
    component_id: String,
    field: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByLabel {
    component_id: String,
    label_name: String,
    label_value: String,
}

/// Counts the lines that a stage drops, by the value of a label.
#[derive(Debug)]
pub(super) struct DropsByLabel {
    component_id: String,
    name: String,
    family: Family<ByLabel, Counter>,
}

impl DropsByLabel {
    /// So many lines with this value were dropped.
    pub(super) fn count(&self, value: &str, lines: u64) {
        let labels = self.labels(value);
        self.family.get_or_create(&labels).inc_by(lines);
    }

    /// Begins anew with this value. Those of other stages stay.
    pub(super) fn forget(&self, value: &str) {
        self.family.remove(&self.labels(value));
    }

    fn labels(&self, value: &str) -> ByLabel {
        ByLabel {
            component_id: self.component_id.clone(),
            label_name: self.name.clone(),
            label_value: value.to_owned(),
        }
    }
}

/// Counts the lines that stages drop.
#[derive(Clone, Debug)]
pub(super) struct DropCount {
    component_id: String,
    family: Family<DropLabels, Counter>,
    by_label: Family<ByLabel, Counter>,
}

impl DropCount {
    /// The counts of the component that stands here.
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            component_id: ctx.id().to_string(),
            family: ctx
                .services()
                .metrics()
                .family("loki_process_dropped_lines", "Lines that a stage dropped"),
            by_label: ctx.services().metrics().family(
                "loki_process_dropped_lines_by_label",
                "Lines that a stage dropped, by the value of a label",
            ),
        }
    }

    /// The counters of the values of a label.
    pub(super) fn by_label(&self, name: &str) -> DropsByLabel {
        DropsByLabel {
            component_id: self.component_id.clone(),
            name: name.to_owned(),
            family: self.by_label.clone(),
        }
    }

    /// A reason of this name.
    pub(super) fn of(&self, reason: &str) -> Reason {
        let labels = DropLabels {
            component_id: self.component_id.clone(),
            reason: reason.to_owned(),
        };
        Reason {
            name: lasting(reason),
            counter: self.family.get_or_create(&labels).clone(),
        }
    }
}

/// A name of a configuration as the account of items wants it: for as long as the process lives. Each is kept
/// once, so it takes no more than all configurations together have.
fn lasting(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    // Parts of the name of an account have slashes between them.
    let name = name.replace('/', "_");
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = names.get(name.as_str()) {
        return known;
    }
    let name: &'static str = name.leak();
    names.insert(name);
    name
}

/// What stages are built with.
pub(super) struct Builder {
    pub(super) drops: DropCount,
    pub(super) custom: Arc<Custom>,
    /// The metrics that the stages make, as they are built.
    pub(super) metrics: BTreeSet<String>,
    /// The stages for which senders wait, as they are built.
    pub(super) gates: Vec<Arc<Gate>>,
    /// Stages so far that put lines together.
    joining: usize,
    ctx: ComponentContext,
}

impl Builder {
    /// What a component builds its stages with.
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            drops: DropCount::new(ctx),
            custom: Custom::of(ctx),
            metrics: BTreeSet::new(),
            gates: Vec::new(),
            joining: 0,
            ctx: ctx.clone(),
        }
    }

    /// A counter of the component.
    pub(super) fn counter(&self, name: &'static str, help: &'static str) -> Counter {
        counter(&self.ctx, name, help)
    }

    /// The counter of texts of a kind that were cut off.
    pub(super) fn truncated(&self, field: &'static str) -> Counter {
        let family: Family<Truncated, Counter> = self.ctx.services().metrics().family(
            "loki_process_truncated_fields",
            "Lines, labels and values that were cut off",
        );
        let component_id = self.ctx.id().to_string();
        let labels = Truncated {
            component_id,
            field,
        };
        family.get_or_create(&labels).clone()
    }

    /// The number of one more stage that puts lines together.
    pub(super) fn joins(&mut self) -> usize {
        self.joining += 1;
        self.joining
    }
}

/// A pattern that is looked for in texts.
///
/// # Errors
/// If it is none.
pub(super) fn pattern(argument: &str, source: &str) -> Result<regex::Regex, String> {
    engine::relabel::search(source).map_err(|error| format!("{argument}: {error}"))
}
