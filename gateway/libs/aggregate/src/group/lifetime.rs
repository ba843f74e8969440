//! Limits the outputs of a group to the time in which its rule applies.

use std::collections::BTreeMap;

use super::{Group, LOOKBACK, Timing};
use crate::{Flush, RuleId};

/// The recent changes of the rules, in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleChanges {
    /// Until when some node lacked each rule, or `i64::MAX` if one still does.
    pub partial_until: BTreeMap<RuleId, i64>,
    /// When the periods of `partial_until` began.
    pub partial_since: BTreeMap<RuleId, i64>,
    /// When the last node removed each rule.
    pub removed_at: BTreeMap<RuleId, i64>,
    /// Whether every group ends with the input that it has.
    pub is_component_removed: bool,
}

/// The window ends at which a gauge has a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lifetime {
    pub(super) after: i64,
    pub(super) until: Option<i64>,
    /// The start and the end of the last period in which some node lacked the rule.
    partial: Option<(i64, i64)>,
}

impl Lifetime {
    /// How long a gauge's input counts without a sample, in the window that closes at `end`. A node
    /// that restarts without the rule, or removes the component, forwards its inputs and cannot end
    /// them here, so they would count twice.
    pub(super) fn gauge_lookback(self, end: i64, timing: &Timing) -> i64 {
        let lookback = LOOKBACK.max(timing.interval);
        // A node that is starting lacks every rule for a moment.
        if let Some((since, until)) = self.partial
            && (since..=until).contains(&end)
            && until - since >= timing.delay
        {
            return lookback.min(timing.interval + timing.delay);
        }
        lookback
    }
}

impl Group {
    /// A gauge that has not started waits for all of its inputs, as after a takeover.
    pub(super) fn observe_rules(&mut self, changes: &RuleChanges, now: i64) -> Lifetime {
        let partial_until = changes.partial_until.get(&self.latest_rule()).copied();
        let after = partial_until
            .filter(|_| self.aggregation.is_gauge() && !self.has_live_output())
            .unwrap_or(0);
        if after.min(now) > self.tracked_since {
            self.tracked_since = after.min(now);
            self.has_repeated_input = false;
        }
        let partial_since = changes.partial_since.get(&self.latest_rule()).copied();
        Lifetime {
            after,
            until: self.ended_at(changes),
            partial: partial_since.zip(partial_until),
        }
    }

    fn latest_rule(&self) -> RuleId {
        self.last_value.map_or(self.rule, |(rule, _)| rule)
    }

    fn has_live_output(&self) -> bool {
        self.outputs.iter().any(|output| output.is_live())
    }

    /// When its rule was removed, unless it has had input since.
    fn ended_at(&self, changes: &RuleChanges) -> Option<i64> {
        if changes.is_component_removed {
            return Some(self.last_arrival + 1);
        }
        let removed_at = *changes.removed_at.get(&self.latest_rule())?;
        let has_input = self.last_value.is_some_and(|(_, time)| time > removed_at);
        (!has_input).then_some(removed_at)
    }

    /// The watermark at which [`Group::end`] has something to do.
    pub(super) fn end_due(&self, changes: &RuleChanges) -> Option<i64> {
        self.ended_at(changes).filter(|_| self.needs_end())
    }

    fn needs_end(&self) -> bool {
        self.has_live_output() || (!self.aggregation.is_gauge() && self.input_count() > 0)
    }

    /// Ends the outputs once the input from before `time` has been emitted, and returns whether it
    /// did. A gauge's last window is not emitted, because its inputs are forwarded again by then.
    pub(super) fn end(&mut self, time: i64, timing: &Timing, flush: &mut Flush) -> bool {
        let is_gauge = self.aggregation.is_gauge();
        let is_emitted = self.open_window.is_none_or(|end| is_gauge && end > time)
            && self
                .pending
                .oldest_time()
                .is_none_or(|it| is_gauge && it > time);
        if !is_emitted || !self.needs_end() {
            return false;
        }

        self.mark_outputs_stale(time, timing, flush);
        if !is_gauge {
            // If the rule returns, the increases until then are in the forwarded series.
            self.expire_inputs(i64::MAX);
            self.tracked_since = self.tracked_since.max(time);
        }
        true
    }

    pub(super) fn mark_outputs_stale(&mut self, time: i64, timing: &Timing, flush: &mut Flush) {
        let is_recent = self.emitted >= time - LOOKBACK.max(timing.interval);
        self.emitted = time.max(self.emitted + 1);
        for output in &mut self.outputs {
            if is_recent {
                output.mark_stale(self.emitted, &mut flush.output);
            } else {
                output.expire();
            }
        }
    }

    /// Until when it can emit without another value, or `i64::MAX` while it has samples to emit.
    pub(crate) fn active_until(&self, timing: &Timing) -> i64 {
        if self.open_window.is_some() || self.pending.oldest_time().is_some() {
            return i64::MAX;
        }
        self.emitted + LOOKBACK.max(timing.interval)
    }
}
