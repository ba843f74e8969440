//! Ends the process when a thread or task that it cannot work without has failed.
//!
//! The process would otherwise stay ready without storing or routing data. It does not drain,
//! because the failure may have left shared state inconsistent. The next start recovers the WAL as
//! after any crash.

use crate::cluster::ClusterNode;

/// Exits if the WAL's writer thread panics.
pub(super) fn watch_wal(wal: &wal::Wal) {
    let panicked = wal.writer_panicked();
    engine::task::spawn(async move {
        panicked.await;
        exit_after("the WAL writer panicked");
    });
}

/// Exits if a background task of the cluster fails.
pub(super) fn watch_cluster(node: ClusterNode) {
    engine::task::spawn(async move {
        exit_after(&node.task_failure().await);
    });
}

fn exit_after(failure: &str) {
    tracing::error!("{failure}; exiting, because this node cannot work until it is restarted");
    // Skips RocksDB's exit handlers, which free state that other threads still use.
    signal_hook::low_level::exit(1)
}

#[cfg(test)]
mod tests {
    use std::{
        env,
        panic::{AssertUnwindSafe, catch_unwind},
        process::Command,
        thread,
        time::Duration,
    };

    use super::*;
    use crate::telemetry::LogHandle;

    /// Passes the WAL directory to the child process, which runs the same test.
    const CHILD_WAL: &str = "CORTEN_TEST_CHILD_WAL";

    #[tokio::test]
    async fn process_exits_when_the_wal_writer_panics() {
        if let Some(directory) = env::var_os(CHILD_WAL) {
            LogHandle::start();
            let wal = wal::Wal::open(wal::Options::new(&directory)).unwrap();
            watch_wal(&wal);

            // A panic in the filter poisons the index, so the writer panics at its next job.
            wal.queue("a", wal::QueueLimits::default()).unwrap();
            catch_unwind(AssertUnwindSafe(|| wal.queue_names(|_| panic!("injected")))).unwrap_err();
            wal.check_writable(true).unwrap_err();
            return tokio::time::sleep(Duration::from_secs(60)).await;
        }

        let directory = tempfile::tempdir().unwrap();
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", thread::current().name().unwrap()])
            .env(CHILD_WAL, directory.path())
            .output()
            .unwrap();

        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{log}");
        assert!(log.contains("the WAL writer panicked; exiting"), "{log}");
    }
}
