//! Makes one request of neighbouring records: merged where that is lossless, recompressed only
//! where the destination speaks another codec.

use std::{
    collections::{HashMap, HashSet},
    num::NonZeroU64,
    ops::Range,
};

use bytes::Bytes;

use super::order::Contents;
use crate::{
    batch::{Codec, CodecError, Frame, Merging, offload},
    delivery::{
        bisect::{
            error_parser::Rules,
            item_order::{ItemOrder, Run, SplitBoundary},
            progress::Progress,
        },
        payload_format::PayloadFormat,
        record::{self, Stored},
    },
};

/// Neighbouring records on their way into one request.
#[derive(Debug)]
pub(crate) struct MergedRequest {
    pub(crate) form: PayloadFormat,
    pub(crate) entries: Vec<(wal::Position, u64)>,
    records: Vec<Stored>,
    items: u64,
    plain_bytes: u64,
    bytes_max: u64,
}

impl MergedRequest {
    /// Starts with a record. Others are added as long as there are no more bytes than this.
    pub(crate) fn new(
        form: PayloadFormat,
        bytes_max: u64,
        entry: &wal::Entry,
    ) -> Result<Self, String> {
        let stored = record::decode(&entry.record)?;
        let (items, plain_bytes) = (stored.items, stored.frame.plain_length);
        let entries = vec![(entry.position, items)];
        Ok(Self {
            form,
            entries,
            records: vec![stored],
            items,
            plain_bytes,
            bytes_max,
        })
    }

    /// What must arrive in order, of what is in it.
    pub(crate) fn contents(&self) -> Contents {
        let frames = self.records.iter().map(|record| record.frame.clone());
        Contents::new(self.form, frames.collect())
    }

    /// Items in all records.
    pub(crate) fn items(&self) -> u64 {
        self.items
    }

    /// Bytes of all records, without compression.
    pub(crate) fn plain_bytes(&self) -> u64 {
        self.plain_bytes
    }

    /// Bytes of all records, as stored.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let bytes = self.records.iter().map(|record| record.frame.bytes.len());
        bytes.sum::<usize>() as u64
    }

    /// The first record, whose wishes count for all.
    pub(crate) fn first(&self) -> &Stored {
        &self.records[0]
    }

    /// Whether the request should not wait for more, which goes in a codec.
    pub(crate) fn is_full(&self, codec: Codec, fallback: Option<Merging>) -> bool {
        let first = self.first();
        let is_enough = match first.merging.or(fallback) {
            Some(merging) => self.items >= merging.items,
            None => first.is_ready(codec),
        };
        is_enough || self.plain_bytes >= self.bytes_max
    }

    /// Adds the next record if it may go into the same request.
    pub(crate) fn add(
        &mut self,
        entry: &wal::Entry,
        codec: Codec,
        fallback: Option<Merging>,
    ) -> bool {
        let Ok(next) = record::decode(&entry.record) else {
            return false;
        };
        let first = self.first();
        let merging = first.merging.or(fallback);
        // Unless the operator asked for merging.
        let apart = merging.is_none() && (first.is_ready(codec) || next.is_ready(codec));
        let items_max = merging.map_or(0, |merging| merging.items_max);
        let too_many = items_max > 0 && self.items + next.items > items_max;
        let too_big = self.plain_bytes + next.frame.plain_length > self.bytes_max;
        let alike = first.metadata == next.metadata && first.merging == next.merging;
        if apart || too_many || too_big || !alike {
            return false;
        }
        self.push(entry, next);
        true
    }

    /// Adds a record that was in the request when it was first made.
    ///
    /// # Errors
    /// As [`record::decode`].
    pub(crate) fn append(&mut self, entry: &wal::Entry) -> Result<(), String> {
        let next = record::decode(&entry.record)?;
        self.push(entry, next);
        Ok(())
    }

    fn push(&mut self, entry: &wal::Entry, next: Stored) {
        self.items += next.items;
        self.plain_bytes += next.frame.plain_length;
        self.entries.push((entry.position, next.items));
        self.records.push(next);
    }

    /// The body without compression.
    fn plain(&self) -> Result<Bytes, CodecError> {
        if let [only] = self.records.as_slice() {
            return only.plain();
        }
        let bodies: Result<Vec<_>, _> = self.records.iter().map(Stored::plain).collect();
        Ok(self.form.merge(&bodies?))
    }

    /// The body of some of the items.
    pub(crate) fn body(&self, items: &Range<u64>) -> Result<Bytes, CodecError> {
        match *items == (0..self.items) {
            true => self.plain(),
            false => self.select(&items.clone().collect::<Vec<_>>()),
        }
    }

    /// The body of these items, which are in order.
    pub(crate) fn select(&self, items: &[u64]) -> Result<Bytes, CodecError> {
        let mut bodies = Vec::new();
        for (record, span) in self.spans() {
            let own = within(items, &span);
            if own.is_empty() {
                continue;
            }
            let plain = record.plain()?;
            let is_wanted = |item| own.binary_search(&(span.start + item)).is_ok();
            bodies.push(match own.len() as u64 == record.items {
                true => plain,
                false => self.form.select(&plain, is_wanted),
            });
        }
        Ok(self.form.merge(&bodies))
    }

    /// These items in a codec.
    pub(crate) async fn frame_with(
        &self,
        items: &[u64],
        codec: Codec,
    ) -> Result<Frame, CodecError> {
        match items {
            [first, .., last] if last - first + 1 == items.len() as u64 => {
                self.frame_of(&(*first..last + 1), codec).await
            }
            items => Ok(compress(self.select(items)?, codec).await),
        }
    }

    /// The body of some of the items in a codec; of a whole record, the very frame that it holds if
    /// that is in the codec.
    pub(crate) async fn frame_of(
        &self,
        items: &Range<u64>,
        codec: Codec,
    ) -> Result<Frame, CodecError> {
        let mut spans = self.spans();
        let whole = spans.find(|(record, span)| span == items && record.frame.codec == codec);
        if let Some((record, _)) = whole {
            return Ok(record.frame.clone());
        }
        match self.joined(items, codec) {
            Some(frame) => Ok(frame),
            None => Ok(compress(self.body(items)?, codec).await),
        }
    }

    /// Who is in it. What cannot be read is of nobody.
    pub(crate) fn layout(&self) -> ItemOrder {
        let runs = |record: &Stored| {
            let runs = record.plain().map(|plain| self.form.runs(&plain));
            let is_whole = |runs: &Vec<Run>| {
                let items: u64 = runs.iter().map(|run| run.items).sum();
                items == record.items
            };
            runs.ok().filter(is_whole).unwrap_or_else(|| {
                vec![Run {
                    identity: 0,
                    items: record.items,
                    joint: SplitBoundary::Record,
                }]
            })
        };
        ItemOrder::new(self.records.iter().map(runs), self.form.has_series())
    }

    /// The items of which a backend's words speak.
    pub(crate) fn named(&self, words: &str) -> HashSet<u64> {
        let rules = Rules::read(self.form, words);
        let mut named = HashSet::new();
        if rules.is_empty() {
            return named;
        }
        for (record, span) in self.spans() {
            let Ok(plain) = record.plain() else { continue };
            let items = rules.of(self.form, &plain).into_iter();
            named.extend(items.map(|item| span.start + item));
        }
        named
    }

    /// The items that are older than one before them of the same series, or differ from it and are of the same time:
    /// most backends refuse these.
    pub(crate) fn late(&self) -> HashSet<u64> {
        let (mut late, mut newest) = (HashSet::new(), HashMap::new());
        for (record, span) in self.spans() {
            let Ok(plain) = record.plain() else { continue };
            for (item, (series, time, value)) in span.zip(self.form.moments(&plain)) {
                let last = newest.entry(series).or_insert((time, value));
                if time < last.0 || time == last.0 && value != last.1 {
                    late.insert(item);
                } else {
                    *last = (time, value);
                }
            }
        }
        late
    }

    /// What became of the items of each record, if not all of them were delivered.
    pub(crate) fn outcomes(&self, progress: &Progress) -> Vec<Vec<(String, u64)>> {
        let mut outcomes: Vec<Vec<(String, u64)>> = vec![Vec::new(); self.records.len()];
        let ends: Vec<u64> = self.spans().map(|(_, span)| span.end).collect();
        for loss in progress.losses() {
            let name = loss.outcome();
            for item in progress.items(&loss.places) {
                let parts = &mut outcomes[ends.partition_point(|end| *end <= item)];
                match parts.iter_mut().find(|(reason, _)| **reason == *name) {
                    Some((_, items)) => *items += 1,
                    None => parts.push((name.to_string(), 1)),
                }
            }
        }
        outcomes
    }

    /// The bodies of all records but the last, and that, if behind each other they are the request without compression.
    pub(crate) fn parts(&self) -> Option<(Vec<Bytes>, Frame)> {
        let is_plain = |record: &Stored| record.frame.codec == Codec::Identity;
        let (last, others) = self.records.split_last()?;
        let others = others.iter().map(|record| record.frame.bytes.clone());
        let may = self.form.is_joined_as_it_is() && self.records.iter().all(is_plain);
        may.then(|| (others.collect(), last.frame.clone()))
    }

    /// All items as one frame of frames that are in the codec already, if that is possible.
    fn joined(&self, items: &Range<u64>, codec: Codec) -> Option<Frame> {
        let is_ready = |record: &Stored| record.frame.codec == codec;
        if *items != (0..self.items)
            || !self.form.is_joined_as_it_is()
            || !self.records.iter().all(is_ready)
        {
            return None;
        }
        let bytes = codec.join(self.records.iter().map(|record| &record.frame.bytes))?;
        Some(Frame {
            codec,
            bytes,
            plain_length: self.plain_bytes,
        })
    }

    /// Where to cut some of the items so that no piece has more bytes, as far as that is possible.
    pub(crate) fn joints(
        &self,
        items: &Range<u64>,
        body: &Bytes,
        bytes_max: NonZeroU64,
    ) -> Vec<u64> {
        let joints = self.form.joints(body, bytes_max).into_iter();
        joints.map(|joint| items.start + joint).collect()
    }

    /// The records, and which items of the request are theirs.
    pub(crate) fn spans(&self) -> impl Iterator<Item = (&Stored, Range<u64>)> {
        let mut start = 0;
        self.records.iter().map(move |record| {
            let span = start..start + record.items;
            start = span.end;
            (record, span)
        })
    }

    /// Where the first record is.
    pub(crate) fn first_position(&self) -> wal::Position {
        self.entries[0].0
    }

    /// Where the last record is.
    pub(crate) fn last(&self) -> wal::Position {
        self.entries[self.entries.len() - 1].0
    }
}

/// Those of some items, which are in order, that are in a range.
pub(crate) fn within<'i>(items: &'i [u64], range: &Range<u64>) -> &'i [u64] {
    let place = |bound| items.partition_point(|item| *item < bound);
    &items[place(range.start)..place(range.end)]
}

/// What a task that did not end leaves to do: pass its panic on, or wait for the end of the process,
/// which alone cancels it. The data stays in the log.
pub(crate) async fn interrupted<T>(error: tokio::task::JoinError) -> T {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => std::future::pending().await,
    }
}

/// A plain body in a codec.
pub(crate) async fn compress(plain: Bytes, codec: Codec) -> Frame {
    let plain_length = plain.len() as u64;
    let bytes = match codec {
        Codec::Identity => plain,
        codec => match offload(plain.len(), move || codec.compress(&plain)).await {
            Ok(bytes) => bytes,
            Err(error) => interrupted(error).await,
        },
    };
    Frame {
        codec,
        bytes,
        plain_length,
    }
}
