//! Pending blocks: lines that later input may continue, such as a stack trace or a line that the
//! container runtime split. A block delays only its own stream, and only until its timeout.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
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

#[derive(Clone)]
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
    /// Whether it holds the parts of one line, instead of whole lines.
    is_partial_line: bool,
    /// Whether the record began before the dry run. Always false outside of one.
    is_continued: bool,
}

/// Tracks which input lines are held in blocks.
#[derive(Default)]
struct HeldLines {
    bytes: usize,
    /// The size above which the largest blocks are flushed.
    bytes_max: usize,
    charge: StateCharge,
    /// Whether a block was flushed for lack of memory.
    has_overflowed: bool,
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
    /// In a dry run, the lines that continue a record of an earlier round.
    continuations: Option<HashSet<usize>>,
    /// The input streams of this round's dry run. Their blocks are flushed unless they are in
    /// `still_open`, because the lines that end them go to another revision.
    tested_streams: HashSet<u64>,
    /// Stage numbers and labels.
    still_open: HashSet<(usize, Arc<Labels>)>,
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
        self.tracked.tested_streams.clear();
        self.tracked.still_open.clear();
        std::mem::take(&mut self.tracked.released)
    }

    /// Whether a block was flushed for lack of memory since the last call.
    pub(super) fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.tracked.has_overflowed)
    }

    /// The earliest time at which a block may be due.
    pub(super) fn soonest(&self) -> Option<Instant> {
        self.stages.values().filter_map(|stage| stage.soonest).min()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.tracked.continuations.is_some()
    }

    /// The input streams that have a block.
    pub(super) fn input_streams(&self) -> HashSet<u64> {
        let blocks = self.all();
        blocks.map(|(_, block)| block.head.input_stream).collect()
    }

    /// Copies the blocks of some input streams, for a dry run of the lines from number `first` on.
    /// The copies never expire.
    pub(super) fn copy_for_dry_run(&self, streams: &HashSet<u64>, first: usize) -> Self {
        let mut copy = Self::streaming(usize::MAX, StateCharge::default());
        copy.tracked.bytes = self.tracked.bytes;
        copy.tracked.first = first;
        copy.tracked.continuations = Some(HashSet::new());
        for (number, block) in self.all() {
            if streams.contains(&block.head.input_stream) {
                let block = PendingBlock {
                    is_continued: true,
                    ..block.clone()
                };
                let stage = copy.stages.entry(number).or_default();
                stage.blocks.insert(block.head.labels.clone(), block);
            }
        }
        copy
    }

    /// Returns the lines that continued a record in the dry run. The next round must process them,
    /// and flushes the records that the other lines ended.
    pub(super) fn apply_dry_run(
        &mut self,
        mut copy: Self,
        streams: HashSet<u64>,
    ) -> HashSet<usize> {
        let mut continuations = copy.tracked.continuations.take().unwrap_or_default();
        let continued = copy.all().filter(|(_, block)| block.is_continued);
        let open: HashSet<u64> = continued
            .map(|(_, block)| block.head.input_stream)
            .collect();

        for (number, block) in copy.all() {
            // Whether a partial line continues the record is known only once the line is complete.
            let may_continue = block.is_partial_line && open.contains(&block.head.input_stream);
            if block.is_continued || may_continue {
                continuations.extend(&block.origins);
                let labels = block.head.labels.clone();
                self.tracked.still_open.insert((number, labels));
            }
        }
        self.tracked.tested_streams = streams;
        continuations
    }

    /// Each block with the number of its stage.
    fn all(&self) -> impl Iterator<Item = (usize, &PendingBlock)> {
        let stages = self.stages.iter();
        stages.flat_map(|(number, stage)| stage.blocks.values().map(move |block| (*number, block)))
    }

    /// Returns the blocks of one stage.
    pub(super) fn for_stage(&mut self, stage: usize, sets: Rc<LabelSets>) -> StageBlocksView<'_> {
        StageBlocksView {
            number: stage,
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
    number: usize,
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
                block.is_continued &= block.lines > 0;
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
                    is_partial_line: false,
                    is_continued: false,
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
        block.is_partial_line = between.is_empty();
        self.tracked.bytes += text.len();
        if let Some(continuations) = &mut self.tracked.continuations {
            block.is_continued |= line.origin < self.tracked.first;
            if block.is_continued {
                continuations.extend(line.origins());
            }
        }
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
        self.end_those(|_, _| true)
    }

    /// Flushes the blocks whose deadline has passed, and those that do not fit in memory.
    pub(super) fn due(&mut self) -> Vec<PipelineLine> {
        if !self.tracked.is_streaming {
            return self.end_all();
        }
        let mut lines = self.end_tested();
        lines.extend(self.end_expired());
        if !self.tracked.try_charge() {
            lines.extend(self.end_largest());
            self.tracked.has_overflowed = true;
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

    /// Flushes the blocks that ended in the dry run.
    fn end_tested(&mut self) -> Vec<PipelineLine> {
        if self.tracked.tested_streams.is_empty() {
            return Vec::new();
        }
        let number = self.number;
        self.end_those(|block, tracked| {
            let key = (number, block.head.labels.clone());
            tracked.tested_streams.contains(&block.head.input_stream)
                && !tracked.still_open.contains(&key)
        })
    }

    fn end_expired(&mut self) -> Vec<PipelineLine> {
        let soonest = self.stage.soonest;
        let known = self.tracked.known;
        let Some(known) = known.filter(|known| soonest.is_some_and(|at| at <= *known)) else {
            return Vec::new();
        };
        let lines = self.end_those(|block, _| block.due <= known);
        self.stage.soonest = self.stage.blocks.values().map(|block| block.due).min();
        lines
    }

    fn end_those(&mut self, ends: impl Fn(&PendingBlock, &HeldLines) -> bool) -> Vec<PipelineLine> {
        let blocks = self.stage.blocks.iter();
        let ended = blocks.filter(|(_, block)| ends(block, self.tracked));
        let ended: Vec<_> = ended.map(|(labels, _)| labels.clone()).collect();
        let mut lines: Vec<PipelineLine> =
            ended.iter().filter_map(|labels| self.end(labels)).collect();
        lines.sort_by_key(|line| line.origin);
        lines
    }
}
