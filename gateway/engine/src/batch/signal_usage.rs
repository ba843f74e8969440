//! The unit in which usage is counted.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// An amount of data of one signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SignalUsage {
    /// Uncompressed bytes.
    pub bytes: u64,
    /// Log records, samples, spans or profiles.
    pub items: u64,
}

impl SignalUsage {
    /// A `part` of `items` that together have `bytes`. Items are assumed to be of average size.
    pub(crate) fn share(bytes: u64, items: u64, part: u64) -> Self {
        Self {
            bytes: bytes.saturating_mul(part) / items.max(1),
            items: part,
        }
    }

    pub(crate) fn saturating_sub(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            items: self.items.saturating_sub(other.items),
        }
    }

    pub(crate) fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

impl AddAssign for SignalUsage {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.items += other.items;
    }
}
