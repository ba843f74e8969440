//! Ends the series that a new rule replaces, for five minutes after the change.
//!
//! The first consumed sample of a series becomes its staleness marker. That takes the processors
//! from before the change, and each destination keeps it only if it has had the series.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use aggregate::{NewlyConsumed, RuleId, RuleSet};
use engine::{
    batch::{Batch, BatchContext, Consumer, Payload, PrometheusPayload, Revision, StagedWrites},
    graph::{ComponentError, ErrorContext},
};
use parking_lot::Mutex;
use protos::prometheus::{Parts, STALE_NAN, SeriesIndex, SeriesWriter};
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

use super::{Aggregator, Component, TICK};

/// How long PromQL uses the last sample of a series.
const LOOKBACK: Duration = Duration::from_mins(5);

/// Each earlier rule set is applied to every request.
const EARLIER_SETS_MAX: usize = 4;

/// The most series that get a marker. Their hashes take 38 MB.
const MARKED_MAX: usize = 3_500_000;

pub(super) struct RuleTransition {
    /// The rule sets that have been replaced recently, newest first.
    pub(super) earlier: Vec<Arc<RuleSet>>,
    /// The processors that the forwarded series have passed, unless they are the current ones.
    revision: Option<Arc<Revision>>,
    /// The hashes of the series that have had their marker.
    marked: Mutex<HashSet<u64>>,
    completion: Mutex<RuleCompletion>,
}

/// Since when all members have had each rule.
#[derive(Default)]
struct RuleCompletion(HashMap<RuleId, Instant>);

impl RuleCompletion {
    /// Returns those of the `partial` rules whose gauges cannot have started, which takes
    /// `start_time`. The others are being removed again, and their gauges still count the inputs.
    fn find_waiting(
        &mut self,
        rules: &[RuleId],
        mut partial: BTreeSet<RuleId>,
        start_time: Duration,
        now: Instant,
    ) -> BTreeSet<RuleId> {
        partial.retain(|rule| self.0.get(rule).is_none_or(|it| now - *it < start_time));
        for rule in rules {
            if partial.contains(rule) {
                self.0.remove(rule);
            } else {
                self.0.entry(*rule).or_insert(now);
            }
        }
        partial
    }
}

impl RuleTransition {
    /// The transition from a running instance to these rules. Call it before the graph changes.
    pub(super) fn from_instance(previous: &Component, rules: &RuleSet) -> Option<Arc<Self>> {
        let unfinished = previous.transition.lock().clone();
        if previous.rules.is_equivalent_to(rules) {
            return unfinished;
        }
        let before = unfinished.iter().flat_map(|it| &it.earlier);
        let earlier = [&previous.rules].into_iter().chain(before);
        let earlier = earlier.filter(|it| !it.is_equivalent_to(rules));
        Some(Arc::new(Self {
            earlier: earlier.take(EARLIER_SETS_MAX).cloned().collect(),
            revision: Some(previous.revisions.current()),
            marked: Mutex::default(),
            completion: Mutex::default(),
        }))
    }

    /// Forwards the markers, in the source's commit. If they are refused, the next samples try again.
    pub(super) async fn end_series(
        self: &Arc<Self>,
        component: &Component,
        context: &BatchContext,
        consumed: &[NewlyConsumed<'_>],
    ) -> Option<StagedWrites> {
        let partial_rules = component.state.census.partial_rules();
        let start_time = component.timing.interval + component.timing.delay;
        let waiting_rules = self.completion.lock().find_waiting(
            component.rules.ids(),
            partial_rules,
            Duration::from_millis(start_time.unsigned_abs()),
            Instant::now(),
        );
        let (mut writer, marked) = self.write_markers(context, consumed, &waiting_rules);
        if writer.is_empty() {
            return None;
        }

        let (body, written) = writer.take();
        let mut batch = Batch {
            context: BatchContext {
                is_for_known_series: true,
                revision: context.revision.clone().or_else(|| self.revision.clone()),
                ..context.clone()
            },
            payload: Payload::Prometheus(PrometheusPayload::new(body.into(), written)),
        };
        let bytes = batch.payload.uncompressed_bytes() as usize;
        let memory = component.ctx.working_memory(&batch);
        memory.attach(&mut batch.context, bytes).ok()?;
        let reservation = batch.context.reservation.clone();

        let mut staged = component.outputs.consume(batch).await.ok()?;
        staged.reservations.extend(reservation);
        // The client did not send these samples.
        (staged.rejected, staged.rejection) = (0, None);
        staged.rejected_by_reason.clear();
        let transition = self.clone();
        staged
            .effects
            .then(move || transition.marked.lock().extend(&marked));
        Some(staged)
    }

    /// Returns the series to forward, and the hashes of those that end.
    fn write_markers(
        &self,
        context: &BatchContext,
        consumed: &[NewlyConsumed<'_>],
        waiting_rules: &BTreeSet<RuleId>,
    ) -> (SeriesWriter, Vec<u64>) {
        let tenant = xxh3_64(context.tenant.as_str().as_bytes());
        let (mut writer, mut hashes) = (SeriesWriter::new(), Vec::new());
        let mut marked = self.marked.lock();
        for &NewlyConsumed { series, gauge_rule } in consumed {
            let labels = series.labels();
            let hash = SeriesIndex::hash_of(labels) ^ tenant;
            let floats = series.samples().map(|sample| sample.timestamp);
            let first = floats
                .chain(series.histograms().map(|it| it.timestamp()))
                .min();
            if gauge_rule.is_some_and(|rule| waiting_rules.contains(&rule)) {
                // Its aggregate has not started, so queries still need it.
                writer.copy(labels.encoded(), series, Parts::ALL);
                marked.remove(&hash);
            } else if let Some(time) = first
                && marked.len() < MARKED_MAX
                && !marked.contains(&hash)
            {
                writer.sample(labels.encoded(), f64::from_bits(STALE_NAN), time, None);
                hashes.push(hash);
            }
        }
        (writer, hashes)
    }
}

impl Aggregator {
    /// Starts the transition of a component that is new in this process. After an edit, it is unknown
    /// which series the previous rules consumed, so none gets a marker.
    pub(super) fn begin_first_transition(&self) -> Result<(), ComponentError> {
        let (component, added) = (&self.component, &self.continuity.added);
        if !added.is_empty() && self.continuity.removed.is_empty() {
            let earlier = component.rules.subset(|rule| !added.contains(&rule));
            let earlier = earlier.context("failed to compile the selectors")?;
            *component.transition.lock() = Some(Arc::new(RuleTransition {
                earlier: vec![Arc::new(earlier)],
                revision: None,
                marked: Mutex::default(),
                completion: Mutex::default(),
            }));
        }
        Ok(())
    }

    /// Ends the transition five minutes after all members have the rules. Never returns.
    pub(super) async fn expire_transition(&self) {
        let component = &self.component;
        let mut deadline = Instant::now() + LOOKBACK;
        while component.transition.lock().is_some() {
            sleep(TICK).await;
            if !component.state.census.partial_rules().is_empty() {
                deadline = Instant::now() + LOOKBACK;
            }
            component
                .transition
                .lock()
                .take_if(|_| Instant::now() >= deadline);
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_forwarded_again_only_before_their_gauges_can_have_started() {
        let (mut completion, start) = (RuleCompletion::default(), Instant::now());
        for (second, is_partial, is_waiting) in [
            (0, true, true),
            (100, false, false),
            (159, true, true),
            (300, true, true),
            (310, false, false),
            (370, true, false),
            (380, true, false),
        ] {
            let partial = BTreeSet::from_iter(is_partial.then_some(1));
            let now = start + Duration::from_secs(second);
            let waiting = completion.find_waiting(&[1], partial, Duration::from_mins(1), now);
            assert_eq!(waiting.contains(&1), is_waiting, "at {second}");
        }
    }
}
