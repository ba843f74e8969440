//! The lifetime of a tenant's resources. Each component removes a tenant's queue once it has been
//! unused for the idle timeout. The tenant's ledger label is released after its last queue, and its
//! usage label only when another tenant needs it.

use std::{collections::HashSet, path::Path, time::Duration};

use tokio::time::{Instant, sleep};

use super::Services;
use crate::{
    batch::{QueueKey, Tenant},
    boxed,
};

/// How often usage is saved and labels are reassigned. A crash loses the refusals of this period.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(10);

/// Sweeps become rarer as queues are added, which keeps their total cost constant.
const SWEEP_INTERVAL_PER_QUEUE: Duration = Duration::from_millis(5);
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(30);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_mins(5);

/// Applies to short idle timeouts.
const SWEEPS_PER_TIMEOUT: u32 = 4;

impl Services {
    /// The time until the next sweep, in which a component visits all queues to find idle and
    /// unopened ones.
    pub(crate) fn sweep_interval(&self) -> Duration {
        (SWEEP_INTERVAL_PER_QUEUE * self.wal().queue_count() as u32)
            .clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX)
            .min(self.tenants().idle_timeout() / SWEEPS_PER_TIMEOUT)
    }

    /// Saves usage and reassigns metric labels, for the lifetime of the process.
    #[boxed]
    pub async fn maintain_tenants(&self, storage: &Path) {
        let mut last_sweep = Instant::now();
        loop {
            sleep(MAINTENANCE_INTERVAL).await;
            let is_sweep = last_sweep.elapsed() >= self.sweep_interval();
            if is_sweep {
                last_sweep = Instant::now();
            }

            let services = self.clone();
            let storage = storage.to_owned();
            let maintain = move || {
                let idle = if is_sweep {
                    services.sweep_tenants()
                } else {
                    HashSet::new()
                };
                let tenants = services.tenants();
                tenants.labels().reassign_on_demand(tenants.idle_timeout());
                services.ledger().reassign_labels(&idle);
                tenants.maintain(&storage);
            };
            // It is cancelled only when the runtime shuts down.
            let _ = wal::spawn_blocking(maintain).await;
        }
    }

    /// Returns the idle tenants of the ledger.
    fn sweep_tenants(&self) -> HashSet<Tenant> {
        self.tenants().detach_removed_queues();

        let timeout = self.tenants().idle_timeout();
        let mut idle = self.ledger().labels().list_silent(timeout);
        if !idle.is_empty() {
            for stats in self.wal().iter_queues() {
                if let Some((_, key)) = QueueKey::parse(&stats.name) {
                    idle.remove(&key.tenant);
                }
            }
        }
        idle
    }
}
