//! Remembers the last report of each member, so that a crash and a stop are awaited alike.

mod logs;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use ring::View;

use super::report::HandoverReport;
use crate::cluster::{
    OrderStamp, OrderTimeout, QueueHead, order_timeout::OrderWait, roster::MISSING_RETENTION,
    withdrawal::evicted_members,
};

/// The most members that a report lists as awaited, and as replaced.
const AWAITED_MAX: usize = 8;

pub(super) struct PeerReports {
    order_timeout: OrderTimeout,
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
    absence: Option<OrderWait>,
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

    fn may_have_backlog(&self) -> bool {
        self.report
            .as_ref()
            .is_none_or(|report| !report.is_caught_up)
    }

    fn running_report(&self) -> Option<&HandoverReport> {
        self.report.as_ref().filter(|_| self.absence.is_none())
    }
}

impl PeerReports {
    pub(super) fn new(restored: Vec<String>, order_timeout: OrderTimeout) -> Self {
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

    /// `has_outage` is whether a backend of this node is down.
    pub(super) fn update(&mut self, view: &View, has_outage: bool) {
        let evicted = evicted_members(view);
        let mut running = HashSet::new();
        for (name, text, is_running) in view.handovers().filter(|(name, ..)| *name != view.me()) {
            let Ok(report) = text.parse::<HandoverReport>() else {
                continue;
            };
            let known = self.members.entry(name.to_owned()).or_default();
            known.report = Some(report);
            if is_running && !evicted.contains(&name) {
                known.absence = None;
                known.was_running = true;
                running.insert(name);
            }
        }

        let timeout = self.order_timeout;
        let retention = timeout.long.max(MISSING_RETENTION);
        self.members.retain(|name, known| {
            if running.contains(name.as_str()) {
                return true;
            }
            let is_long = has_outage || known.may_have_backlog();
            let wait = known
                .absence
                .get_or_insert_with(|| OrderWait::start(timeout, is_long));
            wait.extend_if(is_long);
            wait.since.elapsed() < retention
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
        let Some(awaited) = self.witnesses().next().map(|report| report.awaited.clone()) else {
            return;
        };

        self.members.retain(|name, known| {
            known.report.is_some()
                || view.member(name).is_some()
                || awaited.len() == AWAITED_MAX
                || awaited.contains_key(&OrderStamp::writer_id(name))
        });
    }

    /// The reports of the restored members that are running.
    fn witnesses(&self) -> impl Iterator<Item = &HandoverReport> {
        let restored = self.restored.iter();
        restored.filter_map(|name| self.members.get(name)?.running_report())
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
    pub(super) fn next_epoch(&self, ring: u64) -> u64 {
        let lower_bounds = self.members.values().filter_map(|known| {
            Some(match known.running_report() {
                Some(report) if report.agrees_on(ring) => report.next_epoch,
                _ => known.report.as_ref()?.next_epoch.saturating_add(1),
            })
        });
        lower_bounds.max().unwrap_or_default()
    }

    /// Whether a member that is running or awaited has a backlog, or has not reported otherwise.
    pub(super) fn may_have_backlog(&self) -> bool {
        self.awaited().any(|(_, known)| {
            known.may_have_backlog() && (known.absence.is_none() || !known.heads().is_empty())
        })
    }

    /// The backlogs that this node's queues wait for, with the names of their members.
    pub(super) fn heads(&self, me: &str) -> BTreeMap<QueueHead, Vec<String>> {
        let mut heads = BTreeMap::<QueueHead, Vec<String>>::new();
        for (name, known) in self.awaited() {
            for head in known.heads() {
                heads.entry(head).or_default().push(name.clone());
            }
        }

        let seen = self.members.iter().filter(|(_, known)| known.was_running);
        let seen: HashSet<u32> = seen
            .map(|(name, _)| name.as_str())
            .chain([me])
            .map(OrderStamp::writer_id)
            .collect();
        for (witness, known) in &self.members {
            let Some(report) = known.running_report() else {
                continue;
            };
            let awaited = report.awaited.iter();
            for (writer, epoch) in awaited.filter(|(writer, _)| !seen.contains(writer)) {
                let name = report.awaited_name(*writer);
                let members = heads.entry(QueueHead::open_epoch(*epoch)).or_default();
                members.push(name.unwrap_or(witness).clone());
            }
        }
        heads
    }

    /// The absent members that this node waits for.
    pub(super) fn absent_names(&self) -> impl Iterator<Item = &String> {
        let names = self.with_backlog().into_iter();
        names.filter(|name| self.members[*name].absence.is_some())
    }

    /// The value of [`HandoverReport::awaited`].
    pub(super) fn absent_epochs(&self) -> BTreeMap<u32, u64> {
        let absent = self.awaited().filter(|(_, known)| known.absence.is_some());
        let epochs = absent.filter_map(|(name, known)| {
            Some((
                OrderStamp::writer_id(name),
                known.heads().iter().min()?.epoch,
            ))
        });
        let mut epochs: BTreeMap<_, _> = epochs.take(AWAITED_MAX).collect();
        for (name, known) in self.with_awaited_logs() {
            if known.absence.is_some() && epochs.len() < AWAITED_MAX {
                epochs
                    .entry(OrderStamp::writer_id(name))
                    .or_insert(u64::MAX);
            }
        }
        epochs
    }

    /// Records that other members own the keys of the absent ones in this epoch.
    pub(super) fn record_replacement(&mut self, epoch: u64) {
        for known in self.members.values_mut() {
            let may_route = known
                .report
                .as_ref()
                .is_some_and(|report| report.ring.is_some());
            if may_route && known.absence.is_some() {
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

    /// The members that may have undelivered samples or logs.
    pub(super) fn names_with_backlog(&self) -> Vec<String> {
        self.with_backlog().into_iter().cloned().collect()
    }

    fn with_backlog(&self) -> BTreeSet<&String> {
        let members = self
            .awaited()
            .filter(|(_, known)| !known.heads().is_empty());
        let members = members.chain(self.with_awaited_logs());
        members.map(|(name, _)| name).collect()
    }

    fn awaited(&self) -> impl Iterator<Item = (&String, &KnownMember)> {
        self.members
            .iter()
            .filter(|(_, known)| known.absence.is_none_or(|wait| wait.is_running()))
    }
}
