//! Decides which queues leave a node that may restart with its disk.

use super::HandoffPurpose;
use crate::{
    batch::{QueueKey, Signal, exporter_type},
    services::Services,
};

/// Sources whose streams stay on this node. A member of an earlier release does not report its log
/// backlogs, so after a restart their new lines would overtake one, and Loki would reject it.
const HOST_LOG_SOURCES: [&str; 5] = [
    "loki.source.docker",
    "loki.source.file",
    "loki.source.journal",
    "otelcol.receiver.filelog",
    "otelcol.receiver.journald",
];

/// The members that may receive a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EligibleMembers {
    All,
    /// Those that do not run an earlier release.
    Current,
}

/// Returns `None` if the queue stays. Dead letters move only at a decommission, so that they do not
/// slow down every restart.
pub(super) fn eligible_members(
    services: &Services,
    purpose: HandoffPurpose,
    queue: &str,
) -> Option<EligibleMembers> {
    if purpose == HandoffPurpose::Decommission {
        return Some(EligibleMembers::All);
    }
    let (destination, key) = QueueKey::parse(queue)?;
    let pauses = services.ledger().paused_queues();
    if pauses.find_pause(destination).is_some() || services.queues().is_local(destination) {
        return None;
    }

    if purpose == HandoffPurpose::Restart {
        // Other nodes wait for ordered samples, and continue the work of stateful components.
        let is_awaited = match exporter_type(destination) {
            Some(_) => key.signal == Signal::Metrics && services.queues().is_ordered(destination),
            None => key.signal != Signal::Logs,
        };
        return is_awaited.then_some(EligibleMembers::All);
    }

    let reads_host_logs = |id: &str| HOST_LOG_SOURCES.contains(&component_type(id));
    if key.signal == Signal::Logs && services.configured().any(reads_host_logs) {
        return Some(EligibleMembers::Current);
    }
    Some(EligibleMembers::All)
}

fn component_type(id: &str) -> &str {
    let name = id.rsplit('/').next().unwrap_or(id);
    name.rsplit_once('.').map_or(name, |(kind, _)| kind)
}
