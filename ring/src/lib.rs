//! Cluster membership and key ownership.
//!
//! ```text
//! UDP datagrams -> decrypt and reassemble -> chitchat -> View -> Ring (hashring) -> owner of a key
//! ```
//!
//! Members discover each other by gossip ([`Cluster`]), which gives each of them a [`View`]. The
//! active members of a view form a [`Ring`]. The same [`RingLayout`] gives the same owners on
//! every node and in every version.
//!
//! chitchat never sees the network directly. Its decoder trusts its input, so [`EncryptedUdp`]
//! authenticates every datagram first. Its messages list all members and quickly exceed the MTU, so
//! the transport also splits them into datagrams that need no IP fragmentation.

#![deny(missing_docs)]

mod balance;
mod cluster;
mod codec;
mod crypto;
mod feature;
mod inbound;
mod key;
mod layout;
mod liveness;
mod member;
mod replay_window;
mod ring;
mod skew;
mod spread;
mod supervisor;
mod timeout_scale;
mod transport;
mod view;
mod zone;

pub use balance::{HEAVY_MAX, HEAVY_PART, PINS_MAX, Pins, ShardWorkload};
pub use chitchat::transport::{Socket, Transport};
pub use cluster::{Cluster, Error, LEAVE_NOTICE, NAME_BYTES_MAX, Options};
pub use codec::{decode_message, encode_message};
pub use crypto::{
    CLOCK_TOLERANCE, DatagramRejection, Decryptor, Encryptor, MESSAGE_BYTES_MAX,
    SAFE_DATAGRAM_BYTES_MAX, SESSIONS_MAX,
};
pub use feature::{Feature, Features};
pub use key::{KEYS_MAX, Key, KeyError, KeyRing};
pub use layout::{DefaultRoutes, RingLayout, RoutingKeys};
pub use liveness::SILENCE_MAX;
pub use member::{KeyChecksum, Load, Member, State};
pub use ring::{Ring, RingKey, VIRTUAL_NODES};
pub use spread::{KeyCosts, SPREADABLE_MAX};
pub use supervisor::{GOSSIP_INTERVAL, Health};
#[doc(hidden)]
pub use timeout_scale::{scale_timeout, set_timeout_scale};
pub use transport::{Counts, EncryptedUdp};
pub use view::{MEMBERS_MAX, MEMBERS_SUPPORTED, View};
pub use zone::ZoneId;
