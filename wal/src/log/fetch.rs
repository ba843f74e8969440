//! Reads records back from disk for queues that have a backlog.
//!
//! Reads block, so they run on dedicated threads, which start when the first reader falls behind. A
//! chunk merges the queue's streams by sequence number. Corrupt records are skipped; the running
//! totals in the next record show exactly what is missing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::format::record::{RecordKey, StoredRecord};
use crate::index::dispatch::ReadRange;
use crate::log::metrics::WalMetrics;
use crate::log::reservation::MemoryReservation;
use crate::log::shared::SharedState;
use crate::park_hook::{PARK_INTERVAL, run_park_hook};
use crate::recovery::corruption::Corruption;
use crate::store::scan::RecordScan;
use crate::store::{RocksStore, StoreError};

/// The number of read threads. With two, one can read while the other copies; more would only
/// contend.
const READ_THREADS: usize = 2;

/// After corruption, this many records are looked up individually before an iterator is tried
/// again. Each lookup takes a few microseconds.
const POINT_LOOKUPS_MAX: u64 = 4096;

/// The most records in one chunk.
const READ_CHUNK_RECORDS: usize = 8192;

/// Consecutive records of a queue, read from disk.
#[derive(Debug, Default)]
pub(crate) struct RecordChunk {
    pub(crate) records: VecDeque<StoredRecord>,
    /// Everything below this sequence number has been read.
    pub(crate) end: u64,
    /// The memory reservation of the records.
    reservation: Option<MemoryReservation>,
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
        range: ReadRange,
    ) -> oneshot::Receiver<Result<RecordChunk, Error>> {
        let (reply, receiver) = oneshot::channel();
        let mut requests = self.requests.lock();
        if self.closed.load(Ordering::Acquire) {
            return receiver;
        }

        let sender = requests.get_or_insert_with(|| spawn_read_threads(shared));
        shared.in_progress.fetch_add(1, Ordering::AcqRel);
        // If the threads have died, the request is dropped and the reader sees a closed channel.
        let _ = sender.send((range, reply));
        shared.wait_in_lockstep();
        receiver
    }

    /// Stops the threads. Later requests fail as closed.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.requests.lock().take();
    }
}

fn spawn_read_threads(shared: &Arc<SharedState>) -> mpsc::Sender<Request> {
    let (sender, receiver) = mpsc::channel::<Request>();
    let receiver = Arc::new(Mutex::new(receiver));
    for number in 0..READ_THREADS {
        let receiver = receiver.clone();
        let shared = Arc::downgrade(shared);
        let thread = std::thread::Builder::new().name(format!("wal-read-{number}"));
        let body = move || {
            loop {
                run_park_hook();
                let request = receiver.lock().recv_timeout(PARK_INTERVAL);
                let (range, reply) = match request {
                    Ok(request) => request,
                    Err(mpsc::RecvTimeoutError::Timeout) => continue,
                    Err(mpsc::RecvTimeoutError::Disconnected) => return,
                };
                let Some(shared) = shared.upgrade() else {
                    return;
                };
                // The reader may have been dropped.
                let _ = reply.send(read(&shared, &range));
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
pub(crate) fn read(shared: &SharedState, range: &ReadRange) -> Result<RecordChunk, Error> {
    let store = shared.store()?;
    WalMetrics::add(&shared.metrics.disk_reads, 1);

    let mut corruptions = Vec::new();
    let chunk = merge(&store, range, &mut corruptions);
    for corruptions in corruptions {
        shared.metrics.report_corruption(corruptions);
    }

    let mut chunk = chunk.map_err(|error| Error::Store(error.message))?;
    let bytes = chunk.records.iter().map(|stored| stored.bytes()).sum();
    chunk.reservation = Some(MemoryReservation::hold(&shared.chunks, bytes));
    Ok(chunk)
}

/// Reads individual records. Corrupt ones are skipped and reported.
pub(crate) fn read_records(
    shared: &SharedState,
    keys: impl IntoIterator<Item = RecordKey>,
) -> Result<Vec<StoredRecord>, Error> {
    let store = shared.store()?;
    let mut records = Vec::new();
    for key in keys {
        WalMetrics::add(&shared.metrics.disk_reads, 1);
        let corruption = match store.get(key) {
            Ok(Some(value)) => match StoredRecord::open(key, value) {
                Ok(stored) => {
                    records.push(stored);
                    continue;
                }
                Err(error) => describe_lost_record(&store, key, error.to_string()),
            },
            Ok(None) => describe_lost_record(&store, key, "a record is missing".to_owned()),
            Err(error) if error.is_corruption => Corruption::from_store_error(&error.message),
            Err(error) => return Err(Error::Store(error.message)),
        };
        shared.metrics.report_corruption(corruption);
    }
    Ok(records)
}

/// Describes the loss of one record.
fn describe_lost_record(store: &RocksStore, key: RecordKey, description: String) -> Corruption {
    Corruption {
        sequences: Some((key.sequence, key.sequence)),
        records: Some(1),
        ..Corruption::new(store.file_of(key), description)
    }
}

/// Merges a queue's streams, up to the end of the range or until the chunk is full.
pub(crate) fn merge(
    store: &RocksStore,
    range: &ReadRange,
    corruptions: &mut Vec<Corruption>,
) -> Result<RecordChunk, StoreError> {
    // Read the buffer before creating the iterators, so that a record which a checkpoint moves in
    // between is seen twice rather than missed.
    let mut buffered = read_buffered(store, range);
    let mut scans = Vec::new();
    for stream in &range.streams {
        for mut scan in store.scan(*stream, range.from, range.to) {
            let key = find_readable_key(&mut scan, *stream, range.from, range.to, corruptions)?;
            scans.extend(key.map(|key| (key, scan)));
        }
    }

    let mut chunk = RecordChunk {
        end: range.to,
        ..RecordChunk::default()
    };
    let mut bytes = 0;
    loop {
        let first = (0..scans.len()).min_by_key(|index| scans[*index].0.sequence);
        let next_scanned = first.map(|first| scans[first].0.sequence);
        let next_buffered = buffered.front().map(|stored| stored.key.sequence);
        let Some(next) = next_scanned.into_iter().chain(next_buffered).min() else {
            break;
        };

        if is_chunk_full(range, chunk.records.len(), bytes) {
            chunk.end = next;
            break;
        }

        if let Some(stored) = buffered.pop_front_if(|stored| stored.key.sequence == next) {
            bytes += stored.bytes();
            chunk.records.push_back(stored);
        }

        let Some(first) = first.filter(|_| next_scanned == Some(next)) else {
            continue;
        };
        let (key, scan) = &mut scans[first];
        let current_key = *key;
        if next_buffered != Some(next)
            && let Some((_, value)) = scan.current()?
        {
            match StoredRecord::open(current_key, value) {
                Ok(stored) => {
                    bytes += stored.bytes();
                    chunk.records.push_back(stored);
                }
                Err(error) => {
                    corruptions.push(describe_lost_record(store, current_key, error.to_string()))
                }
            }
        }

        scan.advance();
        match find_readable_key(
            scan,
            current_key.stream,
            current_key.sequence + 1,
            range.to,
            corruptions,
        )? {
            Some(next) => *key = next,
            None => drop(scans.swap_remove(first)),
        }
    }
    Ok(chunk)
}

/// Whether a chunk of this size is full.
fn is_chunk_full(range: &ReadRange, records: usize, bytes: usize) -> bool {
    bytes >= range.bytes || records >= READ_CHUNK_RECORDS
}

/// The write buffer's records in the range, in order. Each stream contributes up to one chunk, plus
/// one record that marks where it continues.
fn read_buffered(store: &RocksStore, range: &ReadRange) -> VecDeque<StoredRecord> {
    let mut buffered_records = Vec::new();
    for stream in &range.streams {
        let buffer = store.buffer();
        let mut bytes = 0;
        let records = buffer.records(RecordKey::new(*stream, range.from));
        let records = records.take_while(|stored| stored.key.sequence < range.to);
        for (count, stored) in records.enumerate() {
            buffered_records.push(stored.clone());
            if is_chunk_full(range, count, bytes) {
                break;
            }
            bytes += stored.bytes();
        }
    }

    buffered_records.sort_by_key(|stored| stored.key.sequence);
    buffered_records.into()
}

/// The position of an iterator, after skipping a corrupt block if it is at one.
fn find_readable_key(
    scan: &mut RecordScan<'_>,
    stream: u32,
    from: u64,
    to: u64,
    corruptions: &mut Vec<Corruption>,
) -> Result<Option<RecordKey>, StoreError> {
    match scan.current_key() {
        Err(error) if error.is_corruption => {
            let next = skip_corruption(scan, stream, from, to)?;
            let last = next.map_or(to, |next| next.sequence) - 1;
            corruptions.push(Corruption {
                sequences: Some((from, last)),
                ..Corruption::from_store_error(&error.message)
            });
            Ok(next)
        }
        key => key,
    }
}

/// Finds the readable records after a corrupt block. An iterator at such a block cannot advance,
/// although the next record may be intact in another file, so records are looked up individually
/// until an iterator works again.
fn skip_corruption(
    scan: &mut RecordScan<'_>,
    stream: u32,
    from: u64,
    to: u64,
) -> Result<Option<RecordKey>, StoreError> {
    let good = first_readable(scan, stream, from, to)?;
    let end = good.min(from.saturating_add(POINT_LOOKUPS_MAX));
    let mut intact_records = Vec::new();
    for sequence in from..end {
        let key = RecordKey::new(stream, sequence);
        match scan.get(key) {
            Err(error) if error.is_corruption => {}
            result => intact_records.extend(result?.map(|value| (key, value))),
        }
    }

    if good == to && end == to {
        scan.end()
    } else {
        scan.seek(RecordKey::new(stream, end))
    }
    scan.put_before(intact_records);
    match scan.current_key() {
        Err(error) if error.is_corruption && end < good => skip_corruption(scan, stream, end, to),
        key => key,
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
    let mut is_readable = |sequence: u64| {
        scan.seek(RecordKey::new(stream, sequence));
        match scan.current_key() {
            Err(error) if error.is_corruption => Ok(false),
            Err(error) => Err(error),
            Ok(_) => Ok(true),
        }
    };

    let mut bad = from;
    let mut step = 1;
    let mut good = loop {
        let next = bad.saturating_add(step).min(to);
        if next == to || is_readable(next)? {
            break next;
        }
        bad = next;
        step *= 2;
    };

    while good - bad > 1 {
        let middle = bad + (good - bad) / 2;
        if is_readable(middle)? {
            good = middle;
        } else {
            bad = middle;
        }
    }
    Ok(good)
}
