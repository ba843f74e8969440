//! Builds one request from several records. They are recompressed only if the destination needs
//! another codec.

use std::{
    cell::OnceCell,
    collections::HashSet,
    num::NonZeroU64,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{loki_frames, stream_bodies::StreamBodies, time_order::TimeOrderCheck};
use crate::{
    batch::{Codec, CodecError, MergeSettings, OtlpFrame, index_cache, offload},
    delivery::{
        bisect::{
            error_parser::RejectionRules,
            item_order::{ItemOrder, ItemRun},
        },
        consumer::attempt::progress::RequestProgress,
        ha_labels::{self, HaLabels},
        payload_format::{PayloadFormat, Sample, late_samples},
        record::{self, RecordError, StoredRecord},
    },
};

/// Records that are sent as one request, in the order of their queue.
#[derive(Debug)]
pub(crate) struct MergedRequest {
    pub(crate) payload_format: PayloadFormat,
    pub(crate) entries: Vec<(wal::Position, u64)>,
    records: Vec<StoredRecord>,
    items: u64,
    plain_bytes: u64,
    pub(crate) bytes_max: u64,
    /// The HA replica of the records, once it has been read from the first one's body.
    replica: Option<String>,
    /// The hashes of the first record's resources.
    resources: Option<Vec<u64>>,
    time_order: TimeOrderCheck,
    /// Whether a record has a sample that is older than one of its series in an earlier record.
    has_late_samples: bool,
    /// The items per part and the bodies of the parts, if it exceeds the maximum number of items.
    chunks: OnceLock<(u64, Vec<Bytes>)>,
    /// Set if its streams are sent one by one.
    streams: OnceLock<StreamBodies>,
    /// Each rejected part needs these, so reading them again would take quadratic time.
    samples: OnceLock<Vec<Sample>>,
    late_items: OnceLock<HashSet<u64>>,
    /// The hashes of each record's Loki streams, once its body has been read for sending.
    pub(crate) record_streams: OnceLock<Vec<Vec<u64>>>,
    /// A time since the Unix epoch that no log line precedes. Zero if the lines were not read.
    pub(crate) lines_from: Duration,
}

/// A record that may be merged into one of several requests.
pub(crate) struct MergeCandidate {
    payload_format: PayloadFormat,
    position: wal::Position,
    pub(crate) record: StoredRecord,
    /// Its uncompressed body and the HA replica of all its series, if it has only one or none.
    inspected: OnceCell<Option<(Bytes, String)>>,
    resources: OnceCell<Vec<u64>>,
}

/// Whether a record can be merged into a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeFit {
    Fits,
    /// The request should be sent without it.
    Full,
    /// It belongs in another request, and later records may still fit.
    Different,
}

impl MergeCandidate {
    pub(crate) fn new(
        payload_format: PayloadFormat,
        entry: &wal::Entry,
    ) -> Result<Self, RecordError> {
        Ok(Self {
            payload_format,
            position: entry.position,
            record: record::decode(&entry.record)?,
            inspected: OnceCell::new(),
            resources: OnceCell::new(),
        })
    }

    fn replica(&self) -> Option<&String> {
        let inspected = self
            .inspected
            .get_or_init(|| inspect_replica(self.payload_format, &self.record));
        inspected.as_ref().map(|(_, replica)| replica)
    }
}

fn inspect_replica(format: PayloadFormat, record: &StoredRecord) -> Option<(Bytes, String)> {
    let body = record.plain().ok()?;
    let replica = HaLabels::DEFAULT.find_only_replica(format, &body)?;
    Some((body, replica))
}

/// The distinct resources of an OTLP record, ascending.
fn resource_hashes(record: &StoredRecord) -> Vec<u64> {
    let body = record.plain().unwrap_or_default();
    let hashes = protos::resources(&body).map(|resource| xxh3_64(resource.identity()));
    let mut hashes: Vec<u64> = hashes.collect();
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

impl MergedRequest {
    /// Starts with one record. More can be added up to `bytes_max` uncompressed bytes.
    pub(crate) fn new(
        payload_format: PayloadFormat,
        bytes_max: u64,
        entry: &wal::Entry,
    ) -> Result<Self, RecordError> {
        let stored = record::decode(&entry.record)?;
        let items = stored.items;
        let plain_bytes = stored.frame.plain_length;
        let entries = vec![(entry.position, items)];
        Ok(Self {
            payload_format,
            entries,
            records: vec![stored],
            items,
            plain_bytes,
            bytes_max,
            replica: None,
            resources: None,
            time_order: TimeOrderCheck::default(),
            has_late_samples: false,
            chunks: OnceLock::new(),
            streams: OnceLock::new(),
            samples: OnceLock::new(),
            late_items: OnceLock::new(),
            record_streams: OnceLock::new(),
            lines_from: Duration::ZERO,
        })
    }

    pub(crate) fn record_positions(&self) -> Arc<[wal::Position]> {
        self.entries.iter().map(|(position, _)| *position).collect()
    }

    /// The number of items in all records.
    pub(crate) fn items(&self) -> u64 {
        self.items
    }

    /// The uncompressed size.
    pub(crate) fn plain_bytes(&self) -> u64 {
        self.plain_bytes
    }

    /// The record at `position` of a request of traces.
    pub(crate) fn spans_at(&self, position: wal::Position) -> Option<crate::batch::Batch> {
        let index = self.entries.iter().position(|entry| entry.0 == position)?;
        Some(self.records.get(index)?.to_spans())
    }

    /// The first record, whose headers and batch settings apply to the request.
    pub(crate) fn first(&self) -> &StoredRecord {
        &self.records[0]
    }

    /// Whether the request should be sent without waiting for more records.
    pub(crate) fn is_full(&self, codec: Codec, fallback: Option<MergeSettings>) -> bool {
        let first = self.first();
        let is_enough = match first.merging.or(fallback) {
            Some(merging) => self.items >= merging.items,
            None => first.is_ready(codec),
        };
        is_enough || self.plain_bytes >= self.bytes_max || !self.payload_format.is_mergeable()
    }

    /// Whether a later record can be merged into a request that is not full.
    pub(crate) fn fit(
        &mut self,
        candidate: &MergeCandidate,
        codec: Codec,
        fallback: Option<MergeSettings>,
    ) -> MergeFit {
        let (first, next) = (self.first(), &candidate.record);
        let merging = first.merging.or(fallback);
        // Compressed records are forwarded as they are, unless batching is configured.
        let apart = merging.is_none() && (first.is_ready(codec) || next.is_ready(codec));
        if apart || first.metadata != next.metadata || first.merging != next.merging {
            return MergeFit::Different;
        }

        let items_max = merging.map_or(0, |merging| merging.items_max);
        let too_many = items_max > 0 && self.items + next.items > items_max;
        if too_many || self.plain_bytes + next.frame.plain_length > self.bytes_max {
            return MergeFit::Full;
        }
        if !ha_labels::is_only_in_body(self.payload_format, &next.metadata) {
            return MergeFit::Fits;
        }

        if self.replica.is_none() {
            self.replica =
                inspect_replica(self.payload_format, self.first()).map(|(_, replica)| replica);
        }
        match &self.replica {
            None => MergeFit::Full,
            Some(replica) if candidate.replica() == Some(replica) => MergeFit::Fits,
            Some(_) => MergeFit::Different,
        }
    }

    /// Whether an OTLP record has exactly the resources of the first one.
    pub(super) fn has_same_resources(&mut self, candidate: &MergeCandidate) -> bool {
        let read_own = || resource_hashes(&self.records[0]);
        let read_other = || resource_hashes(&candidate.record);
        *self.resources.get_or_insert_with(read_own) == *candidate.resources.get_or_init(read_other)
    }

    /// Adds a record that fits.
    pub(super) fn add(&mut self, candidate: MergeCandidate) {
        if self.payload_format.has_series() && !self.has_late_samples {
            let mut inspected = candidate.record.clone();
            if let Some((body, _)) = candidate.inspected.into_inner().flatten() {
                // The check of the time order then need not decompress it again.
                inspected.frame.codec = Codec::Identity;
                inspected.frame.bytes = body;
            }
            self.has_late_samples =
                !self
                    .time_order
                    .stays_ordered(self.payload_format, &self.records, &inspected);
        }
        self.push(candidate.position, candidate.record);
    }

    /// Whether a record arrived in time for this batch, so that it is merged without a backlog too.
    pub(super) fn is_within_timeout(
        &self,
        record: &StoredRecord,
        fallback: Option<MergeSettings>,
    ) -> bool {
        let first = self.first();
        let later = record
            .accepted_at
            .duration_since(first.accepted_at)
            .unwrap_or_default();
        first
            .merging
            .or(fallback)
            .is_some_and(|merging| later.as_millis() <= u128::from(merging.wait_milliseconds))
    }

    /// Whether a plain sender would have sent these records in several requests.
    pub(crate) fn has_several_batches(&self, fallback: Option<MergeSettings>) -> bool {
        !self.records[1..]
            .iter()
            .all(|record| self.is_within_timeout(record, fallback))
    }

    /// Checks the time order of a request that was read again before its first attempt.
    pub(super) fn check_time_order(&mut self) {
        self.has_late_samples = (1..self.records.len()).any(|next| {
            !self.time_order.stays_ordered(
                self.payload_format,
                &self.records[..next],
                &self.records[next],
            )
        });
    }

    /// Moves the samples that merging put out of order into a sub-request of their own. Prometheus
    /// discards them without an error if newer samples are in the same request.
    pub(crate) fn split_off_late_samples(&self, progress: &mut RequestProgress) {
        if !self.has_late_samples {
            return;
        }
        self.ensure_order(progress);
        let late = self.late_items();
        for part in progress.extract_pending(1, |item, _| late.contains(&item)) {
            progress.put_back(part);
        }
    }

    /// Adds a record that belonged to the request at its first attempt.
    ///
    /// # Errors
    /// As [`record::decode`].
    pub(crate) fn append(&mut self, entry: &wal::Entry) -> Result<(), RecordError> {
        let next = record::decode(&entry.record)?;
        self.push(entry.position, next);
        Ok(())
    }

    fn push(&mut self, position: wal::Position, next: StoredRecord) {
        self.items += next.items;
        self.plain_bytes += next.frame.plain_length;
        self.entries.push((position, next.items));
        self.records.push(next);
        self.samples.take();
        self.late_items.take();
        self.record_streams.take();
    }

    /// The size of the records in memory while they are sent with `codec`.
    pub(crate) fn memory_bytes(&self, codec: Codec) -> u64 {
        match self.records.as_slice() {
            [only] if only.frame.codec == codec => only.frame.bytes.len() as u64,
            // These hold their records and the result, and decompress at most one record at a time.
            records
                if self.payload_format.is_concatenable()
                    && matches!(codec, Codec::Gzip | Codec::Snappy)
                    && records.iter().all(|record| record.is_ready(codec)) =>
            {
                let frames = || records.iter().map(|record| &record.frame);
                let stored: u64 = frames().map(|frame| frame.bytes.len() as u64).sum();
                let largest = frames().map(|frame| frame.plain_length).max();
                self.plain_bytes
                    .min(2 * stored + largest.unwrap_or_default())
            }
            _ => self.plain_bytes,
        }
    }

    /// The uncompressed body.
    fn plain(&self) -> Result<Bytes, CodecError> {
        if let [only] = self.records.as_slice() {
            return only.plain();
        }
        let bodies: Result<Vec<_>, _> = self.records.iter().map(StoredRecord::plain).collect();
        Ok(self.payload_format.merge(&bodies?))
    }

    /// The uncompressed body of a range of items.
    pub(crate) fn body(&self, items: &Range<u64>) -> Result<Bytes, CodecError> {
        if *items == (0..self.items) {
            self.plain()
        } else if let Some(chunk) = self.chunk(items) {
            Ok(chunk)
        } else {
            self.select(&items.clone().collect::<Vec<_>>())
        }
    }

    /// Splits the body into parts of this many items. Selecting each part on its own would take
    /// quadratic time.
    pub(crate) fn prepare_chunks(&self, items: u64) -> Result<(), CodecError> {
        let body = self.plain()?;
        self.chunks
            .get_or_init(|| (items, self.payload_format.chunks(&body, items)));
        Ok(())
    }

    /// Prepares the selection of single streams from a request of logs.
    pub(crate) fn prepare_streams(&self) {
        if let Some(streams) = StreamBodies::read(self) {
            self.streams.get_or_init(|| streams);
        }
    }

    /// The prepared part that has exactly these items.
    fn chunk(&self, items: &Range<u64>) -> Option<Bytes> {
        let (size, chunks) = self.chunks.get()?;
        let is_aligned =
            items.start.is_multiple_of(*size) && items.end == self.items.min(items.start + size);
        chunks
            .get((items.start / size) as usize)
            .filter(|_| is_aligned)
            .cloned()
    }

    /// The uncompressed body of these items, which must be ascending.
    pub(crate) fn select(&self, items: &[u64]) -> Result<Bytes, CodecError> {
        if let Some(streams) = self.streams.get() {
            return Ok(streams.select(self.payload_format, items));
        }
        let mut bodies = Vec::new();
        for (record, span) in self.spans_with(items) {
            let own = items_within(items, &span);
            let plain = record.plain()?;
            let is_wanted = |item| own.binary_search(&(span.start + item)).is_ok();
            bodies.push(if own.len() as u64 == record.items {
                plain
            } else {
                self.payload_format.select(&plain, is_wanted)
            });
        }
        Ok(self.payload_format.merge(&bodies))
    }

    /// The compressed body of these items, which must be ascending.
    pub(crate) async fn frame_with(
        &self,
        items: &[u64],
        codec: Codec,
    ) -> Result<OtlpFrame, CodecError> {
        match items {
            [first, .., last] if last - first + 1 == items.len() as u64 => {
                self.frame_of(&(*first..last + 1), codec).await
            }
            items => Ok(compress(self.select(items)?, codec).await),
        }
    }

    /// As [`Self::frame_with`], without the metrics that have no points.
    pub(crate) async fn frame_without_empty_metrics(
        &self,
        items: &[u64],
        codec: Codec,
    ) -> Result<OtlpFrame, CodecError> {
        let body = self
            .payload_format
            .without_empty_metrics(self.select(items)?);
        Ok(compress(body, codec).await)
    }

    /// The compressed body of a range of items. A whole record in that codec is not recompressed.
    pub(crate) async fn frame_of(
        &self,
        items: &Range<u64>,
        codec: Codec,
    ) -> Result<OtlpFrame, CodecError> {
        let mut spans = self.spans();
        let whole = spans.find(|(record, span)| span == items && record.frame.codec == codec);
        if let Some((record, _)) = whole {
            return Ok(record.frame.clone());
        }
        if let Some(frame) = self.joined(items, codec) {
            return Ok(frame);
        }
        if (self.payload_format, codec) == (PayloadFormat::Loki, Codec::Snappy)
            && *items == (0..self.items)
            && let Some(frame) = Box::pin(loki_frames::join(self)).await?
        {
            return Ok(frame);
        }
        if codec == Codec::Identity
            || *items != (0..self.items)
            || !self.payload_format.is_concatenable()
        {
            return Ok(compress(self.body(items)?, codec).await);
        }

        let frames: Vec<_> = self
            .records
            .iter()
            .map(|record| record.frame.clone())
            .collect();
        let recompress = move || OtlpFrame::recompress(&frames, codec);
        let bytes = match offload(self.plain_bytes as usize, recompress).await {
            Ok(bytes) => bytes?,
            Err(error) => interrupted(error).await,
        };
        Ok(OtlpFrame {
            codec,
            bytes,
            plain_length: self.plain_bytes,
        })
    }

    /// Builds the order for bisection. An unreadable record becomes one run with identity 0.
    pub(crate) fn item_order(&self) -> ItemOrder {
        let runs = |record: &StoredRecord| {
            let runs = record
                .plain()
                .map(|plain| self.payload_format.runs(&record.metadata, &plain));
            let is_whole = |runs: &Vec<ItemRun>| {
                let items: u64 = runs.iter().map(|run| run.items).sum();
                items == record.items
            };
            runs.ok().filter(is_whole).unwrap_or_else(|| {
                vec![ItemRun {
                    identity: 0,
                    items: record.items,
                }]
            })
        };
        ItemOrder::new(self.records.iter().flat_map(runs))
    }

    /// The items that an error message identifies in the records of these ascending items.
    pub(crate) fn named(&self, message: &str, sent: &[u64]) -> HashSet<u64> {
        let rules = RejectionRules::read(self.payload_format, message);
        let mut named = HashSet::new();
        if rules.is_empty() {
            return named;
        }
        for (record, span) in self.spans_with(sent) {
            let Ok(plain) = record.plain() else { continue };
            let items = rules
                .matching_items(self.payload_format, &plain)
                .into_iter();
            named.extend(items.map(|item| span.start + item));
        }
        named
    }

    /// The samples of the request by item number. Empty if the format has none, or a record is
    /// unreadable.
    pub(crate) fn samples(&self) -> &[Sample] {
        if !self.payload_format.has_series() {
            return &[];
        }
        self.samples.get_or_init(|| {
            let bodies: Result<Vec<Bytes>, _> =
                self.records.iter().map(StoredRecord::plain).collect();
            let bodies = bodies.unwrap_or_default();
            bodies
                .iter()
                .flat_map(|body| self.payload_format.samples(body))
                .collect()
        })
    }

    /// The numbers of the samples that are out of order within the request.
    pub(crate) fn late_items(&self) -> &HashSet<u64> {
        self.late_items.get_or_init(|| late_samples(self.samples()))
    }

    /// Returns the item order of the request's progress, creating it at first use.
    pub(crate) fn ensure_order(&self, progress: &mut RequestProgress) -> Arc<ItemOrder> {
        let order = &mut progress.order;
        order
            .get_or_insert_with(|| self.item_order().into())
            .clone()
    }

    /// The position of the record that holds an item.
    pub(crate) fn record_of(&self, item: u64) -> wal::Position {
        let index = self.spans().position(|(_, span)| span.contains(&item));
        self.entries[index.unwrap_or(0)].0
    }

    /// The positions of the records, each with the range of its item numbers.
    pub(crate) fn positions(&self) -> impl Iterator<Item = (wal::Position, Range<u64>)> {
        let positions = self.entries.iter().map(|(position, _)| *position);
        positions.zip(self.spans().map(|(_, span)| span))
    }

    /// How many of these ascending items the backend stored before they were replayed.
    pub(crate) fn stored_before(&self, items: &[u64]) -> u64 {
        self.spans()
            .filter(|(record, span)| items_within(items, span).len() as u64 == record.items)
            .map(|(record, _)| record.stored_before)
            .sum()
    }

    /// For each record, the number of lost items by reason.
    pub(crate) fn outcomes(&self, progress: &RequestProgress) -> Vec<Vec<(String, u64)>> {
        let mut outcomes: Vec<Vec<(String, u64)>> = vec![Vec::new(); self.records.len()];
        let ends: Vec<u64> = self.spans().map(|(_, span)| span.end).collect();
        for loss in progress.losses() {
            let name = loss.outcome();
            for item in progress.items(&loss.range) {
                let parts = &mut outcomes[ends.partition_point(|end| *end <= item)];
                match parts.iter_mut().find(|(reason, _)| **reason == *name) {
                    Some((_, items)) => *items += 1,
                    None => parts.push((name.to_string(), 1)),
                }
            }
        }
        outcomes
    }

    /// The request as the bodies of its records, with the last as a frame, if all are uncompressed
    /// and can be concatenated.
    pub(crate) fn parts(&self) -> Option<(Vec<Bytes>, OtlpFrame)> {
        let is_plain = |record: &StoredRecord| record.frame.codec == Codec::Identity;
        let (last, others) = self.records.split_last()?;
        let others = others.iter().map(|record| record.frame.bytes.clone());
        let may = self.payload_format.is_concatenable() && self.records.iter().all(is_plain);
        may.then(|| (others.collect(), last.frame.clone()))
    }

    /// Concatenates the records' frames, if the range is the whole request and the codec allows it.
    fn joined(&self, items: &Range<u64>, codec: Codec) -> Option<OtlpFrame> {
        let is_ready = |record: &StoredRecord| record.is_ready(codec);
        if *items != (0..self.items)
            || !self.payload_format.is_concatenable()
            || !self.records.iter().all(is_ready)
        {
            return None;
        }
        let bytes = codec.join(self.records.iter().map(|record| &record.frame.bytes))?;
        let frame = OtlpFrame {
            codec,
            bytes,
            plain_length: self.plain_bytes,
        };
        if self.payload_format == PayloadFormat::Prometheus {
            index_cache::insert_joined(&frame, self.records.iter().map(|record| &record.frame));
        }
        Some(frame)
    }

    /// Where to split a range of items so that no part exceeds `bytes_max`, as far as possible.
    pub(crate) fn split_points(
        &self,
        items: &Range<u64>,
        body: &Bytes,
        bytes_max: NonZeroU64,
    ) -> Vec<u64> {
        let split_points = self
            .payload_format
            .split_points(body, bytes_max)
            .into_iter();
        split_points
            .map(|boundary| items.start + boundary)
            .collect()
    }

    /// The records, each with the range of its item numbers.
    pub(crate) fn spans(&self) -> impl Iterator<Item = (&StoredRecord, Range<u64>)> {
        let mut start = 0;
        self.records.iter().map(move |record| {
            let span = start..start + record.items;
            start = span.end;
            (record, span)
        })
    }

    /// The records that hold any of these ascending items. Reading all records for each part of a
    /// request would take quadratic time.
    pub(crate) fn spans_with(
        &self,
        items: &[u64],
    ) -> impl Iterator<Item = (&StoredRecord, Range<u64>)> {
        self.spans()
            .filter(move |(_, span)| !items_within(items, span).is_empty())
    }

    /// The position of the first record.
    pub(crate) fn first_position(&self) -> wal::Position {
        self.entries[0].0
    }

    /// The position of the last record.
    pub(crate) fn last(&self) -> wal::Position {
        self.entries[self.entries.len() - 1].0
    }
}

/// The part of an ascending list of items that lies within a range.
pub(crate) fn items_within<'i>(items: &'i [u64], range: &Range<u64>) -> &'i [u64] {
    let index = |bound| items.partition_point(|item| *item < bound);
    &items[index(range.start)..index(range.end)]
}

/// Propagates a task's panic. A cancelled task means that the runtime is shutting down, so this
/// waits for that. The data stays in the WAL.
pub(crate) async fn interrupted<T>(error: tokio::task::JoinError) -> T {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => std::future::pending().await,
    }
}

/// Compresses a body.
pub(crate) async fn compress(plain: Bytes, codec: Codec) -> OtlpFrame {
    let plain_length = plain.len() as u64;
    let bytes = match codec {
        Codec::Identity => plain,
        codec => match offload(plain.len(), move || codec.compress(&plain)).await {
            Ok(bytes) => bytes,
            Err(error) => interrupted(error).await,
        },
    };
    OtlpFrame {
        codec,
        bytes,
        plain_length,
    }
}
