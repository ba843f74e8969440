//! Model test: random sequences of commits, reads, acknowledgements, restarts, kills and power
//! cuts, compared with a list.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use tokio::runtime::Runtime;

use super::segments::frames;
use super::{append, copy, drain, folder, number, open, options, queue};
use crate::{Entry, Outcome, Queue, Reader, Wal};

/// The number of queues.
const QUEUES: usize = 3;

#[derive(Clone, Debug)]
enum ModelStep {
    /// One record per pair of queue set and size.
    Commit(Vec<(u8, u16)>),
    Read(usize),
    /// Acknowledges one dispatched record. The last field selects the outcome.
    Settle(usize, prop::sample::Index, u8),
    NewReader(usize),
    Flush,
    Restart,
    Kill,
    /// A power cut that tears an unsynced frame, chosen by the fraction, in the given way.
    PowerCut(f64, TornWrite),
}

/// What an unsynced write leaves in a file.
#[derive(Clone, Copy, Debug)]
enum TornWrite {
    /// The file is truncated.
    Cut,
    /// The file has its new length, but the blocks were never written.
    Zeros,
    /// The blocks hold stale data.
    Old,
}

fn torn() -> impl Strategy<Value = TornWrite> {
    prop_oneof![
        Just(TornWrite::Cut),
        Just(TornWrite::Zeros),
        Just(TornWrite::Old)
    ]
}

fn step() -> impl Strategy<Value = ModelStep> {
    let append = (1u8..8, 0u16..20_000);
    prop_oneof![
        6 => prop::collection::vec(append, 1..4).prop_map(ModelStep::Commit),
        8 => (0..QUEUES).prop_map(ModelStep::Read),
        6 => (0..QUEUES, any::<prop::sample::Index>(), 0u8..3)
            .prop_map(|(queue, which, how)| ModelStep::Settle(queue, which, how)),
        1 => (0..QUEUES).prop_map(ModelStep::NewReader),
        1 => Just(ModelStep::Flush),
        1 => Just(ModelStep::Restart),
        1 => Just(ModelStep::Kill),
        1 => (0.0..1.0, torn()).prop_map(|(fraction, torn)| ModelStep::PowerCut(fraction, torn)),
    ]
}

/// The model of a queue: all records committed to it, and which of them are acknowledged.
#[derive(Default)]
struct ExpectedQueue {
    given: Vec<u64>,
    settled: Vec<u64>,
    open: Vec<(u64, Entry)>,
    /// The last number dispatched by the current reader.
    last: Option<u64>,
}

struct ModelHistory {
    runtime: Runtime,
    folder: tempfile::TempDir,
    lives: usize,
    log: Option<Wal>,
    queues: Vec<Queue>,
    readers: Vec<Option<Reader>>,
    expected: Vec<ExpectedQueue>,
    numbers: u64,
    /// The last frame of the last acknowledged commit.
    acknowledged: u64,
    /// An earlier snapshot of the files that are not synced with each group, to which a power cut
    /// reverts them. `None` if the file did not exist.
    older: BTreeMap<&'static str, Option<Vec<u8>>>,
}

/// The auxiliary files, which are synced only periodically.
const METADATA_FILES: [&str; 3] = ["mark", "handed", "notes"];

impl ModelHistory {
    fn new() -> Self {
        let folder = folder();
        let mut history = Self {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .unwrap(),
            folder,
            lives: 0,
            log: None,
            queues: Vec::new(),
            readers: Vec::new(),
            expected: (0..QUEUES).map(|_| ExpectedQueue::default()).collect(),
            numbers: 0,
            acknowledged: 0,
            older: BTreeMap::new(),
        };
        history.start();
        history
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join(self.lives.to_string())
    }

    fn start(&mut self) {
        let mut options = options(&self.path());
        options.bulk_bytes_min = 15_000;
        options.behind_bytes = 60_000;
        // Segments fill up after a few steps.
        options.memtable_bytes = 128 << 10;
        let log = Wal::open(options).unwrap();
        assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
        self.queues = (0..QUEUES)
            .map(|n| queue(&log, &format!("queue {n}")))
            .collect();
        self.readers = self
            .queues
            .iter()
            .map(|queue| queue.reader().ok())
            .collect();
        for expected in &mut self.expected {
            expected.open = Vec::new();
            expected.last = None;
        }
        self.log = Some(log);
        // Opening syncs the high watermark.
        self.age();
        self.acknowledge();
    }

    /// Snapshots the auxiliary files as their durable state.
    fn age(&mut self) {
        let read = |name| (name, fs::read(self.path().join(name)).ok());
        self.older = METADATA_FILES.map(read).into_iter().collect();
    }

    fn acknowledge(&mut self) {
        self.acknowledged = frames(&self.path()).last().map_or(0, |last| last.number);
    }

    /// Simulates a kill or a power cut, and restarts.
    fn crash(&mut self, power: Option<(f64, TornWrite)>) {
        let old = self.path();
        self.lives += 1;
        copy(&old, &self.path());
        if let Some((fraction, torn)) = power {
            self.cut_power(fraction, torn);
        }
        self.stop();
        fs::remove_dir_all(old).unwrap();
        self.start();
    }

    fn cut_power(&self, fraction: f64, torn: TornWrite) {
        // Full segments and frames with trims are synced.
        let frames = frames(&self.path());
        let unsynced = frames.iter().rev().take_while(|spot| {
            let is_last = frames.last().is_some_and(|last| last.file == spot.file);
            is_last && spot.number > self.acknowledged && !spot.has_trims
        });
        let unsynced: Vec<_> = unsynced.collect();
        // Frames after the torn one may have reached the disk first.
        if let Some(spot) = unsynced.get((unsynced.len() as f64 * fraction) as usize) {
            let file = File::options().write(true).open(&spot.file).unwrap();
            match torn {
                TornWrite::Cut => file.set_len(spot.at + (fraction * 100.0) as u64).unwrap(),
                TornWrite::Zeros => file.write_all_at(&[0; 512], spot.at).unwrap(),
                TornWrite::Old => file.write_all_at(&[0x5a; 512], spot.at).unwrap(),
            }
        }
        for (name, bytes) in &self.older {
            let file = self.path().join(name);
            // The files are synced independently: with a small fraction all are stale, with a large
            // one only some.
            match bytes {
                Some(bytes) if fraction < 0.7 || *name == "notes" => {
                    fs::write(file, bytes).unwrap()
                }
                None if fraction < 0.3 && *name != "mark" => drop(fs::remove_file(file)),
                _ => {}
            }
        }
    }

    fn stop(&mut self) {
        self.queues = Vec::new();
        self.readers = Vec::new();
        self.log.take().unwrap().close();
    }

    fn run(&mut self, step: ModelStep) {
        match step {
            ModelStep::Commit(appends) => self.commit(&appends),
            ModelStep::Read(index) => self.read(index),
            ModelStep::Settle(index, which, how) => self.ack(index, which, how),
            ModelStep::NewReader(index) => {
                self.readers[index] = None;
                self.readers[index] = Some(self.queues[index].reader().unwrap());
                self.expected[index].open.clear();
                self.expected[index].last = None;
            }
            ModelStep::Flush => {
                self.log.as_ref().unwrap().flush();
                self.age();
            }
            ModelStep::Restart => {
                self.stop();
                self.start();
            }
            ModelStep::Kill => self.crash(None),
            ModelStep::PowerCut(fraction, torn) => self.crash(Some((fraction, torn))),
        }
        self.check();
    }

    fn commit(&mut self, appends: &[(u8, u16)]) {
        let mut commit = Vec::new();
        for (set, size) in appends {
            let members = (0..QUEUES).filter(|index| set & 1 << index != 0);
            let queues: Vec<_> = members.clone().map(|index| &self.queues[index]).collect();
            commit.push(append(&queues, self.numbers, usize::from(*size)));
            for index in members {
                self.expected[index].given.push(self.numbers);
            }
            self.numbers += 1;
        }
        let done = self.log.as_ref().unwrap().commit(commit);
        self.runtime.block_on(done).unwrap();
        self.acknowledge();
    }

    fn read(&mut self, index: usize) {
        let expected = &mut self.expected[index];
        let reader = self.readers[index].as_mut().unwrap();
        let next = match expected.last {
            Some(last) => expected.given.iter().find(|given| **given > last),
            // After a start, any record up to the first unacknowledged one.
            None => expected
                .given
                .iter()
                .find(|given| !expected.settled.contains(given)),
        };
        let Some(&next) = next.filter(|next| !expected.settled.contains(next)) else {
            return;
        };
        let wait = std::time::Duration::from_secs(10);
        let entry = self
            .runtime
            .block_on(async { tokio::time::timeout(wait, reader.next()).await });
        let entry = entry.expect("a record is pending").unwrap();
        let found = number(&entry);
        assert!(
            found <= next,
            "queue {index} left out {next} and gave {found}"
        );
        assert!(
            self.lives > 0 || found == next,
            "queue {index} repeated {found} without a crash"
        );
        assert!(
            expected.given.contains(&found),
            "queue {index} was never given {found}"
        );
        assert!(
            expected.last.is_none_or(|last| last < found),
            "{found} was delivered twice"
        );
        expected.last = Some(found);
        expected.open.push((found, entry));
    }

    fn ack(&mut self, index: usize, which: prop::sample::Index, how: u8) {
        let expected = &mut self.expected[index];
        if expected.open.is_empty() {
            return;
        }
        let (number, entry) = expected.open.remove(which.index(expected.open.len()));
        let outcome = match how {
            0 => Outcome::Delivered,
            1 => Outcome::Dropped { reason: "refused" },
            _ => Outcome::Partial {
                delivered: entry.record.items - 1,
                dropped: 1,
                reason: "part",
            },
        };
        assert!(self.queues[index].ack(entry.position, outcome));
        if !expected.settled.contains(&number) {
            expected.settled.push(number);
        }
    }

    fn check(&self) {
        for (queue, expected) in self.queues.iter().zip(&self.expected) {
            let stats = queue.stats().unwrap();
            assert!(stats.balances(), "{stats:?}");
            let items: u64 = expected.given.iter().map(|number| number % 7 + 1).sum();
            assert_eq!(
                stats.accepted, items,
                "everything acknowledged is accounted for"
            );
            assert!(stats.records >= (expected.given.len() - expected.settled.len()) as u64);
        }
    }

    /// Checks that all unacknowledged records remain, in order, and that there are no others.
    fn finish(mut self) {
        self.readers.clear();
        for (queue, expected) in self.queues.iter().zip(&self.expected) {
            let drained = self.runtime.block_on(drain(queue));
            assert!(drained.is_sorted_by(|a, b| a < b), "{drained:?}");
            assert!(drained.iter().all(|number| expected.given.contains(number)));
            for number in expected
                .given
                .iter()
                .filter(|given| !expected.settled.contains(given))
            {
                assert!(drained.contains(number), "{number} is lost");
            }
        }
        assert_eq!(self.log.as_ref().unwrap().stats().owed_bytes, 0);
    }
}

/// The number of cases, which `WAL_MODEL_CASES` overrides.
fn cases() -> u32 {
    std::env::var("WAL_MODEL_CASES")
        .ok()
        .and_then(|cases| cases.parse().ok())
        .unwrap_or(48)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), ..ProptestConfig::default() })]
    #[test]
    #[ignore = "long"]
    fn any_history_matches_the_model(steps in prop::collection::vec(step(), 1..60)) {
        let mut history = ModelHistory::new();
        for step in steps {
            history.run(step);
        }
        history.finish();
    }
}

#[test]
fn copy_is_equivalent_to_a_kill() {
    let folder = folder();
    let from: &Path = &folder.path().join("from");
    let to: &Path = &folder.path().join("to");
    let log = open(from);
    let a = queue(&log, "a");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime
        .block_on(log.commit(vec![append(&[&a], 1, 10)]))
        .unwrap();
    copy(from, to);
    let copied = open(to);
    assert!(!copied.recovery().clean, "it was not closed");
    assert_eq!(queue(&copied, "a").stats().unwrap().records, 1);
}
