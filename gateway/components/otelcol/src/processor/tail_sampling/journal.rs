//! What was decided, in a queue of its own in the log, so that a process that ends between a decision and
//! the settling of all spans that it concerns does not decide a second time, about a part of the trace.
//!
//! A page is written before its decisions are carried out, and the next one only after that. So all but
//! the last page's have been carried out for whatever had been read when the page was written. A life may end
//! in the middle of its last page, so the next begins with an empty one, for which nothing had been read.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
    time::{Duration, SystemTime},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::trail::TraceId;
use tokio::time::timeout;

use super::traces::{Decisions, Past};

/// Pages that are kept beyond what is needed: each costs memory in the log's books.
const PAGES_MAX: usize = 4096;

/// How long to wait for a page before it is looked whether it still is to come: it may be damaged.
const READ_WAIT: Duration = Duration::from_secs(1);

/// The bytes of a decision: the trace, and whether it is sampled.
const DECISION_BYTES: usize = size_of::<TraceId>() + 1;

#[derive(Debug)]
pub(super) struct Journal {
    log: wal::Log,
    queue: wal::Queue,
    /// What tells its pages from those of another log that was adopted: of positions in this one these say
    /// nothing.
    mark: u64,
    /// Where the mark is to be kept, until the first page is written.
    unmarked: Option<wal::Tally>,
    /// Whether the last page is of an earlier life.
    is_resumed: bool,
    /// Gives the positions of pages.
    reader: wal::Reader,
    pages: VecDeque<Page>,
    /// Decisions in all pages.
    decisions: usize,
    /// Decisions that are kept for spans that come late.
    keep: usize,
}

/// What is remembered of a page.
#[derive(Clone, Copy, Debug)]
struct Page {
    position: wal::Position,
    /// The last record of spans that had been read.
    read: wal::Position,
    decisions: usize,
}

impl Journal {
    /// Opens the journal of this name, and says what is in it.
    ///
    /// # Errors
    /// If the log cannot give it out.
    pub(super) async fn open(
        log: &wal::Log,
        name: String,
        keep: usize,
    ) -> Result<(Self, Past), String> {
        let opened = {
            let log = log.clone();
            // A new queue is a synced write.
            tokio::task::spawn_blocking(move || {
                let queue = log.queue(&name, wal::QueueLimits::default())?;
                Ok::<_, wal::Error>((queue, log.tally(&name)?))
            })
        };
        let opened = opened.await.map_err(|error| error.to_string())?;
        let (queue, mark) = opened.map_err(|error| error.to_string())?;
        let reader = queue.reader().map_err(|error| error.to_string())?;
        let unmarked = Some(mark.clone()).filter(|mark| mark.get() == 0);
        let mut journal = Self {
            log: log.clone(),
            mark: match &unmarked {
                Some(_) => RandomState::new().hash_one(queue.name()) >> 1 | 1,
                None => mark.get(),
            },
            unmarked,
            is_resumed: queue.owed_records() > 0,
            queue,
            reader,
            pages: VecDeque::new(),
            decisions: 0,
            keep,
        };
        let past = journal.read().await?;
        Ok((journal, past))
    }

    async fn read(&mut self) -> Result<Past, String> {
        let (mut past, mut last) = (Past::default(), wal::Position::default());
        while (self.pages.len() as u64) < self.queue.owed_records() {
            let Ok(entry) = timeout(READ_WAIT, self.reader.next()).await else {
                continue;
            };
            let entry = entry.map_err(|error| error.to_string())?;
            let (mark, read, decisions) = decode(entry.record.payload);
            let is_own = mark == self.mark;
            if is_own {
                past.done = std::mem::replace(&mut last, read);
                past.undone = decisions.iter().map(|(id, _)| *id).collect();
            }
            // Whatever another log had read then was adopted before its page.
            let read = if is_own { read } else { entry.position };
            self.add(entry.position, read, decisions.len());
            past.decisions.extend(decisions);
        }
        Ok(past)
    }

    fn add(&mut self, position: wal::Position, read: wal::Position, decisions: usize) {
        self.decisions += decisions;
        self.pages.push_back(Page {
            position,
            read,
            decisions,
        });
    }

    /// Notes decisions, which may be carried out when this returns. `read` is the last record of spans
    /// that was read.
    ///
    /// # Errors
    /// If the log has no room for them now.
    pub(super) async fn note(
        &mut self,
        read: wal::Position,
        decisions: &[(TraceId, bool)],
    ) -> Result<(), String> {
        let empty = self.is_resumed.then(Default::default);
        let pages = empty.into_iter().chain([(read, decisions)]);
        let append = |(read, decisions): (_, &[_])| wal::Append {
            queues: (&self.queue).into(),
            record: wal::Record {
                payload: encode(self.mark, read, decisions),
                attributes: Bytes::new(),
                items: decisions.len() as u64,
                accepted_at: SystemTime::now(),
            },
        };
        let mark = self.unmarked.iter().map(|place| (place.clone(), self.mark));
        let appends = pages.clone().map(append).collect();
        let committed = self.log.commit_counting(appends, mark.collect());
        committed.await.map_err(|error| error.to_string())?;
        (self.unmarked, self.is_resumed) = (None, false);
        for (read, decisions) in pages {
            let entry = self.reader.next().await;
            let entry = entry.map_err(|error| error.to_string())?;
            self.add(entry.position, read, decisions.len());
        }
        Ok(())
    }

    /// Gives back the pages that nobody needs any more: all records are settled that had been read when
    /// they were written, and there are enough later decisions.
    pub(super) fn trim(&mut self, first_unsettled: Option<wal::Position>) {
        // Of the last two, one says how far the decisions were carried out.
        while let [first, _, _, ..] = *self.pages.make_contiguous() {
            let is_needed = first_unsettled.is_some_and(|unsettled| unsettled <= first.read);
            let is_wanted = self.decisions - first.decisions < self.keep;
            if is_needed || (is_wanted && self.pages.len() <= PAGES_MAX) {
                return;
            }
            self.queue.settle(first.position, wal::Outcome::Delivered);
            self.decisions -= first.decisions;
            self.pages.pop_front();
        }
    }
}

fn encode(mark: u64, read: wal::Position, decisions: &[(TraceId, bool)]) -> Bytes {
    let bytes = 2 * size_of::<u64>() + decisions.len() * DECISION_BYTES;
    let mut page = BytesMut::with_capacity(bytes);
    page.put_u64(mark);
    page.put_u64(read.sequence());
    for (id, is_sampled) in decisions {
        page.put_slice(id);
        page.put_u8((*is_sampled).into());
    }
    page.freeze()
}

fn decode(mut page: Bytes) -> (u64, wal::Position, Decisions) {
    let mark = page.try_get_u64().unwrap_or_default();
    let read = page.try_get_u64().unwrap_or_default();
    let mut decisions = Decisions::with_capacity(page.len() / DECISION_BYTES);
    while page.len() >= DECISION_BYTES {
        let mut id = TraceId::default();
        page.copy_to_slice(&mut id);
        decisions.push((id, page.get_u8() != 0));
    }
    (mark, wal::Position::from_sequence(read), decisions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> TraceId {
        [number; 16]
    }

    fn at(sequence: u64) -> wal::Position {
        wal::Position::from_sequence(sequence)
    }

    #[tokio::test]
    async fn what_was_decided_and_not_carried_out_is_told_apart() {
        let folder = tempfile::tempdir().unwrap();
        for (life, expected) in [(0, 0), (1, 3), (2, 3)] {
            let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
            let opened = Journal::open(&log, "journal/x:".to_owned(), 2).await;
            let (mut journal, past) = opened.unwrap();
            assert_eq!(past.decisions.len(), expected, "life {life}");
            if life == 0 {
                journal
                    .note(at(10), &[(id(1), true), (id(2), false)])
                    .await
                    .unwrap();
                journal.note(at(20), &[(id(3), true)]).await.unwrap();
            } else {
                assert_eq!(past.decisions[1], (id(2), false));
                assert_eq!((past.done, past.undone), (at(10), [id(3)].into()));
            }
            drop(journal);
            log.close();
        }
    }

    #[tokio::test]
    async fn a_page_of_the_next_life_does_not_say_that_the_one_before_was_carried_out() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
        let open = async || {
            Journal::open(&log, "journal/x:".to_owned(), 2)
                .await
                .unwrap()
        };
        open().await.0.note(at(10), &[(id(1), true)]).await.unwrap();
        open().await.0.note(at(10), &[]).await.unwrap();
        let (mut journal, past) = open().await;
        assert_eq!((past.done, past.decisions), (at(0), vec![(id(1), true)]));
        // This one has come behind its first page.
        for read in [10, 20] {
            journal.note(at(read), &[]).await.unwrap();
        }
        drop(journal);
        assert_eq!(open().await.1.done, at(10));
    }

    #[tokio::test]
    async fn pages_of_an_adopted_log_say_only_what_was_decided() {
        let folder = tempfile::tempdir().unwrap();
        for life in 0..2 {
            let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
            let opened = Journal::open(&log, "journal/x:".to_owned(), 2).await;
            let (mut journal, past) = opened.unwrap();
            if life == 0 {
                journal.note(at(10), &[(id(1), true)]).await.unwrap();
                journal.note(at(20), &[(id(2), true)]).await.unwrap();
                journal.mark += 1;
                journal.note(at(990), &[(id(3), true)]).await.unwrap();
                journal.note(at(999), &[(id(4), true)]).await.unwrap();
            } else {
                assert_eq!(past.decisions.len(), 4);
                assert_eq!((past.done, past.undone), (at(10), [id(2)].into()));
            }
            drop(journal);
            log.close();
        }
    }

    #[tokio::test]
    async fn pages_go_when_their_records_are_settled_and_there_are_enough() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
        let opened = Journal::open(&log, "journal/x:".to_owned(), 2).await;
        let (mut journal, _) = opened.unwrap();
        for number in 1..=6 {
            journal
                .note(at(number * 10), &[(id(1), true)])
                .await
                .unwrap();
        }
        for (first_unsettled, left) in [(Some(5), 6), (Some(20), 5), (Some(21), 4), (None, 2)] {
            journal.trim(first_unsettled.map(at));
            let owed = journal.queue.owed_records();
            assert_eq!(
                (journal.pages.len(), owed),
                (left, left as u64),
                "{first_unsettled:?}"
            );
        }
    }
}
