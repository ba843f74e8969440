//! The cluster's keys. The first encrypts and all decrypt, so keys can be rotated one node at a
//! time.

use std::fmt;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use sha2::{Digest, Sha256};

/// Maximum keys in a key ring: the previous, current and next key, and a spare. Each extra key is
/// one more that can leak.
pub const KEYS_MAX: usize = 4;

const KEY_BYTES: usize = 32;

/// A prefix of the key's hash, sent in each datagram to select the key. Random traffic then costs a
/// comparison instead of a decryption.
pub(crate) type KeyId = [u8; 4];

/// A 256-bit secret shared by the members of a cluster, written in base64.
#[derive(Clone, PartialEq, Eq)]
pub struct Key([u8; KEY_BYTES]);

/// The reason a key file is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyError {
    /// It contains no key.
    Empty,
    /// It contains more than [`KEYS_MAX`] keys.
    TooMany,
    /// A line is not 32 bytes in base64.
    NoKey {
        /// The line number, starting at 1.
        line: usize,
    },
}

/// The keys of a cluster. The first encrypts outgoing datagrams; any of them decrypts incoming
/// ones.
#[derive(Clone)]
pub struct KeyRing {
    keys: Vec<PreparedKey>,
}

/// A key with its ID and cipher initialised.
#[derive(Clone)]
pub(crate) struct PreparedKey {
    pub(crate) id: KeyId,
    pub(crate) cipher: XChaCha20Poly1305,
}

impl Key {
    /// Generates a random key.
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// A well-known key. It protects against corruption and duplicates but authenticates no sender.
    pub fn public() -> Self {
        Self([0; KEY_BYTES])
    }

    /// The key in base64, as written in a key file.
    pub fn to_text(&self) -> String {
        BASE64_STANDARD.encode(self.0)
    }

    fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64_STANDARD.decode(text).ok()?;
        bytes.try_into().ok().map(Self)
    }

    fn prepare(&self) -> PreparedKey {
        let sum = Sha256::new()
            .chain_update("corten gossip key\0")
            .chain_update(self.0)
            .finalize();
        PreparedKey {
            id: [sum[0], sum[1], sum[2], sum[3]],
            cipher: XChaCha20Poly1305::new(&self.0.into()),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Key(secret)")
    }
}

impl KeyRing {
    /// A key ring with one key.
    pub fn from_key(key: &Key) -> Self {
        Self {
            keys: vec![key.prepare()],
        }
    }

    /// Parses one key per line, starting with the encryption key. Empty lines and lines that start
    /// with `#` are ignored.
    ///
    /// # Errors
    ///
    /// If the text is invalid. The error never quotes it.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let mut keys = Vec::new();
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if keys.len() == KEYS_MAX {
                return Err(KeyError::TooMany);
            }
            let key = Key::parse(line).ok_or(KeyError::NoKey { line: number + 1 })?;
            keys.push(key.prepare());
        }
        if keys.is_empty() {
            return Err(KeyError::Empty);
        }
        Ok(Self { keys })
    }

    pub(crate) fn sealing(&self) -> &PreparedKey {
        // Both constructors guarantee at least one key.
        &self.keys[0]
    }

    /// The keys with this ID: more than one only if IDs collide.
    pub(crate) fn with_id(&self, id: KeyId) -> impl Iterator<Item = &PreparedKey> {
        self.keys.iter().filter(move |key| key.id == id)
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "KeyRing({} secret keys)", self.keys.len())
    }
}

impl fmt::Display for KeyError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => formatter.write_str("the file contains no key"),
            Self::TooMany => write!(formatter, "the file contains more than {KEYS_MAX} keys"),
            Self::NoKey { line } => {
                write!(
                    formatter,
                    "line {line} is not a valid key: expected 32 bytes in base64"
                )
            }
        }
    }
}

impl std::error::Error for KeyError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_one_key_per_line() {
        let one = Key::generate();
        let two = Key::generate();
        let text = format!("# since May\n{}\n\n  {}  \n", one.to_text(), two.to_text());
        let ring = KeyRing::parse(&text).unwrap();
        let ids: Vec<_> = ring.keys.iter().map(|key| key.id).collect();
        assert_eq!(ids, [one.prepare().id, two.prepare().id]);
        assert_eq!(ring.sealing().id, one.prepare().id);
        assert!(ring.with_id(two.prepare().id).next().is_some());
    }

    #[test]
    fn invalid_key_file_is_rejected_without_quoting_it() {
        let many = format!("{}\n", Key::generate().to_text()).repeat(KEYS_MAX + 1);
        for (text, expected) in [
            ("", KeyError::Empty),
            ("# nothing\n", KeyError::Empty),
            ("\nhunter2", KeyError::NoKey { line: 2 }),
            ("aGVsbG8=", KeyError::NoKey { line: 1 }),
            (many.as_str(), KeyError::TooMany),
        ] {
            let error = KeyRing::parse(text).unwrap_err();
            assert_eq!(error, expected, "{text:?}");
            assert!(!error.to_string().contains("hunter2"));
        }
        assert!(!format!("{:?}", Key::generate()).contains('='));
    }
}
