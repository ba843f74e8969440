//! Records this node's scrape targets, and lets members query each other's.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Display,
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message;
use ring::{KeyChecksum, Ring, RingKey};
use tokio::{sync::watch, time::Instant};
use xxhash_rust::xxh64::xxh64;

use crate::cluster::{
    PeerLink, PeerRequest, PeerService, RequestMemory, ServiceRequest, ServiceResult, service,
};

/// How long a target that service discovery has removed is reported as present. A member whose
/// discovery lags would otherwise revive its stale series.
pub(super) const REMOVAL_RETENTION: Duration = Duration::from_secs(300);

/// Targets that disappear this soon after a reload are attributed to it, not to service discovery.
pub(super) const RELOAD_WINDOW: Duration = Duration::from_secs(10);

/// How long after its last query a member may still be standing in.
const STAND_IN_RETENTION: Duration = Duration::from_secs(30);

/// Keeps responses within their size limit.
const QUERY_KEYS_MAX: usize = 8192;

/// The keys of scrape targets by component ID.
pub type TargetKeys = BTreeMap<String, HashSet<RingKey>>;

/// The response has all components of the member, each with the indices of the keys
/// that it has.
#[derive(Clone, PartialEq, Message)]
pub(in crate::cluster) struct TargetQuery {
    #[prost(fixed64, repeated, tag = "1")]
    keys: Vec<u64>,
    /// The keys for which the sender stands in, or is about to.
    #[prost(fixed64, repeated, tag = "2")]
    claimed: Vec<u64>,
}

/// The targets of this node's clustered scrape components.
#[derive(Debug, Default)]
pub(in crate::cluster) struct LocalTargets {
    components: Mutex<BTreeMap<String, ComponentTargets>>,
    last_reload: Mutex<Option<Instant>>,
    /// When another member last claimed each key as a stand-in.
    claimed_elsewhere: Mutex<HashMap<RingKey, Instant>>,
    stand_in_keys: watch::Sender<TargetKeys>,
}

#[derive(Debug, Default)]
struct ComponentTargets {
    /// The keys of the sharded targets.
    keys: HashSet<RingKey>,
    /// The checksum of `keys`.
    checksum: KeyChecksum,
    /// One key for each target, including the host-local ones, as claims count them.
    claimable: Vec<RingKey>,
    /// When service discovery removed each key.
    removed: HashMap<RingKey, Instant>,
}

impl LocalTargets {
    pub(in crate::cluster) fn record(
        &self,
        component: &str,
        sharded: Vec<RingKey>,
        host_local: &[RingKey],
    ) {
        let now = Instant::now();
        let last_reload = *self.last_reload.lock();
        let keys: HashSet<_> = sharded.iter().copied().collect();

        let mut components = self.components.lock();
        let targets = components.entry(component.to_owned()).or_default();
        targets
            .removed
            .retain(|key, time| now - *time < REMOVAL_RETENTION && !keys.contains(key));
        if last_reload.is_none_or(|time| now - time >= RELOAD_WINDOW) {
            let removed = targets.keys.difference(&keys);
            targets.removed.extend(removed.map(|key| (*key, now)));
        }
        targets.checksum = KeyChecksum::from_keys(keys.iter().copied());
        targets.keys = keys;
        targets.claimable = sharded;
        targets.claimable.extend(host_local);
    }

    pub(in crate::cluster) fn remove(&self, component: &str) {
        self.components.lock().remove(component);
    }

    pub(in crate::cluster) fn record_reload(&self) {
        *self.last_reload.lock() = Some(Instant::now());
    }

    /// Subscribes to the targets for which this node stands in.
    pub(in crate::cluster) fn stand_in_keys(&self) -> watch::Receiver<TargetKeys> {
        self.stand_in_keys.subscribe()
    }

    /// Whether another member may be standing in for a key.
    pub(in crate::cluster) fn has_stand_in(&self, key: RingKey) -> bool {
        let claimed = self.claimed_elsewhere.lock();
        claimed
            .get(&key)
            .is_some_and(|time| time.elapsed() < STAND_IN_RETENTION)
    }

    pub(super) fn set_stand_in_keys(&self, keys: TargetKeys) {
        if *self.stand_in_keys.borrow() != keys {
            tracing::info!(
                targets = keys.values().map(HashSet::len).sum::<usize>(),
                "scraping the targets that their owners lack"
            );
            self.stand_in_keys.send_replace(keys);
        }
    }

    pub(super) fn keys(&self) -> TargetKeys {
        let components = self.components.lock();
        components
            .iter()
            .map(|(id, targets)| (id.clone(), targets.keys.clone()))
            .collect()
    }

    /// A hash that is equal on members with the same components and targets.
    pub(super) fn digest(&self) -> u64 {
        let components = self.components.lock();
        components.iter().fold(0, |hash, (id, targets)| {
            xxh64(id.as_bytes(), hash ^ targets.checksum.sum)
        })
    }

    /// The claims, by component ID, that a member publishes if it has the same targets.
    pub(super) fn expected_claims(
        &self,
        ring: &Ring,
        member: &str,
    ) -> BTreeMap<String, KeyChecksum> {
        let components = self.components.lock();
        let claims = components.iter().map(|(id, targets)| {
            let keys = targets.claimable.iter().copied();
            let owned = keys.filter(|key| ring.owner(*key) == Some(member));
            (id.clone(), KeyChecksum::from_keys(owned))
        });
        claims.collect()
    }
}

impl PeerService for LocalTargets {
    const NAME: &'static str = "check scrape targets";
    type Request = TargetQuery;
    type Response = BTreeMap<String, Vec<usize>>;

    async fn respond(&self, query: TargetQuery, _: RequestMemory) -> ServiceResult<Self> {
        let now = Instant::now();
        {
            let mut claimed = self.claimed_elsewhere.lock();
            claimed.retain(|_, time| now - *time < STAND_IN_RETENTION);
            let keys = query.claimed.into_iter().map(RingKey::from_hash);
            claimed.extend(keys.map(|key| (key, now)));
        }

        let components = self.components.lock();
        let present = components.iter().map(|(id, targets)| {
            let indices = (0..query.keys.len())
                .filter(|index| targets.has(RingKey::from_hash(query.keys[*index])));
            (id.clone(), indices.collect())
        });
        Ok(present.collect())
    }
}

impl ComponentTargets {
    fn has(&self, key: RingKey) -> bool {
        let is_recent = |time: &Instant| time.elapsed() < REMOVAL_RETENTION;
        self.keys.contains(&key) || self.removed.get(&key).is_some_and(is_recent)
    }
}

impl ServiceRequest for TargetQuery {
    fn write(self, wire: &mut PeerRequest) {
        wire.body = self.encode_to_vec().into();
    }

    fn read(wire: PeerRequest) -> Result<Self, impl Display> {
        Self::decode(wire.body)
    }
}

/// Returns all components of a member, each with those of `keys` that it has, or `None` if the query
/// fails. See [`TargetQuery::claimed`] for `claimed`.
pub(super) async fn query_member(
    link: &dyn PeerLink,
    member: &str,
    keys: &HashSet<RingKey>,
    claimed: &HashSet<RingKey>,
) -> Option<TargetKeys> {
    let keys: Vec<RingKey> = keys.iter().copied().collect();
    let mut present = TargetKeys::new();
    for keys in keys.chunks(QUERY_KEYS_MAX) {
        let query = TargetQuery {
            keys: keys.iter().map(|key| key.position()).collect(),
            claimed: keys
                .iter()
                .filter(|key| claimed.contains(*key))
                .map(|key| key.position())
                .collect(),
        };
        let request = service::encode_call::<LocalTargets>("", query);
        let ack = link.send(member, request).await.ok()?;
        for (component, indices) in service::decode_response::<LocalTargets>(ack).ok()? {
            let found = indices.into_iter().filter_map(|index| keys.get(index));
            present.entry(component).or_default().extend(found);
        }
    }
    Some(present)
}
