//! Fetches all objects of a module from a device.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_snmp::{EngineCache, Oid, VarBind};
use decoders::snmp::ValueType;
use tokio::time::{Instant, sleep};
use tracing::{instrument::WithSubscriber, subscriber::NoSubscriber};

use super::{
    auth::AuthConfig,
    client::{DeviceAddress, DeviceClient, DeviceError, PacketCounts},
    config::{RowFilter, SnmpModule, WalkParams},
    samples::Objects,
    value::value_text,
};

/// How long to wait for a device's first response. Just under the default scrape timeout of 10
/// seconds, so that the scraper still receives the cause.
const SILENCE_MAX: Duration = Duration::from_secs(9);

/// The result of scraping one module.
pub(super) struct ScrapedModule {
    pub(super) objects: Objects,
    /// Number of objects returned, including duplicates.
    pub(super) given: u64,
    pub(super) sent: u64,
    pub(super) sent_again: u64,
    pub(super) duration: Duration,
}

impl SnmpModule {
    pub(super) async fn scrape(
        &self,
        address: &DeviceAddress,
        auth: &AuthConfig,
        context: Option<&str>,
        requests: &WalkParams,
        engines: Arc<EngineCache>,
    ) -> Result<ScrapedModule, DeviceError> {
        let started_at = Instant::now();
        let device = DeviceClient::connect(address, auth, context, requests, engines).await?;
        let silence_max = SILENCE_MAX.max(requests.timeout);
        // Suppress the client's own error logs; failures are reported below.
        let fetch = self.fetch(&device).with_subscriber(NoSubscriber::new());
        let objects = tokio::select! {
            objects = fetch => objects?,
            () = wait_for_silence(&device.sent, silence_max) => {
                return Err(DeviceError::Silent(silence_max));
            }
        };
        Ok(ScrapedModule {
            given: objects.len() as u64,
            sent: device.sent.all.load(Ordering::Relaxed),
            sent_again: device.sent.retransmissions.load(Ordering::Relaxed),
            duration: started_at.elapsed(),
            objects: objects
                .into_iter()
                .map(|object| (object.oid, object.value))
                .collect(),
        })
    }

    async fn fetch(&self, device: &DeviceClient) -> Result<Vec<VarBind>, DeviceError> {
        let rows = self.rows(device).await;
        let is_filtered = |oid: &Oid| rows.keys().any(|column| oid.starts_with(column));
        let mut get: Vec<Oid> = self
            .get
            .iter()
            .filter(|oid| !is_filtered(oid))
            .cloned()
            .collect();
        for (column, rows) in &rows {
            get.extend(rows.iter().map(|row| join_oid(column, row)));
        }
        let mut objects = device.get(&get).await?;
        for root in self.walk.iter().filter(|root| !rows.contains_key(*root)) {
            objects.extend(device.walk(root).await?);
        }
        Ok(objects)
    }

    /// Returns the selected rows of each filtered column.
    async fn rows(&self, device: &DeviceClient) -> BTreeMap<&Oid, BTreeSet<Vec<u32>>> {
        let mut rows: BTreeMap<&Oid, BTreeSet<Vec<u32>>> = BTreeMap::new();
        for filter in &self.filters {
            // If the filter column cannot be read, its targets are walked in full.
            let Ok(column) = device.walk(&filter.column).await else {
                continue;
            };
            let selected = filter.rows(&column);
            for target in &filter.targets {
                // A row must pass every filter on its column.
                rows.entry(target)
                    .and_modify(|rows| rows.retain(|row| selected.contains(row)))
                    .or_insert_with(|| selected.clone());
            }
        }
        rows
    }
}

impl RowFilter {
    fn rows(&self, column: &[VarBind]) -> BTreeSet<Vec<u32>> {
        let selected = column.iter().filter(|object| {
            let text = value_text(&object.value, ValueType::DisplayString, "");
            self.values.iter().any(|pattern| pattern.is_match(&text))
        });
        let rows = selected.filter_map(|object| object.oid.strip_prefix(&self.column));
        rows.map(|row| row.arcs().to_vec()).collect()
    }
}

fn join_oid(column: &Oid, row: &[u32]) -> Oid {
    Oid::new(column.arcs().iter().chain(row).copied())
}

/// Completes if no response has arrived within `limit`.
async fn wait_for_silence(sent: &PacketCounts, limit: Duration) {
    sleep(limit).await;
    if sent.responses.load(Ordering::Relaxed) > 0 {
        pending::<()>().await;
    }
}
