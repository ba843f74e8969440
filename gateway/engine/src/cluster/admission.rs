//! Holds back clustered components until the cluster is large enough (`--cluster.wait-for-size`).

use std::time::Duration;

use tokio::time::Instant;

/// The condition that a node waits for before it works on its shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MinimumSize {
    /// Minimum number of members. 0 disables waiting.
    pub size: usize,
    /// Maximum time to wait. Zero waits indefinitely.
    pub timeout: Duration,
}

/// The state of the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterAdmission {
    /// The cluster is large enough.
    Open,
    /// The cluster is too small.
    Waiting {
        /// When the cluster became too small, or the node started.
        since: Instant,
    },
    /// The wait timed out, so the current members handle everything.
    Overdue,
}

impl ClusterAdmission {
    /// The initial state.
    pub(super) fn new(wait: MinimumSize, now: Instant) -> Self {
        match wait.size {
            0 => Self::Open,
            _ => Self::Waiting { since: now },
        }
    }

    /// The next state, given the current number of members. A cluster that shrinks waits again.
    pub(super) fn next(self, wait: MinimumSize, members: usize, now: Instant) -> Self {
        if members >= wait.size {
            return Self::Open;
        }
        match self {
            Self::Open => Self::Waiting { since: now },
            Self::Waiting { since } if Self::is_over(wait, since, now) => Self::Overdue,
            unchanged => unchanged,
        }
    }

    /// When the wait times out.
    pub(super) fn deadline(self, wait: MinimumSize) -> Option<Instant> {
        match self {
            Self::Waiting { since } if !wait.timeout.is_zero() => Some(since + wait.timeout),
            _ => None,
        }
    }

    /// Whether the node may work on its shard.
    pub(super) fn admits(self) -> bool {
        !matches!(self, Self::Waiting { .. })
    }

    fn is_over(wait: MinimumSize, since: Instant, now: Instant) -> bool {
        !wait.timeout.is_zero() && now >= since + wait.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn minimum_size(size: usize, timeout: u32) -> MinimumSize {
        let timeout = timeout * SECOND;
        MinimumSize { size, timeout }
    }

    #[tokio::test]
    async fn size_zero_does_not_wait() {
        let now = Instant::now();
        assert_eq!(
            ClusterAdmission::new(minimum_size(0, 0), now),
            ClusterAdmission::Open
        );
        assert_eq!(
            ClusterAdmission::Open.next(minimum_size(0, 0), 0, now),
            ClusterAdmission::Open
        );
    }

    #[tokio::test]
    async fn waits_for_size_and_again_after_shrinking() {
        let wait = minimum_size(3, 0);
        let start = Instant::now();
        let waiting = ClusterAdmission::new(wait, start);
        assert!(!waiting.admits() && waiting.deadline(wait).is_none());
        let later = start + 3600 * SECOND;
        assert_eq!(waiting.next(wait, 2, later), waiting);
        let open = waiting.next(wait, 3, later);
        assert!(open.admits());
        let shrunk = open.next(wait, 2, later + SECOND);
        let since = later + SECOND;
        assert_eq!(shrunk, ClusterAdmission::Waiting { since });
    }

    #[tokio::test]
    async fn wait_ends_at_the_timeout() {
        let wait = minimum_size(3, 10);
        let start = Instant::now();
        let waiting = ClusterAdmission::new(wait, start);
        assert_eq!(waiting.deadline(wait), Some(start + 10 * SECOND));
        assert_eq!(waiting.next(wait, 1, start + 9 * SECOND), waiting);
        let overdue = waiting.next(wait, 1, start + 10 * SECOND);
        assert_eq!(overdue, ClusterAdmission::Overdue);
        assert!(overdue.admits());
        // It waits again only after the cluster has reached the size once.
        assert_eq!(overdue.next(wait, 2, start + 99 * SECOND), overdue);
        let open = overdue.next(wait, 3, start + 99 * SECOND);
        assert!(!open.next(wait, 2, start + 100 * SECOND).admits());
    }
}
