//! Holds metrics back after a stall or a partition, until the other members have added this node back.
//!
//! The others take over the series of a stalled node, while its own ring and its copies of their
//! reports stay the same. To recognise current reports, the node increments a counter that all
//! members repeat in theirs.

use std::time::Duration;

use ring::scale_timeout;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{AGREEMENT_TIMEOUT, IDLE_INTERVAL, report::HandoverReport};

/// After a stall of this length, the other members may have taken over this node's series.
const STALL_MIN: Duration = Duration::from_secs(4);

/// The increment for a stall. Old reports that wait in the socket's buffer may contain increments
/// that this node has not seen, and must not reach the new count.
const STALL_INCREMENT: u64 = 0x1000;

/// Detects stalls from the gaps between the rounds of the handover task.
pub(in crate::cluster) struct StallDetector {
    round_began: Instant,
    /// The highest stall count of all members.
    count: u64,
    /// The count that the others have yet to repeat, or 0.
    awaited: u64,
    is_stalled: bool,
    open_until: watch::Sender<Instant>,
}

/// Closes unless the detector renews it, because requests can run first when a stall ends.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct StallGate(watch::Receiver<Instant>);

impl StallDetector {
    pub(in crate::cluster) fn with_gate() -> (Self, StallGate) {
        let round_began = Instant::now();
        let (open_until, gate) = watch::channel(round_began + scale_timeout(STALL_MIN));
        let detector = Self {
            round_began,
            count: 0,
            awaited: 0,
            is_stalled: false,
            open_until,
        };
        (detector, StallGate(gate))
    }

    /// Returns whether the process has stalled since the last round.
    pub(super) fn begin_round(&mut self, peers: &[HandoverReport]) -> bool {
        let previous = std::mem::replace(&mut self.round_began, Instant::now());
        let has_stalled = self.round_began - previous >= scale_timeout(STALL_MIN);
        let counts = peers.iter().map(|peer| peer.stalls);
        self.count = counts.fold(self.count, u64::max);
        if has_stalled {
            self.close();
        } else if !self.is_stalled {
            self.open_until
                .send_replace(self.round_began + scale_timeout(STALL_MIN));
        }
        has_stalled
    }

    /// Holds metrics back until a handover that the members have confirmed in new reports.
    pub(super) fn close(&mut self) {
        self.is_stalled = true;
        self.count = self.count.saturating_add(STALL_INCREMENT);
        self.awaited = self.count;
        self.open_until.send_replace(self.round_began);
    }

    /// Ignores the members' reports until they have seen this node's next one.
    pub(super) fn require_current_reports(&mut self) {
        self.count = self.count.saturating_add(1);
        self.awaited = self.count;
    }

    /// The count for this node's report.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Whether a member is known to route by no other ring, since this node's last stall.
    pub(super) fn is_confirmed(&self, peer: &HandoverReport, ring: u64) -> bool {
        peer.agrees_on(ring) && (peer.ring.is_none() || peer.stalls >= self.awaited)
    }

    /// Lets metrics pass until the next stall.
    pub(super) fn open(&mut self) {
        self.awaited = 0;
        self.is_stalled = false;
        self.open_until
            .send_replace(self.round_began + scale_timeout(STALL_MIN));
    }
}

impl StallGate {
    pub(in crate::cluster) fn is_open(&self) -> bool {
        Instant::now() < *self.0.borrow()
    }

    /// Waits until the gate is open, but no longer than a handover can take.
    pub(in crate::cluster) async fn pass(&self) {
        if self.is_open() {
            return;
        }
        let is_open = |until: &Instant| Instant::now() < *until;
        let mut open_until = self.0.clone();
        let opened = async move { open_until.wait_for(is_open).await.is_ok() };
        let limit = IDLE_INTERVAL + scale_timeout(AGREEMENT_TIMEOUT);
        // Boxed, because this rare wait would enlarge the future of every request.
        let _ = Box::pin(timeout(limit, opened)).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn gate_is_closed_from_a_stall_until_the_handover_completes() {
        let (mut detector, gate) = StallDetector::with_gate();
        let is_open = || gate.pass().now_or_never().is_some();
        for _ in 0..10 {
            advance(IDLE_INTERVAL).await;
            assert!(is_open() && !detector.begin_round(&[]));
        }
        advance(STALL_MIN).await;
        assert!(!is_open(), "a request runs before the detector");
        assert!(detector.begin_round(&[]) && !is_open());
        assert!(!detector.begin_round(&[]) && !is_open());
        detector.open();
        assert!(is_open());
    }

    #[tokio::test(start_paused = true)]
    async fn reports_from_before_a_stall_confirm_nothing() {
        let report = |text: &str| text.parse::<HandoverReport>().unwrap();
        let (mut detector, _gate) = StallDetector::with_gate();
        assert!(detector.is_confirmed(&report("ab -"), 0xab));
        advance(STALL_MIN).await;
        detector.begin_round(&[report("ab - stalls=2")]);
        for (text, expected) in [
            ("ab - stalls=2", false),
            ("ab - stalls=3", false),
            ("cd - stalls=1002", false),
            ("ab - stalls=1002", true),
            ("- -", true),
        ] {
            let is_confirmed = detector.is_confirmed(&report(text), 0xab);
            assert_eq!(is_confirmed, expected, "{text}");
        }
    }
}
