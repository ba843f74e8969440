//! Shares a destination's dead letter space fairly: the tenant that uses the most loses its oldest
//! letters first.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::SystemTime,
};

use crate::batch::Tenant;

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
) -> HashSet<wal::Position> {
    letters.sort_by_key(|letter| (letter.rejected_at, letter.position));
    let mut tenants: HashMap<Tenant, (u64, VecDeque<StoredSize>)> = HashMap::new();
    for letter in letters {
        let (used, own) = tenants.entry(letter.tenant.clone()).or_default();
        *used += letter.bytes;
        own.push_back(letter);
    }
    let mut evicted = HashSet::new();
    while bytes > 0 || count > 0 {
        let largest = tenants
            .values_mut()
            .max_by_key(|(used, own)| if bytes > 0 { *used } else { own.len() as u64 });
        let Some((used, own)) = largest else { break };
        let Some(oldest) = own.pop_front() else { break };
        *used -= oldest.bytes;
        (bytes, count) = (bytes.saturating_sub(oldest.bytes), count.saturating_sub(1));
        evicted.insert(oldest.position);
    }
    evicted
}
