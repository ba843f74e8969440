//! Decides which backlogs of other members this node's logs wait for.

use std::{collections::BTreeMap, sync::Arc};

use ring::View;

use super::{KnownMember, PeerReports};
use crate::cluster::{LogHead, OrderStamp, epoch::PeerLogHeads};

impl KnownMember {
    fn log_heads(&self) -> &[LogHead] {
        let report = self.report.as_ref();
        report.map_or(&[LogHead::UNKNOWN], |report| &report.log_heads)
    }
}

impl PeerReports {
    /// The backlogs from before `epoch`, and all those of absent members.
    pub(in crate::cluster::handover) fn log_heads(&self, view: &View, epoch: u64) -> PeerLogHeads {
        let mut heads = PeerLogHeads::default();
        let has_witness = self.witnesses().next().is_some();
        for (name, known) in self.with_awaited_logs() {
            if known.report.is_none() && has_witness && view.member(name).is_none() {
                // The witness reports whether this member has left logs behind.
                continue;
            }
            let member = Arc::from(name.as_str());
            for head in known.log_heads() {
                if head.epoch < epoch || known.absence.is_some() {
                    heads.insert(*head, &member);
                }
            }
        }

        self.add_relayed_heads(view, &mut heads);
        heads
    }

    /// Adds the backlogs of the absent members that this node knows only through others.
    fn add_relayed_heads(&self, view: &View, heads: &mut PeerLogHeads) {
        let members = self.members.iter();
        let reports = members.filter_map(|(name, known)| Some((name, known.running_report()?)));
        let is_relayed = |writer: u32| {
            let mut reports = reports.clone();
            reports.any(|(_, report)| report.absent_log_heads.contains_key(&writer))
        };

        for (witness, report) in reports.clone() {
            let mut insert = |writer: u32, head: LogHead| {
                let name = report.awaited_name(writer).unwrap_or(witness);
                heads.insert(head, &name.as_str().into());
            };
            for (writer, relayed) in &report.absent_log_heads {
                if self.lacks_report(view, *writer) {
                    for head in relayed {
                        insert(*writer, *head);
                    }
                }
            }

            let is_unknown =
                |writer: &u32| self.lacks_report(view, *writer) && !is_relayed(*writer);
            if let Some(oldest_line) = report.absent_logs
                && let Some(writer) = report.awaited.keys().copied().find(is_unknown)
            {
                insert(writer, LogHead::of_all_queues(oldest_line));
            }
        }
    }

    /// The value of [`HandoverReport::absent_log_heads`](super::HandoverReport::absent_log_heads).
    pub(in crate::cluster::handover) fn absent_log_heads(&self) -> BTreeMap<u32, Vec<LogHead>> {
        let to_relayed = |head: &LogHead| LogHead {
            accepted: 0,
            epoch: LogHead::EARLIER_EPOCH,
            ..*head
        };
        let entry = |name: &String| {
            let heads = self.members[name].report.as_ref()?.log_heads.iter();
            Some((OrderStamp::writer_id(name), heads.map(to_relayed).collect()))
        };
        self.absent_names().filter_map(entry).collect()
    }

    /// The value of [`HandoverReport::absent_logs`](super::HandoverReport::absent_logs).
    pub(in crate::cluster::handover) fn absent_logs(&self) -> Option<u32> {
        self.with_awaited_logs()
            .filter(|(_, known)| known.absence.is_some())
            .flat_map(|(_, known)| known.log_heads())
            .map(|head| head.oldest_line)
            .min()
    }

    /// The members that may have a backlog of logs. That is always worth the long timeout, which must
    /// not extend the wait for their metrics.
    pub(super) fn with_awaited_logs(&self) -> impl Iterator<Item = (&String, &KnownMember)> {
        self.members.iter().filter(|(_, known)| {
            let absent_for = known.absence.map(|wait| wait.since.elapsed());
            !known.log_heads().is_empty()
                && absent_for.is_none_or(|time| time < self.order_timeout.long)
        })
    }

    /// Whether this node has no report of the other member with this writer ID.
    fn lacks_report(&self, view: &View, writer: u32) -> bool {
        let reported = self.members.iter();
        let reported = reported.filter_map(|(name, known)| known.report.as_ref().map(|_| name));
        let mut names = reported.map(String::as_str).chain([view.me()]);
        names.all(|name| OrderStamp::writer_id(name) != writer)
    }
}
