//! Decides whether a node's groups are still valid after a restart, stall or partition.
//!
//! They are, unless another node has aggregated without this one in the meantime. Only the other
//! members know that, so a returning node pauses until it has their reports. Times are Unix
//! milliseconds.

use std::collections::HashMap;

use engine::cluster::Quorum;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use support::clock;
use wal::{PersistentCounter, Wal};

use super::continuity::set_counter;

/// No member is declared dead sooner than this.
const FAILURE_DETECTION: i64 = 5000;

/// How long a returning node waits for the other members.
const REJOIN_TIMEOUT: i64 = 2 * 60 * 1000;

/// A member's response to a returning node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PresenceReport {
    /// The size of the ring that the member waits for, or `None` if it is aggregating.
    awaited_members: Option<usize>,
    /// How long ago it last aggregated without the returning node. An age is unaffected by skew.
    replaced_age: i64,
}

pub(super) struct Presence {
    /// When this node last shared the ring with others, or 0 if no other node can replace it.
    heartbeat: PersistentCounter,
    /// The size of the cluster when this node was last in the ring.
    members: PersistentCounter,
    aggregated_at: PersistentCounter,
    superseded_at: PersistentCounter,
    /// Also guards changes of the counters.
    state: Mutex<PresenceState>,
}

#[derive(Default)]
struct PresenceState {
    /// A node that takes over a group emits nothing for this long.
    absence_max: i64,
    has_resumed: bool,
    waiting_since: Option<i64>,
    /// The sum of the clock's steps that the times include.
    steps: Option<i64>,
    /// For each member of the last ring, `aggregated_at` before it entered.
    replaced_at: HashMap<String, i64>,
}

impl Presence {
    pub(super) fn open(wal: &Wal, component: &str) -> Result<Self, wal::Error> {
        let open_counter = |name: &str| wal.open_counter(&format!("{name}:{component}"));
        let members = open_counter("members")?;
        let state = PresenceState {
            absence_max: FAILURE_DETECTION,
            has_resumed: members.get() <= 1,
            ..PresenceState::default()
        };
        Ok(Self {
            heartbeat: open_counter("heartbeat")?,
            members,
            aggregated_at: open_counter("aggregated-at")?,
            superseded_at: open_counter("superseded")?,
            state: Mutex::new(state),
        })
    }

    /// The current time, for the other methods.
    pub(super) fn now(&self) -> i64 {
        let mut state = self.state.lock();
        let (now, steps) = clock::with_total_steps();
        let now = (now / 1_000_000).cast_signed();
        self.follow_clock(&mut state, now, steps);
        now
    }

    /// A step of the clock is not an absence, so the times that are compared with it move too.
    fn follow_clock(&self, state: &mut PresenceState, now: i64, steps: i64) {
        // Otherwise it would supersede all input until that time.
        if self.superseded_at() > now {
            set_counter(&self.superseded_at, now);
        }

        let step = steps - state.steps.replace(steps).unwrap_or(steps);
        if step == 0 {
            return;
        }
        for counter in [&self.heartbeat, &self.aggregated_at] {
            if counter.get() > 0 {
                counter.add(step.cast_unsigned());
            }
        }
        let times = state
            .replaced_at
            .values_mut()
            .chain(&mut state.waiting_since);
        for time in times.filter(|time| **time > 0) {
            *time += step;
        }
    }

    pub(super) fn set_delay(&self, delay: i64) {
        self.state.lock().absence_max = delay.max(FAILURE_DETECTION);
    }

    /// Whether this node must neither use nor export its groups until [`Presence::evaluate`] allows it.
    pub(super) fn is_paused(&self, now: i64) -> bool {
        self.needs_reports(&self.state.lock(), now)
    }

    /// Groups and input from before this time are outdated, because another node has restarted their
    /// totals.
    pub(super) fn superseded_at(&self) -> i64 {
        self.superseded_at.get().cast_signed()
    }

    /// Records that this node owns its groups in a cluster of this size.
    pub(super) fn record_heartbeat(&self, members: usize, now: i64) {
        let state = self.state.lock();
        if !self.needs_reports(&state, now) {
            set_counter(&self.members, members as i64);
            set_counter(&self.heartbeat, if members > 1 { now } else { 0 });
        }
    }

    /// After a complete handoff, the remaining input is valid however late it is forwarded.
    pub(super) fn record_handoff(&self, now: i64) {
        let state = self.state.lock();
        if !self.needs_reports(&state, now) {
            set_counter(&self.heartbeat, 0);
        }
    }

    /// Records that this node emits outputs under a ring of these members, sorted by name.
    pub(super) fn record_aggregation(&self, members: &[String], now: i64) {
        let mut state = self.state.lock();
        let previous = self.aggregated_at.get().cast_signed();
        state
            .replaced_at
            .retain(|member, _| members.binary_search(member).is_ok());
        if state.replaced_at.len() < members.len() {
            for member in members {
                state.replaced_at.entry(member.clone()).or_insert(previous);
            }
        }
        set_counter(&self.aggregated_at, now);
    }

    pub(super) fn report_to(&self, member: &str, now: i64) -> PresenceReport {
        let state = self.state.lock();
        let replaced_at = state.replaced_at.get(member).copied();
        PresenceReport {
            awaited_members: self
                .needs_reports(&state, now)
                .then_some(self.members.get() as usize),
            replaced_age: now - replaced_at.unwrap_or(self.aggregated_at.get().cast_signed()),
        }
    }

    /// Ends the pause if the responses of the ring's other members allow it. `None` is a member that
    /// did not respond.
    pub(super) fn evaluate(
        &self,
        responses: &[Option<PresenceReport>],
        is_member: bool,
        known_members: usize,
        now: i64,
    ) {
        let mut state = self.state.lock();
        let reports = || responses.iter().flatten();
        let present = reports().count() + 1;
        let previous_members = self.members.get() as usize;

        // Resuming before the others would restart the totals that are on their disks.
        let awaited = reports()
            .filter_map(|report| report.awaited_members)
            .fold(previous_members, usize::max)
            .min(known_members);
        let is_cluster_back =
            present >= awaited || reports().any(|report| report.awaited_members.is_none());

        let absent_since = self.absent_since(&state, now);
        let was_replaced = absent_since
            .is_some_and(|since| reports().any(|report| report.replaced_age < now - since));
        let is_certain =
            absent_since.is_none() || was_replaced || (is_member && present > responses.len());

        let waited = now - *state.waiting_since.get_or_insert(now);
        if (is_cluster_back && is_certain) || waited.abs() >= REJOIN_TIMEOUT {
            // Aggregating needs a quorum, so any majority includes a node that took part in it.
            let is_valid = is_member
                && !was_replaced
                && Quorum::from_counts(present, previous_members) == Quorum::Majority;
            self.resume(&mut state, is_valid, now);
        }
    }

    /// Ends the pause of a node that no longer aggregates in a cluster.
    pub(super) fn resume_alone(&self, now: i64) {
        self.resume(&mut self.state.lock(), false, now);
        self.record_heartbeat(1, now);
    }

    fn resume(&self, state: &mut PresenceState, is_valid: bool, now: i64) {
        if let Some(since) = self.absent_since(state, now) {
            if !is_valid {
                set_counter(&self.superseded_at, since);
            }
            set_counter(&self.heartbeat, if is_valid { now } else { 0 });
        }
        state.has_resumed = true;
        state.waiting_since = None;
    }

    fn needs_reports(&self, state: &PresenceState, now: i64) -> bool {
        !state.has_resumed || self.absent_since(state, now).is_some()
    }

    /// Since when other nodes may have emitted this node's groups.
    fn absent_since(&self, state: &PresenceState, now: i64) -> Option<i64> {
        let heartbeat = self.heartbeat.get().cast_signed();
        Some(heartbeat + state.absence_max).filter(|since| heartbeat > 0 && now > *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRASH: i64 = 1_000_000;
    const RETURN: i64 = 2_000_000;

    /// Runs `check` with the nodes `a`, `b` and `c`, which all crashed and have restarted.
    fn after_outage(check: impl FnOnce([Presence; 3])) {
        let directory = tempfile::tempdir().unwrap();
        let wal = Wal::open(wal::Options::new(directory.path())).unwrap();
        check(["a", "b", "c"].map(|name| {
            let crashed = Presence::open(&wal, name).unwrap();
            crashed.record_heartbeat(3, CRASH);
            crashed.record_aggregation(&["a", "b", "c"].map(String::from), CRASH);
            Presence::open(&wal, name).unwrap()
        }));
    }

    /// Returns whether the node keeps its groups, or `None` if it stays paused.
    fn rejoin(node: &Presence, name: &str, peers: &[&Presence], now: i64) -> Option<bool> {
        let responses: Vec<_> = peers
            .iter()
            .map(|peer| Some(peer.report_to(name, now)))
            .collect();
        node.evaluate(&responses, true, 3, now);
        (!node.is_paused(now)).then_some(node.superseded_at() == 0)
    }

    #[tokio::test]
    async fn nodes_wait_for_each_other_and_keep_their_groups() {
        after_outage(|[first, second, third]| {
            assert_eq!(rejoin(&first, "a", &[&second], RETURN), None);
            assert_eq!(rejoin(&first, "a", &[&second, &third], RETURN), Some(true));

            first.record_aggregation(&["a", "b", "c"].map(String::from), RETURN);
            assert_eq!(rejoin(&third, "c", &[&first, &second], RETURN), Some(true));
        });
    }

    #[tokio::test]
    async fn majority_resumes_after_the_timeout_and_supersedes_the_rest() {
        after_outage(|[first, second, third]| {
            let later = RETURN + REJOIN_TIMEOUT;
            assert_eq!(rejoin(&first, "a", &[&second], RETURN), None);
            assert_eq!(rejoin(&first, "a", &[&second], later), Some(true));
            assert_eq!(rejoin(&second, "b", &[&first], later), Some(true));

            first.record_aggregation(&["a", "b"].map(String::from), later);
            first.record_aggregation(&["a", "b", "c"].map(String::from), later);
            assert_eq!(rejoin(&third, "c", &[&first, &second], later), Some(false));
        });
    }

    #[tokio::test]
    async fn clock_step_is_not_an_absence() {
        const DAY: i64 = 86_400_000;
        after_outage(|[first, second, third]| {
            assert_eq!(rejoin(&first, "a", &[&second, &third], RETURN), Some(true));
            for step in [0, DAY, 0] {
                first.follow_clock(&mut first.state.lock(), RETURN + step, step);
                assert!(!first.is_paused(RETURN + step), "{step}");
                assert!(first.is_paused(RETURN + step + FAILURE_DETECTION + 1));
            }

            set_counter(&first.superseded_at, RETURN + DAY);
            first.follow_clock(&mut first.state.lock(), RETURN, 0);
            assert_eq!(first.superseded_at(), RETURN);
        });
    }

    #[tokio::test]
    async fn node_that_stays_alone_discards_its_groups() {
        after_outage(|[first, ..]| {
            assert_eq!(rejoin(&first, "a", &[], RETURN), None);
            assert_eq!(
                rejoin(&first, "a", &[], RETURN + REJOIN_TIMEOUT),
                Some(false)
            );
        });
    }
}
