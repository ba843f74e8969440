//! Availability zones. A key carries its zone in its low bits, so that every lookup by key, such as
//! those for sample order and state transfer, finds the same owner.

use xxhash_rust::xxh3::xxh3_64;

use crate::RingKey;

/// The bits of a key that hold its zone. They barely affect its position on the ring.
const ZONE_MASK: u64 = (1 << 24) - 1;

/// The hash of a zone's name. Zones with the same hash act as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ZoneId(u32);

impl ZoneId {
    /// Hashes a zone's name, with the same result in every version.
    pub fn from_name(name: &str) -> Self {
        Self((xxh3_64(name.as_bytes()) & ZONE_MASK) as u32)
    }

    /// The hash.
    pub fn to_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }

    /// An unrelated key can match a zone by chance, and then still has one agreed owner.
    pub(crate) fn from_key(key: RingKey) -> Self {
        Self((key.position() & ZONE_MASK) as u32)
    }

    pub(crate) fn apply_to(self, key: RingKey) -> RingKey {
        RingKey::from_hash((key.position() & !ZONE_MASK) | u64::from(self.0))
    }
}

#[cfg(test)]
mod tests;
