//! Runs chitchat, and restarts it when its socket fails or it panics.

use std::{
    net::SocketAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, Serializable,
    spawn_chitchat,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::RwLock, time::sleep};

use crate::{Options, codec::DIGEST_COUNTERS_BYTES, inbound::InboundFilter};

/// How often a member gossips with three others.
pub const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);

/// Number of mean heartbeat intervals after which chitchat reports a member as dead.
const PHI_THRESHOLD: f64 = 12.0;

/// Number of heartbeat intervals in the failure detector's window.
const PHI_SAMPLES: usize = 1000;

/// Longer heartbeat intervals are outages; sampling them would delay detection of the next one.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// How long chitchat retains a dead process. For the first half of this time the process takes up
/// space in every digest, and each restart of a member adds one.
const DEAD_NODE_GRACE_PERIOD: Duration = Duration::from_secs(120);

/// How long the tombstone of a deleted key is retained.
const TOMBSTONE_GRACE_PERIOD: Duration = Duration::from_secs(3600);

/// Delay before each attempt to restart gossip.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Digest size that triggers a warning: about 800 entries. chitchat panics at 65,400 bytes.
const DIGEST_WARN_BYTES: usize = 40_000;

/// The status of this member's gossip.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Number of times gossip has failed and restarted.
    pub restarts: u64,
    /// The error, while gossip is down.
    pub fault: Option<String>,
    /// Number of messages from other clusters that use the same key.
    pub foreign: u64,
    /// Number of processes listed in each gossip message: the live members and recently dead ones.
    pub digest_entries: usize,
}

/// Owns the current chitchat instance.
pub(crate) struct GossipSupervisor {
    options: Options,
    transport: InboundFilter,
    /// Write-locked during a restart, so that no update goes to the instance being replaced.
    handle: RwLock<ChitchatHandle>,
    status: Mutex<GossipStatus>,
}

#[derive(Default)]
struct GossipStatus {
    health: Health,
    is_digest_large: bool,
}

impl GossipSupervisor {
    /// Starts gossiping, with `values` as this member's initial state.
    pub(crate) async fn start(
        options: Options,
        transport: InboundFilter,
        values: Vec<(String, String)>,
    ) -> anyhow::Result<Self> {
        let handle = spawn_chitchat(
            chitchat_config(&options, clock_generation()),
            values,
            &transport,
        )
        .await?;
        Ok(Self {
            options,
            transport,
            handle: RwLock::new(handle),
            status: Mutex::default(),
        })
    }

    pub(crate) async fn with<T>(&self, action: impl FnMut(&mut Chitchat) -> T) -> T {
        self.handle.read().await.with_chitchat(action).await
    }

    pub(crate) fn transport(&self) -> &InboundFilter {
        &self.transport
    }

    /// Starts a handshake with `address`. Does nothing while gossip is down.
    pub(crate) fn gossip_with(&self, address: SocketAddr) {
        if let Ok(handle) = self.handle.try_read() {
            let _ = handle.gossip(address);
        }
    }

    pub(crate) fn health(&self) -> Health {
        let mut health = self.status().health.clone();
        health.foreign = self.transport.foreign();
        health
    }

    /// Stops gossiping and waits until the socket is closed.
    pub(crate) async fn stop(&self) {
        // An error means that it has already stopped.
        let _ = self.handle.read().await.initiate_shutdown();
        self.terminated().await;
    }

    /// Waits until the current instance ends, and returns the reason.
    pub(crate) async fn terminated(&self) -> String {
        let termination = self.handle.read().await.termination_watcher();
        match termination.await {
            Ok(()) => "gossip was shut down".to_owned(),
            Err(error) => format!("{error:#}"),
        }
    }

    /// Reports a failure, and retries until gossip is running again.
    pub(crate) async fn recover(&self, reason: String) {
        tracing::error!("cluster gossip failed and is restarting: {reason}");
        self.status().health.fault = Some(reason);
        loop {
            sleep(RESTART_DELAY).await;
            match self.restart().await {
                Ok(()) => break,
                Err(error) => self.status().health.fault = Some(format!("{error:#}")),
            }
        }
        let mut status = self.status();
        status.health.restarts += 1;
        status.health.fault = None;
    }

    /// Replaces an instance that has ended. The new one has the highest generation of this name,
    /// the same values, and the state of the members that were alive.
    pub(crate) async fn restart(&self) -> anyhow::Result<()> {
        let mut handle = self.handle.write().await;
        let previous = handle.chitchat();
        let mut previous = previous.lock().await;
        let generation = clock_generation().max(highest_generation(&previous).saturating_add(1));
        let values = previous
            .self_node_state()
            .key_values()
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let config = chitchat_config(&self.options, generation);
        *handle = spawn_chitchat(config, values, &self.transport).await?;
        let mut current = handle.chitchat().lock_owned().await;
        copy_live_peers(&previous, &mut current);
        Ok(())
    }

    /// Updates the digest size in [`Health`], and warns when it approaches chitchat's limit.
    pub(crate) fn measure_digest(&self, chitchat: &Chitchat) {
        let size = |(entries, bytes): (usize, usize), id: &ChitchatId| {
            (
                entries + 1,
                bytes + id.serialized_len() + DIGEST_COUNTERS_BYTES,
            )
        };
        let known = chitchat.node_states().keys().fold((0, 0), size);
        let expired = chitchat.scheduled_for_deletion_nodes().fold((0, 0), size);
        let entries = known.0.saturating_sub(expired.0);
        let bytes = known.1.saturating_sub(expired.1);
        let mut status = self.status();
        status.health.digest_entries = entries;
        let is_large = bytes > DIGEST_WARN_BYTES;
        if is_large && !status.is_digest_large {
            tracing::warn!(
                entries,
                bytes,
                "the gossip member list is approaching its limit of 65,000 bytes; use fewer nodes \
                 or shorter node names, or restart nodes more slowly"
            );
        }
        status.is_digest_large = is_large;
    }

    fn status(&self) -> MutexGuard<'_, GossipStatus> {
        self.status.lock()
    }
}

/// The highest known generation of this member's name, including its own.
pub(crate) fn highest_generation(chitchat: &Chitchat) -> u64 {
    let name = &chitchat.self_chitchat_id().node_id;
    let ids = chitchat.node_states().keys();
    let generations = ids.filter(|id| id.node_id == *name);
    generations.map(|id| id.generation_id).max().unwrap_or(0)
}

/// Keeps peers in the view across a restart, and gives the new instance addresses to contact.
fn copy_live_peers(from: &Chitchat, to: &mut Chitchat) {
    let peers = from
        .live_nodes()
        .filter(|id| *id != from.self_chitchat_id());
    for state in peers.filter_map(|id| from.node_state(id)) {
        let id = state.chitchat_id();
        let known = to.node_state(id).map_or(0, |known| known.max_version());
        if known == 0 && state.max_version() > 0 {
            let values = state.key_values_including_deleted();
            let values = values.map(|(key, value)| (key.to_owned(), value.clone()));
            to.reset_node_state_if_update(id, values, state.max_version(), state.last_gc_version());
        }
    }
}

fn chitchat_config(options: &Options, generation: u64) -> ChitchatConfig {
    let advertise = options.advertise.unwrap_or(options.listen);
    ChitchatConfig {
        chitchat_id: ChitchatId::new(options.name.clone(), generation, advertise),
        cluster_id: options.cluster.clone(),
        gossip_interval: GOSSIP_INTERVAL,
        listen_addr: options.listen,
        seed_nodes: options.join.iter().map(ToString::to_string).collect(),
        failure_detector_config: FailureDetectorConfig::new(
            PHI_THRESHOLD,
            PHI_SAMPLES,
            HEARTBEAT_INTERVAL_MAX,
            GOSSIP_INTERVAL,
            DEAD_NODE_GRACE_PERIOD,
        ),
        marked_for_deletion_grace_period: TOMBSTONE_GRACE_PERIOD,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// Nanoseconds since the Unix epoch, so that each start has a higher generation than the last.
fn clock_generation() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
}
