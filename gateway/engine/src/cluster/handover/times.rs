//! The times of the handovers of a version without epochs. They order the backlog that it has left.

use std::path::Path;

const HANDOVERS_FILE: &str = "cluster-handovers";

/// Unix milliseconds, in ascending order. Between two of them, no series changed its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandoverTimes(Vec<u64>);

impl HandoverTimes {
    /// Reads the times from a storage directory. A missing or corrupt file only weakens the order of
    /// an existing backlog, so it is not an error.
    pub async fn of_storage(directory: &Path) -> Self {
        let text = tokio::fs::read_to_string(directory.join(HANDOVERS_FILE))
            .await
            .unwrap_or_default();
        let mut times: Vec<u64> = text.lines().filter_map(|line| line.parse().ok()).collect();
        times.sort_unstable();
        Self(times)
    }

    /// The last handover that is not after `time`.
    pub(crate) fn at_or_before(&self, time: u64) -> Option<u64> {
        let index = self.0.partition_point(|handover| *handover <= time);
        self.0[..index].last().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn times_of_an_earlier_version_are_read() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("cluster-handovers"), "10\n20\n30").unwrap();

        let times = HandoverTimes::of_storage(directory.path()).await;
        let found = [9, 10, 25, 99].map(|time| times.at_or_before(time));
        assert_eq!(found, [None, Some(10), Some(20), Some(30)]);
    }
}
