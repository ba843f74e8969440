//! Sends the hashes of series and streams to their new owners, which then accept them at the limit.

use std::{collections::HashMap, sync::Arc};

use futures::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use prost::Message;

use super::{
    TenantRegistry,
    ha_replicas::ReplicaId,
    limiter::SeriesKind,
    registry::TenantState,
    series::ActiveSeries,
    series_moves::OwnedKeys,
    series_set::{MovedSeries, SeriesPlacement},
};
use crate::{
    batch::{Refusal, Tenant},
    boxed,
    cluster::{ClusterNode, KeyedState, StateChunk, StateExport, StateTransfer},
    telemetry::MetricsRegistry,
};

/// The name of the state in the protocol between nodes, and in logs and metrics.
const COMPONENT: &str = "tenancy";

/// The series in one chunk. Each takes up to 20 bytes.
const CHUNK_SERIES: usize = StateChunk::BYTES / 20;

/// The tenants whose series are sent at once.
const CONCURRENT_TENANTS: usize = 16;

/// Series of one tenant, or the end of a member's export. It is part of the protocol between nodes.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SeriesChunk {
    #[prost(fixed64, repeated, tag = "1")]
    hashes: Vec<u64>,
    /// See [`MovedSeries::position`].
    #[prost(fixed64, repeated, tag = "2")]
    positions: Vec<u64>,
    /// The seconds since each series' last item.
    #[prost(uint32, repeated, tag = "3")]
    ages: Vec<u32>,
    #[prost(bool, tag = "4")]
    has_streams: bool,
    /// The cluster's count before the change. It is absent if the limit applies to each node.
    #[prost(uint64, optional, tag = "5")]
    cluster_total: Option<u64>,
    #[prost(fixed64, optional, tag = "6")]
    ha_cluster: Option<u64>,
    #[prost(fixed64, optional, tag = "7")]
    ha_replica: Option<u64>,
    /// The sender's name, in its last chunk.
    #[prost(string, optional, tag = "8")]
    finished_member: Option<String>,
    /// In the last chunk: how much longer the sender expects series whose hashes are lost.
    #[prost(uint64, tag = "9")]
    relaxed_seconds: u64,
}

impl TenantRegistry {
    /// Exchanges the hashes of moved series with the other members, until this future is dropped.
    #[boxed]
    pub async fn transfer_series(&self, cluster: &ClusterNode, metrics: &MetricsRegistry) {
        let transfer = StateTransfer::new(cluster, metrics, COMPONENT);
        let state = Arc::new(SeriesState {
            tenants: self.clone(),
            cluster: cluster.clone(),
        });
        let track_ends = async {
            let mut owners = cluster.owners();
            while cluster.is_clustered() {
                transfer.settled().await;
                owners.mark_unchanged();
                let mut moves = self.follow_ring(cluster).await;
                if !transfer.is_settled() {
                    continue;
                }
                moves.end_transfer(self.now());
                self.follow_moves(&moves, false).await;
                drop(moves);
                // The channel's sender lives as long as the node.
                let _ = owners.changed().await;
            }
        };
        tokio::join!(transfer.run(state), track_ends);
    }

    /// Adds the series of a chunk, whatever the tenant's count.
    pub(super) fn import_series(&self, tenant: &Tenant, chunk: &SeriesChunk) {
        let Some(policy) = self.0.policy.load_full() else {
            return;
        };
        let kind = if chunk.has_streams {
            SeriesKind::Streams
        } else {
            SeriesKind::Series
        };
        let replica = chunk.ha_cluster.zip(chunk.ha_replica);
        let replica = replica.map(|(cluster, replica)| ReplicaId { cluster, replica });
        let now = self.now();
        let series = chunk.hashes.iter().zip(&chunk.positions).zip(&chunk.ages);
        let series = series.map(|((&hash, &position), &age)| MovedSeries {
            hash,
            position,
            last_seen: now.saturating_sub(age.into()),
        });

        self.with_limiter(&policy, tenant, |limiter| {
            let moves = self.0.published_moves.load();
            let active = limiter.active(kind);
            if chunk.cluster_total.is_some() && !active.is_sharded {
                active.mark_sharded(&moves, now);
            }
            active.count_peers(&moves, now);
            active
                .on_peers
                .raise_total(chunk.cluster_total.unwrap_or(0));
            active.import(replica, series);
        });
    }
}

impl TenantState {
    /// The chunks for the members to which this tenant's series have moved.
    pub(super) fn export_series<'a>(
        &self,
        owned: &'a OwnedKeys,
        now: u64,
    ) -> Vec<(&'a str, SeriesChunk)> {
        let mut chunks = Vec::new();
        if let Some(limiter) = &self.limiter {
            export_active(&limiter.series, owned, now, &mut chunks);
            export_active(&limiter.streams, owned, now, &mut chunks);
        }
        chunks
    }
}

fn export_active<'a>(
    active: &ActiveSeries,
    owned: &'a OwnedKeys,
    now: u64,
    chunks: &mut Vec<(&'a str, SeriesChunk)>,
) {
    let Some(limit) = active.limit else {
        return;
    };
    // A series without a key goes to every member. That is not worth the memory if the limit has
    // space to count each series twice.
    let total = active.on_peers.total_before_moves;
    let sends_keyless = total > limit / 2;

    for (replica, set) in active.sets() {
        let mut open: HashMap<&str, SeriesChunk> = HashMap::new();
        let mut add = |member: &'a str, series: MovedSeries| {
            let chunk = open.entry(member).or_insert_with(|| SeriesChunk {
                has_streams: active.kind == SeriesKind::Streams,
                cluster_total: active.is_sharded.then_some(total),
                ha_cluster: replica.map(|id| id.cluster),
                ha_replica: replica.map(|id| id.replica),
                ..SeriesChunk::default()
            });
            chunk.hashes.push(series.hash);
            chunk.positions.push(series.position);
            chunk.ages.push(now.saturating_sub(series.last_seen) as u32);
            if chunk.hashes.len() >= CHUNK_SERIES {
                chunks.extend(open.remove_entry(member));
            }
        };

        for series in set.iter() {
            match series.placement() {
                SeriesPlacement::Key(key) => {
                    if let Some(owner) = owned.other_owner(key) {
                        add(owner, series);
                    }
                }
                SeriesPlacement::UnknownKey if sends_keyless => {
                    for member in owned.peers() {
                        add(member.as_str(), series);
                    }
                }
                SeriesPlacement::UnknownKey | SeriesPlacement::Local => {}
            }
        }
        chunks.extend(open);
    }
}

struct SeriesState {
    tenants: TenantRegistry,
    cluster: ClusterNode,
}

impl SeriesState {
    fn export_tenant<'a>(
        &'a self,
        export: &'a StateExport,
        owned: &'a OwnedKeys,
        tenant: &Tenant,
        state: &TenantState,
    ) -> BoxFuture<'a, ()> {
        let mut chunks = Vec::new();
        for (member, chunk) in state.export_series(owned, self.tenants.now()) {
            let body = chunk.encode_to_vec().into();
            chunks.push((member, StateChunk::new(tenant.clone(), body)));
        }
        Box::pin(async move {
            for (member, chunk) in chunks {
                // After a failure, the member does not get the last chunk either.
                let _ = export.send(member, chunk).await;
            }
        })
    }
}

impl KeyedState for SeriesState {
    fn export(&self, export: StateExport) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let moves = self.tenants.follow_ring(&self.cluster).await;
            let owned = moves.change.owned.clone();
            let last = SeriesChunk {
                finished_member: self.cluster.member(),
                relaxed_seconds: moves.relaxed_seconds(self.tenants.now()),
                ..SeriesChunk::default()
            };
            drop(moves);

            let tenants: BoxFuture<'_, ()> = Box::pin(
                stream::iter(self.tenants.states())
                    .for_each_concurrent(CONCURRENT_TENANTS, |(tenant, state)| {
                        self.export_tenant(&export, &owned, &tenant, &state.lock())
                    }),
            );
            tenants.await;

            let last = StateChunk::new(Tenant::default(), last.encode_to_vec().into());
            let mut sends = Vec::new();
            for member in owned.peers() {
                sends.push(export.send(member, last.clone()));
            }
            join_all(sends).await;
        })
    }

    fn import(&self, state: StateChunk) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let chunk = SeriesChunk::decode(state.body)
                .map_err(|error| Refusal::malformed(format!("invalid series hashes: {error}")))?;
            let mut moves = self.tenants.follow_ring(&self.cluster).await;
            match &chunk.finished_member {
                Some(member) => {
                    moves.record_export(member, chunk.relaxed_seconds, self.tenants.now());
                }
                None => self.tenants.import_series(&state.tenant, &chunk),
            }
            Ok(())
        })
    }
}
