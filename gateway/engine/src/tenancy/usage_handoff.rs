//! Moves the usage of a decommissioned node to another member, so that the cluster's sums keep it.
//!
//! The member keeps it apart from its own usage. Adding it to the metrics would make `increase()`
//! count it a second time.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    TenantRegistry, TenantUsage,
    registry::{OTHER, TENANTS_KEPT},
    state_file,
};
use crate::{
    batch::Refusal,
    boxed,
    cluster::{ClusterNode, HandlerGuard, Json, PeerError, PeerService, RequestMemory},
    telemetry::build_info,
};

const INHERITED_FILE: &str = "tenant-usage-inherited.json";

/// The size at which a request is complete, so that it stays below 4 MiB.
const TRANSFER_BYTES: usize = 3 << 20;

/// The number of transfers whose retries are recognised.
const TRANSFER_IDS_KEPT: usize = 1000;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(10);

/// The usage that other nodes have handed to this one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InheritedUsage {
    pub(super) tenants: BTreeMap<String, TenantUsage>,
    transfer_ids: VecDeque<u64>,
    #[serde(skip)]
    storage: Option<PathBuf>,
    /// A transfer of this node that a member may have stored. It is only ever repeated unchanged.
    #[serde(skip)]
    unconfirmed: Option<(String, UsageTransfer)>,
}

/// A request to a peer. It is part of the protocol between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct UsageTransfer {
    id: u64,
    tenants: BTreeMap<String, TenantUsage>,
}

impl InheritedUsage {
    fn save(&self) -> io::Result<()> {
        let storage = self.storage.as_ref().ok_or(io::ErrorKind::NotFound)?;
        state_file::replace(&storage.join(INHERITED_FILE), |file| {
            serde_json::to_writer(file, self)
        })
    }
}

impl TenantRegistry {
    /// Moves all usage to other members, after the components have stopped. A failure is logged,
    /// and leaves the rest of the usage on this node.
    #[boxed]
    pub async fn hand_off_usage(&self, cluster: &ClusterNode) {
        let result = timeout(HANDOFF_TIMEOUT, self.send_usage(cluster)).await;
        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(
                "failed to hand off tenant usage; it stays in the storage directory: {error}"
            );
        }
    }

    async fn send_usage(&self, cluster: &ClusterNode) -> io::Result<()> {
        let mut members = cluster.active_peers();
        // The last member is tried first. One that runs 0.3.0 would drop the totals of sent data.
        let peers = cluster.status().unwrap_or_default().peers;
        members.sort_by_key(|member| {
            let mut peers = peers.iter();
            peers.any(|peer| peer.name == *member && peer.version == build_info::VERSION)
        });
        // Tenants are sent in order, because `peak_series` stays on this node too.
        let mut last_sent = None;
        loop {
            let unconfirmed = self.0.inherited.lock().unconfirmed.clone();
            let (member, transfer) = match unconfirmed {
                Some(unconfirmed) => unconfirmed,
                None => match self.prepare_transfer(last_sent.as_ref()) {
                    Some(transfer) => (
                        members
                            .last()
                            .ok_or_else(|| io::Error::other("no member accepts it"))?
                            .clone(),
                        transfer,
                    ),
                    None => return Ok(()),
                },
            };
            let request = Json(transfer.clone());

            self.0.inherited.lock().unconfirmed = Some((member.clone(), transfer.clone()));
            match cluster.call::<UsageInbox>(&member, "", request).await {
                Ok(()) => {
                    last_sent = transfer.tenants.keys().next_back().cloned();
                    self.clear_transferred(transfer).await?;
                }
                Err(PeerError::Refused(_)) => members.retain(|other| *other != member),
                Err(_) if !cluster.active_peers().contains(&member) => {
                    members.retain(|other| *other != member)
                }
                Err(_) => {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            }
            self.0.inherited.lock().unconfirmed = None;
        }
    }

    fn prepare_transfer(&self, after: Option<&String>) -> Option<UsageTransfer> {
        let mut bytes = 0;
        let tenants: BTreeMap<_, _> = self
            .usage()
            .into_iter()
            .filter(|(name, _)| Some(name) > after)
            .map(|(name, usage)| (name, usage.into_totals()))
            .filter(|(_, usage)| *usage != TenantUsage::default())
            .take_while(|(_, usage)| {
                let has_room = bytes < TRANSFER_BYTES;
                bytes += usage.encoded_bytes();
                has_room
            })
            .collect();
        (!tenants.is_empty()).then(|| UsageTransfer {
            id: rand::random(),
            tenants,
        })
    }

    /// Clears usage on disk too, because the node may start again with the same storage.
    async fn clear_transferred(&self, transfer: UsageTransfer) -> io::Result<()> {
        for name in transfer.tenants.keys() {
            self.0.inherited.lock().tenants.remove(name);
        }
        let registry = self.clone();
        let clear = move || {
            let mut states = registry.states();
            states.retain(|(tenant, _)| transfer.tenants.contains_key(tenant.as_str()));
            registry.remove_counters(&states, |_| true);
            for (_, state) in states {
                let usage = &mut state.lock().usage;
                *usage = TenantUsage {
                    peak_series: usage.peak_series,
                    ..TenantUsage::default()
                };
            }
        };
        spawn_blocking(clear).await?;
        self.0.is_dirty.store(true, Ordering::Relaxed);

        let inherited = self.0.inherited.lock().clone();
        if let Some(storage) = &inherited.storage {
            self.save_usage(storage).await;
        }
        spawn_blocking(move || inherited.save()).await?
    }

    pub(super) fn restore_inherited_usage(&self, storage: &Path) {
        *self.0.inherited.lock() = InheritedUsage {
            storage: Some(storage.to_owned()),
            ..state_file::load(&storage.join(INHERITED_FILE))
        };
    }

    pub(super) fn open_usage_inbox(&self, cluster: &ClusterNode) -> HandlerGuard {
        cluster.serve("", Arc::new(UsageInbox(self.clone())))
    }

    /// Stores a transfer durably, unless it is a retry.
    fn inherit_usage(&self, transfer: UsageTransfer) -> io::Result<()> {
        let mut inherited = self.0.inherited.lock();
        if inherited.transfer_ids.contains(&transfer.id) {
            return Ok(());
        }
        if self.0.is_sealed.load(Ordering::Relaxed) {
            return Err(io::Error::other("this node is shutting down"));
        }

        let mut merged = inherited.clone();
        merged.transfer_ids.push_front(transfer.id);
        merged.transfer_ids.truncate(TRANSFER_IDS_KEPT);
        for (name, usage) in transfer.tenants {
            let fits = merged.tenants.len() < TENANTS_KEPT || merged.tenants.contains_key(&name);
            let name = if fits { name } else { OTHER.to_owned() };
            merged.tenants.entry(name).or_default().merge(&usage);
        }

        merged.save()?;
        *inherited = merged;
        Ok(())
    }
}

struct UsageInbox(TenantRegistry);

impl PeerService for UsageInbox {
    const NAME: &'static str = "?usage";
    type Request = Json<UsageTransfer>;
    type Response = ();

    async fn respond(&self, transfer: Self::Request, _: RequestMemory) -> Result<(), Refusal> {
        let registry = self.0.clone();
        spawn_blocking(move || registry.inherit_usage(transfer.0))
            .await
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| Refusal::unavailable("handoff", error.to_string()))
    }
}
