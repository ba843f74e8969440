//! Decides which backlogs of other members this node's logs wait for.

use std::sync::Arc;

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

        for (witness, known) in &self.members {
            let Some(report) = known.running_report() else {
                continue;
            };
            if let Some(oldest_line) = report.absent_logs
                && let Some(writer) = report
                    .awaited
                    .keys()
                    .find(|id| self.lacks_report(view, **id))
            {
                let name = report.awaited_name(*writer).unwrap_or(witness);
                heads.insert(LogHead::of_all_queues(oldest_line), &name.as_str().into());
            }
        }
        heads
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
