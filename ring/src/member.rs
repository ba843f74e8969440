//! The state that each member publishes, and its encoding as gossip keys and values.
//! `docs/contributing/gossip-keys.md` lists the keys.

use std::{collections::BTreeMap, fmt, net::SocketAddr, str::FromStr};

use chitchat::{ChitchatId, NodeState};
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::{Pins, RingKey, ShardWorkload};

/// A cluster member and its published state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The unique node name.
    pub name: String,
    /// Identifies the process. A later start has a higher generation.
    pub generation: u64,
    /// The gossip address.
    pub gossip: SocketAddr,
    /// The address on which it accepts data from peers, once published.
    pub peer: Option<SocketAddr>,
    /// The SHA-256 fingerprint of the certificate that it presents to peers.
    pub certificate: Option<[u8; 32]>,
    /// The lifecycle state.
    pub state: State,
    /// The Corten version.
    pub version: String,
    /// The hash of its configuration.
    pub configuration: String,
    /// Its backlog and memory use.
    pub load: Load,
    /// The throughput of its shard.
    pub work: ShardWorkload,
    /// The pins that it has published, if any.
    pub pins: Pins,
    /// The keys that it works on, by component.
    pub claims: BTreeMap<String, KeyChecksum>,
    /// A digest of all scrape targets that it has. 0.3.0 publishes none.
    pub targets: Option<u64>,
}

/// A checksum of a set of keys, small enough to gossip. Different sets collide with a probability
/// of 2⁻⁶⁴.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyChecksum {
    /// The number of keys.
    pub keys: u64,
    /// The sum of their ring positions, modulo 2⁶⁴.
    pub sum: u64,
}

/// The lifecycle state of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It has joined but owns nothing yet.
    #[default]
    Joining,
    /// It owns its part of the ring.
    Active,
    /// It no longer owns anything and is handing off its state.
    Leaving,
}

/// A member's self-reported load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Bytes queued for destinations.
    pub owed_bytes: u64,
    /// Percentage of its memory budget in use.
    pub memory_percent: u8,
}

/// Peers receive values in the order of publication, which is alphabetical after a restart of gossip.
/// The zone comes first, so that a member never appears to lack it.
pub(crate) const ZONE: &str = "availability_zone";
/// Published before the state and version, so that a member never appears to lack its features.
pub(crate) const FEATURES: &str = "features";
/// Published from the start, before the state and version. While a member appears to lack it, a
/// 0.3.0 node drops the agreed routing keys, and so computes another ring.
pub(crate) const ROUTING: &str = "routing";
pub(crate) const STATE: &str = "state";
pub(crate) const PEER: &str = "peer";
pub(crate) const CERTIFICATE: &str = "certificate";
pub(crate) const VERSION: &str = "version";
pub(crate) const CONFIGURATION: &str = "configuration";
pub(crate) const LOAD: &str = "load";
pub(crate) const WORK: &str = "work";
pub(crate) const SPREADABLE: &str = "spreadable";
pub(crate) const HANDOVER: &str = "handover";
pub(crate) const CONDITION: &str = "condition";
pub(crate) const DEMAND: &str = "demand";
pub(crate) const TARGETS: &str = "targets";
pub(crate) const PINS: &str = "pins";
/// The prefix of a claim's key, followed by the component ID.
pub(crate) const CLAIM: &str = "claim:";

/// Maximum claims read per member. There is one per clustered component.
const CLAIMS_MAX: usize = 256;

/// Longer values are ignored. Normal ones are much shorter.
const VALUE_BYTES_MAX: usize = 512;

/// Maximum size of the pin list: enough for all pins with long member names.
pub(crate) const PINS_BYTES_MAX: usize = 8192;

/// Maximum size of a handover report.
const HANDOVER_BYTES_MAX: usize = 4096;

impl Member {
    /// Parses a member's gossiped state. Invalid values are treated as absent, because they may
    /// come from a newer version.
    pub(crate) fn read(id: &ChitchatId, node: &NodeState) -> Self {
        let value = |key| node.get(key).filter(|value| value.len() <= VALUE_BYTES_MAX);
        let text = |key| value(key).unwrap_or_default().to_owned();
        fn parsed<T: FromStr>(value: Option<&str>) -> Option<T> {
            value?.parse().ok()
        }
        Self {
            name: id.node_id.to_string(),
            generation: id.generation_id,
            gossip: id.gossip_advertise_addr,
            peer: parsed(value(PEER)),
            certificate: value(CERTIFICATE).and_then(read_hex),
            state: read_state(node),
            version: text(VERSION),
            configuration: text(CONFIGURATION),
            load: parsed(value(LOAD)).unwrap_or_default(),
            work: parsed(value(WORK)).unwrap_or_default(),
            pins: read_pins(node),
            targets: parsed(value(TARGETS)),
            claims: node
                .key_values()
                .filter_map(|(key, claim)| {
                    let subject = key.strip_prefix(CLAIM)?;
                    Some((subject.to_owned(), claim.parse().ok()?))
                })
                .take(CLAIMS_MAX)
                .collect(),
        }
    }
}

/// The lifecycle state that a member has published.
pub(crate) fn read_state(node: &NodeState) -> State {
    let state = node.get(STATE).and_then(|text| text.parse().ok());
    state.unwrap_or_default()
}

/// The zone that a member has published.
pub(crate) fn read_zone(node: &NodeState) -> Option<&str> {
    let zone = node.get(ZONE);
    zone.filter(|zone| (1..=VALUE_BYTES_MAX).contains(&zone.len()))
}

/// The pins that a member has published.
pub(crate) fn read_pins(node: &NodeState) -> Pins {
    let text = node.get(PINS).filter(|text| text.len() <= PINS_BYTES_MAX);
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The handover report that a member has published.
pub(crate) fn read_handover(node: &NodeState) -> Option<&str> {
    let text = node.get(HANDOVER);
    text.filter(|text| text.len() <= HANDOVER_BYTES_MAX)
}

impl KeyChecksum {
    /// The checksum of these keys.
    pub fn from_keys(keys: impl IntoIterator<Item = RingKey>) -> Self {
        keys.into_iter().fold(Self::default(), |claim, key| {
            claim.and(Self {
                keys: 1,
                sum: key.position(),
            })
        })
    }

    /// The claim for the keys of both claims.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            keys: self.keys.saturating_add(other.keys),
            sum: self.sum.wrapping_add(other.sum),
        }
    }
}

impl fmt::Display for KeyChecksum {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {:x}", self.keys, self.sum)
    }
}

impl FromStr for KeyChecksum {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (keys, sum) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            keys: keys.parse().map_err(drop)?,
            sum: u64::from_str_radix(sum, 16).map_err(drop)?,
        })
    }
}

/// Formats a hash in hexadecimal.
pub(crate) fn format_hex(hash: &[u8; 32]) -> String {
    HEXLOWER_PERMISSIVE.encode(hash)
}

fn read_hex(text: &str) -> Option<[u8; 32]> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?;
    bytes.try_into().ok()
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Leaving => "leaving",
        })
    }
}

impl FromStr for State {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "joining" => Ok(Self::Joining),
            "active" => Ok(Self::Active),
            "leaving" => Ok(Self::Leaving),
            _ => Err(()),
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.owed_bytes, self.memory_percent)
    }
}

impl FromStr for Load {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (pending, memory) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            owed_bytes: pending.parse().map_err(drop)?,
            memory_percent: memory.parse().map_err(drop)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_id() -> ChitchatId {
        ChitchatId::new("a".to_owned(), 7, ([127, 0, 0, 1], 7946).into())
    }

    #[test]
    fn parses_state_and_ignores_invalid_values() {
        let id = test_id();
        let mut state = NodeState::for_test();
        let nothing = Member::read(&id, &state);
        assert_eq!((nothing.state, nothing.peer), (State::Joining, None));
        let load = Load {
            owed_bytes: 12,
            memory_percent: 40,
        };
        state.set(STATE, State::Active);
        state.set(PEER, "127.0.0.1:4320");
        let hash = std::array::from_fn(|at| at as u8);
        state.set(CERTIFICATE, format_hex(&hash));
        state.set(LOAD, load);
        state.set(VERSION, "x".repeat(VALUE_BYTES_MAX + 1));
        let member = Member::read(&id, &state);
        assert_eq!((member.name.as_str(), member.generation), ("a", 7));
        assert_eq!((member.state, member.load), (State::Active, load));
        assert_eq!(member.peer, Some(([127, 0, 0, 1], 4320).into()));
        assert_eq!(member.certificate, Some(hash));
        assert_eq!(member.version, "");
        state.set(STATE, "sleeping");
        state.set(LOAD, "much");
        let member = Member::read(&id, &state);
        assert_eq!(
            (member.state, member.load),
            (State::Joining, Load::default())
        );
    }

    #[test]
    fn claims_sum_to_the_full_set() {
        let keys: Vec<RingKey> = (0..10_u8)
            .map(|number| RingKey::from_identity(&[number]))
            .collect();
        let all = KeyChecksum::from_keys(keys.iter().copied());
        let (some, others) = keys.split_at(4);
        let parts = [some, others].map(|keys| KeyChecksum::from_keys(keys.iter().copied()));
        assert_eq!(parts[0].and(parts[1]), all);
        // One duplicate and one missing key are detected although the count matches.
        let different = KeyChecksum::from_keys(keys[1..].iter().chain(&keys[1..2]).copied());
        assert!(different.keys == all.keys && different != all);
        let mut state = NodeState::for_test();
        state.set(format!("{CLAIM}a.b"), all);
        state.set(format!("{CLAIM}c.d"), "rubbish");
        let id = test_id();
        let claims = Member::read(&id, &state).claims;
        assert_eq!(claims, BTreeMap::from([("a.b".to_owned(), all)]));
    }

    #[test]
    fn states_round_trip() {
        for state in [State::Joining, State::Active, State::Leaving] {
            assert_eq!(state.to_string().parse(), Ok(state));
        }
    }
}
