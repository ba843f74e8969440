//! Reconstructs a statement's wait events from samples. Equal consecutive samples are one event.

/// A wait event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WaitEvent {
    pub(super) kind: String,
    pub(super) event: String,
    /// Process IDs of the blocking sessions, sorted.
    pub(super) blockers: Vec<i64>,
    /// The session's state during the wait.
    pub(super) state: String,
    /// Unix nanoseconds.
    started_at: i64,
    seen: i64,
}

impl WaitEvent {
    /// Lower bound of the duration, in nanoseconds.
    pub(super) fn length(&self) -> i64 {
        (self.seen - self.started_at).max(0)
    }
}

/// A wait event in one sample.
#[derive(Clone, Debug)]
pub(super) struct SampledWait {
    pub(super) kind: String,
    pub(super) event: String,
    pub(super) blockers: Vec<i64>,
    pub(super) state: String,
}

/// The wait events of one statement.
#[derive(Clone, Debug, Default)]
pub(super) struct WaitTracker {
    found: Vec<WaitEvent>,
    /// Whether the last event may still be in progress.
    is_open: bool,
}

impl WaitTracker {
    /// Records a sample taken at `now`. A new event starts at the session's state change `since`,
    /// but not before the previous sample.
    pub(super) fn observe(
        &mut self,
        seen: Option<SampledWait>,
        now: i64,
        since: Option<i64>,
        last: Option<i64>,
    ) {
        let Some(seen) = seen else {
            self.is_open = false;
            return;
        };
        if let Some(open) = self.found.last_mut().filter(|_| self.is_open)
            && (&open.kind, &open.event, &open.blockers)
                == (&seen.kind, &seen.event, &seen.blockers)
        {
            open.state = seen.state;
            open.seen = now;
            return;
        }
        self.found.push(WaitEvent {
            kind: seen.kind,
            event: seen.event,
            blockers: seen.blockers,
            state: seen.state,
            started_at: since.max(last).unwrap_or(now),
            seen: now,
        });
        self.is_open = true;
    }

    pub(super) fn found(&self) -> &[WaitEvent] {
        &self.found
    }
}

/// Prefixes of replication events, regardless of their type.
const REPLICATION: [&str; 11] = [
    "SyncRep",
    "WalSender",
    "WalReceiver",
    "Recovery",
    "LogicalApply",
    "LogicalLauncher",
    "LogicalSync",
    "LogicalParallelApply",
    "LogicalRep",
    "ReplicationSlot",
    "ReplicationOrigin",
];

/// Classifies a wait event into the categories common to all databases.
pub(super) fn classify_wait(kind: &str, event: &str) -> &'static str {
    if REPLICATION.iter().any(|start| event.starts_with(start)) {
        return "Replication Wait";
    }
    match kind {
        "IO" => "IO Wait",
        "Client" => "Network Wait",
        "Lock" => "Lock Wait",
        "LWLock" | "BufferPin" | "IPC" => "Engine Wait",
        _ => "Other Wait",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_samples_form_one_wait() {
        let seen = |event: &str, blockers: &[i64]| {
            Some(SampledWait {
                kind: "Lock".to_owned(),
                event: event.to_owned(),
                blockers: blockers.to_vec(),
                state: "active".to_owned(),
            })
        };
        let mut waits = WaitTracker::default();
        waits.observe(seen("relation", &[7]), 10, Some(4), None);
        waits.observe(seen("relation", &[7]), 20, Some(4), Some(10));
        waits.observe(seen("relation", &[8]), 30, Some(4), Some(20));
        waits.observe(None, 40, Some(4), Some(30));
        waits.observe(seen("relation", &[8]), 50, Some(4), Some(40));
        let found = waits.found().iter();
        let found: Vec<_> = found
            .map(|wait| (wait.blockers[0], wait.length()))
            .collect();
        assert_eq!(found, [(7, 16), (8, 10), (8, 10)]);
        assert_eq!(classify_wait("IPC", "SyncRep"), "Replication Wait");
        assert_eq!(classify_wait("Lock", "relation"), "Lock Wait");
    }
}
