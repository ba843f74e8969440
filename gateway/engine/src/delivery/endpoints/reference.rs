//! Finds the queues of the same endpoint in the WALs of two nodes.

use super::history::EndpointHistory;
use crate::{batch::component_of, delivery::handoff::EndpointReference};

impl EndpointReference {
    /// The endpoint that delivers the queues of `destination`. `None` if the WAL has no list of
    /// endpoints for its component.
    pub(crate) fn for_destination(wal: &wal::Wal, destination: &str) -> Option<Self> {
        let history = EndpointHistory::load(wal, &component_of(destination).into());
        let list = history.list.as_ref()?;
        let listed = list
            .iter()
            .position(|endpoint| endpoint.name == destination);
        let position = listed.or_else(|| history.successors().get(destination).copied());
        Some(position.map_or_else(Self::default, |position| Self {
            fingerprint: list[position].fingerprint,
            is_only: list.len() == 1,
        }))
    }

    /// The name that this WAL has for the endpoint that another node calls `destination`. `None`
    /// unless it is unambiguous, because the data must not reach another backend.
    pub(crate) fn name_in(self, wal: &wal::Wal, destination: &str) -> Option<String> {
        let component = component_of(destination);
        let list = EndpointHistory::load(wal, &component.into()).list?;
        let same_target = list
            .iter()
            .filter(|one| one.fingerprint == self.fingerprint);
        let same_target: Vec<_> = same_target.collect();
        let found = match same_target.as_slice() {
            [only] => Some(*only),
            // The URL has changed or differs between nodes, which a reload would also follow.
            [] if destination != component || self.is_only && list.len() == 1 => {
                list.iter().find(|one| one.name == destination)
            }
            several => several.iter().copied().find(|one| one.name == destination),
        };
        found.map(|one| one.name.clone())
    }
}
