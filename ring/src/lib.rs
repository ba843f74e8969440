//! Who is in the cluster, and who owns what.
//!
//! ```text
//! datagrams -> seal (authentic, fresh, whole) -> Gossip -> View -> Ring -> owner of a key
//! ```
//!
//! Members find each other by gossip ([`Cluster`]), which shows each of them a [`View`]; of the
//! active members of a view a [`Ring`] is made, and the same members and [`Pins`] give the same owners on
//! every node and in every version. What is not a socket or a clock is a pure function of its input.
//!
//! The surprising decision: no message is longer than a datagram that passes every network, however many members there
//! are. Where each message names all of them, a cluster falls apart on networks that drop pieces of datagrams, and
//! costs each member more the larger it is.

#![deny(missing_docs)]

mod balance;
mod cluster;
mod gossip;
mod keeper;
mod key;
mod member;
mod ring;
mod crypto;
mod transport;
mod view;
mod replay_window;

pub use balance::{HEAVY_MAX, HEAVY_PART, PINS_MAX, Pins, Work};
pub use cluster::{Cluster, Error, LEAVE_NOTICE, Options};
pub use gossip::{GOSSIP_INTERVAL, Gossip, Id, Letter, NAME_BYTES_MAX, Record, SILENCE_MAX, Seen};
pub use keeper::Health;
pub use key::{KEYS_MAX, Key, KeyError, KeyRing};
pub use member::{Claim, Load, Member, State};
pub use ring::{Ring, RingKey, VIRTUAL_NODES};
pub use crypto::{
    CLOCK_TOLERANCE, MESSAGE_BYTES_MAX, Opener, Rejected, SAFE_DATAGRAM_BYTES_MAX, SESSIONS_MAX,
    Sealer,
};
pub use transport::{Counts, SealedUdp, Socket, Transport};
pub use view::{MEMBERS_MAX, View};
