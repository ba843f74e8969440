//! Evens out the load between members by pinning heavy keys.

use std::{sync::Arc, time::Duration};

use ring::{Cluster, Pins};
use tokio::time::{MissedTickBehavior, interval};

use super::{node::NodeState, workload::Workload};

/// Number of windows for which ownership must be stable before keys are pinned. Reported loads
/// average two windows, and members' windows are not aligned.
const STABLE_WINDOWS: u32 = 3;

/// Publishes this node's load once per window. The first member by name also pins heavy keys when
/// the load is uneven.
pub(super) async fn run(
    cluster: Arc<Cluster>,
    shared: Arc<NodeState>,
    workload: Workload,
    window: Duration,
) {
    let mut owners = shared.owners();
    let mut windows = interval(window);
    windows.set_missed_tick_behavior(MissedTickBehavior::Delay);
    windows.tick().await;

    let mut stable_windows = 0;
    loop {
        windows.tick().await;
        cluster.set_work(&workload.rotate_window(window)).await;
        stable_windows += 1;
        if owners.has_changed().unwrap_or_default() {
            owners.mark_unchanged();
            stable_windows = 0;
        }

        let view = shared.view();
        if stable_windows < STABLE_WINDOWS || !view.is_balancer() {
            continue;
        }
        if let Some(pins) = view.improved_pins() {
            tracing::info!(
                pinned = pins.len(),
                "cluster load is uneven; moving heavy targets and streams"
            );
            cluster.pin(&pins).await;
        }
    }
}

/// Keeps targets in their zones while balancing is disabled. Pins outlive the rolling restart that
/// disables it.
pub(super) async fn remove_cross_zone_pins(shared: Arc<NodeState>) {
    let mut owners = shared.owners();
    while owners.changed().await.is_ok() {
        let pins = owners.borrow().ring().and_then(Pins::within_zones);
        if let Some(pins) = pins.filter(|_| shared.view().is_balancer()) {
            shared.cluster.pin(&pins).await;
        }
    }
}
