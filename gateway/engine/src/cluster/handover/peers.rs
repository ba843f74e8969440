//! Remembers the last report of each member, so that a crash and a stop are awaited alike.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use ring::View;
use tokio::time::Instant;

use super::report::HandoverReport;
use crate::cluster::{
    OrderStamp, QueueHead, roster::MISSING_RETENTION, withdrawal::evicted_members,
};

/// The most members that a report lists as awaited, and as replaced.
const AWAITED_MAX: usize = 8;

pub(super) struct PeerReports {
    order_timeout: Duration,
    members: BTreeMap<String, KnownMember>,
    /// The members from before this node's restart.
    restored: Vec<String>,
}

#[derive(Default)]
struct KnownMember {
    /// `None` for a restored member, which may have data of any epoch.
    report: Option<HandoverReport>,
    /// Whether this node has seen it running.
    was_running: bool,
    absent_since: Option<Instant>,
    /// The last epoch that began while it was absent and had not stopped.
    replaced_in: Option<u64>,
}

impl KnownMember {
    fn heads(&self) -> Vec<QueueHead> {
        let report = self.report.as_ref();
        report.map_or_else(
            || vec![QueueHead::open_epoch(0)],
            |report| report.heads.clone(),
        )
    }

    fn running_report(&self) -> Option<&HandoverReport> {
        self.report.as_ref().filter(|_| self.absent_since.is_none())
    }
}

impl PeerReports {
    pub(super) fn new(restored: Vec<String>, order_timeout: Duration) -> Self {
        let members = restored
            .iter()
            .map(|name| (name.clone(), KnownMember::default()))
            .collect();
        Self {
            order_timeout,
            members,
            restored,
        }
    }

    pub(super) fn update(&mut self, view: &View) {
        let evicted = evicted_members(view);
        let mut running = HashSet::new();
        for (name, text, is_running) in view.handovers().filter(|(name, ..)| *name != view.me()) {
            let Ok(report) = text.parse::<HandoverReport>() else {
                continue;
            };
            let known = self.members.entry(name.to_owned()).or_default();
            known.report = Some(report);
            if is_running && !evicted.contains(&name) {
                known.absent_since = None;
                known.was_running = true;
                running.insert(name);
            }
        }

        let retention = self.order_timeout.max(MISSING_RETENTION);
        self.members.retain(|name, known| {
            running.contains(name.as_str())
                || known
                    .absent_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    < retention
        });
        self.forget_departed(view);
    }

    /// Ends the wait for the backlogs of these members.
    pub(super) fn forget(&mut self, names: &[String]) {
        self.members.retain(|name, _| !names.contains(name));
    }

    /// Forgets the restored members that have left while this node was down. Another restored member
    /// that is running would see or await them.
    fn forget_departed(&mut self, view: &View) {
        let mut witnesses = self
            .restored
            .iter()
            .filter_map(|name| self.members.get(name)?.running_report());
        let Some(awaited) = witnesses.next().map(|report| report.awaited.clone()) else {
            return;
        };

        self.members.retain(|name, known| {
            known.report.is_some()
                || view.member(name).is_some()
                || awaited.len() == AWAITED_MAX
                || awaited.contains_key(&OrderStamp::writer_id(name))
        });
    }

    pub(super) fn running(&self) -> Vec<HandoverReport> {
        self.members
            .values()
            .filter_map(KnownMember::running_report)
            .cloned()
            .collect()
    }

    /// The number of members in contact that route by another ring, including evicted ones.
    pub(super) fn count_disagreeing(&self, view: &View, ring: u64) -> usize {
        self.members
            .iter()
            .filter(|(name, _)| view.is_in_contact(name))
            .filter_map(|(_, known)| known.report.as_ref())
            .filter(|report| !report.agrees_on(ring))
            .count()
    }

    /// The lowest epoch that is higher than all in which a member has routed by another ring.
    pub(super) fn next_epoch(&self, ring: u64, now: u64) -> u64 {
        let lower_bounds = self.members.values().filter_map(|known| {
            Some(match known.running_report() {
                Some(report) if report.epoch == 0 => now,
                Some(report) if report.agrees_on(ring) => report.next_epoch,
                _ => known.report.as_ref()?.next_epoch.saturating_add(1),
            })
        });
        lower_bounds.max().unwrap_or_default()
    }

    /// The backlogs that this node's queues wait for.
    pub(super) fn heads(&self, me: &str) -> Vec<QueueHead> {
        let mut heads: Vec<QueueHead> = self
            .awaited()
            .flat_map(|(_, known)| known.heads())
            .collect();

        let seen = self.members.iter().filter(|(_, known)| known.was_running);
        let seen: HashSet<u32> = seen
            .map(|(name, _)| name.as_str())
            .chain([me])
            .map(OrderStamp::writer_id)
            .collect();
        for report in self
            .members
            .values()
            .filter_map(KnownMember::running_report)
        {
            let unseen = report
                .awaited
                .iter()
                .filter(|(writer, _)| !seen.contains(writer));
            heads.extend(unseen.map(|(_, epoch)| QueueHead::open_epoch(*epoch)));
        }

        heads.sort();
        heads.dedup();
        heads
    }

    /// The value of [`HandoverReport::awaited`].
    pub(super) fn absent_epochs(&self) -> BTreeMap<u32, u64> {
        let absent = self
            .awaited()
            .filter(|(_, known)| known.absent_since.is_some());
        let epochs = absent.filter_map(|(name, known)| {
            Some((
                OrderStamp::writer_id(name),
                known.heads().iter().min()?.epoch,
            ))
        });
        epochs.take(AWAITED_MAX).collect()
    }

    /// Records that other members own the keys of the absent ones in this epoch.
    pub(super) fn record_replacement(&mut self, epoch: u64) {
        for known in self.members.values_mut() {
            let may_route = known
                .report
                .as_ref()
                .is_some_and(|report| report.ring.is_some());
            if may_route && known.absent_since.is_some() {
                known.replaced_in = Some(epoch);
            }
        }
    }

    /// The value of [`HandoverReport::replaced`].
    pub(super) fn replaced_epochs(&self) -> BTreeMap<u32, u64> {
        let mut epochs: Vec<_> = self
            .awaited()
            .filter_map(|(name, known)| Some((OrderStamp::writer_id(name), known.replaced_in?)))
            .collect();
        epochs.sort_unstable_by_key(|(_, epoch)| *epoch);
        epochs.into_iter().rev().take(AWAITED_MAX).collect()
    }

    /// The members that may have undelivered samples.
    pub(super) fn names_with_backlog(&self) -> Vec<String> {
        let members = self
            .awaited()
            .filter(|(_, known)| !known.heads().is_empty());
        members.map(|(name, _)| name.clone()).collect()
    }

    fn awaited(&self) -> impl Iterator<Item = (&String, &KnownMember)> {
        self.members.iter().filter(|(_, known)| {
            known
                .absent_since
                .is_none_or(|since| since.elapsed() < self.order_timeout)
        })
    }
}
