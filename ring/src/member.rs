//! What members say of themselves, and how it stands in the gossip.

use std::{collections::BTreeMap, fmt, net::SocketAddr, str::FromStr};

use chitchat::{ChitchatId, NodeState};

use crate::{Pins, RingKey, Work};

/// A member of the cluster, as it has said of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The name, which no other member has.
    pub name: String,
    /// Which start of the process it is; a later one has a higher number.
    pub generation: u64,
    /// Where it gossips.
    pub gossip: SocketAddr,
    /// Where it takes what belongs to it from its peers; none before it says so.
    pub peer: Option<SocketAddr>,
    /// The SHA-256 of the certificate that it shows there and to its peers.
    pub certificate: Option<[u8; 32]>,
    /// What it is doing.
    pub state: State,
    /// The version of its program.
    pub version: String,
    /// The hash of its configuration.
    pub configuration: String,
    /// How loaded it is.
    pub load: Load,
    /// What it does of what is shared out.
    pub work: Work,
    /// The pinned keys that it knows of, if it tells them.
    pub pins: Pins,
    /// How much of what is shared out it works on, by what that belongs to.
    pub claims: BTreeMap<String, Claim>,
}

/// A set of keys, in so few words that it can be gossiped: sets that differ have, but for one chance
/// in 2⁶⁴, different ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// How many keys there are.
    pub keys: u64,
    /// The sum of their places on the ring, modulo 2⁶⁴.
    pub sum: u64,
}

/// What a member is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It is there and owns nothing yet.
    #[default]
    Joining,
    /// It owns its share.
    Active,
    /// It owns nothing any more, and hands over what it has.
    Leaving,
}

/// How loaded a member is, measured by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Bytes that it still owes to destinations.
    pub owed_bytes: u64,
    /// Share of its memory budget in use, in percent.
    pub memory_percent: u8,
}

pub(crate) const STATE: &str = "state";
pub(crate) const PEER: &str = "peer";
pub(crate) const CERTIFICATE: &str = "certificate";
pub(crate) const VERSION: &str = "version";
pub(crate) const CONFIGURATION: &str = "configuration";
pub(crate) const LOAD: &str = "load";
pub(crate) const WORK: &str = "work";
pub(crate) const PINS: &str = "pins";
/// What stands before the name of what a claim is about.
pub(crate) const CLAIM: &str = "claim:";

/// Claims of a member that are read: one for each clustered component, and gossip has to carry them.
const CLAIMS_MAX: usize = 256;

/// The longest value that is read; what a member says of itself is much shorter.
const VALUE_BYTES_MAX: usize = 512;

/// The longest value about pinned keys that is read: as many as there may be, of members with long names.
pub(crate) const PINS_BYTES_MAX: usize = 8192;

// === impl Member ===

impl Member {
    /// Reads what is gossiped of a member. What cannot be read counts as not said: it may come from a
    /// newer version.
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
            state: state(node),
            version: text(VERSION),
            configuration: text(CONFIGURATION),
            load: parsed(value(LOAD)).unwrap_or_default(),
            work: parsed(value(WORK)).unwrap_or_default(),
            pins: pins(node),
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
pub(crate) fn state(node: &NodeState) -> State {
    let state = node.get(STATE).and_then(|text| text.parse().ok());
    state.unwrap_or_default()
}

/// The pins that a member has published.
pub(crate) fn pins(node: &NodeState) -> Pins {
    let text = node.get(PINS).filter(|text| text.len() <= PINS_BYTES_MAX);
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

// === impl Claim ===

impl Claim {
    /// The claim of these keys.
    pub fn of(keys: impl IntoIterator<Item = RingKey>) -> Self {
        keys.into_iter().fold(Self::default(), |claim, key| {
            claim.and(Self {
                keys: 1,
                sum: key.place(),
            })
        })
    }

    /// The claim of the keys of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            keys: self.keys.saturating_add(other.keys),
            sum: self.sum.wrapping_add(other.sum),
        }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {:x}", self.keys, self.sum)
    }
}

impl FromStr for Claim {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (keys, sum) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            keys: keys.parse().map_err(drop)?,
            sum: u64::from_str_radix(sum, 16).map_err(drop)?,
        })
    }
}

/// The digits of a hash.
pub(crate) fn hex(hash: &[u8; 32]) -> String {
    use fmt::Write;
    hash.iter().fold(String::new(), |mut text, byte| {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn read_hex(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    if text.len() != 2 * hash.len() || !text.is_ascii() {
        return None;
    }
    for (at, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
    }
    Some(hash)
}

// === impl State ===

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

// === impl Load ===

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.owed_bytes, self.memory_percent)
    }
}

impl FromStr for Load {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (owed, memory) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            owed_bytes: owed.parse().map_err(drop)?,
            memory_percent: memory.parse().map_err(drop)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> ChitchatId {
        ChitchatId::new("a".to_owned(), 7, ([127, 0, 0, 1], 7946).into())
    }

    #[test]
    fn what_is_said_is_read_and_what_is_not_understood_is_left_out() {
        let id = id();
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
        state.set(CERTIFICATE, hex(&hash));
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
    fn claims_add_up_to_the_claim_of_all() {
        let keys: Vec<RingKey> = (0..10_u8).map(|number| RingKey::of(&[number])).collect();
        let all = Claim::of(keys.iter().copied());
        let (some, others) = keys.split_at(4);
        let parts = [some, others].map(|keys| Claim::of(keys.iter().copied()));
        assert_eq!(parts[0].and(parts[1]), all);
        // One key twice and another one not at all is seen, although the number is right.
        let wrong = Claim::of(keys[1..].iter().chain(&keys[1..2]).copied());
        assert!(wrong.keys == all.keys && wrong != all);
        let mut state = NodeState::for_test();
        state.set(format!("{CLAIM}a.b"), all);
        state.set(format!("{CLAIM}c.d"), "rubbish");
        let id = id();
        let claims = Member::read(&id, &state).claims;
        assert_eq!(claims, BTreeMap::from([("a.b".to_owned(), all)]));
    }

    #[test]
    fn states_are_written_as_they_are_read() {
        for state in [State::Joining, State::Active, State::Leaving] {
            assert_eq!(state.to_string().parse(), Ok(state));
        }
    }
}
