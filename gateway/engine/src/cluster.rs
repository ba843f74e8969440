//! This node's cluster membership, and the keys that it owns.
//!
//! Without `--cluster.enabled` the node owns every key, so components need no separate code path.
//!
//! ```text
//! ring (gossip) -> View -> ClusterNode (admission, metrics, logs) -> Owners -> components
//! ```

mod absence;
mod admission;
mod audit;
mod balance;
mod batcher;
mod call_compression;
mod clock_order;
mod default_routing;
mod environment;
mod epoch;
mod events;
mod handlers;
mod handover;
mod join;
mod keys;
mod metrics;
mod node;
mod order_timeout;
mod owners;
mod ownership;
mod roster;
mod routing;
mod rpc;
mod seeds;
mod service;
mod stand_in;
mod status;
mod transfer;
mod wire;
mod withdrawal;
mod workload;
mod zones;

pub use admission::MinimumSize;
pub(crate) use clock_order::ClockPosition;
pub use clock_order::HandoverTimes;
pub use default_routing::{DefaultRoute, RouteStatus};
pub(crate) use default_routing::{LocalValue, RouteNeed, RoutePlan};
#[doc(hidden)]
pub use environment::{DiskProbe, NodeClock, NodeEnvironment, PeerLink};
pub(crate) use epoch::{
    BLOCK_HASH, DeliverySchedule, KeyTenure, LOGS_BEHIND_MAX, LogHead, OrderStamp, QueueHead,
    QueueScopes, unix_milliseconds,
};
pub use handlers::{HandlerGuard, PeerFuture, PeerHandler};
pub(crate) use handover::HANDOFF_OVERLAP;
#[doc(hidden)]
pub use join::JoinListing;
pub use keys::ClusterKeys;
pub use node::{ClusterNode, ForgetSummary, NodeOptions};
pub(crate) use order_timeout::FailingQueues;
pub use order_timeout::OrderTimeout;
pub use owners::{OwnershipLease, OwnershipSnapshot};
pub use ownership::KeyOwnership;
pub use ring::{Feature, KeyChecksum, Load, Ring, RingKey, State, ZoneId};
pub use roster::Quorum;
pub(crate) use routing::KeyAnnouncement;
pub use routing::WantedKey;
pub use rpc::PeerError;
pub use seeds::{JoinAddressError, JoinAddresses};
pub use service::{Json, PeerService, RequestMemory, ServiceRequest, ServiceResult};
pub use stand_in::TargetKeys;
pub use status::{ClusterStatus, PeerStatus};
pub use transfer::{KeyedState, StateChunk, StateExport, StateTransfer, TransferError};
pub use wire::{PeerAck, PeerRequest};
pub use withdrawal::PendingDiscovery;
pub use workload::{LoadMeter, Workload};
pub use zones::{TargetLocality, ZoneStatus};
