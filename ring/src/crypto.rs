//! Encrypts messages into UDP datagrams, with replay protection and splitting. Each part is
//! authenticated separately, so unauthenticated data is never buffered.
//!
//! The session and sequence number form the XChaCha20-Poly1305 nonce. A session is 128 random bits
//! per socket, and a number is never reused within it. The header is authenticated as associated
//! data.
//!
//! The timestamp is checked only for a new session. A recorded datagram from a stopped member is
//! therefore rejected, while a clock step does not disconnect a known member.
//!
//! ```text
//!  0        1        5                 21        29        37     38      39
//!  version  key id   session           number    clock     part   parts   ciphertext, tag
//! ```

use std::{collections::HashMap, fmt, time::Duration};

use chacha20poly1305::{XNonce, aead::Aead, aead::Payload};

use crate::{
    key::{KeyRing, PreparedKey},
    replay_window::ReplayWindow,
};

/// Maximum clock skew of a new sender. NTP keeps clocks much closer. Within this time, a recorded
/// datagram of an unknown session can be replayed.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(30);

/// Maximum message size: the largest chitchat message plus its trailer.
pub const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The largest datagram that needs no IP fragmentation: IPv6 guarantees 1,280 bytes including
/// headers, and tunnels use some of them. Many networks drop fragments.
pub const SAFE_DATAGRAM_BYTES_MAX: usize = 1200;

/// The largest message that fits in one such datagram.
pub(crate) const SAFE_MESSAGE_BYTES_MAX: usize = SAFE_DATAGRAM_BYTES_MAX - HEADER - TAG;

/// Maximum number of tracked sessions. Each restart of a member adds one; the least recently seen
/// is evicted.
pub const SESSIONS_MAX: usize = 4096;

/// The maximum UDP payload over IPv4.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 65_507;

/// Maximum number of datagrams per message.
const PARTS_MAX: usize = MESSAGE_BYTES_MAX.div_ceil(SAFE_MESSAGE_BYTES_MAX);

const VERSION: u8 = 1;
const HEADER: usize = 39;
const TAG: usize = 16;

/// The size of a datagram with an empty message.
pub(crate) const EMPTY_DATAGRAM_BYTES: usize = HEADER + TAG;

type Session = [u8; 16];

/// Encrypts the messages of one session.
pub struct Encryptor {
    session: Session,
    number: u64,
}

/// Authenticates, decrypts and reassembles the datagrams of other members.
#[derive(Default)]
pub struct Decryptor {
    senders: HashMap<Session, RemoteSession>,
    incomplete: u64,
}

/// The state of one remote session.
struct RemoteSession {
    window: ReplayWindow,
    last_seen: Duration,
    /// The message being reassembled.
    partial: Option<PartialMessage>,
}

struct PartialMessage {
    /// The sequence number of the message's first datagram.
    first: u64,
    parts: Vec<Option<Vec<u8>>>,
}

/// The reason a datagram was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatagramRejection {
    /// It has an unknown format, or was not encrypted with a key of the key ring.
    Unauthenticated,
    /// It is a duplicate, or is older than the replay window.
    Replayed,
    /// Its session is new, and the sender's clock skew is too large.
    Clock {
        /// The clock skew.
        off: Duration,
    },
    /// It is authentic but cannot be decoded.
    Malformed,
}

/// The plaintext header of a datagram.
struct DatagramHeader {
    session: Session,
    number: u64,
    clock: Duration,
    part: u8,
    parts: u8,
}

impl Encryptor {
    /// Starts a new session.
    pub fn new() -> Self {
        Self {
            session: rand::random(),
            number: 0,
        }
    }

    /// Encrypts a message into datagrams that need no IP fragmentation. `clock` is the time since
    /// the Unix epoch. Returns `None` if the message exceeds [`MESSAGE_BYTES_MAX`].
    pub fn seal(
        &mut self,
        keys: &KeyRing,
        clock: Duration,
        message: &[u8],
    ) -> Option<Vec<Vec<u8>>> {
        if message.len() > MESSAGE_BYTES_MAX {
            return None;
        }
        // An empty message still takes one datagram.
        let parts = message.len().div_ceil(SAFE_MESSAGE_BYTES_MAX).max(1);
        let size = message.len().div_ceil(parts);
        let datagrams = (0..parts).map(|part| {
            let bytes =
                &message[(part * size).min(message.len())..message.len().min((part + 1) * size)];
            self.seal_part(keys.sealing(), clock, [part as u8, parts as u8], bytes)
        });
        datagrams.collect()
    }

    fn seal_part(
        &mut self,
        key: &PreparedKey,
        clock: Duration,
        part_and_count: [u8; 2],
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        let mut datagram = Vec::with_capacity(HEADER + bytes.len() + TAG);
        datagram.push(VERSION);
        datagram.extend(key.id);
        datagram.extend(self.session);
        datagram.extend(self.number.to_be_bytes());
        let milliseconds = u64::try_from(clock.as_millis()).unwrap_or(u64::MAX);
        datagram.extend(milliseconds.to_be_bytes());
        datagram.extend(part_and_count);
        self.number += 1;

        let payload = Payload {
            msg: bytes,
            aad: &datagram,
        };
        let sealed = key
            .cipher
            .encrypt(&datagram_nonce(&datagram), payload)
            .ok()?;
        datagram.extend(sealed);
        Some(datagram)
    }
}

impl Default for Encryptor {
    fn default() -> Self {
        Self::new()
    }
}

impl Decryptor {
    /// Decrypts a datagram, and returns the message if this completes it. `clock` is the time since
    /// the Unix epoch.
    ///
    /// # Errors
    ///
    /// If the datagram must be dropped. No state is kept for a datagram that fails authentication.
    pub fn open(
        &mut self,
        keys: &KeyRing,
        clock: Duration,
        datagram: &[u8],
    ) -> Result<Option<Vec<u8>>, DatagramRejection> {
        let (header, bytes) =
            decrypt_datagram(keys, datagram).ok_or(DatagramRejection::Unauthenticated)?;
        if header.parts == 0 || usize::from(header.parts) > PARTS_MAX || header.part >= header.parts
        {
            return Err(DatagramRejection::Malformed);
        }
        let sender = self.sender(&header, clock)?;
        if !sender.window.insert(header.number) {
            return Err(DatagramRejection::Replayed);
        }
        sender.last_seen = clock;
        if header.parts == 1 {
            return Ok(Some(bytes));
        }
        let (message, is_abandoned) = sender.join(&header, bytes);
        self.incomplete += u64::from(is_abandoned);
        Ok(message)
    }

    /// Number of messages abandoned because parts were lost.
    pub fn incomplete(&self) -> u64 {
        self.incomplete
    }

    fn sender(
        &mut self,
        header: &DatagramHeader,
        clock: Duration,
    ) -> Result<&mut RemoteSession, DatagramRejection> {
        if !self.senders.contains_key(&header.session) {
            let off = clock.abs_diff(header.clock);
            if off > CLOCK_TOLERANCE {
                return Err(DatagramRejection::Clock { off });
            }
            if self.senders.len() >= SESSIONS_MAX {
                self.evict_oldest();
            }
        }
        Ok(self
            .senders
            .entry(header.session)
            .or_insert_with(|| RemoteSession {
                window: ReplayWindow::default(),
                last_seen: clock,
                partial: None,
            }))
    }

    fn evict_oldest(&mut self) {
        let silent = self
            .senders
            .iter()
            .min_by_key(|(_, sender)| sender.last_seen);
        if let Some(session) = silent.map(|(session, _)| *session) {
            self.senders.remove(&session);
        }
    }
}

impl RemoteSession {
    /// Adds a part, and returns the message if it is complete. A part of a newer message abandons
    /// the current one, which the second value reports.
    fn join(&mut self, header: &DatagramHeader, bytes: Vec<u8>) -> (Option<Vec<u8>>, bool) {
        let Some(first) = header.number.checked_sub(u64::from(header.part)) else {
            return (None, false);
        };
        if self
            .partial
            .as_ref()
            .is_some_and(|partial| partial.first > first)
        {
            return (None, false);
        }

        let count = usize::from(header.parts);
        let is_same =
            |partial: &PartialMessage| partial.first == first && partial.parts.len() == count;
        let is_abandoned = self
            .partial
            .as_ref()
            .is_some_and(|partial| !is_same(partial));
        if is_abandoned {
            self.partial = None;
        }

        let partial = self.partial.get_or_insert_with(|| PartialMessage {
            first,
            parts: vec![None; count],
        });
        partial.parts[usize::from(header.part)] = Some(bytes);
        if partial.parts.iter().any(Option::is_none) {
            return (None, is_abandoned);
        }

        let parts = self
            .partial
            .take()
            .into_iter()
            .flat_map(|partial| partial.parts);
        let message = parts.flatten().collect::<Vec<_>>().concat();
        (Some(message), is_abandoned)
    }
}

/// The sender's clock in a datagram that has been authenticated.
pub(crate) fn sender_clock(datagram: &[u8]) -> Option<Duration> {
    let milliseconds = datagram.get(29..37)?.try_into().ok()?;
    Some(Duration::from_millis(u64::from_be_bytes(milliseconds)))
}

/// The session and sequence number, which are unique per datagram.
fn datagram_nonce(datagram: &[u8]) -> XNonce {
    let mut nonce = XNonce::default();
    nonce.copy_from_slice(&datagram[5..29]);
    nonce
}

fn decrypt_datagram(keys: &KeyRing, datagram: &[u8]) -> Option<(DatagramHeader, Vec<u8>)> {
    if datagram.len() < HEADER + TAG || datagram[0] != VERSION {
        return None;
    }
    let (header, sealed) = datagram.split_at(HEADER);
    let id = header[1..5].try_into().ok()?;
    let payload = || Payload {
        msg: sealed,
        aad: header,
    };
    let bytes = keys
        .with_id(id)
        .find_map(|key| key.cipher.decrypt(&datagram_nonce(header), payload()).ok())?;
    let number = |at: usize| header[at..at + 8].try_into().ok().map(u64::from_be_bytes);
    let header = DatagramHeader {
        session: header[5..21].try_into().ok()?,
        number: number(21)?,
        clock: sender_clock(datagram)?,
        part: header[37],
        parts: header[38],
    };
    Some((header, bytes))
}

impl fmt::Display for DatagramRejection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unauthenticated => formatter.write_str(
                "the packet was not encrypted with the cluster key; all nodes need the same key",
            ),
            Self::Replayed => formatter.write_str("the packet is a duplicate or arrived too late"),
            Self::Clock { off } => write!(
                formatter,
                "the sender's clock differs from this node's by {off:?}, more than \
                 {CLOCK_TOLERANCE:?}; synchronise the clocks"
            ),
            Self::Malformed => formatter.write_str("the packet is malformed"),
        }
    }
}

impl std::error::Error for DatagramRejection {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::key::Key;

    const NOW: Duration = Duration::from_secs(1_700_000_000);

    fn seal_single(encryptor: &mut Encryptor, keys: &KeyRing, message: &[u8]) -> Vec<u8> {
        let mut datagrams = encryptor.seal(keys, NOW, message).unwrap();
        assert_eq!(datagrams.len(), 1);
        datagrams.remove(0)
    }

    #[test]
    fn message_is_delivered_once_and_complete() {
        let keys = KeyRing::from_key(&Key::generate());
        let mut encryptor = Encryptor::new();
        let mut decryptor = Decryptor::default();
        let short = SAFE_MESSAGE_BYTES_MAX;
        for size in [0, 1, short, short + 1, MESSAGE_BYTES_MAX] {
            let message: Vec<u8> = (0..size).map(|at| at as u8).collect();
            let datagrams = encryptor.seal(&keys, NOW, &message).unwrap();
            let longest = datagrams.iter().map(Vec::len).max().unwrap();
            assert!(longest <= SAFE_DATAGRAM_BYTES_MAX);
            assert_eq!(datagrams.len(), size.div_ceil(short).max(1));

            // The parts may be reordered.
            let mut opened: Vec<_> = datagrams
                .iter()
                .rev()
                .map(|datagram| decryptor.open(&keys, NOW, datagram).unwrap())
                .collect();
            assert_eq!(opened.pop(), Some(Some(message)));
            assert_eq!(opened.iter().flatten().count(), 0);
            for datagram in &datagrams {
                let again = decryptor.open(&keys, NOW, datagram);
                assert_eq!(again, Err(DatagramRejection::Replayed));
            }
        }

        assert_eq!(decryptor.incomplete(), 0);
        let too_long = vec![0; MESSAGE_BYTES_MAX + 1];
        assert!(encryptor.seal(&keys, NOW, &too_long).is_none());
    }

    #[test]
    fn parts_of_different_messages_are_not_mixed() {
        let keys = KeyRing::from_key(&Key::generate());
        let mut encryptor = Encryptor::new();
        let mut decryptor = Decryptor::default();
        let mut seal = |byte| encryptor.seal(&keys, NOW, &[byte; 3000]).unwrap();
        let one = seal(1);
        let two = seal(2);
        let mut open = |datagram: &Vec<u8>| decryptor.open(&keys, NOW, datagram).unwrap();
        assert_eq!(
            [&one[0], &one[1], &two[2]].map(&mut open),
            [None, None, None]
        );
        // A late part of the first message does not affect the second.
        assert_eq!([&two[0], &one[2]].map(&mut open), [None, None]);
        assert_eq!(open(&two[1]), Some(vec![2; 3000]));
        assert_eq!(decryptor.incomplete(), 1);
    }

    #[test]
    fn keys_rotate_one_node_at_a_time() {
        let old = Key::generate();
        let new = Key::generate();
        let ring = |keys: &[&Key]| {
            let lines: Vec<_> = keys.iter().map(|key| key.to_text()).collect();
            KeyRing::parse(&lines.join("\n")).unwrap()
        };
        let stages = [
            ring(&[&old]),
            ring(&[&old, &new]),
            ring(&[&new, &old]),
            ring(&[&new]),
        ];
        for pair in stages.windows(2) {
            for (from, to) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
                let datagram = seal_single(&mut Encryptor::new(), from, b"hello");
                let opened = Decryptor::default().open(to, NOW, &datagram);
                assert_eq!(opened, Ok(Some(b"hello".to_vec())));
            }
        }
        let datagram = seal_single(&mut Encryptor::new(), &stages[0], b"hello");
        let opened = Decryptor::default().open(&stages[3], NOW, &datagram);
        assert_eq!(opened, Err(DatagramRejection::Unauthenticated));
    }

    #[test]
    fn clock_is_checked_only_for_new_sessions() {
        let keys = KeyRing::from_key(&Key::generate());
        let mut encryptor = Encryptor::new();
        let mut decryptor = Decryptor::default();
        let datagram = seal_single(&mut encryptor, &keys, b"");
        let late = NOW + CLOCK_TOLERANCE + Duration::from_secs(1);
        let off = late - NOW;
        assert_eq!(
            decryptor.open(&keys, late, &datagram),
            Err(DatagramRejection::Clock { off })
        );
        assert!(decryptor.senders.is_empty());
        decryptor.open(&keys, NOW, &datagram).unwrap();
        // A clock step of five minutes does not disconnect a known sender.
        let next = seal_single(&mut encryptor, &keys, b"");
        let stepped = NOW + Duration::from_secs(300);
        assert!(decryptor.open(&keys, stepped, &next).is_ok());
    }

    #[test]
    fn least_recently_seen_session_is_evicted() {
        let keys = KeyRing::from_key(&Key::generate());
        let mut decryptor = Decryptor::default();
        let first = seal_single(&mut Encryptor::new(), &keys, b"");
        decryptor.open(&keys, NOW, &first).unwrap();
        for _ in 0..SESSIONS_MAX {
            let datagram = seal_single(&mut Encryptor::new(), &keys, b"");
            let later = NOW + Duration::from_secs(1);
            decryptor.open(&keys, later, &datagram).unwrap();
        }
        assert_eq!(decryptor.senders.len(), SESSIONS_MAX);
        // An evicted session can be replayed while its timestamp is within the tolerance.
        assert!(decryptor.open(&keys, NOW, &first).is_ok());
        assert!(
            decryptor
                .open(&keys, NOW + CLOCK_TOLERANCE * 2, &first)
                .is_err()
        );
    }

    proptest! {
        #[test]
        fn flipped_bit_fails_authentication(at in 0_usize..60, bit in 0_u8..8) {
            let keys = KeyRing::from_key(&Key::generate());
            let mut datagram = seal_single(&mut Encryptor::new(), &keys, b"hello");
            let at = at % datagram.len();
            datagram[at] ^= 1 << bit;
            let opened = Decryptor::default().open(&keys, NOW, &datagram);
            prop_assert_eq!(opened, Err(DatagramRejection::Unauthenticated));
        }

        #[test]
        fn noise_is_dropped(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let keys = KeyRing::from_key(&Key::generate());
            let opened = Decryptor::default().open(&keys, NOW, &bytes);
            prop_assert_eq!(opened, Err(DatagramRejection::Unauthenticated));
        }
    }
}
