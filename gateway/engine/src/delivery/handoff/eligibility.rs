//! Decides which queues leave a node that may restart with its disk.

use super::HandoffPurpose;
use crate::{
    batch::{QueueKind, Signal, exporter_type},
    services::Services,
};

/// Whether a queue is handed off. Dead letters move only at a decommission, so that they do not slow
/// down every restart.
pub(super) fn is_eligible(services: &Services, purpose: HandoffPurpose, queue: &str) -> bool {
    if purpose == HandoffPurpose::Decommission {
        return true;
    }
    let kind = QueueKind::parse(queue);
    let Some((destination, key)) = kind.owner_and_key() else {
        return false;
    };
    let pauses = services.ledger().paused_queues();
    if pauses.find_pause(destination).is_some() || services.queues().is_local(destination) {
        return false;
    }
    if purpose == HandoffPurpose::Shutdown {
        return true;
    }

    // Other nodes wait for ordered samples, and continue the work of stateful components.
    match exporter_type(destination) {
        Some(_) => key.signal == Signal::Metrics && services.queues().is_ordered(destination),
        None => key.signal != Signal::Logs,
    }
}
