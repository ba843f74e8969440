//! The hash ring of the Collector's load-balancing exporter (v0.131 and later), so that Corten and
//! Collectors route keys identically.
//!
//! It balances less evenly than Corten's cluster ring, with a tenth of the points and
//! order-dependent collisions, but compatibility matters more here.

use std::collections::BTreeMap;

use flate2::Crc;

/// Positions on the ring.
const RING_SIZE: u32 = 36_000;

/// Points per backend.
const POINTS: u32 = 100;

/// Consecutive positions to probe before a point is dropped.
const PROBES_MAX: u32 = 10;

/// The hash ring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BackendRing {
    /// The backend index at each occupied position.
    owners: BTreeMap<u32, usize>,
}

impl BackendRing {
    /// Builds the ring. Order affects collisions, so `backends` must be sorted by name.
    pub(super) fn new<'a>(backends: impl IntoIterator<Item = &'a str>) -> Self {
        let mut owners = BTreeMap::new();
        for (number, backend) in backends.into_iter().enumerate() {
            for point in 0..POINTS {
                let position = ring_position([backend.as_bytes(), &point.to_le_bytes()]);
                let candidates = (0..PROBES_MAX).map(|offset| (position + offset) % RING_SIZE);
                if let Some(free) = candidates
                    .into_iter()
                    .find(|position| !owners.contains_key(position))
                {
                    owners.insert(free, number);
                }
            }
        }
        Self { owners }
    }

    /// Returns the index of the backend that owns `key`, or `None` for an empty ring.
    pub(super) fn owner(&self, key: &[u8]) -> Option<usize> {
        let next = self.owners.range(ring_position([key])..).next();
        let (_, owner) = next.or_else(|| self.owners.first_key_value())?;
        Some(*owner)
    }
}

/// Hashes bytes to a ring position.
fn ring_position<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut crc = Crc::new();
    for part in parts {
        crc.update(part);
    }
    crc.sum() % RING_SIZE
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKENDS: [&str; 5] = [
        "endpoint-1",
        "endpoint-2",
        "endpoint-3",
        "endpoint-4",
        "endpoint-5",
    ];

    #[test]
    fn positions_match_the_collector() {
        let placement = BackendRing::new([BACKENDS[0]]);
        assert_eq!(placement.owners.len(), POINTS as usize);
        // The first five points for this name, from the Collector's own test.
        for position in [0x21ca, 0x29d3, 0x3984, 0x5eaf, 0x8bc1] {
            assert!(placement.owners.contains_key(&position), "{position:#x}");
        }
    }

    #[test]
    fn removing_a_backend_moves_few_other_keys() {
        let [five, four] = [5, 4].map(|count| BackendRing::new(BACKENDS.into_iter().take(count)));
        let keys: Vec<[u8; 4]> = (0..10_000_u32).map(u32::to_be_bytes).collect();
        let mut moved = 0;
        let mut shares = [0; 5];
        for key in &keys {
            let before = five.owner(key).unwrap();
            let after = four.owner(key).unwrap();
            shares[before] += 1;
            moved += u32::from(before != 4 && before != after);
        }
        assert!(moved < 100, "{moved} of 10,000");
        assert!(
            shares.iter().all(|share| (1000..3500).contains(share)),
            "{shares:?}"
        );
        assert_eq!(BackendRing::new([]).owner(b"x"), None);
    }
}
