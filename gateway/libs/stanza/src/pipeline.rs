//! A pipeline of operators, and the state of the entries in it.

use std::{collections::BTreeMap, fmt, sync::Arc};

use ottl::Compile;

use crate::{
    ConfigError, EntryError, LogEntry, OperatorError, Value,
    beats::multiline::{MultilineOperator, PartialEvent},
    build,
    expression::Expression,
    operators::{
        container::ContainerCache,
        recombine::{PendingBatch, RecombineError, RecombineOperator},
    },
};

/// Maximum number of errors retained until they are collected. A misconfigured operator fails on
/// every line.
const FAILURES_MAX: usize = 16;

/// A configured sequence of operators.
#[derive(Clone)]
pub struct OperatorPipeline {
    pub(crate) operators: Arc<[Operator]>,
    pub(crate) unknown: Arc<[String]>,
}

/// An operator and its outputs.
pub(crate) struct Operator {
    pub(crate) id: String,
    pub(crate) kind: OperatorKind,
    /// Entries that do not match this skip the operator.
    pub(crate) condition: Option<Expression>,
    pub(crate) drops_on_error: bool,
    pub(crate) is_quiet: bool,
    /// Indexes of the output operators. The index after the last operator is the pipeline's output.
    pub(crate) outputs: Vec<usize>,
}

/// Modifies an entry.
pub(crate) type Change = Box<dyn Fn(&mut LogEntry) -> Result<(), EntryError> + Send + Sync>;

/// Parses a container log line.
type ContainerChange =
    Box<dyn Fn(&mut LogEntry, &mut ContainerCache) -> Result<(), EntryError> + Send + Sync>;

pub(crate) enum OperatorKind {
    Change(Change),
    Container(ContainerChange),
    /// Modifies an entry, and returns whether to keep it.
    Retain(Box<dyn Fn(&mut LogEntry) -> bool + Send + Sync>),
    /// Drops a fraction of the matching entries.
    Filter(Expression, f64),
    /// Sends each entry along the first matching route.
    Router(Vec<OperatorRoute>),
    Recombine(RecombineOperator),
    Multiline(MultilineOperator),
}

pub(crate) struct OperatorRoute {
    pub(crate) condition: Option<Expression>,
    pub(crate) labels: crate::AttributeTemplates,
    pub(crate) outputs: Vec<usize>,
}

/// The entries of one source that are in the pipeline.
#[derive(Debug, Default)]
pub struct PipelineState {
    /// Incomplete entries, by the index of the operator that holds them and by source.
    pub(crate) held: BTreeMap<(usize, String), Box<PendingBatch>>,
    /// Reused for lookups in `held`.
    pub(crate) source_buffer: String,
    /// The incomplete events of `beats_multiline`, by the index of the operator.
    partial: BTreeMap<usize, PartialEvent>,
    container_cache: ContainerCache,
    done: Vec<LogEntry>,
    /// The number of entries in `done` that have been measured, and their size.
    measured: (usize, usize),
    dropped: BTreeMap<&'static str, u64>,
    failures: Vec<OperatorError>,
    /// The setting at which `recombine` or `container` last stopped joining an entry.
    pub(crate) reached_limit: Option<&'static str>,
}

impl fmt::Debug for OperatorPipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = self.operators.iter().map(|operator| &operator.id);
        f.debug_list().entries(ids).finish()
    }
}

impl OperatorPipeline {
    /// Builds a pipeline from operator settings, each of which is an object with a `type`.
    ///
    /// # Errors
    /// Returns the index of the first invalid operator, and the reason.
    pub fn new(settings: &[Value], compile: Compile) -> Result<Self, ConfigError> {
        build::pipeline(settings, compile)
    }

    /// Unrecognized settings, as `type.name`. They have no effect.
    #[must_use]
    pub fn unknown(&self) -> &[String] {
        &self.unknown
    }

    /// Sends an entry through the operators.
    #[inline]
    pub fn process(&self, entry: LogEntry, state: &mut PipelineState) {
        self.send(0, entry, state);
    }

    /// Whether [`flush`](Self::flush) would release any entry.
    #[must_use]
    pub fn has_late(&self, now: i64, state: &PipelineState) -> bool {
        if state.partial.values().any(|event| event.deadline <= now) {
            return true;
        }
        let mut held = state.held.iter();
        held.any(|((index, _), batch)| {
            let operator = self.operators.get(*index);
            let kind = operator.map(|operator| &operator.kind);
            matches!(kind, Some(OperatorKind::Recombine(recombine)) if recombine.is_expired(batch, now))
        })
    }

    /// Releases incomplete entries whose flush period has elapsed. `now` is in Unix nanoseconds.
    pub fn flush(&self, now: i64, state: &mut PipelineState) {
        self.release(state, |recombine, batch| recombine.is_expired(batch, now));
        self.release_partial(now, state);
    }

    /// Releases all incomplete entries, at the end of the input.
    pub fn finish(&self, state: &mut PipelineState) {
        // A later operator may buffer an entry that an earlier one releases.
        while !(state.held.is_empty() && state.partial.is_empty()) {
            self.release(state, |_, _| true);
            self.release_partial(i64::MAX, state);
        }
    }

    fn release_partial(&self, now: i64, state: &mut PipelineState) {
        let due = state
            .partial
            .extract_if(.., |_, event| event.deadline <= now);
        for (index, event) in due.collect::<Vec<_>>() {
            self.forward(index, event.finish(), state);
        }
    }

    fn release(
        &self,
        state: &mut PipelineState,
        is_due: impl Fn(&RecombineOperator, &PendingBatch) -> bool,
    ) {
        let due = state.held.iter().filter(|((index, _), batch)| {
            match self.operators.get(*index).map(|operator| &operator.kind) {
                Some(OperatorKind::Recombine(recombine)) => is_due(recombine, batch),
                _ => true,
            }
        });
        let due: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            if let Some(batch) = state.held.remove(&key) {
                self.forward(key.0, batch.entry(), state);
            }
        }
    }

    /// Sends an entry to the outputs of an operator.
    #[inline]
    pub(crate) fn forward(&self, from: usize, entry: LogEntry, state: &mut PipelineState) {
        if let Some(operator) = self.operators.get(from) {
            self.send_all(&operator.outputs, entry, state);
        }
    }

    #[inline]
    fn send_all(&self, to: &[usize], entry: LogEntry, state: &mut PipelineState) {
        let Some((last, others)) = to.split_last() else {
            return state.drop("unrouted");
        };
        for other in others {
            self.send(*other, entry.clone(), state);
        }
        self.send(*last, entry, state);
    }

    fn send(&self, to: usize, mut entry: LogEntry, state: &mut PipelineState) {
        let Some(operator) = self.operators.get(to) else {
            return state.done.push(entry);
        };
        if operator.condition.is_some() || !matches!(operator.kind, OperatorKind::Change(_)) {
            // Expressions and these operators borrow all attributes.
            entry.attributes.merge_added();
        }

        let is_meant = match &operator.condition {
            Some(condition) => condition.is_true(&entry),
            None => Ok(true),
        };

        let worked = match is_meant {
            Ok(false) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(true) => match &operator.kind {
                OperatorKind::Change(change) => change(&mut entry),
                OperatorKind::Container(parse) => parse(&mut entry, &mut state.container_cache),
                OperatorKind::Retain(retain) => {
                    if !retain(&mut entry) {
                        return state.drop("filtered");
                    }
                    Ok(())
                }
                OperatorKind::Filter(condition, share) => match condition.is_true(&entry) {
                    Ok(true) if *share >= 1.0 || rand::random::<f64>() < *share => {
                        return state.drop("filtered");
                    }
                    worked => worked.map(drop).map_err(EntryError::from),
                },
                OperatorKind::Router(routes) => return self.route(operator, routes, entry, state),
                OperatorKind::Multiline(multiline) => {
                    let mut partial = state.partial.remove(&to);
                    let complete = multiline.add(&mut partial, entry);
                    state.partial.extend(partial.map(|event| (to, event)));
                    let Some(complete) = complete else { return };
                    entry = complete;
                    Ok(())
                }
                OperatorKind::Recombine(recombine) => {
                    match recombine.add_entry(self, to, entry, state) {
                        Ok(()) => return,
                        Err(RecombineError {
                            entry: returned,
                            source,
                        }) => {
                            entry = *returned;
                            Err(source)
                        }
                    }
                }
            },
        };

        if let Err(error) = worked {
            state.fail(operator, error);
            if operator.drops_on_error {
                return state.drop("operator_failed");
            }
        }
        self.send_all(&operator.outputs, entry, state);
    }

    fn route(
        &self,
        operator: &Operator,
        routes: &[OperatorRoute],
        mut entry: LogEntry,
        state: &mut PipelineState,
    ) {
        for route in routes {
            let is_meant = match &route.condition {
                Some(condition) => condition.is_true(&entry),
                None => Ok(true),
            };
            match is_meant {
                Ok(false) => {}
                Ok(true) => {
                    if let Err(error) = route.labels.apply(&mut entry) {
                        state.fail(operator, error.into());
                    }
                    return self.send_all(&route.outputs, entry, state);
                }
                Err(error) => state.fail(operator, error.into()),
            }
        }
        state.drop("unrouted");
    }
}

impl PipelineState {
    fn fail(&mut self, operator: &Operator, source: EntryError) {
        if !operator.is_quiet && self.failures.len() < FAILURES_MAX {
            let operator = operator.id.clone();
            self.failures.push(OperatorError { operator, source });
        }
    }

    fn drop(&mut self, reason: &'static str) {
        *self.dropped.entry(reason).or_default() += 1;
    }

    /// Whether there are no entries in the pipeline.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.partial.is_empty() && self.done.is_empty()
    }

    /// Number of fully processed entries.
    #[must_use]
    pub fn done(&self) -> usize {
        self.done.len()
    }

    /// Estimates the memory of the fully processed entries.
    pub fn done_bytes(&mut self) -> usize {
        let (count, bytes) = self.measured;
        let mut previous = None;
        let added: usize = self
            .done
            .iter()
            .skip(count)
            .map(|entry| entry.memory_size(previous.replace(entry)))
            .sum();
        self.measured = (self.done.len(), bytes + added);
        bytes + added
    }

    /// Removes and returns the errors since the last call.
    pub fn take_failures(&mut self) -> Vec<OperatorError> {
        std::mem::take(&mut self.failures)
    }

    /// Returns the setting at which an operator has stopped joining an entry since the last call.
    pub fn take_reached_limit(&mut self) -> Option<&'static str> {
        self.reached_limit.take()
    }

    /// Returns and resets the number of dropped entries by reason.
    pub fn take_dropped(&mut self) -> BTreeMap<&'static str, u64> {
        std::mem::take(&mut self.dropped)
    }

    /// Returns the entries that can be delivered, and the first line that is not yet complete:
    /// `next`, or an earlier line that is still in the pipeline. Entries that include that line or
    /// a later one are held back, because they would be read again after a crash.
    pub fn ready(&mut self, next: u64) -> (Vec<LogEntry>, u64) {
        let bound = self.first_incomplete_line(next);
        let is_held = |entry: &mut LogEntry| entry.lines.1 >= bound;
        let held_back = self.done.extract_if(.., is_held).collect();
        // The buffer leaves with the entries, so an idle file does not keep its capacity.
        let ready = std::mem::replace(&mut self.done, held_back);
        self.measured = (0, 0);
        (ready, bound)
    }

    /// Passes the entries that [`ready`](Self::ready) would return to `deliver`, and keeps the
    /// buffer for the next ones.
    pub fn drain_ready(&mut self, next: u64, mut deliver: impl FnMut(&mut LogEntry)) {
        let bound = self.first_incomplete_line(next);
        self.measured = (0, 0);
        self.done.retain_mut(|entry| {
            let is_held = entry.lines.1 >= bound;
            if !is_held {
                deliver(entry);
            }
            is_held
        });
    }

    fn first_incomplete_line(&self, next: u64) -> u64 {
        let held = self.held.values().map(|batch| batch.first_line());
        let held = held.chain(self.partial.values().map(PartialEvent::first_line));
        let mut bound = held.min().unwrap_or(next).min(next);
        loop {
            let waiting = self.done.iter().filter(|entry| entry.lines.1 >= bound);
            let first = waiting.map(|entry| entry.lines.0).min();
            match first.filter(|first| *first < bound) {
                Some(first) => bound = first,
                None => break,
            }
        }
        bound
    }
}
