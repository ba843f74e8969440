//! Keeps the processors through which a tenant's groups must leave, for as long as they can emit.

use std::{collections::HashMap, sync::Arc};

use aggregate::{GroupTable, RevisionTag, Timing};
use engine::{
    batch::{Revision, RevisionId},
    graph::{QueueRevisions, RevisionError},
};

use super::Component;

/// The revision of some groups.
#[derive(Clone)]
pub(super) enum GroupRevision {
    Loaded(Arc<Revision>),
    /// Its outputs are dropped, and the totals continue with the next input.
    Unloadable(RevisionId),
}

impl GroupRevision {
    /// Loads the revision of saved or transferred groups. Those of 0.3.0 have none.
    ///
    /// # Errors
    /// If it may be available later.
    pub(super) async fn load(
        component: &Component,
        id: Option<RevisionId>,
    ) -> Result<Self, RevisionError> {
        let Some(id) = id else {
            return Ok(Self::Loaded(component.revisions.current()));
        };
        match component.revisions.load(id).await {
            Err(RevisionError::Unloadable(_)) => Ok(Self::Unloadable(id)),
            loaded => loaded.map(Self::Loaded),
        }
    }

    pub(super) fn tag(&self) -> RevisionTag {
        match self {
            Self::Loaded(revision) => revision.id().to_bytes(),
            Self::Unloadable(id) => id.to_bytes(),
        }
    }

    pub(super) fn into_loaded(self) -> Option<Arc<Revision>> {
        match self {
            Self::Loaded(revision) => Some(revision),
            Self::Unloadable(_) => None,
        }
    }
}

#[derive(Default)]
pub(super) struct HeldRevisions(HashMap<RevisionTag, GroupRevision>);

impl HeldRevisions {
    pub(super) fn hold(&mut self, revision: GroupRevision) -> RevisionTag {
        let tag = revision.tag();
        self.0.insert(tag, revision);
        tag
    }

    /// Returns `None` if the revision has been released. Its groups can then emit only staleness
    /// markers, for series that no query returns any more.
    pub(super) fn find(&self, tag: RevisionTag, queue: &QueueRevisions) -> Option<GroupRevision> {
        let current = || Some(GroupRevision::Loaded(queue.current())).filter(|it| it.tag() == tag);
        self.0.get(&tag).cloned().or_else(current)
    }

    /// Releases those that no group needs. Returns when the next one can be released without a flush.
    pub(super) fn release(&mut self, table: &GroupTable, timing: &Timing, now: i64) -> Option<i64> {
        let mut next = i64::MAX;
        self.0.retain(|tag, _| {
            let until = table.needs_revision_until(*tag, timing);
            if until > now {
                next = next.min(until);
            }
            until > now
        });
        (next < i64::MAX).then_some(next)
    }
}
