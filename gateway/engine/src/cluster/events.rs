//! Counts and logs membership changes.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use ring::{Member, View};

use super::{MinimumSize, admission::ClusterAdmission};

/// Cumulative counts of membership events.
#[derive(Debug, Default)]
pub(super) struct MembershipEvents {
    pub(super) joined: AtomicU64,
    pub(super) left: AtomicU64,
    pub(super) updated: AtomicU64,
    pub(super) conflicts: AtomicU64,
    /// The queued bytes that each live or missing member last reported.
    backlogs: Mutex<BTreeMap<String, u64>>,
}

impl MembershipEvents {
    pub(super) fn count(&self, before: &View, after: &View) {
        let add = |meter: &AtomicU64, number: usize| {
            meter.fetch_add(number as u64, Ordering::Relaxed);
        };
        let before_by = by_name(before);
        let after_by = by_name(after);
        let is_in = |name: &&&str, other: &BTreeMap<&str, &Member>| other.contains_key(**name);
        let joined = after_by.keys().filter(|name| !is_in(name, &before_by));
        add(&self.joined, joined.count());
        let left = before_by.keys().filter(|name| !is_in(name, &after_by));
        add(&self.left, left.count());
        let updated = after_by.iter().filter(|(name, member)| {
            before_by
                .get(**name)
                .is_some_and(|known| known.state != member.state || known.peer != member.peer)
        });
        add(&self.updated, updated.count());
        // Counted at every check, because Alloy's alert needs a rate for as long as a conflict lasts.
        add(&self.conflicts, after.conflicts().len());

        let mut backlogs = self.backlogs.lock();
        backlogs.retain(|name, _| after.missing().contains(name));
        backlogs.extend(
            after
                .members()
                .map(|member| (member.name.clone(), member.load.owed_bytes)),
        );
    }

    /// The last reported backlogs of these members.
    pub(super) fn missing_backlogs(&self, missing: &[String]) -> BTreeMap<String, u64> {
        let backlogs = self.backlogs.lock();
        missing
            .iter()
            .filter_map(|name| Some((name.clone(), *backlogs.get(name)?)))
            .collect()
    }
}

fn by_name(view: &View) -> BTreeMap<&str, &Member> {
    view.members()
        .map(|member| (&*member.name, member))
        .collect()
}

/// Logs the differences between two views.
pub(super) fn log_changes(before: &View, after: &View) {
    for member in after.members() {
        let name = &member.name;
        let address = member.gossip;
        let state = member.state;
        match before.member(name) {
            None => tracing::info!(name, %address, %state, "member joined the cluster"),
            Some(previous) if previous.generation != member.generation => {
                tracing::info!(name, %address, %state, "cluster member restarted");
            }
            Some(previous) if previous.state != state => {
                tracing::info!(name, %state, "cluster member changed state");
            }
            Some(_) => {}
        }
    }

    for member in before.members() {
        let name = &member.name;
        if after.member(name).is_some() {
            continue;
        }
        if after.missing().contains(name) {
            tracing::warn!(name, "cluster member is unreachable")
        } else {
            tracing::info!(name, "member left the cluster")
        }
    }

    for name in after.conflicts() {
        if !before.conflicts().contains(name) {
            tracing::error!(
                name,
                "two live members have the same name, and the newer one takes precedence; give \
                 each node a unique --cluster.node-name"
            );
        }
    }

    if after.is_superseded() && !before.is_superseded() {
        tracing::error!(
            "a newer process has this node's name, so this process no longer owns any targets or \
             streams; stop one of them or change --cluster.node-name"
        );
    }

    log_size(Some(before), after);
    let configurations = after.disagreeing_configurations();
    if !configurations.is_empty() && configurations != before.disagreeing_configurations() {
        tracing::warn!(
            hashes = configurations.join(", "),
            "members run different configurations; components that only some of them have are \
             not sharded evenly"
        );
    }
}

/// Logs when the cluster grows beyond the supported size, or beyond the hard limit.
pub(super) fn log_size(before: Option<&View>, after: &View) {
    let became = |test: fn(&View) -> bool| test(after) && !before.is_some_and(test);
    if became(|view| view.members().count() > ring::MEMBERS_SUPPORTED) {
        tracing::warn!(
            members = after.members().count(),
            supported = ring::MEMBERS_SUPPORTED,
            "the cluster has more nodes than are supported, so gossip may be slow or report live \
             nodes as failed; split it into several clusters (--cluster.name)"
        );
    }
    if became(|view| view.left_out() > 0) {
        tracing::error!(
            members_max = ring::MEMBERS_MAX,
            left_out = after.left_out(),
            "the cluster has too many members, so those whose names sort last are assigned no \
             work; split it into several clusters (--cluster.name)"
        );
    }
}

pub(super) fn log_admission(admission: ClusterAdmission, members: usize, wait: MinimumSize) {
    let wanted = wait.size;
    match admission {
        ClusterAdmission::Open => {
            tracing::info!(members, "the cluster has reached its minimum size")
        }
        ClusterAdmission::Waiting { .. } => tracing::warn!(
            members,
            wanted,
            "the cluster is too small; scraping is paused (--cluster.wait-for-size)"
        ),
        ClusterAdmission::Overdue => tracing::warn!(
            members,
            wanted,
            "the cluster is still too small, but the wait has timed out; scraping starts \
             anyway (--cluster.wait-timeout)"
        ),
    }
}
