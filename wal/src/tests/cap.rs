//! Tests of the limits on the size and age of expendable queues.

use super::*;
use crate::Pool;

const CAP: u64 = 100_000;

fn open_with_cap(path: &Path) -> Wal {
    let mut options = options(path);
    options.budget_bytes = Some(100 * CAP);
    Wal::open(options).unwrap()
}

fn capped(wal: &Wal, name: &str, pool: &str) -> Queue {
    let queue = queue(wal, name);
    queue.make_capped(Pool::Destination(pool.into()));
    queue
}

async fn fill(wal: &Wal, queue: &Queue, records: u64, size: usize) {
    let appends = (0..records).map(|number| append(&[queue], number, size));
    wal.commit(appends.collect()).await.unwrap();
}

async fn wait_until(is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), wait);
    waited.await.unwrap();
}

#[tokio::test]
async fn cap_drops_the_oldest_of_the_largest_queue_of_each_pool() {
    let directory = folder();
    let wal = open_with_cap(directory.path());
    let [quiet, noisy] = ["quiet", "noisy"].map(|name| capped(&wal, name, "x"));
    let other = capped(&wal, "other", "y");
    let uncapped = queue(&wal, "uncapped");
    uncapped.make_expendable(Pool::Destination("x".into()));
    for (queue, records) in [(&quiet, 20), (&other, 90), (&uncapped, 500), (&noisy, 500)] {
        fill(&wal, queue, records, 1000).await;
    }

    wait_until(|| quiet.pending_bytes() + noisy.pending_bytes() <= CAP).await;
    let untouched = [&quiet, &other, &uncapped].map(Queue::pending_records);
    assert_eq!(untouched, [20, 90, 500]);
    let kept = drain(&noisy).await;
    assert!(kept.len() >= 60, "{kept:?}");
    assert!(kept.iter().copied().eq(kept[0]..500));
    let dropped: u64 = (0..kept[0]).map(|number| record(number, 8).items).sum();
    assert_eq!(noisy.stats().unwrap().dropped["budget_cap"], dropped);
    wal.close();
}

#[tokio::test]
async fn cap_keeps_one_record_that_exceeds_it() {
    let directory = folder();
    let wal = open_with_cap(directory.path());
    let queue = capped(&wal, "large", "x");
    fill(&wal, &queue, 3, 200_000).await;
    wait_until(|| queue.pending_records() <= 1).await;
    assert_eq!(drain(&queue).await, [2]);
    wal.close();
}

#[tokio::test]
async fn only_expendable_records_expire_and_the_rest_is_not_read_again() {
    let directory = folder();
    let wal = open(directory.path());
    let day_ago = SystemTime::now() - Duration::from_hours(24);
    let queues = ["live", "letters"].map(|name| queue(&wal, name));
    let mut appends = [0, 1].map(|number| append(&[&queues[0], &queues[1]], number, 8));
    appends[0].record.accepted_at = day_ago;
    wal.commit(appends.into()).await.unwrap();
    wal.close();

    let wal = open(directory.path());
    wal.expire_expendable_after(Duration::from_hours(1));
    let [live, letters] = ["live", "letters"].map(|name| queue(&wal, name));
    letters.make_expendable(Pool::Destination("x".into()));
    wait_until(|| letters.pending_records() < 2).await;

    assert!(letters.oldest() > Some(day_ago + Duration::from_hours(1)));
    assert_eq!(letters.stats().unwrap().dropped["budget_age"], 1);
    assert_eq!(drain(&letters).await, [1]);
    assert_eq!(drain(&live).await, [0, 1]);
    wal.close();
}
