//! Memory use of a WAL under light load.

use super::*;

#[tokio::test]
async fn acked_records_leave_the_memtables_before_they_are_full() {
    let folder = folder();
    let mut options = options(folder.path());
    options.memtable_bytes = 64 << 20;
    let log = Wal::open(options.clone()).unwrap();
    let quick = queue(&log, "quick");
    let away = queue(&log, "away");
    fill(&log, &[&away], 0..3, 100).await;
    fill(&log, &[&quick], 3..4, 3 << 20).await;
    assert!(log.stats().memtable_bytes > 3 << 20);
    log.checkpoint();
    assert!(log.stats().memtable_bytes > 3 << 20);
    assert_eq!(drain(&quick).await, [3]);
    let shrinks = async {
        while log.stats().memtable_bytes > 1 << 20 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let shrunk = tokio::time::timeout(Duration::from_secs(30), shrinks).await;
    shrunk.expect("the memtables should have been flushed");
    let sizes = store_files(folder.path(), "sst").into_iter();
    let written: u64 = sizes.map(|file| fs::metadata(file).unwrap().len()).sum();
    assert!(
        written < 100 << 10,
        "{written} bytes of acknowledged records were flushed"
    );

    log.close();
    let log = Wal::open(options).unwrap();
    assert_eq!(drain(&queue(&log, "away")).await, [0, 1, 2]);
    assert_eq!(queue(&log, "quick").stats().unwrap().records, 0);
}
