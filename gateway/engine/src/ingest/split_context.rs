//! The inputs from which a shard format computes the owners of a payload.

use ring::Ring;

use crate::{batch::Tenant, cluster::Workload};

/// One receiver's view of a ring, for the data of one tenant.
#[derive(Clone, Copy, Debug)]
pub struct SplitContext<'a> {
    /// The ring whose owners are wanted.
    pub ring: &'a Ring,
    /// The names of the agreed [routing key](crate::cluster::WantedKey), or `None` if the ring
    /// has none for the receiver.
    pub routing_key: Option<&'a [String]>,
    /// The tenant of the data.
    pub tenant: &'a Tenant,
    /// The index for data that stays on this node. It is out of range if the node is not a member.
    pub local: usize,
    /// Records the keys that can be heavy enough to pin or spread.
    pub workload: &'a Workload,
}

impl<'a> SplitContext<'a> {
    /// A context without a routing key, in which no load is recorded.
    pub fn new(ring: &'a Ring, tenant: &'a Tenant) -> Self {
        static UNCOUNTED: Workload = Workload::uncounted();
        Self {
            ring,
            routing_key: None,
            tenant,
            local: ring.members().len(),
            workload: &UNCOUNTED,
        }
    }

    /// The same for the key that the ring has for a receiver.
    pub(super) fn of_receiver(ring: &'a Ring, tenant: &'a Tenant, component: &str) -> Self {
        Self {
            routing_key: ring.layout().routing_key(component),
            ..Self::new(ring, tenant)
        }
    }
}
