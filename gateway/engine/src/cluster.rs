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
mod doors;
mod events;
mod gather;
mod greet;
mod keys;
mod meters;
mod owners;
mod ownership;
mod parcel;
mod peer;
mod post;
mod seeds;
mod tier;
mod workload;

pub use admission::Wait;
pub use doors::{Open, PeerHandler, TakeFuture};
pub use keys::Keys;
pub use owners::Owners;
pub use ownership::Ownership;
pub use parcel::{PeerRequest, Taken};
pub use peer::{Peer, Standing};
pub use post::NotTaken;
pub use ring::{Claim, Load, Ring, RingKey, State};
pub use seeds::Seeds;
pub use tier::{ClusterNode, Options};
pub use workload::{LoadMeter, Workload};
