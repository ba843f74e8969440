//! Reads dead letters in bounded memory. Reading blocks neither replay nor eviction.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;

use super::{
    DeadLetter,
    store::{DeadLetterError, DeadLetterSelection},
};

/// The bytes that are read from the WAL at once.
const CHUNK_BYTES: usize = 1 << 20;

/// The distance in letters up to which a copy is recognised. A crash repeats only the letters of the
/// requests that were in flight.
const COPY_DISTANCE_MAX: usize = 50_000;

/// Recognises the copies of a letter that a crash can leave.
#[derive(Debug, Default)]
pub(super) struct CopyFilter {
    recent: HashSet<(u64, u64, u64)>,
    earlier: HashSet<(u64, u64, u64)>,
}

impl CopyFilter {
    /// Records a letter, and returns whether it is the first of its copies.
    pub(super) fn insert(&mut self, letter: &DeadLetter) -> bool {
        if self.recent.len() >= COPY_DISTANCE_MAX {
            self.earlier = std::mem::take(&mut self.recent);
        }
        let fingerprint = letter.fingerprint();
        !self.earlier.contains(&fingerprint) && self.recent.insert(fingerprint)
    }
}

/// The selected letters in a part of a queue.
pub(super) struct LetterChunk {
    pub(super) letters: Vec<(wal::Position, DeadLetter)>,
    /// Where to continue, unless the end was reached.
    pub(super) next: Option<wal::Position>,
}

/// Reads the first chunk of the letters from `start` and before `end`.
pub(super) async fn read_chunk(
    queue: &wal::Queue,
    start: wal::Position,
    end: wal::Position,
    selection: &DeadLetterSelection,
) -> Result<LetterChunk, wal::Error> {
    let queue = queue.clone();
    let peeked = wal::spawn_blocking(move || queue.peek_with_positions(start, CHUNK_BYTES));
    let (records, next) = peeked.await.unwrap_or(Err(wal::Error::Closed))?;

    let records = records.iter().filter(|(position, _)| *position < end);
    let letters = records
        .filter_map(|(position, record)| Some((*position, selection.select(*position, record)?)));
    Ok(LetterChunk {
        letters: letters.collect(),
        next: next.filter(|next| *next < end),
    })
}

/// Reads the newest selected letters of a queue, until a limit is reached. Returns them oldest first.
pub(super) async fn read_newest(
    queue: &wal::Queue,
    selection: &DeadLetterSelection,
    letters_max: usize,
    bytes_max: usize,
) -> Result<VecDeque<DeadLetter>, wal::Error> {
    let mut newest = VecDeque::new();
    let mut bytes = 0;
    visit_newest(queue, selection, |_, mut letter| {
        // A slice could keep a larger buffer alive.
        letter.frame.bytes = Bytes::copy_from_slice(&letter.frame.bytes);
        bytes += letter.frame.bytes.len();
        newest.push_front(letter);
        newest.len() < letters_max && bytes < bytes_max
    })
    .await?;
    Ok(newest)
}

/// Passes the selected letters of a queue to `visit`, newest first, until it returns `false`.
pub(super) async fn visit_newest(
    queue: &wal::Queue,
    selection: &DeadLetterSelection,
    mut visit: impl FnMut(wal::Position, DeadLetter) -> bool,
) -> Result<(), wal::Error> {
    let mut copies = CopyFilter::default();
    let end = queue.end();
    let end = selection.before.map_or(end, |before| before.min(end));

    // The WAL is only read forwards, so a range is halved until it fits in a chunk.
    let mut ranges = vec![(queue.first_pending(), end)];
    while let Some((start, end)) = ranges.pop() {
        let chunk = read_chunk(queue, start, end, selection).await?;
        if chunk.next.is_some() {
            let middle = wal::Position::from_sequence(start.sequence().midpoint(end.sequence()));
            ranges.extend([(start, middle), (middle, end)]);
            continue;
        }

        for (position, letter) in chunk.letters.into_iter().rev() {
            if copies.insert(&letter) && !visit(position, letter) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Reads all selected letters that exist when it is created, by destination and tenant.
#[derive(Debug)]
pub struct DeadLetterScan {
    selection: DeadLetterSelection,
    /// The remaining queues, each with its destination.
    queues: VecDeque<(String, wal::Queue)>,
    /// Where to continue in the first of them, unless its end was reached.
    next: Option<wal::Position>,
    end: wal::Position,
    letters: VecDeque<(wal::Position, DeadLetter)>,
    copies: CopyFilter,
}

impl DeadLetterScan {
    pub(super) fn new(queues: Vec<(String, wal::Queue)>, selection: DeadLetterSelection) -> Self {
        Self {
            selection,
            next: Some(wal::Position::default()),
            end: queues
                .first()
                .map(|(_, queue)| queue.end())
                .unwrap_or_default(),
            queues: queues.into(),
            letters: VecDeque::new(),
            copies: CopyFilter::default(),
        }
    }

    /// The next letter with its destination, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the WAL cannot be read.
    pub async fn next_letter(&mut self) -> Result<Option<(String, DeadLetter)>, DeadLetterError> {
        while let Some((destination, queue)) = self.queues.front() {
            if let Some((_, letter)) = self.letters.pop_front() {
                if self.copies.insert(&letter) {
                    return Ok(Some((destination.clone(), letter)));
                }
            } else if let Some(start) = self.next {
                let chunk = read_chunk(queue, start, self.end, &self.selection).await?;
                self.letters = chunk.letters.into();
                self.next = chunk.next;
            } else {
                self.queues.pop_front();
                self.next = Some(wal::Position::default());
                self.copies = CopyFilter::default();
            }
        }
        Ok(None)
    }
}
