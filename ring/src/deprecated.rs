//! Deprecated names of public items.

use crate::{Decryptor, EncryptedUdp, Encryptor, Key, KeyRing, Ring, RingKey, View};

/// Alias of [`Encryptor`].
#[deprecated(note = "renamed to `Encryptor`")]
pub type Sealer = Encryptor;

/// Alias of [`Decryptor`].
#[deprecated(note = "renamed to `Decryptor`")]
pub type Opener = Decryptor;

/// Alias of [`EncryptedUdp`].
#[deprecated(note = "renamed to `EncryptedUdp`")]
pub type SealedUdp = EncryptedUdp;

/// Former name of [`DatagramRejection`](crate::DatagramRejection).
#[deprecated = "renamed to `DatagramRejection`"]
pub type Rejected = crate::DatagramRejection;

/// Former name of [`ShardWorkload`](crate::ShardWorkload).
#[deprecated = "renamed to `ShardWorkload`"]
pub type Work = crate::ShardWorkload;

/// Former name of [`KeyChecksum`](crate::KeyChecksum).
#[deprecated = "renamed to `KeyChecksum`"]
pub type Claim = crate::KeyChecksum;

impl Ring {
    /// Equivalent to [`Ring::new`].
    #[deprecated(note = "use `Ring::new`")]
    #[must_use]
    pub fn followed_by(&self, members: impl IntoIterator<Item = String>) -> Self {
        Self::new(members)
    }
}

impl View {
    /// Equivalent to [`View::ring`].
    #[deprecated(note = "use `View::ring`")]
    pub fn ring_after(&self, _previous: &Ring) -> Ring {
        self.ring()
    }
}

impl crate::KeyChecksum {
    /// Former name of [`Self::from_keys`].
    #[deprecated = "renamed to `KeyChecksum::from_keys`"]
    pub fn of(keys: impl IntoIterator<Item = RingKey>) -> Self {
        Self::from_keys(keys)
    }
}

impl KeyRing {
    /// Former name of [`KeyRing::from_key`].
    #[deprecated = "renamed to `KeyRing::from_key`"]
    pub fn of(key: &Key) -> Self {
        Self::from_key(key)
    }
}

impl RingKey {
    /// Former name of [`RingKey::from_identity`].
    #[deprecated = "renamed to `RingKey::from_identity`"]
    pub fn of(identity: &[u8]) -> Self {
        Self::from_identity(identity)
    }

    /// Former name of [`RingKey::position`].
    #[deprecated = "renamed to `RingKey::position`"]
    pub fn place(self) -> u64 {
        self.position()
    }
}
