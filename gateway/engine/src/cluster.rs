//! This node's cluster membership, and the keys that it owns.
//!
//! Without `--cluster.enabled` the node owns every key, so components need no separate code path.
//!
//! ```text
//! ring (gossip) -> View -> ClusterNode (admission, metrics, logs) -> Owners -> components
//! ```
//!
//! Without `--cluster.enabled` a node is alone and owns everything, so that components need not know
//! whether there is a cluster.

mod admission;
mod audit;
mod balance;
mod batcher;
mod events;
mod handlers;
mod join;
mod keys;
mod metrics;
mod node;
mod owners;
mod ownership;
mod rpc;
mod seeds;
mod status;
mod wire;
mod workload;

pub use admission::Wait;
pub use handlers::{Open, PeerHandler, TakeFuture};
pub use keys::Keys;
pub use node::{ClusterNode, Options};
pub use owners::Owners;
pub use ownership::Ownership;
pub use ring::{Claim, Load, Ring, RingKey, State};
pub use rpc::NotTaken;
pub use seeds::Seeds;
pub use status::{Peer, Standing};
pub use wire::{PeerRequest, Taken};
pub use workload::{LoadMeter, Workload};
