//! Runs a tenant's queued lines through the stages of their revisions.
//!
//! A record that is incomplete at a reload or restart stays with the revision in which it began. A dry run of
//! the old stages finds the later lines that continue it, and all others take their own revision.

use std::{
    collections::{BTreeSet, HashSet},
    ops::Range,
    rc::Rc,
    sync::Arc,
};

use engine::batch::{CommitEffects, LokiPayload, Revision, Tenant};
use tokio::time::Instant;

use super::{
    Component,
    line::PipelineLine,
    pending_blocks::PendingBlocks,
    run_pipeline,
    sets::LabelSets,
    stage::{PipelinePass, PipelineStage, StageMemory},
};

/// Lines that were queued consecutively under one revision.
pub(super) struct RoundInput {
    /// `None` for a round that only flushes blocks.
    pub(super) revision: Option<Arc<Revision>>,
    /// In the order of their numbers.
    pub(super) lines: Vec<PipelineLine>,
    /// The numbers of the records' lines, including those that an earlier worker has forwarded.
    pub(super) numbers: Range<usize>,
    pub(super) sets: Rc<LabelSets>,
    pub(super) arrived: Instant,
    /// Blocks that are due by this time are flushed.
    pub(super) known: Instant,
}

/// The result of the stages of one revision in a round.
pub(super) struct RevisionOutput {
    pub(super) revision: Arc<Revision>,
    pub(super) loki: LokiPayload,
    pub(super) effects: CommitEffects,
    /// For each line of the round, whether it is in a block or waits for a later output.
    pub(super) held: Vec<bool>,
    /// The lines of earlier rounds that are no longer held.
    pub(super) released: BTreeSet<usize>,
}

/// The pending blocks of one revision.
struct RevisionBlocks {
    revision: Arc<Revision>,
    /// The instance that has the revision's stages.
    instance: Arc<Component>,
    blocks: PendingBlocks,
}

/// The pending blocks of a tenant.
pub(super) struct LineJoiner {
    component: Arc<Component>,
    tenant: Tenant,
    /// The revisions that have blocks, oldest first.
    open: Vec<RevisionBlocks>,
}

impl LineJoiner {
    pub(super) fn new(component: Arc<Component>, tenant: Tenant) -> Self {
        Self {
            component,
            tenant,
            open: Vec::new(),
        }
    }

    /// The earliest time at which a block may be due.
    pub(super) fn soonest(&self) -> Option<Instant> {
        let open = self.open.iter();
        open.filter_map(|open| open.blocks.soonest()).min()
    }

    /// Processes a round. The outputs must be forwarded in order.
    pub(super) fn run(&mut self, mut round: RoundInput) -> Vec<RevisionOutput> {
        let mut held = vec![false; round.numbers.len()];
        for line in &round.lines {
            held[line.origin - round.numbers.start] = true;
        }

        let mut revisions = std::mem::take(&mut self.open);
        let own = round.revision.take().map(|revision| {
            let is_own = |open: &RevisionBlocks| open.revision == revision;
            match revisions.iter().position(is_own) {
                Some(index) => revisions.remove(index),
                None => self.new_blocks(revision),
            }
        });

        let mut outputs = Vec::new();
        for other in &mut revisions {
            let continuations = self.take_continuations(other, &mut round);
            let is_due = other.blocks.soonest().is_some_and(|due| due <= round.known);
            if let Some(lines) = continuations.or_else(|| is_due.then(Vec::new)) {
                outputs.push(self.run_stages(other, lines, &round, &mut held));
            }
        }
        if let Some(mut own) = own {
            let lines = std::mem::take(&mut round.lines);
            outputs.push(self.run_stages(&mut own, lines, &round, &mut held));
            revisions.push(own);
        }

        revisions.retain(|open| !open.blocks.is_empty());
        self.open = revisions;
        outputs
    }

    fn new_blocks(&self, revision: Arc<Revision>) -> RevisionBlocks {
        let ctx = &self.component.ctx;
        let bytes_max = ctx.services().memory().plan().pending_blocks as usize;
        RevisionBlocks {
            instance: self.component.instance_in(&revision),
            revision,
            blocks: PendingBlocks::streaming(bytes_max, ctx.state_charge(&self.tenant)),
        }
    }

    /// Removes the lines that continue a block of `other` from the round. Returns `None` if the
    /// round has no stream with such a block.
    fn take_continuations(
        &self,
        other: &mut RevisionBlocks,
        round: &mut RoundInput,
    ) -> Option<Vec<PipelineLine>> {
        let open = other.blocks.input_streams();
        let lines = round.lines.iter();
        let candidates = lines.filter(|line| open.contains(&line.input_stream));
        let candidates: Vec<PipelineLine> = candidates.cloned().collect();
        if candidates.is_empty() {
            return None;
        }

        let streams: HashSet<u64> = candidates.iter().map(|line| line.input_stream).collect();
        let mut copy = other.blocks.copy_for_dry_run(&streams, round.numbers.start);
        let mut pass = PipelinePass::new(&mut copy, round.sets.clone(), self.stage_memory());
        other.instance.stages.pipeline.run(candidates, &mut pass);
        drop(pass);

        let continuations = other.blocks.apply_dry_run(copy, streams);
        let continues = |line: &mut PipelineLine| continuations.contains(&line.origin);
        Some(round.lines.extract_if(.., continues).collect())
    }

    fn run_stages(
        &self,
        open: &mut RevisionBlocks,
        lines: Vec<PipelineLine>,
        round: &RoundInput,
        held: &mut [bool],
    ) -> RevisionOutput {
        let numbers: Vec<usize> = lines.iter().map(|line| line.origin).collect();
        let blocks = &mut open.blocks;
        blocks.begin(round.numbers.clone(), [round.arrived, round.known]);
        let mut pass = PipelinePass::new(blocks, round.sets.clone(), self.stage_memory());
        let loki = run_pipeline(&open.instance.stages.pipeline, lines, &mut pass);
        let states = self.component.ctx.states();
        if pass.has_skipped_line {
            let message = "a stage skipped a line that needs too much memory; raise --memory.limit";
            states.bad_input("parsed values", message);
        }
        let effects = self.component.effects(&self.tenant, pass);
        if blocks.take_overflow() {
            let message = "a multi-line entry was split for lack of memory; raise --memory.limit";
            states.bad_input("pending blocks", message);
        }

        for number in numbers {
            held[number - round.numbers.start] = blocks.has(number);
        }
        RevisionOutput {
            revision: open.revision.clone(),
            loki,
            effects,
            held: held.to_vec(),
            released: blocks.end_round(),
        }
    }

    /// The memory for the values that the stages parse.
    fn stage_memory(&self) -> StageMemory<'static> {
        let plan = self.component.ctx.services().memory().plan();
        StageMemory::Remaining(plan.parsed_values as usize)
    }
}

/// A stage that is random or keeps state, so that a line must pass through it only once.
pub(super) struct SkippedInDryRun(pub(super) Box<dyn PipelineStage>);

impl PipelineStage for SkippedInDryRun {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        if pass.is_dry_run() {
            return lines;
        }
        self.0.run(lines, pass)
    }
}
