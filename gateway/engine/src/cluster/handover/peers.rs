//! Remembers the last report of each member, so that a crash and a stop are awaited alike.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use ring::{Ring, View};
use tokio::time::Instant;

use super::report::HandoverReport;
use crate::cluster::{OrderStamp, QueueHead, withdrawal::evicted_members};

/// How long an absent member is remembered after the wait, to recognise the end of a partition.
const RETENTION: Duration = Duration::from_secs(6 * 3600);

/// The absent members that a report lists for nodes that have not seen them.
const AWAITED_MAX: usize = 8;

/// How long a report lists a member that has reconnected.
const RETURN_NOTICE: Duration = Duration::from_secs(30);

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
    /// The process that this node last saw running.
    generation: Option<u64>,
    absent_since: Option<Instant>,
    /// Whether this node was in a minority while the member was absent.
    was_outvoted: bool,
    /// When it reconnected, and its entry in [`HandoverReport::returned`].
    returned: Option<(Instant, u64)>,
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

    /// Returns whether this node has reconnected to a majority that had taken over its keys.
    pub(super) fn update(&mut self, view: &View) -> bool {
        let me = OrderStamp::writer_id(view.me());
        let evicted = evicted_members(view);
        let mut running = HashSet::new();
        let mut has_reconnected = false;

        for (name, text, is_running) in view.handovers().filter(|(name, ..)| *name != view.me()) {
            let Ok(report) = text.parse::<HandoverReport>() else {
                continue;
            };
            let has_missed_me =
                report.awaited.contains_key(&me) || report.returned.contains_key(&me);
            let known = self.members.entry(name.to_owned()).or_default();
            known.report = Some(report);
            if !is_running || evicted.contains(&name) {
                continue;
            }

            let generation = view.member(name).map(|member| member.generation);
            let was_outvoted = std::mem::take(&mut known.was_outvoted);
            if known.absent_since.take().is_some() && known.generation == generation {
                if was_outvoted && has_missed_me {
                    has_reconnected = true;
                } else {
                    known.returned = Some((Instant::now(), 0));
                }
            }
            known.generation = generation;
            running.insert(name);
        }

        let retention = self.order_timeout.saturating_add(RETENTION);
        self.members.retain(|name, known| {
            running.contains(name.as_str())
                || known
                    .absent_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    < retention
        });
        self.forget_departed(view);

        if self.absent_epochs().len() > running.len() + 1 {
            for known in self.members.values_mut() {
                known.was_outvoted |= known.absent_since.is_some();
            }
        }
        has_reconnected
    }

    /// The value of [`HandoverReport::returned`], given the ring and number of the current epoch. A
    /// member that was cut off cannot see in its own ring that others have had its keys.
    pub(super) fn returned_epochs(
        &mut self,
        ring: Option<&Ring>,
        epoch: u64,
    ) -> BTreeMap<u32, u64> {
        let returned = self.members.iter_mut().filter_map(|(name, known)| {
            known
                .returned
                .take_if(|(time, _)| time.elapsed() >= RETURN_NOTICE);
            let (_, last_epoch) = known.returned.as_mut()?;
            if *last_epoch == 0 && ring.is_some_and(|ring| !ring.members().contains(name)) {
                *last_epoch = epoch;
            }
            Some((OrderStamp::writer_id(name), *last_epoch))
        });
        returned.take(AWAITED_MAX).collect()
    }

    /// Whether each member that has reconnected knows that it has to wait for this node.
    pub(super) fn have_reclaimed(&self) -> bool {
        self.members.values().all(|known| {
            let notice = known.returned.zip(known.running_report());
            notice.is_none_or(|((_, epoch), report)| report.epoch == 0 || report.reclaimed >= epoch)
        })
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

        let seen = self
            .members
            .iter()
            .filter(|(_, known)| known.generation.is_some());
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
