//! Shares a destination's dead letter space fairly: the tenant that uses the most for its weight
//! loses its oldest letters first.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::SystemTime,
};

use crate::batch::{Tenant, TenantWeights};

/// A stored dead letter, as far as eviction is concerned.
#[derive(Clone, Debug)]
pub(super) struct StoredSize {
    pub(super) position: wal::Position,
    pub(super) tenant: Tenant,
    pub(super) bytes: u64,
    pub(super) rejected_at: SystemTime,
}

/// Picks the letters to evict in order to free at least this many bytes and letters.
pub(super) fn choose(
    mut letters: Vec<StoredSize>,
    (mut bytes, mut count): (u64, u64),
    weights: &TenantWeights,
) -> HashSet<wal::Position> {
    letters.sort_by_key(|letter| (letter.rejected_at, letter.position));
    let mut tenants: HashMap<Tenant, (u64, VecDeque<StoredSize>)> = HashMap::new();
    for letter in letters {
        let (used, own) = tenants.entry(letter.tenant.clone()).or_default();
        *used += letter.bytes;
        own.push_back(letter);
    }
    let weighted = tenants
        .into_iter()
        .map(|(tenant, (used, own))| (weights.of(&tenant), used, own));
    let mut tenants: Vec<_> = weighted.collect();
    let mut evicted = HashSet::new();
    while bytes > 0 || count > 0 {
        let largest = tenants.iter_mut().max_by_key(|(weight, used, own)| {
            let amount = if bytes > 0 { *used } else { own.len() as u64 };
            amount.div_ceil(u64::from(*weight))
        });
        let Some((_, used, own)) = largest else { break };
        let Some(oldest) = own.pop_front() else { break };
        *used -= oldest.bytes;
        (bytes, count) = (bytes.saturating_sub(oldest.bytes), count.saturating_sub(1));
        evicted.insert(oldest.position);
    }
    evicted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_keep_letters_in_proportion_to_their_weights() {
        let letter = |sequence: u64| StoredSize {
            position: wal::Position::from_sequence(sequence),
            tenant: Tenant::sanitize(if sequence < 10 { "1" } else { "4" }),
            bytes: 100,
            rejected_at: SystemTime::UNIX_EPOCH,
        };
        let weights = TenantWeights::new(|tenant| tenant.as_str().parse().unwrap());
        let evicted = choose((0..20).map(letter).collect(), (1000, 0), &weights);
        let expected = (0..8).chain(10..12).map(wal::Position::from_sequence);
        assert_eq!(evicted, expected.collect::<HashSet<_>>());
    }
}
