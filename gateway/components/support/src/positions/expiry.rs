//! Removes the positions of targets that have been missing for eight days of running time.
//!
//! Running time is measured with the monotonic clock and summed across restarts. Neither downtime nor
//! a step of the wall clock therefore removes a position.

use std::{collections::HashSet, sync::Arc, time::Duration};

use engine::services::Services;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    PositionStore,
    registry::{self, may_be_configured},
    slots::SlotTable,
};
use crate::files::{self, MissingFiles};

/// Outlasts a volume or a job that is present once a week.
const MISSING_MAX: Duration = Duration::from_secs(8 * 24 * 3600);

const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Lets the configuration load first.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(5);

/// The most positions of missing files that one source keeps.
const MISSING_FILES_MAX: usize = 10_000;

/// The counter that holds the running time in seconds.
const RUNNING_TIME: &str = "running time of positions";

/// The components, apart from file sources, whose positions expire. The others have a fixed number of
/// positions, in a journal, bucket or imported queue that outlives the component.
const EXPIRING_TYPES: [&str; 10] = [
    "loki.source.azure_event_hubs.",
    "loki.source.cloudflare.",
    "loki.source.docker.",
    "loki.source.kafka.",
    "loki.source.kubernetes.",
    "loki.source.kubernetes_events.",
    "loki.source.podlogs.",
    "otelcol.receiver.awscloudwatch.",
    "otelcol.receiver.k8sobjects.",
    "otelcol.receiver.receiver_creator.",
];

/// Periodically removes expired positions, including those of removed components. Never returns.
pub async fn expire_positions(services: Services) {
    let expiry = Arc::new(Mutex::new(PositionExpiry::new(services)));
    sleep(FIRST_CHECK_DELAY).await;
    loop {
        let expiry = expiry.clone();
        match engine::task::run_blocking(move || expiry.lock().check()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!("failed to remove expired read positions: {error}"),
            Err(error) if error.is_cancelled() => {}
            Err(error) => tracing::error!("failed to remove expired read positions: {error}"),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

pub(super) struct PositionExpiry {
    services: Services,
    /// The time up to which the running time has been counted.
    checked_at: Instant,
}

/// The running time, in seconds, of one check.
#[derive(Clone, Copy)]
struct CheckTime {
    previous: u64,
    previous_at: Instant,
    now: u64,
}

impl PositionExpiry {
    pub(super) fn new(services: Services) -> Self {
        Self {
            services,
            checked_at: Instant::now(),
        }
    }

    /// Blocks.
    pub(super) fn check(&mut self) -> Result<(), wal::Error> {
        let elapsed = self.checked_at.elapsed().as_secs();
        let previous_at = self.checked_at;
        self.checked_at += Duration::from_secs(elapsed);

        let services = &self.services;
        let tables = registry::all_tables(services)?;
        if tables.is_empty() || services.shutdown().limits().is_some() {
            return Ok(());
        }
        let running_time = services.wal().open_counter(RUNNING_TIME)?;
        let previous = running_time.get();
        running_time.add(elapsed);
        let time = CheckTime {
            previous,
            previous_at,
            now: running_time.get(),
        };

        let mut files = MissingFiles::new();
        for (id, table) in tables {
            let has_run = table.lock().has_run;
            let is_configured = || may_be_configured(services, &id, has_run);
            if MissingFiles::is_file_store(&id) {
                let store = PositionStore::load(services, &id, files::NUMBER_NAMES)?;
                let missing = files.find(&store, is_configured);
                let mut table = table.lock();
                time.expire(&mut table, |key| missing.contains(&key))?;
                limit_missing(&mut table, MISSING_FILES_MAX);
            } else if is_expiring(&id) {
                let mut table = table.lock();
                // Without a complete list, a configured component may have any target.
                let targets = table.targets.upgrade();
                let targets =
                    targets.or_else(|| (!is_configured()).then(Arc::<HashSet<u64>>::default));
                if let Some(targets) = targets {
                    time.expire(&mut table, |key| !targets.contains(&key))?;
                }
            }
        }
        files::remove_empty_sources(services)?;
        registry::remove_unused(services)
    }
}

fn is_expiring(id: &str) -> bool {
    let local = id.rsplit('/').next().unwrap_or(id);
    EXPIRING_TYPES.iter().any(|kind| local.starts_with(kind))
}

impl CheckTime {
    /// Records which targets are missing, and releases the positions that have expired.
    fn expire(
        self,
        table: &mut SlotTable,
        is_missing: impl Fn(u64) -> bool,
    ) -> Result<(), wal::Error> {
        let keys: Vec<u64> = table.slots.keys().copied().collect();
        for key in keys {
            let slot = &table.slots[&key];
            if slot.usage.is_shared() || slot.is_saved() && !is_missing(key) {
                table.clear_missing(key);
                continue;
            }
            let marked = slot.missing_since();
            let since = marked.unwrap_or_else(|| {
                let used_at = slot.usage.last_used().unwrap_or(self.previous_at);
                self.previous
                    + used_at
                        .saturating_duration_since(self.previous_at)
                        .as_secs()
            });
            // The target may have been present until just before the check that followed.
            let missing_for = self.now.saturating_sub(since + CHECK_INTERVAL.as_secs());
            if !slot.is_saved() || missing_for >= MISSING_MAX.as_secs() {
                table.release(key);
            } else if marked.is_none() {
                table.mark_missing(key, since)?;
            }
        }
        Ok(())
    }
}

/// Releases the positions of all missing targets but the `count` that were present last.
fn limit_missing(table: &mut SlotTable, count: usize) {
    let slots = table.slots.iter();
    let missing = slots.filter_map(|(key, slot)| Some((slot.missing_since()?, *key)));
    let mut missing: Vec<(u64, u64)> = missing.collect();
    missing.sort_unstable();
    for (_, key) in missing.into_iter().rev().skip(count) {
        table.release(key);
    }
}

#[cfg(test)]
mod tests;
