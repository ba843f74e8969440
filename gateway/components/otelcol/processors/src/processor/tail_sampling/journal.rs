//! Persists sampling decisions in a dedicated WAL queue. Without it, a crash between a decision and
//! the acknowledgement of its spans could cause a second decision on part of the trace.
//!
//! Each page of decisions is written before they are carried out, and the next page only
//! afterwards. All pages except the last have therefore been carried out for the records read when
//! they were written. A round that has forwarded spans ends with an empty page, which the next one
//! replaces. A run may end in the middle of its last page, so the next run starts with an empty page
//! that covers only the records that are certain.
//!
//! The queue holds four other kinds of records. Their payload is empty, so versions that do not know
//! them read each as an adopted page with no decisions:
//!
//! - The rates of adaptive policies.
//! - Spans that have left this node although no page implies that, as after a handoff.
//! - The [progress](super::outgoing_progress) of outgoing records.
//! - The [IDs of sampled traces](super::sampled_ids), if logs follow them.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
    time::SystemTime,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::{
    stateful::{Journal, JournalReader},
    trace_tracker::TraceId,
};
use prost::Message;

use super::{
    adaptive::RatesSnapshot,
    arrival::unix_second,
    outgoing_progress::{OutgoingProgress, StoredProgress},
    probability::ThresholdUpdate,
    sampled_ids::{SampledId, decode_ids, encode_ids},
    traces::{DecisionReason, Decisions, RecoveredDecisions, TraceDecision},
};

/// Maximum number of pages kept only for the decision cache. Each costs memory in the WAL index.
const PAGES_MAX: usize = 4096;

/// The size of a decision: a trace ID and a sampled flag.
const DECISION_BYTES: usize = size_of::<TraceId>() + 1;

/// The most entries in one record of sent spans.
const SENT_ENTRIES_MAX: usize = 1 << 15;

/// How much of a journal is read at a time without a reader.
const PEEK_BYTES: usize = 1 << 20;

/// The attributes of a record. The field numbers are above those of telemetry records, because the
/// `corten wal` commands decode all records alike.
#[derive(Message)]
struct JournalAttributes {
    /// One for each sampled trace of the page, or none without `record_probability`.
    #[prost(fixed64, repeated, tag = "100")]
    thresholds: Vec<u64>,
    #[prost(message, optional, tag = "101")]
    rates: Option<RatesSnapshot>,
    /// They refer to no position, so they also apply in another WAL.
    #[prost(bytes = "bytes", tag = "103")]
    sampled_ids: Bytes,
    /// The journal's mark, in the records with one of the following fields.
    #[prost(fixed64, optional, tag = "110")]
    mark: Option<u64>,
    /// The sequence number of a span record and a trace ID, repeatedly.
    #[prost(bytes = "bytes", tag = "111")]
    sent: Bytes,
    #[prost(message, optional, tag = "112")]
    outgoing: Option<StoredProgress>,
}

impl JournalAttributes {
    fn into_record(self) -> wal::Record {
        wal::Record {
            payload: Bytes::new(),
            attributes: self.encode_to_vec().into(),
            items: 0,
            accepted_at: SystemTime::now(),
        }
    }
}

/// The journal of decisions cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum JournalError {
    #[error(transparent)]
    Wal(#[from] wal::Error),
    #[error(transparent)]
    Commit(#[from] wal::CommitError),
}

#[derive(Debug)]
pub(super) struct DecisionJournal {
    journal: Journal,
    /// Distinguishes this journal's pages from those of an adopted WAL, whose positions are
    /// meaningless here.
    mark: u64,
    /// Where to persist the mark. `None` once the first record is written.
    unmarked: Option<wal::PersistentCounter>,
    /// While the last page is from an earlier run, the position that the empty page covers.
    resumed: Option<wal::Position>,
    /// Provides the positions of written pages.
    reader: JournalReader,
    pages: VecDeque<JournalPage>,
    /// Whether the last page only completes the one before it.
    ends_with_completion: bool,
    /// The records with rates. A crash or an adopted WAL can leave several.
    rate_records: Vec<wal::Position>,
    /// The records with the progress of outgoing records. A crash can leave several.
    outgoing_records: Vec<wal::Position>,
    /// The records of sent spans, each with the last span record that it refers to.
    sent_records: Vec<(wal::Position, wal::Position)>,
    /// The records with sampled IDs.
    id_records: Vec<wal::Position>,
    /// The number of decisions in all pages.
    decisions: usize,
    /// The number of decisions to retain for late spans.
    keep: usize,
}

/// The in-memory summary of a page.
#[derive(Clone, Copy, Debug)]
struct JournalPage {
    position: wal::Position,
    /// The last span record read when the page was written.
    read: wal::Position,
    decisions: usize,
}

impl DecisionJournal {
    /// Reads the decisions of a journal.
    ///
    /// # Errors
    /// Fails if the WAL cannot be read.
    pub(super) async fn recover(
        journal: Journal,
        keep: usize,
    ) -> Result<(Self, RecoveredDecisions), wal::Error> {
        let mark = journal.open_counter("")?;
        let unmarked = Some(mark.clone()).filter(|mark| mark.get() == 0);
        let mut journal = Self {
            mark: match &unmarked {
                Some(_) => RandomState::new().hash_one(journal.queue().name()) >> 1 | 1,
                None => mark.get(),
            },
            unmarked,
            resumed: None,
            reader: journal.reader()?,
            journal,
            pages: VecDeque::new(),
            ends_with_completion: false,
            rate_records: Vec::new(),
            outgoing_records: Vec::new(),
            sent_records: Vec::new(),
            id_records: Vec::new(),
            decisions: 0,
            keep,
        };

        let recovered = journal.read().await?;
        Ok((journal, recovered))
    }

    async fn read(&mut self) -> Result<RecoveredDecisions, wal::Error> {
        let mut recovered = RecoveredDecisions::default();
        let mut last = wal::Position::default();
        while let Some(entry) = self.reader.next().await? {
            let attributes = JournalAttributes::decode(entry.record.attributes).unwrap_or_default();
            if let Some(rates) = attributes.rates {
                recovered.rates = rates;
                self.rate_records.push(entry.position);
                continue;
            }
            if !attributes.sampled_ids.is_empty() {
                let ids = decode_ids(attributes.sampled_ids);
                recovered.sampled_ids.extend(ids);
                self.id_records.push(entry.position);
                continue;
            }
            if attributes.mark.is_some() {
                self.read_progress(entry.position, attributes, &mut recovered);
                continue;
            }

            let (mark, read, decisions) = decode_page(entry.record.payload, &attributes.thresholds);
            let is_own = mark == self.mark;
            if is_own {
                recovered.done = std::mem::replace(&mut last, read);
                recovered.undone = decisions.iter().map(|(id, _)| *id).collect();
                // The next page replaces `undone`, so only a page without sampled traces leaves
                // `done` valid.
                let has_sampled = decisions.iter().any(|(_, decision)| decision.is_sampled);
                let certain = Some(recovered.done).filter(|_| !has_sampled);
                self.resumed = Some(certain.unwrap_or_default());
            }
            // The span records of an adopted WAL precede its pages.
            let read = if is_own { read } else { entry.position };
            self.add(entry.position, read, decisions.len());

            let second = unix_second(entry.record.accepted_at);
            let negative = decisions
                .iter()
                .filter(|(_, decision)| !decision.is_sampled);
            recovered
                .evaluated
                .extend(negative.map(|(id, _)| (*id, (read, second))));
            recovered.evaluated_until = recovered.evaluated_until.max(read);
            recovered.decisions.extend(decisions);
        }
        Ok(recovered)
    }

    fn read_progress(
        &mut self,
        position: wal::Position,
        attributes: JournalAttributes,
        recovered: &mut RecoveredDecisions,
    ) {
        if attributes.mark != Some(self.mark) {
            self.reader.remove(position);
        } else if let Some(stored) = &attributes.outgoing {
            recovered.outgoing = OutgoingProgress::restore(stored);
            self.outgoing_records.push(position);
        } else {
            let sent = decode_sent(attributes.sent);
            let last = last_record(&sent);
            self.sent_records.push((position, last));
            recovered.sent_until = recovered.sent_until.max(last);
            recovered.sent.extend(sent);
        }
    }

    fn add(&mut self, position: wal::Position, read: wal::Position, decisions: usize) {
        self.decisions += decisions;
        self.pages.push_back(JournalPage {
            position,
            read,
            decisions,
        });
    }

    /// Persists decisions, which may then be carried out. `read` is the last span record read.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn record(
        &mut self,
        read: wal::Position,
        decisions: &[(TraceId, TraceDecision)],
    ) -> Result<(), JournalError> {
        self.record_with_ids(read, decisions, &[]).await
    }

    /// Like [`Self::record`], with sampled IDs in the same commit.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn record_with_ids(
        &mut self,
        read: wal::Position,
        decisions: &[(TraceId, TraceDecision)],
        sampled_ids: &[SampledId],
    ) -> Result<(), JournalError> {
        let empty = self.resumed.map(|read| (read, &decisions[..0]));
        let pages = empty.into_iter().chain([(read, decisions)]);
        let record = |(read, decisions): (_, &[_])| wal::Record {
            payload: encode_page(self.mark, read, decisions),
            attributes: encode_thresholds(decisions),
            items: decisions.len() as u64,
            accepted_at: SystemTime::now(),
        };
        let mut records: Vec<_> = pages.clone().map(record).collect();
        records.extend(id_record(sampled_ids));
        let mut positions = self.append(records).await?;
        if !sampled_ids.is_empty() {
            self.id_records.extend(positions.pop());
        }
        self.resumed = None;
        if std::mem::take(&mut self.ends_with_completion)
            && let Some(completion) = self.pages.pop_back()
        {
            self.reader.remove(completion.position);
        }

        for (position, (read, decisions)) in positions.into_iter().zip(pages) {
            self.add(position, read, decisions.len());
        }
        Ok(())
    }

    /// Persists that the last page, which covers the records up to `read`, has been carried out.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn complete_round(&mut self, read: wal::Position) -> Result<(), JournalError> {
        self.record(read, &[]).await?;
        self.ends_with_completion = true;
        Ok(())
    }

    /// Commits records, and returns their positions.
    async fn append(
        &mut self,
        records: Vec<wal::Record>,
    ) -> Result<Vec<wal::Position>, JournalError> {
        let mark = self.unmarked.clone().map(|counter| (counter, self.mark));
        self.journal.commit(records, Vec::from_iter(mark)).await?;
        self.unmarked = None;

        let mut positions = Vec::new();
        while let Some(entry) = self.reader.next().await? {
            positions.push(entry.position);
        }
        Ok(positions)
    }

    /// Keeps the last page until the span records up to `read` are acknowledged, although it covers
    /// fewer.
    pub(super) fn keep_last_page_until(&mut self, read: wal::Position) {
        if let Some(page) = self.pages.back_mut() {
            page.read = read;
        }
    }

    /// Replaces the stored rates of the adaptive policies.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn store_rates(&mut self, rates: RatesSnapshot) -> Result<(), JournalError> {
        let attributes = JournalAttributes {
            rates: Some(rates),
            ..JournalAttributes::default()
        };
        let positions = self.append(vec![attributes.into_record()]).await?;
        self.delete_rates();
        self.rate_records = positions;
        Ok(())
    }

    pub(super) fn delete_rates(&mut self) {
        for position in self.rate_records.drain(..) {
            self.reader.remove(position);
        }
    }

    /// Adds sampled IDs.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn store_ids(&mut self, ids: &[SampledId]) -> Result<(), JournalError> {
        let positions = self.append(Vec::from_iter(id_record(ids))).await?;
        self.id_records.extend(positions);
        Ok(())
    }

    /// Deletes the sampled IDs that were stored before the position `end`.
    pub(super) fn delete_ids(&mut self, end: wal::Position) {
        for position in self.id_records.extract_if(.., |position| *position < end) {
            self.reader.remove(position);
        }
    }

    /// Replaces the stored progress of outgoing records.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn store_outgoing(
        &mut self,
        progress: StoredProgress,
    ) -> Result<(), JournalError> {
        let attributes = JournalAttributes {
            mark: Some(self.mark),
            outgoing: Some(progress),
            ..JournalAttributes::default()
        };
        let positions = self.append(vec![attributes.into_record()]).await?;
        for position in std::mem::replace(&mut self.outgoing_records, positions) {
            self.reader.remove(position);
        }
        Ok(())
    }

    /// Persists that the spans which each record has of each trace have left this node.
    ///
    /// # Errors
    /// Fails if the WAL is full.
    pub(super) async fn record_sent(
        &mut self,
        sent: &[(wal::Position, TraceId)],
    ) -> Result<(), JournalError> {
        for part in sent.chunks(SENT_ENTRIES_MAX) {
            let attributes = JournalAttributes {
                mark: Some(self.mark),
                sent: encode_sent(part),
                ..JournalAttributes::default()
            };
            for position in self.append(vec![attributes.into_record()]).await? {
                self.sent_records.push((position, last_record(part)));
            }
        }
        Ok(())
    }

    /// Deletes the records of sent spans that a restart would not read again.
    pub(super) fn trim_sent(&mut self, first_pending: wal::Position) {
        let records = &mut self.sent_records;
        for (position, _) in records.extract_if(.., |(_, last)| *last < first_pending) {
            self.reader.remove(position);
        }
    }

    /// Deletes the pages whose span records are all acknowledged, as long as enough later decisions
    /// remain.
    pub(super) fn trim(&mut self, first_unacknowledged: Option<wal::Position>) {
        // Keep the last two pages: they show how far decisions were carried out.
        while let [first, _, _, ..] = *self.pages.make_contiguous() {
            let is_needed =
                first_unacknowledged.is_some_and(|unacknowledged| unacknowledged <= first.read);
            let is_wanted = self.decisions - first.decisions < self.keep;
            if is_needed || (is_wanted && self.pages.len() <= PAGES_MAX) {
                return;
            }
            self.reader.remove(first.position);
            self.decisions -= first.decisions;
            self.pages.pop_front();
        }
    }
}

/// Reads the progress that a journal has for its own WAL, without changing it. Blocks.
pub(super) fn peek_journal(wal: &wal::Wal, name: &str) -> Result<RecoveredDecisions, wal::Error> {
    let mut recovered = RecoveredDecisions::default();
    let Some(queue) = wal.find_queue(name) else {
        return Ok(recovered);
    };
    let own_mark = wal.open_counter(name)?.get();
    let mut last = wal::Position::default();
    let mut next = Some(queue.first_pending());
    while let Some(from) = next {
        let records;
        (records, next) = queue.peek(from, PEEK_BYTES)?;
        for record in records {
            let attributes = JournalAttributes::decode(record.attributes).unwrap_or_default();
            let (mark, read, decisions) = decode_page(record.payload, &attributes.thresholds);
            if own_mark == 0 || attributes.mark.unwrap_or(mark) != own_mark {
                continue;
            }

            if let Some(stored) = &attributes.outgoing {
                recovered.outgoing = OutgoingProgress::restore(stored);
            } else if attributes.mark.is_some() {
                recovered.sent.extend(decode_sent(attributes.sent));
            } else {
                recovered.done = std::mem::replace(&mut last, read);
                recovered.undone = decisions.iter().map(|(id, _)| *id).collect();
                let negative = decisions.iter().filter(|(_, it)| !it.is_sampled);
                let evaluated = negative.map(|(id, _)| (*id, (read, 0)));
                recovered.evaluated.extend(evaluated);
                recovered.decisions.extend(decisions);
            }
        }
    }
    Ok(recovered)
}

fn id_record(ids: &[SampledId]) -> Option<wal::Record> {
    let attributes = JournalAttributes {
        sampled_ids: encode_ids(ids),
        ..JournalAttributes::default()
    };
    (!ids.is_empty()).then(|| attributes.into_record())
}

fn encode_page(mark: u64, read: wal::Position, decisions: &[(TraceId, TraceDecision)]) -> Bytes {
    let bytes = 2 * size_of::<u64>() + decisions.len() * DECISION_BYTES;
    let mut page = BytesMut::with_capacity(bytes);
    page.put_u64(mark);
    page.put_u64(read.sequence());
    for (id, decision) in decisions {
        page.put_slice(id);
        page.put_u8(decision.is_sampled.into());
    }
    page.freeze()
}

fn encode_thresholds(decisions: &[(TraceId, TraceDecision)]) -> Bytes {
    let thresholds = decisions
        .iter()
        .filter_map(|(_, decision)| decision.threshold.to_bits());
    let attributes = JournalAttributes {
        thresholds: thresholds.collect(),
        ..JournalAttributes::default()
    };
    attributes.encode_to_vec().into()
}

fn decode_page(mut page: Bytes, thresholds: &[u64]) -> (u64, wal::Position, Decisions) {
    let mut thresholds = thresholds.iter();
    let mark = page.try_get_u64().unwrap_or_default();
    let read = page.try_get_u64().unwrap_or_default();
    let mut decisions = Decisions::with_capacity(page.len() / DECISION_BYTES);
    while page.len() >= DECISION_BYTES {
        let mut id = TraceId::default();
        page.copy_to_slice(&mut id);
        let mut decision = TraceDecision::new(page.get_u8() != 0, DecisionReason::Unknown);
        if decision.is_sampled
            && let Some(bits) = thresholds.next()
        {
            decision.threshold = ThresholdUpdate::from_bits(*bits);
        }
        decisions.push((id, decision));
    }
    (mark, wal::Position::from_sequence(read), decisions)
}

fn encode_sent(sent: &[(wal::Position, TraceId)]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(size_of_val(sent));
    for (position, id) in sent {
        bytes.put_u64(position.sequence());
        bytes.put_slice(id);
    }
    bytes.freeze()
}

fn decode_sent(mut bytes: Bytes) -> Vec<(wal::Position, TraceId)> {
    let mut sent = Vec::new();
    let mut id = TraceId::default();
    while let Ok(sequence) = bytes.try_get_u64()
        && bytes.try_copy_to_slice(&mut id).is_ok()
    {
        sent.push((wal::Position::from_sequence(sequence), id));
    }
    sent
}

fn last_record(sent: &[(wal::Position, TraceId)]) -> wal::Position {
    let positions = sent.iter().map(|(position, _)| *position);
    positions.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::processor::threshold::RejectionThreshold;

    fn id(number: u8) -> TraceId {
        [number; 16]
    }

    fn decision(number: u8, is_sampled: bool) -> (TraceId, TraceDecision) {
        (
            id(number),
            TraceDecision::new(is_sampled, DecisionReason::Unknown),
        )
    }

    fn at(sequence: u64) -> wal::Position {
        wal::Position::from_sequence(sequence)
    }

    async fn recover(wal: &wal::Wal) -> (DecisionJournal, RecoveredDecisions) {
        let journal = Journal::open_named(wal, "journal/x:".to_owned()).await;
        DecisionJournal::recover(journal.unwrap(), 2).await.unwrap()
    }

    #[test]
    fn page_format_is_the_same_with_and_without_thresholds() {
        let stored = Bytes::from(
            [
                &7_u64.to_be_bytes()[..],
                &9_u64.to_be_bytes(),
                &id(1),
                &[1],
                &id(2),
                &[0],
                &id(3),
                &[1],
            ]
            .concat(),
        );
        let mut decisions = vec![decision(1, true), decision(2, false), decision(3, true)];
        assert_eq!(
            decode_page(stored.clone(), &[]),
            (7, at(9), decisions.clone())
        );
        assert!(encode_thresholds(&decisions).is_empty());

        decisions[0].1.threshold = ThresholdUpdate::Remove;
        decisions[2].1.threshold =
            ThresholdUpdate::RaiseWithRandomness(RejectionThreshold::parse("c").unwrap());
        let attributes = JournalAttributes::decode(encode_thresholds(&decisions)).unwrap();
        assert_eq!(encode_page(7, at(9), &decisions), stored);
        assert_eq!(decode_page(stored, &attributes.thresholds).2, decisions);
    }

    #[tokio::test]
    async fn rates_replace_each_other_and_complete_no_page() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let open = async || recover(&wal).await;

        let (mut journal, _) = open().await;
        journal.record(at(10), &[decision(1, true)]).await.unwrap();
        for _ in 0..3 {
            journal.store_rates(RatesSnapshot::default()).await.unwrap();
        }
        drop(journal);

        let (journal, recovered) = open().await;
        assert_eq!(journal.journal.queue().pending_records(), 2);
        assert_eq!((recovered.done, recovered.undone), (at(0), [id(1)].into()));
    }

    #[tokio::test]
    async fn recovery_separates_completed_from_pending_decisions() {
        let directory = tempfile::tempdir().unwrap();
        for (run_number, expected) in [(0, 0), (1, 3), (2, 3)] {
            let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
            let (mut journal, recovered) = recover(&log).await;
            assert_eq!(recovered.decisions.len(), expected, "run {run_number}");
            if run_number == 0 {
                journal
                    .record(at(10), &[decision(1, true), decision(2, false)])
                    .await
                    .unwrap();
                journal.record(at(20), &[decision(3, true)]).await.unwrap();
            } else {
                assert_eq!(recovered.decisions[1], decision(2, false));
                assert_eq!((recovered.done, recovered.undone), (at(10), [id(3)].into()));
            }
            drop(journal);
            log.close();
        }
    }

    #[tokio::test]
    async fn page_after_restart_does_not_complete_the_previous_page() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let open = async || recover(&log).await;
        open()
            .await
            .0
            .record(at(10), &[decision(1, true)])
            .await
            .unwrap();
        open().await.0.record(at(10), &[]).await.unwrap();
        let (mut journal, recovered) = open().await;
        assert_eq!(
            (recovered.done, recovered.decisions),
            (at(0), vec![decision(1, true)])
        );
        // This run gets past its first page.
        for read in [10, 20] {
            journal.record(at(read), &[]).await.unwrap();
        }
        drop(journal);
        assert_eq!(open().await.1.done, at(10));
    }

    #[tokio::test]
    async fn page_after_restart_keeps_what_was_carried_out() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let (mut journal, _) = recover(&log).await;
        journal.record(at(10), &[decision(1, true)]).await.unwrap();
        journal.record(at(10), &[]).await.unwrap();
        drop(journal);

        let (mut journal, _) = recover(&log).await;
        journal.record(at(20), &[decision(2, false)]).await.unwrap();
        drop(journal);
        assert_eq!(recover(&log).await.1.done, at(10));
    }

    #[tokio::test]
    async fn completion_of_a_round_is_recovered_and_replaced_by_the_next_page() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let (mut journal, _) = recover(&log).await;
        for number in 1..=3 {
            let (read, page) = (at(u64::from(number) * 10), [decision(number, true)]);
            journal.record(read, &page).await.unwrap();
            journal.complete_round(read).await.unwrap();
        }
        drop(journal);

        let (journal, recovered) = recover(&log).await;
        assert_eq!((journal.pages.len(), recovered.decisions.len()), (4, 3));
        assert_eq!((recovered.done, recovered.undone.len()), (at(30), 0));
    }

    #[tokio::test]
    async fn progress_is_recovered_unless_it_is_adopted_and_completes_no_page() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let progress = |sequence| {
            let mut progress = OutgoingProgress::default();
            progress.register(at(sequence));
            progress.acknowledge(at(sequence));
            progress.take_change(at(1)).unwrap()
        };

        let (mut journal, _) = recover(&log).await;
        journal.record(at(10), &[decision(1, true)]).await.unwrap();
        for (sequence, trace) in [(5, 2), (7, 3)] {
            let sent = [(at(sequence), id(trace))];
            journal.record_sent(&sent).await.unwrap();
            journal.store_outgoing(progress(sequence)).await.unwrap();
        }
        journal.trim_sent(at(7));
        journal.mark += 1;
        journal.outgoing_records.clear();
        journal.record_sent(&[(at(9), id(4))]).await.unwrap();
        journal.store_outgoing(progress(9)).await.unwrap();
        drop(journal);

        let (journal, mut recovered) = recover(&log).await;
        assert_eq!(journal.journal.queue().pending_records(), 3);
        assert_eq!(Vec::from_iter(recovered.sent), [(at(7), id(3))]);
        assert!(!recovered.outgoing.register(at(7)) && recovered.outgoing.register(at(9)));
        assert_eq!((recovered.done, recovered.undone), (at(0), [id(1)].into()));
    }

    #[tokio::test]
    async fn sampled_ids_outlive_their_pages_until_they_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let (mut journal, _) = recover(&log).await;
        let mut end = at(0);
        for number in 1..=5 {
            end = journal.journal.queue().end();
            let (page, ids) = ([decision(number, true)], [(id(number), 100)]);
            let stored = journal.record_with_ids(at(number.into()), &page, &ids);
            stored.await.unwrap();
        }
        journal.trim(None);
        journal.store_ids(&[(id(1), 100)]).await.unwrap();
        journal.delete_ids(end);
        drop(journal);

        let (_, recovered) = recover(&log).await;
        assert_eq!(recovered.sampled_ids, [(id(5), 100), (id(1), 100)]);
        assert_eq!((recovered.decisions.len(), recovered.done), (2, at(4)));
    }

    #[tokio::test]
    async fn adopted_pages_contribute_only_decisions() {
        let directory = tempfile::tempdir().unwrap();
        for run_number in 0..2 {
            let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
            let (mut journal, recovered) = recover(&log).await;
            if run_number == 0 {
                journal.record(at(10), &[decision(1, true)]).await.unwrap();
                journal.record(at(20), &[decision(2, true)]).await.unwrap();
                journal.mark += 1;
                journal.record(at(990), &[decision(3, true)]).await.unwrap();
                journal.record(at(999), &[decision(4, true)]).await.unwrap();
            } else {
                assert_eq!(recovered.decisions.len(), 4);
                assert_eq!((recovered.done, recovered.undone), (at(10), [id(2)].into()));
            }
            drop(journal);
            log.close();
        }
    }

    #[tokio::test]
    async fn trim_keeps_needed_pages_and_enough_decisions() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let (mut journal, _) = recover(&log).await;
        for number in 1..=6 {
            journal
                .record(at(number * 10), &[decision(1, true)])
                .await
                .unwrap();
        }
        for (first_unacknowledged, left) in [(Some(5), 6), (Some(20), 5), (Some(21), 4), (None, 2)]
        {
            journal.trim(first_unacknowledged.map(at));
            let pending = journal.journal.queue().pending_records();
            assert_eq!(
                (journal.pages.len(), pending),
                (left, left as u64),
                "{first_unacknowledged:?}"
            );
        }
    }
}
