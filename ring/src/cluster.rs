//! This member's handle on the cluster: join, publish state, watch the other members, leave.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use chitchat::{Chitchat, NodeState};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use crate::{
    Features, Health, KeyChecksum, KeyCosts, Load, Pins, ShardWorkload, State, Transport, View,
    feature::format_features,
    inbound::InboundFilter,
    liveness::LivenessTracker,
    member::{
        self, CERTIFICATE, CLAIM, CONDITION, CONFIGURATION, DEMAND, FEATURES, HANDOVER, LOAD, PEER,
        PINS, ROUTING, SPREADABLE, STATE, TARGETS, VERSION, WORK, ZONE, format_hex,
    },
    spread,
    supervisor::{GossipSupervisor, highest_generation},
    view::MissingMembers,
};

/// Maximum length of a member's name: twice the DNS limit.
pub const NAME_BYTES_MAX: usize = 512;

/// How long a leaving member keeps gossiping, so that all peers learn of it before it goes silent.
pub const LEAVE_NOTICE: Duration = Duration::from_secs(2);

/// How long a joining member checks for a live member with the same name.
const NAME_CHECK: Duration = Duration::from_secs(3);
const NAME_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often the view is rebuilt.
const VIEW_INTERVAL: Duration = Duration::from_millis(250);

/// Cluster-wide rate of load updates. Members of a larger cluster publish their load less often.
const LOADS_PER_SECOND: usize = 20;

/// Settings for joining a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The cluster's name. Members of other clusters are ignored.
    pub cluster: String,
    /// This member's name, which must be unique and stable across restarts.
    pub name: String,
    /// The address to listen on for gossip.
    pub listen: SocketAddr,
    /// The gossip address that peers use, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    /// Seed addresses.
    pub join: Vec<SocketAddr>,
    /// The address on which this member accepts data from peers.
    pub peer: Option<SocketAddr>,
    /// The SHA-256 fingerprint of the certificate that it presents to peers.
    pub certificate: Option<[u8; 32]>,
    /// The Corten version.
    pub version: String,
    /// The features that this member announces.
    pub features: Features,
}

/// The reason a member cannot join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The gossip address cannot be bound.
    Listen(String),
    /// The name has this many bytes, which exceeds [`NAME_BYTES_MAX`].
    LongName(usize),
    /// A live member has the same name.
    DuplicateName {
        /// The name.
        name: String,
        /// The other member's address.
        other: SocketAddr,
    },
}

/// A member that has joined. Dropping it looks like a crash to peers; use [`Cluster::leave`] for a
/// graceful exit.
pub struct Cluster {
    gossip: Arc<GossipSupervisor>,
    views: watch::Receiver<Arc<View>>,
    load_published_at: Mutex<Option<Instant>>,
    task: JoinHandle<()>,
}

struct ViewBuilder {
    liveness: LivenessTracker,
    missing: MissingMembers,
}

impl Cluster {
    /// Joins the cluster in the state [`State::Joining`]. Takes three seconds to check that the
    /// name is not in use.
    ///
    /// # Errors
    /// If the name is too long or in use, or the address cannot be bound.
    pub async fn join(
        options: Options,
        transport: &(impl Transport + Clone),
    ) -> Result<Self, Error> {
        Self::join_in_zone(options, None, transport).await
    }

    /// Like [`Cluster::join`], for a member that may have an availability zone.
    ///
    /// # Errors
    /// If the name is too long or in use, or the address cannot be bound.
    pub async fn join_in_zone(
        options: Options,
        zone: Option<String>,
        transport: &(impl Transport + Clone),
    ) -> Result<Self, Error> {
        if options.name.len() > NAME_BYTES_MAX {
            return Err(Error::LongName(options.name.len()));
        }

        let listen_error = |error: anyhow::Error| Error::Listen(format!("{error:#}"));
        let own_address = options.advertise.unwrap_or(options.listen);
        let transport = InboundFilter::new(transport.clone(), &options.cluster, own_address);
        let gossip =
            GossipSupervisor::start(options.clone(), transport, initial_values(&options, zone))
                .await;
        let gossip = Arc::new(gossip.map_err(listen_error)?);
        for seed in &options.join {
            gossip.gossip_with(*seed);
        }

        if let Some(other) = find_duplicate(&gossip).await {
            gossip.stop().await;
            let name = options.name;
            return Err(Error::DuplicateName { name, other });
        }
        gossip.transport().stop_recording_senders();

        let mut builder = ViewBuilder {
            liveness: LivenessTracker::new(),
            missing: MissingMembers::new(),
        };
        // The highest generation of a name wins, and the clock may have been ahead at an earlier start.
        let is_outranked = |chitchat: &mut Chitchat| {
            highest_generation(chitchat) > chitchat.self_chitchat_id().generation_id
        };
        if gossip.with(is_outranked).await {
            // Record the live peers first, so that they stay in the view across the restart.
            builder.build(&gossip).await;
            gossip.stop().await;
            gossip.restart().await.map_err(listen_error)?;
        }

        let (sender, views) = watch::channel(Arc::new(builder.build(&gossip).await));
        Ok(Self {
            task: tokio::spawn(publish_views(gossip.clone(), builder, sender)),
            gossip,
            views,
            load_published_at: Mutex::default(),
        })
    }

    /// Subscribes to this member's view of the cluster.
    pub fn views(&self) -> watch::Receiver<Arc<View>> {
        self.views.clone()
    }

    /// Returns the status of this member's gossip.
    pub fn health(&self) -> Health {
        self.gossip.health()
    }

    /// Publishes this member's lifecycle state.
    pub async fn set_state(&self, state: State) {
        self.set(STATE, &state.to_string()).await;
    }

    /// Publishes this member's lifecycle state together with its ability to serve. The format of the
    /// condition is the caller's.
    pub async fn set_condition(&self, state: State, condition: &str) {
        let publish = |chitchat: &mut Chitchat| {
            chitchat.self_node_state().set(CONDITION, condition);
            chitchat.self_node_state().set(STATE, state);
        };
        self.gossip.with(publish).await;
    }

    /// Publishes the hash of this member's configuration.
    pub async fn set_configuration(&self, hash: &str) {
        self.set(CONFIGURATION, hash).await;
    }

    /// Publishes this member's load. In a large cluster, frequent updates are skipped.
    pub async fn set_load(&self, load: Load) {
        let members = self.views.borrow().members().count();
        let interval = Duration::from_secs((members / LOADS_PER_SECOND) as u64);
        {
            let mut published_at = self.load_published_at.lock();
            if published_at.is_some_and(|at| at.elapsed() < interval) {
                return;
            }
            *published_at = Some(Instant::now());
        }
        self.set(LOAD, &load.to_string()).await;
    }

    /// Publishes the throughput of this member's shard.
    pub async fn set_work(&self, work: &ShardWorkload) {
        self.set(WORK, &work.to_string()).await;
    }

    /// Publishes the costs of the spreadable keys that this member has received.
    pub async fn set_spreadable_costs(&self, costs: &KeyCosts) {
        self.set(SPREADABLE, &spread::format_costs(costs)).await;
    }

    /// The costs of spreadable keys, summed over the live members. They are not part of the
    /// [`View`], because only one member needs them.
    pub async fn spreadable_costs(&self) -> KeyCosts {
        let read = |chitchat: &mut Chitchat| {
            let mut sum = KeyCosts::new();
            let states = chitchat
                .live_nodes()
                .filter_map(|id| chitchat.node_state(id));
            for report in states.filter_map(|state| state.get(SPREADABLE)) {
                spread::add_costs(&mut sum, report);
            }
            sum
        };
        self.gossip.with(read).await
    }

    /// Publishes this member's part in the agreement on routing keys. The format is the caller's.
    pub async fn set_routing(&self, report: &str) {
        self.set(ROUTING, report).await;
    }

    /// Publishes this member's progress in handing over keys. The format is the caller's.
    pub async fn set_handover(&self, report: &str) {
        self.set(HANDOVER, report).await;
    }

    /// Publishes this member's use of cluster-wide limits. The format is the caller's.
    pub async fn set_demand(&self, report: &str) {
        self.set(DEMAND, report).await;
    }

    /// The demand of each other live member. It is not part of the [`View`], because it changes
    /// every second.
    pub async fn peer_demands(&self) -> Vec<String> {
        let read = |chitchat: &mut Chitchat| {
            let me = &chitchat.self_chitchat_id().node_id;
            let peers = chitchat.live_nodes().filter(|id| id.node_id != *me);
            let states = peers.filter_map(|id| chitchat.node_state(id));
            let staying = states.filter(|state| member::read_state(state) != State::Leaving);
            staying
                .map(|state| state.get(DEMAND).unwrap_or_default().to_owned())
                .collect()
        };
        self.gossip.with(read).await
    }

    /// Publishes pins, unless this member has already published newer ones.
    pub async fn pin(&self, pins: &Pins) {
        let publish = |chitchat: &mut Chitchat| publish_pins(chitchat.self_node_state(), pins);
        self.gossip.with(publish).await;
    }

    /// Publishes a digest of this member's scrape targets.
    pub async fn set_targets(&self, digest: u64) {
        self.set(TARGETS, &digest.to_string()).await;
    }

    /// Publishes which keys of `subject` this member handles. `None` withdraws the claim.
    pub async fn set_claim(&self, subject: &str, claim: Option<KeyChecksum>) {
        let key = format!("{CLAIM}{subject}");
        let update = |chitchat: &mut Chitchat| {
            let state = chitchat.self_node_state();
            match claim {
                Some(claim) => state.set(&key, claim),
                None if state.contains_key(&key) => state.delete(&key),
                None => {}
            }
        };
        self.gossip.with(update).await;
    }

    async fn set(&self, key: &str, value: &str) {
        let set = |chitchat: &mut Chitchat| chitchat.self_node_state().set(key, value);
        self.gossip.with(set).await;
    }

    /// Starts a gossip handshake with `address`, which joins the two members' clusters.
    pub fn greet(&self, address: SocketAddr) {
        self.gossip.gossip_with(address);
    }

    /// Announces that this member is leaving, and stops gossiping after [`LEAVE_NOTICE`]. The last
    /// view remains available.
    pub async fn leave(&self) {
        self.set_state(State::Leaving).await;
        sleep(LEAVE_NOTICE).await;
        self.stop().await;
    }

    /// Stops gossiping. Unless this member is [`State::Leaving`], it looks like a crash to peers.
    pub async fn stop(&self) {
        self.task.abort();
        self.gossip.stop().await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // chitchat stops when the task releases the last reference to its handle.
        self.task.abort();
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Cluster({})", self.views.borrow().me())
    }
}

impl ViewBuilder {
    async fn build(&mut self, gossip: &GossipSupervisor) -> View {
        let build = |chitchat: &mut Chitchat| {
            gossip.measure_digest(chitchat);
            let processes = self
                .liveness
                .update(chitchat, gossip.transport().responses());
            let view = View::new(chitchat.self_chitchat_id(), processes, &mut self.missing);
            if view.publishes_pins() {
                publish_pins(chitchat.self_node_state(), view.pins());
            }
            view
        };
        gossip.with(build).await
    }
}

/// Publishes each change of the view. While gossip is down, the last view stays in effect.
async fn publish_views(
    gossip: Arc<GossipSupervisor>,
    mut builder: ViewBuilder,
    views: watch::Sender<Arc<View>>,
) {
    let mut ticks = interval(VIEW_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let failure = tokio::select! {
            reason = gossip.terminated() => Some(reason),
            _ = ticks.tick() => None,
        };
        if let Some(reason) = failure {
            gossip.recover(reason).await;
        }
        let view = builder.build(&gossip).await;
        views.send_if_modified(|current| {
            let has_changed = **current != view;
            if has_changed {
                *current = Arc::new(view);
            }
            has_changed
        });
    }
}

fn publish_pins(state: &mut NodeState, pins: &Pins) {
    if *pins > member::read_pins(state) {
        state.set(PINS, pins);
    }
}

/// Returns the address of a live member that has this member's name.
///
/// Peers relay the last heartbeats of a process that has just crashed, so it can appear alive. It
/// counts as a duplicate only if it also sends a message itself.
async fn find_duplicate(gossip: &GossipSupervisor) -> Option<SocketAddr> {
    let suspects = |chitchat: &mut Chitchat| -> Vec<SocketAddr> {
        let me = chitchat.self_chitchat_id();
        let same_name = chitchat.live_nodes().filter(|id| id.node_id == me.node_id);
        same_name
            .filter(|id| chitchat.node_state(id).map(member::read_state) != Some(State::Leaving))
            .map(|id| id.gossip_advertise_addr)
            .filter(|address| *address != me.gossip_advertise_addr)
            .collect()
    };
    let started = Instant::now();
    while started.elapsed() < NAME_CHECK {
        sleep(NAME_CHECK_INTERVAL).await;
        for address in gossip.with(suspects).await {
            if gossip.transport().has_received_from(address) {
                return Some(address);
            }
            gossip.gossip_with(address);
        }
    }
    None
}

/// The values that a member publishes first, in this order.
fn initial_values(options: &Options, zone: Option<String>) -> Vec<(String, String)> {
    let values = [
        (ZONE, zone),
        (FEATURES, Some(format_features(&options.features))),
        (ROUTING, Some(String::new())),
        (STATE, Some(State::Joining.to_string())),
        (VERSION, Some(options.version.clone())),
        (PEER, options.peer.map(|peer| peer.to_string())),
        (CERTIFICATE, options.certificate.as_ref().map(format_hex)),
    ];
    let present = |(key, value): (&str, Option<String>)| Some((key.to_owned(), value?));
    values.into_iter().filter_map(present).collect()
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listen(reason) => formatter.write_str(reason),
            Self::LongName(bytes) => write!(
                formatter,
                "the node name is {bytes} bytes long; the maximum is {NAME_BYTES_MAX}"
            ),
            Self::DuplicateName { name, other } => write!(
                formatter,
                "the cluster already has a member named {name:?} at {other}; give each node a \
                 unique name, or wait until that member has stopped"
            ),
        }
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_features_and_routing_are_published_before_the_state_and_version() {
        let options = Options {
            cluster: "test".to_owned(),
            name: "a".to_owned(),
            listen: ([127, 0, 0, 1], 1).into(),
            advertise: None,
            join: Vec::new(),
            peer: None,
            certificate: None,
            version: "1.2.3".to_owned(),
            features: Features::new(),
        };
        let values = initial_values(&options, Some("east".to_owned()));
        let keys: Vec<_> = values.into_iter().map(|(key, _)| key).collect();
        assert_eq!(
            keys,
            [
                "availability_zone",
                "features",
                "routing",
                "state",
                "version"
            ]
        );
    }
}
