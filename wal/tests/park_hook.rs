//! The park hook applies to the whole process, so its test has its own binary.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use wal::{Append, Options, QueueLimits, Record, Wal};

const THREADS: [&str; 4] = ["wal-keep", "wal-read-0", "wal-read-1", "wal-write"];

static PARKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

#[tokio::test]
async fn idle_threads_keep_running_the_park_hook() {
    wal::on_thread_park(|| {
        let name = std::thread::current().name().unwrap().to_owned();
        PARKED.lock().insert(name);
    });

    let directory = tempfile::tempdir().unwrap();
    let mut options = Options::new(directory.path()).within(16 << 20);
    options.disk_reserve_bytes = 0;
    let log = Wal::open(options.clone()).unwrap();
    let queue = log.queue("logs", QueueLimits::default()).unwrap();
    let append = Append {
        queues: (&queue).into(),
        record: Record {
            payload: "line".into(),
            attributes: "".into(),
            items: 1,
            accepted_at: SystemTime::now(),
        },
    };
    log.commit(vec![append]).await.unwrap();
    log.close();

    // Reading a record from before the restart starts the read threads.
    let log = Wal::open(options).unwrap();
    let queue = log.queue("logs", QueueLimits::default()).unwrap();
    queue.reader().unwrap().next().await.unwrap();

    // In the first round, a thread may still be finishing its work.
    for _ in 0..2 {
        PARKED.lock().clear();
        let all_parked = async {
            while !PARKED.lock().iter().eq(THREADS) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        let result = timeout(Duration::from_secs(60), all_parked).await;
        assert!(result.is_ok(), "only {PARKED:?} ran the hook");
    }
}
