//! Handles to queues. They are cheap to clone and do not keep the log open.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use tokio::sync::Notify;

use crate::delivery::Reading;
use crate::error::Error;
use crate::fair_share::Pool;
use crate::fetch;
use crate::ledger::Outcome;
use crate::options::QueueLimits;
use crate::reader::Reader;
use crate::record::{Place, Record, Stored, from_millis};
use crate::shared::Shared;
use crate::stats::{self, QueueStats};
use crate::window::Known;

/// Where a record is in its queue; later ones are greater. The default is before all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub(crate) u64);

impl Position {
    /// The record's number, unique in the log and never used again: what a destination that
    /// recognises repeated requests can be told.
    pub fn sequence(self) -> u64 {
        self.0
    }

    /// The position of the record with this number, for who has kept the number.
    pub fn from_sequence(sequence: u64) -> Self {
        Self(sequence)
    }
}

/// A named, ordered consumer of the log with a cursor of its own.
#[derive(Clone)]
pub struct Queue {
    pub(crate) shared: Arc<Shared>,
    pub(crate) id: u32,
    pub(crate) name: Arc<str>,
    pub(crate) wake: Arc<Notify>,
    pub(crate) admission: Admission,
}

/// Which limits apply to commits through a [`Queue`] handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Normal,
    /// See [`Queue::for_transfer`].
    Transfer,
    /// See [`Queue::unlimited`].
    Unlimited,
}

impl Queue {
    /// The name it was opened under.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A handle whose commits pass the queue's own limits, for a reader that puts back a part of what it has read before
    /// it settles that: nobody else could make room for it.
    #[must_use]
    pub fn unlimited(&self) -> Self {
        Self {
            admission: Admission::Unlimited,
            ..self.clone()
        }
    }

    /// Returns a handle for records that move here from another queue of the same WAL. If this
    /// queue is in a pool and empty, such a commit is admitted even when the WAL is full.
    #[must_use]
    pub fn for_transfer(mut self) -> Self {
        if self.admission == Admission::Normal {
            self.admission = Admission::Transfer;
        }
        self
    }

    /// Limits the queue to a fair share of the WAL, until the WAL is closed.
    ///
    /// A commit that exceeds the share fails with [`crate::CommitError::LogFull`], and commits to
    /// other queues are still admitted. No commit is too large for a limit of a queue in a pool:
    /// the queue exceeds its limit by at most one commit. With [`crate::Policy::DropOldest`], the
    /// limits apply to all queues of a destination together, and the largest queue drops first.
    pub fn join_pool(&self, pool: Pool) -> Result<(), Error> {
        let mut book = self.shared.book();
        let queue = book.queues.get_mut(&self.id).ok_or_else(|| self.gone())?;
        queue.pool = Some(pool);
        Ok(())
    }

    /// Marks the queue as having no consumer, or removes the mark. When space runs out, the oldest
    /// records of orphaned queues are dropped, with the reason `orphaned`, before a commit is
    /// refused. Opening the queue removes the mark.
    pub fn set_orphaned(&self, is_orphaned: bool) {
        if let Some(queue) = self.shared.book().queues.get_mut(&self.id) {
            queue.is_orphaned = is_orphaned;
        }
    }

    /// Whether the queue has been removed from the WAL.
    pub fn is_removed(&self) -> bool {
        !self.shared.book().queues.contains_key(&self.id)
    }

    /// Takes the queue's only reader, which begins with the oldest record that is not settled.
    /// Records that an earlier reader handed out and nobody settled are handed out again.
    pub fn reader(&self) -> Result<Reader, Error> {
        let mut book = self.shared.book();
        let queue = book.queues.get_mut(&self.id).ok_or_else(|| self.gone())?;
        if std::mem::replace(&mut queue.reader, true) {
            return Err(Error::ReaderTaken {
                queue: self.name.to_string(),
            });
        }
        Ok(Reader::new(self.clone()))
    }

    /// Reads records once more that were handed out and are not settled: for a consumer that learns
    /// later what it needs of them, and need not keep them in memory until then. In the order asked
    /// for; what was settled, or is damaged, is left out. Blocks.
    pub fn read_again(&self, positions: &[Position]) -> Result<Vec<(Position, Record)>, Error> {
        let book = self.shared.book();
        let queue = book.queues.get(&self.id).ok_or_else(|| self.gone())?;
        let place = |position: &Position| {
            let stream = queue.window.open(position.0)?;
            Some(Place::new(stream, position.0))
        };
        let places: Vec<Place> = positions.iter().filter_map(place).collect();
        drop(book);
        let records = fetch::read_places(&self.shared, places)?.into_iter();
        Ok(records
            .map(|stored| (Position(stored.place.sequence), stored.record()))
            .collect())
    }

    /// Reads what the queue owes and takes nothing of it, for people who look for something: from a position on, about
    /// so many bytes. Gives the position after them too, or none at the end. Blocks.
    pub fn peek(
        &self,
        from: Position,
        bytes: usize,
    ) -> Result<(Vec<Record>, Option<Position>), Error> {
        let book = self.shared.book();
        let queue = book.queues.get(&self.id).ok_or_else(|| self.gone())?;
        let reading = Reading {
            streams: queue.below.keys().copied().collect(),
            from: from.0.max(queue.cursor()),
            to: book.visible,
            bytes,
        };
        drop(book);
        if reading.from >= reading.to {
            return Ok((Vec::new(), None));
        }
        let chunk = fetch::read(&self.shared, &reading)?;
        let book = self.shared.book();
        let queue = book.queues.get(&self.id).ok_or_else(|| self.gone())?;
        let is_owed = |stored: &&Stored| queue.window.known(stored.place.sequence) != Known::Done;
        let records = chunk.records.iter().filter(is_owed).map(Stored::record);
        let next = (chunk.end < reading.to).then_some(Position(chunk.end));
        Ok((records.collect(), next))
    }

    /// Says what became of a record; in any order. False when that was said before, or the record
    /// was dropped to make room meanwhile: the first word counts.
    pub fn settle(&self, position: Position, outcome: Outcome<'_>) -> bool {
        let settled = self.shared.book().settle(self.id, position.0, outcome);
        if settled {
            self.shared.nudge();
        }
        settled
    }

    /// Changes the queue's budget. What it already holds is not touched by that.
    pub fn set_limits(&self, limits: QueueLimits) -> Result<(), Error> {
        let mut book = self.shared.book();
        book.queues
            .get_mut(&self.id)
            .ok_or_else(|| self.gone())?
            .limits = limits;
        Ok(())
    }

    /// Lets the two queues share one budget from now on: what either of them owes counts for both,
    /// and where the oldest is dropped, it is the older one's. Both must have the same limits.
    pub fn share_budget(&self, other: &Self) -> Result<(), Error> {
        let mut book = self.shared.book();
        for (queue, beside) in [(self, other), (other, self)] {
            let state = book.queues.get_mut(&queue.id).ok_or_else(|| queue.gone())?;
            state.beside = Some(beside.id);
        }
        Ok(())
    }

    /// The queue's account at this moment.
    pub fn stats(&self) -> Result<QueueStats, Error> {
        let book = self.shared.book();
        let queue = book.queues.get(&self.id).ok_or_else(|| self.gone())?;
        Ok(stats::of_queue(&book, queue))
    }

    /// Records that the queue owes: what [`Queue::stats`] says, for those who ask again and again.
    pub fn owed_records(&self) -> u64 {
        let book = self.shared.book();
        let queue = book.queues.get(&self.id);
        queue.map_or(0, |queue| book.owed(queue).records)
    }

    /// Records before this position were handed out already, in this life of the log or one before: a
    /// destination may have them.
    pub fn handed_out(&self) -> Position {
        let book = self.shared.book();
        let queue = book.queues.get(&self.id);
        queue.map_or(Position::default(), |queue| Position(queue.handed))
    }

    /// Records that nothing from `position` on has reached the destination although it was handed
    /// out, for example because the connection was refused. This lowers [`Queue::handed_out`], also
    /// across a restart. Does nothing while the queue has a reader.
    pub async fn retract_handed_out(&self, position: Position) {
        {
            let mut book = self.shared.book();
            let Some(queue) = book.queues.get_mut(&self.id) else {
                return;
            };
            if queue.reader || queue.handed <= position.0 {
                return;
            }
            queue.handed = position.0;
            queue.handed_before = queue.handed_before.min(position.0);
            book.dirty.insert(self.id);
        }
        self.shared.nudge();
        let (shared, id) = (self.shared.clone(), self.id);
        // It does not panic, and is cancelled only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || shared.handed.note(id, position.0)).await;
    }

    /// When the oldest record that the queue owes was accepted, or a little earlier.
    pub fn oldest(&self) -> Option<SystemTime> {
        let book = self.shared.book();
        book.oldest_ms(book.queues.get(&self.id)?).map(from_millis)
    }

    fn gone(&self) -> Error {
        Error::NoQueue {
            queue: self.name.to_string(),
        }
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queue").field(&self.name).finish()
    }
}

/// The queues of an append, put in order once for any number of appends.
#[derive(Clone, Debug)]
pub struct QueueSet(Members);

#[derive(Clone, Debug)]
enum Members {
    /// The usual set, which takes no allocation.
    One(Queue),
    Any {
        queues: Arc<[Queue]>,
        ids: Arc<[u32]>,
    },
}

impl QueueSet {
    /// Adds a queue, unless it is there.
    pub fn insert(&mut self, queue: &Queue) {
        *self = self.queues().iter().chain([queue]).cloned().collect();
    }

    pub(crate) fn queues(&self) -> &[Queue] {
        match &self.0 {
            Members::One(queue) => std::slice::from_ref(queue),
            Members::Any { queues, .. } => queues,
        }
    }

    pub(crate) fn ids(&self) -> &[u32] {
        match &self.0 {
            Members::One(queue) => std::slice::from_ref(&queue.id),
            Members::Any { ids, .. } => ids,
        }
    }
}

impl From<Vec<Queue>> for QueueSet {
    fn from(mut queues: Vec<Queue>) -> Self {
        queues.sort_unstable_by_key(|queue| queue.id);
        queues.dedup_by_key(|queue| queue.id);
        Self(Members::Any {
            ids: queues.iter().map(|queue| queue.id).collect(),
            queues: queues.into(),
        })
    }
}

impl From<&Queue> for QueueSet {
    fn from(queue: &Queue) -> Self {
        Self(Members::One(queue.clone()))
    }
}

impl FromIterator<Queue> for QueueSet {
    fn from_iter<I: IntoIterator<Item = Queue>>(queues: I) -> Self {
        queues.into_iter().collect::<Vec<_>>().into()
    }
}
