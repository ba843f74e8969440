//! Evens out the load between members by spreading and pinning heavy keys.

use std::{sync::Arc, time::Duration};

use ring::{Cluster, KeyCosts, Pins, RoutingKeys};
use tokio::time::{MissedTickBehavior, interval};

use super::{node::NodeState, routing::RoutingReports, workload::Workload};

/// Number of windows for which ownership must be stable before keys are pinned, and for which a new
/// routing key is measured. Reported loads average two windows, and members' windows are not aligned.
const STABLE_WINDOWS: u32 = 3;

/// Publishes this node's load once per window. The first member by name also spreads and pins heavy
/// keys.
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
    let mut pending_keys = RoutingKeys::new();
    let mut measured_windows = 0;
    loop {
        windows.tick().await;
        cluster.set_work(&workload.rotate_window(window)).await;
        let pins = shared.view().pins().clone();
        let own_costs = workload.rotate_targets(window, &pins);
        cluster.set_spreadable_costs(&own_costs).await;

        stable_windows += 1;
        if owners.has_changed().unwrap_or_default() {
            owners.mark_unchanged();
            stable_windows = 0;
        }

        let view = shared.view();
        let routing = RoutingReports::read(&view);
        if std::mem::replace(&mut pending_keys, routing.pending()) != pending_keys {
            measured_windows = 0;
        }
        measured_windows += 1;
        if !view.is_balancer() {
            shared.routing.set_measured(RoutingKeys::new());
            continue;
        }

        // A key's cost does not depend on its owner, so spreading need not wait for a stable ring.
        let costs = cluster.spreadable_costs().await;
        // The ring does not use the keys that are only being measured, so moving them has no effect.
        let no_costs = KeyCosts::new();
        let movable = if routing.is_settled() {
            &costs
        } else {
            &no_costs
        };
        if let Some(pins) = view.spreading_pins(&costs) {
            let spread = pins.spread_keys().count();
            tracing::info!(
                spread,
                "changing the targets whose series are spread over all nodes"
            );
            cluster.pin(&pins).await;
        } else if stable_windows >= STABLE_WINDOWS
            && let Some(pins) = view.improved_pins(movable)
        {
            tracing::info!(
                pinned = pins.len(),
                "cluster load is uneven; moving heavy targets and streams"
            );
            cluster.pin(&pins).await;
        }

        // After the pins, because gossip keeps the order.
        let measured = (measured_windows >= STABLE_WINDOWS).then(|| pending_keys.clone());
        shared.routing.set_measured(measured.unwrap_or_default());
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
