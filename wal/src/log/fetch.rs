//! Reads records back from disk for queues that have a backlog.
//!
//! Reads block, so they run on dedicated threads, which start when the first reader falls behind. A
//! chunk merges the queue's streams by sequence number. Corrupt records are skipped; the running
//! totals in the next record show exactly what is missing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};

use tokio::sync::oneshot;

use crate::error::Error;
use crate::format::record::{RecordKey, StoredRecord};
use crate::index::dispatch::ReadRange;
use crate::log::metrics::WalMetrics;
use crate::log::reservation::MemoryReservation;
use crate::log::shared::SharedState;
use crate::options::{AHEAD_BYTES, READ_CHUNK_BYTES_MIN};
use crate::recovery::corruption::Corruption;
use crate::store::scan::RecordScan;
use crate::store::{RocksStore, StoreError};

/// The number of read threads. With two, one can read while the other copies; more would only
/// contend.
const READ_THREADS: usize = 2;

/// After corruption, this many records are looked up individually before an iterator is tried
/// again. Each lookup takes a few microseconds.
const ASKED_ONE_BY_ONE: u64 = 4096;

/// RocksDB allocates a read-ahead buffer for every level-0 file, even if the chunk ends before it.
const FILE_AHEAD_BYTES_MAX: usize = 256 << 10;

/// The most records in one chunk.
const READ_CHUNK_RECORDS: usize = 8192;

/// Consecutive records of a queue, read from disk.
#[derive(Debug, Default)]
pub(crate) struct RecordChunk {
    pub(crate) records: VecDeque<StoredRecord>,
    /// Everything below this sequence number has been read.
    pub(crate) end: u64,
    /// The memory reservation of the records.
    share: Option<MemoryReservation>,
}

type ChunkSender = oneshot::Sender<Result<RecordChunk, Error>>;
type Request = (ReadRange, ChunkSender);

/// Submits reads to the read threads.
#[derive(Default)]
pub(crate) struct RecordFetcher {
    requests: Mutex<Option<mpsc::Sender<Request>>>,
    closed: AtomicBool,
}

impl RecordFetcher {
    /// Requests a chunk.
    pub(crate) fn fetch(
        &self,
        shared: &Arc<SharedState>,
        reading: ReadRange,
    ) -> oneshot::Receiver<Result<RecordChunk, Error>> {
        let (answer, receiver) = oneshot::channel();
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        if self.closed.load(Ordering::Acquire) {
            return receiver;
        }
        let sender = requests.get_or_insert_with(|| start(shared));
        shared.in_progress.fetch_add(1, Ordering::AcqRel);
        // If the threads have died, the request is dropped and the reader sees a closed channel.
        let _ = sender.send((reading, answer));
        shared.wait_in_lockstep();
        receiver
    }

    /// Stops the threads. Later requests fail as closed.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.requests
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
    }
}

fn start(shared: &Arc<SharedState>) -> mpsc::Sender<Request> {
    let (sender, receiver) = mpsc::channel::<Request>();
    let receiver = Arc::new(Mutex::new(receiver));
    for number in 0..READ_THREADS {
        let (receiver, shared) = (receiver.clone(), Arc::downgrade(shared));
        let thread = std::thread::Builder::new().name(format!("wal-read-{number}"));
        let body = move || {
            loop {
                let request = receiver
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .recv();
                let Ok((reading, answer)) = request else {
                    return;
                };
                let Some(shared) = shared.upgrade() else {
                    return;
                };
                // The reader may have been dropped.
                let _ = answer.send(read(&shared, &reading));
                shared.in_progress.fetch_sub(1, Ordering::AcqRel);
            }
        };
        if let Err(error) = thread.spawn(body) {
            tracing::error!(%error, "failed to start a WAL read thread");
        }
    }
    sender
}

/// Reads one chunk.
pub(crate) fn read(shared: &SharedState, reading: &ReadRange) -> Result<RecordChunk, Error> {
    let store = shared.store()?;
    WalMetrics::add(&shared.metrics.disk_reads, 1);
    let mut damage = Vec::new();
    let chunk = merge(&store, reading, &mut damage);
    for damage in damage {
        shared.metrics.found(damage);
    }
    let mut chunk = chunk.map_err(|error| Error::Store(error.message))?;
    let bytes = chunk.records.iter().map(|stored| stored.bytes()).sum();
    chunk.share = Some(MemoryReservation::hold(&shared.chunks, bytes));
    Ok(chunk)
}

/// Reads individual records. Corrupt ones are skipped and reported.
pub(crate) fn read_places(
    shared: &SharedState,
    places: impl IntoIterator<Item = RecordKey>,
) -> Result<Vec<StoredRecord>, Error> {
    let store = shared.store()?;
    let mut records = Vec::new();
    for place in places {
        WalMetrics::add(&shared.metrics.disk_reads, 1);
        let damage = match store.get(place) {
            Ok(Some(value)) => match StoredRecord::open(place, value) {
                Ok(stored) => {
                    records.push(stored);
                    continue;
                }
                Err(flaw) => one_gone(&store, place, flaw.to_string()),
            },
            Ok(None) => one_gone(&store, place, "a record is missing".to_owned()),
            Err(error) if error.damage => Corruption::of_store(&error.message),
            Err(error) => return Err(Error::Store(error.message)),
        };
        shared.metrics.found(damage);
    }
    Ok(records)
}

/// Describes the loss of one record.
fn one_gone(store: &RocksStore, place: RecordKey, what: String) -> Corruption {
    Corruption {
        sequences: Some((place.sequence, place.sequence)),
        records: Some(1),
        ..Corruption::new(store.file_of(place), what)
    }
}

/// Merges a queue's streams, up to the end of the range or until the chunk is full.
pub(crate) fn merge(
    store: &RocksStore,
    reading: &ReadRange,
    damage: &mut Vec<Corruption>,
) -> Result<RecordChunk, StoreError> {
    let ahead = AHEAD_BYTES / (2 * reading.streams.len()).max(1);
    let ahead = ahead
        .min(reading.bytes)
        .clamp(READ_CHUNK_BYTES_MIN, FILE_AHEAD_BYTES_MAX);
    // Read the buffer before creating the iterators, so that a record which a checkpoint moves in
    // between is seen twice rather than missed.
    let mut buffered = buffered(store, reading);
    let mut scans = Vec::new();
    for stream in &reading.streams {
        for mut scan in store.scan(*stream, reading.from, reading.to, ahead) {
            let place = settle_on(&mut scan, *stream, reading.from, reading.to, damage)?;
            scans.extend(place.map(|place| (place, scan)));
        }
    }
    let mut chunk = RecordChunk {
        end: reading.to,
        ..RecordChunk::default()
    };
    let mut bytes = 0;
    loop {
        let first = (0..scans.len()).min_by_key(|index| scans[*index].0.sequence);
        let scanned = first.map(|first| scans[first].0.sequence);
        let newer = buffered.front().map(|stored| stored.place.sequence);
        let Some(next) = scanned.into_iter().chain(newer).min() else {
            break;
        };
        if is_enough(reading, chunk.records.len(), bytes) {
            chunk.end = next;
            break;
        }
        if let Some(stored) = buffered.pop_front_if(|stored| stored.place.sequence == next) {
            bytes += stored.bytes();
            chunk.records.push_back(stored);
        }
        let Some(first) = first.filter(|_| scanned == Some(next)) else {
            continue;
        };
        let (place, scan) = &mut scans[first];
        let at = *place;
        if newer != Some(next)
            && let Some((_, value)) = scan.current()?
        {
            match StoredRecord::open(at, value) {
                Ok(stored) => {
                    bytes += stored.bytes();
                    chunk.records.push_back(stored);
                }
                Err(flaw) => damage.push(one_gone(store, at, flaw.to_string())),
            }
        }
        scan.advance();
        match settle_on(scan, at.stream, at.sequence + 1, reading.to, damage)? {
            Some(next) => *place = next,
            None => drop(scans.swap_remove(first)),
        }
    }
    Ok(chunk)
}

/// Whether a chunk of this size is full.
fn is_enough(reading: &ReadRange, records: usize, bytes: usize) -> bool {
    bytes >= reading.bytes || records >= READ_CHUNK_RECORDS
}

/// The write buffer's records in the range, in order. Each stream contributes up to one chunk, plus
/// one record that marks where it continues.
fn buffered(store: &RocksStore, reading: &ReadRange) -> VecDeque<StoredRecord> {
    let mut found = Vec::new();
    for stream in &reading.streams {
        let (buffer, mut bytes) = (store.buffer(), 0);
        let records = buffer.records(RecordKey::new(*stream, reading.from));
        let records = records.take_while(|stored| stored.place.sequence < reading.to);
        for (before, stored) in records.enumerate() {
            found.push(stored.clone());
            if is_enough(reading, before, bytes) {
                break;
            }
            bytes += stored.bytes();
        }
    }
    found.sort_by_key(|stored| stored.place.sequence);
    found.into()
}

/// The position of an iterator, after skipping a corrupt block if it is at one.
fn settle_on(
    scan: &mut RecordScan<'_>,
    stream: u32,
    from: u64,
    to: u64,
    damage: &mut Vec<Corruption>,
) -> Result<Option<RecordKey>, StoreError> {
    match scan.place() {
        Err(error) if error.damage => {
            let next = skip(scan, stream, from, to)?;
            let last = next.map_or(to, |next| next.sequence) - 1;
            damage.push(Corruption {
                sequences: Some((from, last)),
                ..Corruption::of_store(&error.message)
            });
            Ok(next)
        }
        place => place,
    }
}

/// Finds the readable records after a corrupt block. An iterator at such a block cannot advance,
/// although the next record may be intact in another file, so records are looked up individually
/// until an iterator works again.
fn skip(
    scan: &mut RecordScan<'_>,
    stream: u32,
    from: u64,
    to: u64,
) -> Result<Option<RecordKey>, StoreError> {
    let good = first_readable(scan, stream, from, to)?;
    let end = good.min(from.saturating_add(ASKED_ONE_BY_ONE));
    let mut whole = Vec::new();
    for sequence in from..end {
        let place = RecordKey::new(stream, sequence);
        match scan.get(place) {
            Err(error) if error.damage => {}
            found => whole.extend(found?.map(|value| (place, value))),
        }
    }
    if good == to && end == to {
        scan.end()
    } else {
        scan.seek(RecordKey::new(stream, end))
    }
    scan.put_before(whole);
    match scan.place() {
        Err(error) if error.damage && end < good => skip(scan, stream, end, to),
        place => place,
    }
}

/// The first sequence number at which an iterator can read, or the end. Uses an exponential search
/// followed by a binary search.
fn first_readable(
    scan: &mut RecordScan<'_>,
    stream: u32,
    from: u64,
    to: u64,
) -> Result<u64, StoreError> {
    let mut readable = |sequence: u64| {
        scan.seek(RecordKey::new(stream, sequence));
        match scan.place() {
            Err(error) if error.damage => Ok(false),
            Err(error) => Err(error),
            Ok(_) => Ok(true),
        }
    };
    let (mut bad, mut step) = (from, 1);
    let mut good = loop {
        let next = bad.saturating_add(step).min(to);
        if next == to || readable(next)? {
            break next;
        }
        (bad, step) = (next, step * 2);
    };
    while good - bad > 1 {
        let middle = bad + (good - bad) / 2;
        if readable(middle)? {
            good = middle;
        } else {
            bad = middle;
        }
    }
    Ok(good)
}
