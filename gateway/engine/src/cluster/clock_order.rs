//! Orders records without an epoch by the time at which they were accepted.
//!
//! These are logs, and metrics that were queued outside a cluster. A record waits for data
//! from before its *barrier*, the time from which its queue has held all data of its series: the last
//! handover for a node's own record, and the start of the handoff for an inherited one. A node's own
//! record also waits for all older data that the node has inherited.

use std::path::Path;

use super::QueueHead;

/// The file in the storage directory with the times of handovers.
pub(super) const HANDOVERS_FILE: &str = "cluster-handovers";

/// The most handovers that are remembered. A rolling restart causes two per node.
const TIMES_MAX: usize = 1024;

/// Unix milliseconds, in ascending order. Between two of them, no series changed its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandoverTimes(Vec<u64>);

impl HandoverTimes {
    /// Adds a handover. Those that appear to be later are from before a clock step, and are removed.
    pub(super) fn push(&mut self, time: u64) {
        self.0.retain(|earlier| *earlier < time);
        if self.0.len() == TIMES_MAX {
            self.0.remove(0);
        }
        self.0.push(time);
    }

    /// The last handover that is not after `time`.
    pub(crate) fn at_or_before(&self, time: u64) -> Option<u64> {
        let index = self.0.partition_point(|handover| *handover <= time);
        self.0[..index].last().copied()
    }

    /// Reads the times that a node has saved in its storage directory.
    pub async fn of_storage(directory: &Path) -> Self {
        Self::load(&directory.join(HANDOVERS_FILE)).await
    }

    /// Reads the times, one per line. A missing or corrupt file only weakens the order of an
    /// existing backlog, so it is not an error.
    pub(super) async fn load(file: &Path) -> Self {
        let text = tokio::fs::read_to_string(file).await.unwrap_or_default();
        let mut times = Self::default();
        for time in text.lines().filter_map(|line| line.parse().ok()) {
            times.push(time);
        }
        times
    }

    pub(super) async fn save(&self, file: &Path) {
        let lines: Vec<String> = self.0.iter().map(u64::to_string).collect();
        let temporary = file.with_extension("tmp");
        let write = async {
            tokio::fs::write(&temporary, lines.join("\n")).await?;
            tokio::fs::rename(&temporary, file).await
        };
        if let Err(error) = write.await {
            tracing::warn!(
                path = %file.display(),
                "failed to save the times of ownership changes; after a restart, queued data \
                 may be delivered out of order: {error}"
            );
        }
    }
}

/// The position of a record in the order by time. Times are Unix milliseconds.
pub(crate) struct ClockPosition {
    pub(crate) accepted: u64,
    /// `None` if the record has an epoch.
    pub(crate) barrier: Option<u64>,
    pub(crate) is_inherited: bool,
}

impl ClockPosition {
    /// Whether the record waits for a queue of another node.
    pub(crate) fn follows_peer(&self, head: &QueueHead) -> bool {
        self.barrier
            .is_some_and(|barrier| head.accepted < barrier.min(self.accepted))
    }

    /// Whether the record waits for another queue of this node.
    pub(crate) fn follows_local(&self, head: &QueueHead) -> bool {
        let lacks_epoch = self.barrier.is_some() || head.writer == 0;
        self.follows_peer(head)
            || lacks_epoch && !self.is_inherited && head.accepted < self.accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn times_survive_a_restart_and_a_clock_step() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("handovers");
        let mut times = HandoverTimes::load(&file).await;
        for time in [10, 20, 90, 30] {
            times.push(time);
        }
        times.save(&file).await;
        let times = HandoverTimes::load(&file).await;
        let found = [9, 10, 25, 30].map(|time| times.at_or_before(time));
        assert_eq!(found, [None, Some(10), Some(20), Some(30)]);
    }
}
