//! Divides queued requests between the two outputs, without decoding them.

use std::{iter::repeat_n, sync::Arc};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, ConsumeFuture, Consumer, MergeSettings, OtlpPayload, Payload,
        RequestMetadata,
    },
    graph::Fanout,
    stateful::{Checkpoint, Output, Step},
    trace_tracker::TraceId,
};
use protos::{Signal, SplitGranularity};
use tokio::time::Instant;

use super::{super::lookup::TraceVerdict, LogOutputs, NOT_SAMPLED, trace_ids};

/// The most uncompressed bytes in one commit, unless they are one request.
const COMMIT_BYTES: usize = 1 << 20;

/// The most batches in one commit.
const COMMIT_PARTS: usize = 256;

/// A compressed request of this size is not merged, because compressing it again costs more than
/// sending it alone.
const UNMERGED_BYTES_MIN: usize = 8 << 10;

/// Exporters compress larger batches with their own codec before they queue them, and so only once.
const COMPRESSED_BYTES_MIN: usize = 32 << 10;

/// Consecutive log records of one trace.
#[derive(Clone, Copy, Debug)]
pub(super) struct TraceRun {
    pub(super) id: TraceId,
    pub(super) lines: u32,
    pub(super) verdict: TraceVerdict,
    /// Whether they have left without an output.
    pub(super) is_dropped: bool,
}

/// A request that has waited long enough for a lookup.
pub(super) struct DueRequest {
    pub(super) position: wal::Position,
    context: BatchContext,
    /// As it was stored.
    original: OtlpPayload,
    body: Bytes,
    pub(super) runs: Vec<TraceRun>,
    /// From this time on, any response to a lookup releases it.
    pub(super) expires: Instant,
    pub(super) is_resolved: bool,
}

impl DueRequest {
    pub(super) fn new(
        position: wal::Position,
        context: BatchContext,
        original: OtlpPayload,
        body: Bytes,
        expires: Instant,
    ) -> Self {
        let mut runs: Vec<TraceRun> = Vec::new();
        for id in trace_ids(&body) {
            match runs.last_mut() {
                Some(run) if run.id == id.unwrap_or_default() => run.lines += 1,
                _ => runs.push(TraceRun {
                    id: id.unwrap_or_default(),
                    lines: 1,
                    verdict: id.map_or(TraceVerdict::NotSampled, |_| TraceVerdict::Unconfirmed),
                    is_dropped: false,
                }),
            }
        }
        Self {
            position,
            context,
            original,
            body,
            runs,
            expires,
            is_resolved: false,
        }
    }

    /// An estimate of its memory.
    pub(super) fn bytes(&self) -> usize {
        let frame = self.original.frame();
        let compressed = match frame.codec {
            Codec::Identity => 0,
            _ => frame.bytes.len(),
        };
        size_of::<Self>() + self.body.len() + compressed + size_of_val(&self.runs[..])
    }
}

/// A batch for one output.
struct ReleasedPart {
    is_sampled: bool,
    metadata: RequestMetadata,
    merging: Option<MergeSettings>,
    content: PartContent,
}

enum PartContent {
    Original(OtlpPayload),
    Merged { bodies: Vec<Bytes>, items: u64 },
}

/// Consecutive requests that leave in one commit, so that a restart repeats none of their parts.
pub(super) struct LogRelease<'a> {
    outputs: &'a LogOutputs,
    context: BatchContext,
    drops_others: bool,
    parts: Vec<ReleasedPart>,
    /// The position of each request, with its forwarded and its dropped records.
    acks: Vec<(wal::Position, u64, u64)>,
    pub(super) runs: Vec<TraceRun>,
    bytes: usize,
    /// Whether no request was stored compressed.
    is_plain: bool,
}

impl<'a> LogRelease<'a> {
    pub(super) fn new(outputs: &'a LogOutputs, first: DueRequest) -> Self {
        let mut release = Self {
            outputs,
            context: first.context.clone(),
            drops_others: outputs.other.is_empty_for(&first.context),
            parts: Vec::new(),
            acks: Vec::new(),
            runs: Vec::new(),
            bytes: 0,
            is_plain: true,
        };
        release.add(first);
        release
    }

    pub(super) fn fits(&self, request: &DueRequest) -> bool {
        self.bytes + request.body.len() <= COMMIT_BYTES
            && self.parts.len() < COMMIT_PARTS
            && self.context.revision == request.context.revision
            && self.context.own == request.context.own
    }

    pub(super) fn add(&mut self, mut request: DueRequest) {
        let (mut sampled, mut others) = (0, 0);
        for run in &mut request.runs {
            if run.verdict == TraceVerdict::Sampled || self.outputs.observes {
                sampled += u64::from(run.lines);
            } else {
                others += u64::from(run.lines);
                run.is_dropped = self.drops_others;
            }
        }

        if sampled > 0 && others > 0 {
            self.add_mixed(&request);
        } else if sampled > 0 || !self.drops_others {
            self.add_whole(&request, sampled > 0);
        }

        let dropped = if self.drops_others { others } else { 0 };
        let forwarded = sampled + others - dropped;
        self.acks.push((request.position, forwarded, dropped));
        self.bytes += request.body.len();
        self.is_plain &= request.original.frame().codec == Codec::Identity;
        self.context.owned_since = self.context.owned_since.max(request.context.owned_since);
        self.runs.append(&mut request.runs);
    }

    fn add_mixed(&mut self, request: &DueRequest) {
        let mut buckets = request.runs.iter().flat_map(|run| {
            let is_sampled = run.verdict == TraceVerdict::Sampled;
            repeat_n(u64::from(is_sampled), run.lines as usize)
        });
        let omitted = if self.drops_others { 0 } else { u64::MAX };
        let parts = protos::split_except(
            Signal::Logs,
            &request.body,
            SplitGranularity::Entry,
            omitted,
            |_| buckets.next().unwrap_or_default(),
        );
        for part in parts {
            self.merge(&request.context, part.bucket != 0, part.body, part.items);
        }
    }

    fn add_whole(&mut self, request: &DueRequest, is_sampled: bool) {
        let (context, original) = (&request.context, &request.original);
        if original.frame().codec == Codec::Identity || request.body.len() < UNMERGED_BYTES_MIN {
            return self.merge(context, is_sampled, request.body.clone(), original.items());
        }
        self.push(context, is_sampled, PartContent::Original(original.clone()));
    }

    /// Appends to the last batch with this output and context, which keeps the order.
    fn merge(&mut self, context: &BatchContext, is_sampled: bool, body: Bytes, added: u64) {
        let last = self.parts.iter_mut().rfind(|part| {
            part.is_sampled == is_sampled
                && part.merging == context.merging
                && part.metadata == context.metadata
        });
        if let Some(PartContent::Merged { bodies, items }) = last.map(|part| &mut part.content) {
            bodies.push(body);
            *items += added;
            return;
        }
        let (bodies, items) = (vec![body], added);
        self.push(context, is_sampled, PartContent::Merged { bodies, items });
    }

    fn push(&mut self, context: &BatchContext, is_sampled: bool, content: PartContent) {
        self.parts.push(ReleasedPart {
            is_sampled,
            metadata: context.metadata.clone(),
            merging: context.merging,
            content,
        });
    }

    /// The position of the last request.
    pub(super) fn last_position(&self) -> wal::Position {
        let last = self.acks.last();
        last.map(|(position, ..)| *position).unwrap_or_default()
    }

    /// Emits the batches, and acknowledges the requests.
    pub(super) fn emit(mut self, checkpoint: Checkpoint, step: &mut Step) {
        // Only the first batch of a commit can stay uncompressed, so the larger output goes first.
        let lines = |is_sampled: bool| {
            let parts = self.parts.iter().filter(|it| it.is_sampled == is_sampled);
            parts.map(ReleasedPart::items).sum::<u64>()
        };
        let is_mostly_sampled = lines(true) > lines(false);
        self.parts
            .sort_by_key(|it| it.is_sampled != is_mostly_sampled);

        let (outputs, is_plain) = (self.outputs, self.is_plain);
        let parts = self.parts.into_iter();
        let parts = parts.map(|part| part.route(outputs, is_plain));
        step.emit(Output::routed(self.context, parts).with_checkpoint(checkpoint));
        for (position, forwarded, dropped) in self.acks {
            step.ack(position, forwarded, &[(NOT_SAMPLED, dropped)]);
        }
    }
}

impl ReleasedPart {
    fn items(&self) -> u64 {
        match &self.content {
            PartContent::Original(original) => original.items(),
            PartContent::Merged { items, .. } => *items,
        }
    }

    fn route(self, outputs: &LogOutputs, is_plain: bool) -> (Arc<dyn Consumer>, Payload) {
        let payload = match self.content {
            PartContent::Original(original) => original,
            PartContent::Merged { bodies, items } => match protos::merge(&bodies) {
                // Forwarding would not have compressed these requests for the WAL either.
                body if is_plain => OtlpPayload::verbatim(Signal::Logs, items, body),
                body if body.len() < COMPRESSED_BYTES_MIN => {
                    OtlpPayload::plain(Signal::Logs, items, body)
                }
                body => OtlpPayload::shard(Signal::Logs, items, body),
            },
        };
        let fanout = if self.is_sampled {
            &outputs.sampled
        } else {
            &outputs.other
        };
        let output = PartOutput {
            fanout: fanout.clone(),
            metadata: self.metadata,
            merging: self.merging,
        };
        (Arc::new(output), payload.into())
    }
}

/// Restores what differs between the requests of one commit.
struct PartOutput {
    fanout: Fanout,
    metadata: RequestMetadata,
    merging: Option<MergeSettings>,
}

impl Consumer for PartOutput {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        batch.context.metadata = self.metadata.clone();
        batch.context.merging = self.merging;
        self.fanout.consume(batch)
    }
}
