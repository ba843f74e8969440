//! The IDs of a tenant's sampled traces, for their logs. They expire by time, unlike the decision
//! cache, which a burst can replace before the logs are due.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::trace_tracker::TraceId;
use hashbrown::HashMap;
use protos::StateCharge;

/// The most IDs in one journal record or peer request.
pub(super) const CHUNK_IDS: usize = 1 << 15;

/// The memory of an ID, including empty slots and the copy for the journal.
const ID_BYTES: usize = 64;

/// A trace ID, and the Unix second of its decision.
pub(super) type SampledId = (TraceId, u32);

#[derive(Debug)]
pub(super) struct SampledIds {
    seconds: HashMap<TraceId, u32>,
    charge: StateCharge,
}

impl SampledIds {
    pub(super) fn new(charge: StateCharge) -> Self {
        let seconds = HashMap::new();
        Self { seconds, charge }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.seconds.is_empty()
    }

    pub(super) fn contains(&self, id: &TraceId) -> bool {
        self.seconds.contains_key(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = SampledId> {
        self.seconds.iter().map(|(id, second)| (*id, *second))
    }

    /// Adds IDs. At the memory limit, it first evicts those of the older half of its period, and
    /// returns their number.
    pub(super) fn add(&mut self, ids: &[SampledId]) -> usize {
        let before = self.seconds.len();
        if !self.charge.resize((before + ids.len()) * ID_BYTES) {
            let oldest = self.seconds.values().min().copied().unwrap_or_default();
            let newest = self.seconds.values().max().copied().unwrap_or_default();
            self.expire(oldest.midpoint(newest).saturating_add(1));
        }
        let evicted = before - self.seconds.len();

        for (id, second) in ids {
            let known = self.seconds.entry(*id).or_default();
            *known = (*known).max(*second);
        }
        self.charge.set(self.seconds.len() * ID_BYTES);
        evicted
    }

    /// Removes the IDs that were decided before this Unix second.
    pub(super) fn expire(&mut self, cutoff: u32) {
        self.seconds.retain(|_, second| *second >= cutoff);
        self.seconds.shrink_to_fit();
        self.charge.set(self.seconds.len() * ID_BYTES);
    }
}

pub(super) fn encode_ids(ids: &[SampledId]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(size_of_val(ids));
    for (id, second) in ids {
        bytes.put_slice(id);
        bytes.put_u32(*second);
    }
    bytes.freeze()
}

pub(super) fn decode_ids(mut bytes: Bytes) -> Vec<SampledId> {
    let mut ids = Vec::new();
    let mut id = TraceId::default();
    while bytes.try_copy_to_slice(&mut id).is_ok()
        && let Ok(second) = bytes.try_get_u32()
    {
        ids.push((id, second));
    }
    ids
}

#[cfg(test)]
mod tests {
    use engine::{batch::Tenant, services::StateBudget};

    use super::*;

    fn decided_in(second: u32) -> SampledId {
        (u128::from(second).to_be_bytes(), second)
    }

    #[test]
    fn ids_expire_by_their_latest_decision() {
        let mut ids = SampledIds::new(StateCharge::default());
        let decided = [10, 20, 30].map(decided_in);
        ids.add(&decode_ids(encode_ids(&decided)));
        ids.add(&[(decided[0].0, 40), (decided[2].0, 5)]);

        ids.expire(30);
        let known = decided.map(|(id, _)| ids.contains(&id));
        assert_eq!(known, [true, false, true]);
    }

    #[test]
    fn memory_limit_evicts_the_oldest_ids() {
        let budget = StateBudget::default();
        budget.set_limit(100 * ID_BYTES as u64);
        let mut ids = SampledIds::new(budget.charge(&"x".into(), &Tenant::default()));
        let evicted: usize = (0..1000).map(|second| ids.add(&[decided_in(second)])).sum();

        let remaining = 1000 - evicted as u32;
        assert!((30..=100).contains(&remaining), "{remaining}");
        assert!((1000 - remaining..1000).all(|second| ids.contains(&decided_in(second).0)));
    }
}
