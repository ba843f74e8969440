//! Pending blocks: lines that later input may continue, such as a stack trace or a line that the
//! container runtime split. A block delays only its own stream, and only until its timeout.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use engine::batch::Labels;
use protos::StateCharge;
use tokio::time::Instant;

use super::{
    line::{LineHeader, PipelineLine},
    sets::LabelSets,
};

/// The pending blocks of all stages.
#[derive(Default)]
pub(super) struct PendingBlocks {
    stages: HashMap<usize, StageBlocks>,
    tracked: HeldLines,
}

/// The pending blocks of one stage, by stream.
#[derive(Default)]
struct StageBlocks {
    blocks: HashMap<Arc<Labels>, PendingBlock>,
    /// A lower bound on the blocks' deadlines.
    soonest: Option<Instant>,
}

struct PendingBlock {
    /// Labels, timestamp and extracted values of the joined line.
    head: LineHeader,
    head_bytes: usize,
    text: String,
    /// The size of the joined lines, including the parts that a stage has truncated.
    input_bytes: usize,
    lines: u64,
    /// Sequence numbers of the joined lines.
    origins: Vec<usize>,
    /// When the block is flushed unless another line arrives.
    due: Instant,
}

/// Tracks which input lines are held in blocks.
#[derive(Default)]
struct HeldLines {
    bytes: usize,
    /// The size above which the largest blocks are flushed.
    bytes_max: usize,
    charge: StateCharge,
    /// Whether more input can follow. If not, all blocks are flushed after each round and nothing
    /// is tracked.
    is_streaming: bool,
    /// Arrival time of the current round.
    arrived: Option<Instant>,
    /// All input that arrived before this time has been seen, so blocks due by then can be flushed.
    known: Option<Instant>,
    /// The lines of earlier rounds that this round has released.
    released: BTreeSet<usize>,
    /// The first line number of this round, and which of the round's lines are held.
    first: usize,
    round: Vec<bool>,
}

impl PendingBlocks {
    /// Creates state that keeps up to `bytes_max` of blocks between rounds.
    pub(super) fn streaming(bytes_max: usize, charge: StateCharge) -> Self {
        let tracked = HeldLines {
            is_streaming: true,
            bytes_max,
            charge,
            ..HeldLines::default()
        };
        Self {
            tracked,
            ..Self::default()
        }
    }

    /// Starts a round with these line numbers. The lines arrived at `arrived`; blocks due by `known`
    /// are flushed in this round.
    pub(super) fn begin(&mut self, lines: Range<usize>, [arrived, known]: [Instant; 2]) {
        let tracked = &mut self.tracked;
        tracked.arrived = Some(arrived);
        tracked.known = Some(known);
        tracked.first = lines.start;
        tracked.round.clear();
        tracked.round.resize(lines.len(), false);
    }

    /// Whether a line of this round is held in a block.
    pub(super) fn has(&self, line: usize) -> bool {
        self.tracked.round[line - self.tracked.first]
    }

    /// Ends a round. Returns the lines of earlier rounds that are no longer held.
    pub(super) fn end_round(&mut self) -> BTreeSet<usize> {
        self.tracked.charge.set(self.tracked.bytes);
        std::mem::take(&mut self.tracked.released)
    }

    /// The earliest time at which a block may be due.
    pub(super) fn soonest(&self) -> Option<Instant> {
        self.stages.values().filter_map(|stage| stage.soonest).min()
    }

    /// Returns the blocks of one stage.
    pub(super) fn for_stage(&mut self, stage: usize, sets: Rc<LabelSets>) -> StageBlocksView<'_> {
        StageBlocksView {
            stage: self.stages.entry(stage).or_default(),
            tracked: &mut self.tracked,
            sets,
        }
    }
}

impl HeldLines {
    /// Charges the blocks, and returns whether they fit.
    fn try_charge(&mut self) -> bool {
        self.bytes <= self.bytes_max && self.charge.resize(self.bytes)
    }

    fn hold(&mut self, line: usize) {
        self.mark(line, true);
        self.released.remove(&line);
    }

    fn release(&mut self, line: usize) {
        self.mark(line, false);
        if line < self.first {
            self.released.insert(line);
        }
    }

    fn mark(&mut self, line: usize, is_held: bool) {
        let index = line.checked_sub(self.first);
        if let Some(mark) = index.and_then(|index| self.round.get_mut(index)) {
            *mark = is_held;
        }
    }
}

/// A running stage's view of its blocks.
pub(super) struct StageBlocksView<'u> {
    stage: &'u mut StageBlocks,
    tracked: &'u mut HeldLines,
    sets: Rc<LabelSets>,
}

impl StageBlocksView<'_> {
    pub(super) fn len(&self) -> usize {
        self.stage.blocks.len()
    }

    /// Whether a stream has a block.
    pub(super) fn has(&self, labels: &Arc<Labels>) -> bool {
        self.stage.blocks.contains_key(labels)
    }

    /// Gives the stream's block the labels, timestamp and values of `line`, creating the block if
    /// needed.
    pub(super) fn lead(&mut self, line: &PipelineLine) {
        let head = line.head();
        let head_bytes = line.header_size();
        self.tracked.bytes += head_bytes;
        match self.stage.blocks.get_mut(&line.labels) {
            Some(block) => {
                self.tracked.bytes = self.tracked.bytes.saturating_sub(block.head_bytes);
                block.head = head;
                block.head_bytes = head_bytes;
            }
            None => {
                let block = PendingBlock {
                    head,
                    head_bytes,
                    text: String::new(),
                    input_bytes: 0,
                    lines: 0,
                    origins: Vec::new(),
                    due: Instant::now(),
                };
                self.stage.blocks.insert(line.labels.clone(), block);
            }
        }
    }

    /// Appends text to the stream's block and resets its deadline. Returns the block's text and
    /// line count, or `None` if there is no block.
    pub(super) fn add(
        &mut self,
        line: &PipelineLine,
        between: &str,
        text: &str,
        wait: Duration,
    ) -> Option<(&mut String, u64)> {
        let block = self.stage.blocks.get_mut(&line.labels)?;
        if block.lines > 0 {
            block.text.push_str(between);
        }
        block.text.push_str(text);
        block.lines += 1;
        block.input_bytes += text.len();
        self.tracked.bytes += text.len();
        if self.tracked.is_streaming {
            block.due = self.tracked.arrived.unwrap_or_else(Instant::now) + wait;
            let soonest = self.stage.soonest.get_or_insert(block.due);
            *soonest = block.due.min(*soonest);
            block.origins.extend_from_slice(line.origins());
            let origins = line.origins().iter();
            origins.for_each(|line| self.tracked.hold(*line));
        } else if block.lines == 1 {
            block.origins.push(line.origin);
        }
        Some((&mut block.text, block.lines))
    }

    /// Flushes a stream's block unless it is empty. Later lines start a new block with the same
    /// labels, timestamp and values.
    pub(super) fn cut(&mut self, labels: &Arc<Labels>) -> Option<PipelineLine> {
        let block = self.stage.blocks.get_mut(labels)?;
        if block.lines == 0 {
            return None;
        }
        let text = std::mem::take(&mut block.text);
        let origins = std::mem::take(&mut block.origins);
        block.lines = 0;
        self.tracked.bytes -= std::mem::take(&mut block.input_bytes);
        if self.tracked.is_streaming {
            origins.iter().for_each(|line| self.tracked.release(*line));
        }
        Some(block.head.line(text, origins, &self.sets))
    }

    /// Flushes and removes a stream's block.
    pub(super) fn end(&mut self, labels: &Arc<Labels>) -> Option<PipelineLine> {
        let line = self.cut(labels);
        if let Some(block) = self.stage.blocks.remove(labels) {
            self.tracked.bytes = self.tracked.bytes.saturating_sub(block.head_bytes);
        }
        line
    }

    /// Flushes all blocks, oldest first.
    pub(super) fn end_all(&mut self) -> Vec<PipelineLine> {
        self.end_those(|_| true)
    }

    /// Flushes the blocks whose deadline has passed, and those that do not fit in memory.
    pub(super) fn due(&mut self) -> Vec<PipelineLine> {
        if !self.tracked.is_streaming {
            return self.end_all();
        }
        let mut lines = self.end_expired();
        if !self.tracked.try_charge() {
            lines.extend(self.end_largest());
            lines.sort_by_key(|line| line.origin);
        }
        lines
    }

    /// The largest go first, so that one endless line does not split the blocks of other streams.
    fn end_largest(&mut self) -> Vec<PipelineLine> {
        let mut by_size: Vec<_> = self
            .stage
            .blocks
            .iter()
            .map(|(labels, block)| (block.input_bytes, labels.clone()))
            .collect();
        by_size.sort_unstable_by_key(|(bytes, _)| *bytes);

        let mut lines = Vec::new();
        while !self.tracked.try_charge()
            && let Some((_, labels)) = by_size.pop()
        {
            lines.extend(self.end(&labels));
        }
        lines
    }

    fn end_expired(&mut self) -> Vec<PipelineLine> {
        let soonest = self.stage.soonest;
        let known = self.tracked.known;
        let Some(known) = known.filter(|known| soonest.is_some_and(|at| at <= *known)) else {
            return Vec::new();
        };
        let lines = self.end_those(|block| block.due <= known);
        self.stage.soonest = self.stage.blocks.values().map(|block| block.due).min();
        lines
    }

    fn end_those(&mut self, ends: impl Fn(&PendingBlock) -> bool) -> Vec<PipelineLine> {
        let blocks = self.stage.blocks.iter();
        let ended = blocks.filter(|(_, block)| ends(block));
        let ended: Vec<_> = ended.map(|(labels, _)| labels.clone()).collect();
        let mut lines: Vec<PipelineLine> =
            ended.iter().filter_map(|labels| self.end(labels)).collect();
        lines.sort_by_key(|line| line.origin);
        lines
    }
}
