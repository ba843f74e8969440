//! The state of each target, listener and blocked queue of a component. Health, `corten status` and
//! the web UI all derive from this list.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an input error is listed after its last occurrence: two default scrape intervals.
const INPUT_ERROR_LIFETIME: Duration = Duration::from_secs(120);

/// An input error can occur for every item, so its message is formatted at most this often.
const INPUT_ERROR_REFRESH: Duration = Duration::from_secs(1);

/// The most input errors that one component lists.
const INPUT_ERRORS_MAX: usize = 16;

/// The most tenants, signals and reasons for which one component keeps the error of a refusal.
const REFUSAL_ERRORS_MAX: usize = 64;

/// Messages can quote a client or a server.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The number of failures that a health message names. The rest are counted.
const NAMED_FAILURES_MAX: usize = 3;

/// How many items a rule must drop, with none passed, before that suggests a mistake.
const FILTERED_ITEMS_MIN: u64 = 100;

/// The same for a sampler, which may keep only one trace in a hundred.
const SAMPLED_ITEMS_MIN: u64 = 1000;

/// The kind of a state, from best to worst. A component is unhealthy if a state is
/// [`StateKind::Failed`] and nothing works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateKind {
    /// Reading, scraping or listening.
    Working,
    /// A target is skipped, probably on purpose. It is not a problem.
    Excluded,
    /// There is nothing to read: no file matches, or there are no targets.
    NoMatch,
    /// A client's request or the data itself was recently refused, rejected or not parsed.
    BadInput,
    /// A monitored system cannot be scraped.
    Down,
    /// The component cannot read or deliver.
    Failed,
}

impl StateKind {
    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Working => "working",
            Self::Excluded => "excluded",
            Self::NoMatch => "no_match",
            Self::BadInput => "bad_input",
            Self::Down => "down",
            Self::Failed => "failed",
        }
    }
}

/// The state of one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetState {
    /// The kind of state.
    pub kind: StateKind,
    /// A path, pattern, address or queue, or an empty string for the whole component.
    pub name: String,
    /// A description that names the target and the cause. Known secrets are hidden, but URLs are
    /// not redacted.
    pub message: String,
    /// When the target entered this kind of state.
    pub since: SystemTime,
    /// The index of the `stage` block that it concerns, among all of the component's at any depth.
    /// A line number would be outdated after a reload that only moves the component.
    pub stage: Option<usize>,
}

impl TargetState {
    /// Creates a state that begins now.
    pub fn new(name: &str, kind: StateKind, message: impl fmt::Display) -> Self {
        let message =
            transport::secrets::hide_and_truncate(&message.to_string(), MESSAGE_BYTES_MAX);
        Self {
            kind,
            name: name.to_owned(),
            message,
            since: SystemTime::now(),
            stage: None,
        }
    }
}

/// The states of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// The first of them.
    pub first: TargetState,
    /// Their number.
    pub count: usize,
}

/// The last error with which a component refused a tenant's data.
#[derive(Clone, Debug)]
pub struct RefusalMessage {
    /// The signal's name.
    pub signal: &'static str,
    /// The tenant's name.
    pub tenant: String,
    /// The ledger reason.
    pub reason: &'static str,
    /// The error. Known secrets are hidden, but URLs are not redacted.
    pub message: String,
    last_seen: Instant,
}

/// The states of one component. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StateList(Arc<Mutex<StateTable>>);

#[derive(Debug, Default)]
struct StateTable {
    /// By publisher and name.
    targets: BTreeMap<(u64, String), TargetState>,
    /// By name.
    input_errors: BTreeMap<String, InputErrorEntry>,
    refusals: Vec<RefusalMessage>,
    /// See [`StatePublisher::set_working`].
    working_overrides: BTreeMap<u64, bool>,
    publishers: u64,
}

#[derive(Debug)]
struct InputErrorEntry {
    state: TargetState,
    last_seen: Instant,
    lifetime: Duration,
}

impl StateTable {
    fn expire_input_errors(&mut self) {
        self.input_errors
            .retain(|_, entry| entry.last_seen.elapsed() < entry.lifetime);
    }

    fn expire_refusals(&mut self) {
        let now = Instant::now();
        self.refusals
            .retain(|refusal| now - refusal.last_seen < INPUT_ERROR_LIFETIME);
    }

    fn remove_published_by(&mut self, publisher: u64) -> BTreeMap<String, TargetState> {
        let keys = (publisher, String::new())..(publisher + 1, String::new());
        let removed = self.targets.extract_if(keys, |_, _| true);
        removed.map(|((_, name), state)| (name, state)).collect()
    }

    /// Returns whether `state` differs from `previous`.
    fn insert(
        &mut self,
        publisher: u64,
        mut state: TargetState,
        previous: Option<TargetState>,
    ) -> bool {
        if let Some(previous) = previous
            .as_ref()
            .filter(|previous| previous.kind == state.kind)
        {
            state.since = previous.since;
        }
        let has_changed = previous.as_ref() != Some(&state);
        self.targets.insert((publisher, state.name.clone()), state);
        has_changed
    }
}

impl StateList {
    /// Creates a handle for publishing states. Publish only while the component runs, because each
    /// run starts with an empty list.
    pub fn publisher(&self) -> StatePublisher {
        let mut table = self.0.lock();
        table.publishers += 1;
        StatePublisher {
            list: self.clone(),
            id: table.publishers,
        }
    }

    /// Lists an error of one request or item for a short time. It replaces the previous one with the
    /// same `name`, which must not come from a client.
    pub fn bad_input(&self, name: &str, message: impl fmt::Display) {
        self.add_input_error(name, &message, INPUT_ERROR_LIFETIME, None);
    }

    /// Like [`bad_input`](Self::bad_input), and also keeps the message for this tenant and signal.
    pub(crate) fn record_refusal(
        &self,
        signal: &'static str,
        tenant: &str,
        reason: &'static str,
        message: impl fmt::Display,
    ) {
        self.bad_input(reason, &message);

        let mut table = self.0.lock();
        let previous = table.refusals.iter().position(|known| {
            known.tenant == tenant && known.reason == reason && known.signal == signal
        });
        if let Some(index) = previous {
            if table.refusals[index].last_seen.elapsed() < INPUT_ERROR_REFRESH {
                return;
            }
            table.refusals.swap_remove(index);
        }
        table.expire_refusals();
        if table.refusals.len() < REFUSAL_ERRORS_MAX {
            table.refusals.push(RefusalMessage {
                signal,
                tenant: tenant.to_owned(),
                reason,
                message: TargetState::new(reason, StateKind::BadInput, message).message,
                last_seen: Instant::now(),
            });
        }
    }

    /// The recent errors of refusals.
    pub fn refusal_messages(&self) -> Vec<RefusalMessage> {
        let mut table = self.0.lock();
        table.expire_refusals();
        table.refusals.clone()
    }

    fn add_input_error(
        &self,
        name: &str,
        message: &dyn fmt::Display,
        lifetime: Duration,
        stage: Option<usize>,
    ) {
        let mut table = self.0.lock();
        let previous = table.input_errors.get(name);
        if previous.is_some_and(|entry| entry.last_seen.elapsed() < INPUT_ERROR_REFRESH) {
            return;
        }

        table.expire_input_errors();
        let previous = table.input_errors.remove(name);
        if table.input_errors.len() < INPUT_ERRORS_MAX {
            let mut state = TargetState::new(name, StateKind::BadInput, message);
            state.since = previous.map_or(state.since, |previous| previous.state.since);
            state.stage = stage;
            table.input_errors.insert(
                name.to_owned(),
                InputErrorEntry {
                    state,
                    last_seen: Instant::now(),
                    lifetime,
                },
            );
        }
    }

    /// The recent input errors.
    pub fn input_errors(&self) -> Vec<TargetState> {
        let mut table = self.0.lock();
        table.expire_input_errors();
        table
            .input_errors
            .values()
            .map(|entry| entry.state.clone())
            .collect()
    }

    /// All states, worst first.
    pub fn all(&self) -> Vec<TargetState> {
        let mut all = self.input_errors();
        all.extend(self.0.lock().targets.values().cloned());
        all.sort_by_key(|state| std::cmp::Reverse(state.kind));
        all
    }

    /// Returns the first `limit` published states of a kind, and the number of all of them.
    pub fn of_kind(&self, kind: StateKind, limit: usize) -> (Vec<TargetState>, usize) {
        let table = self.0.lock();
        let states = table.targets.values().filter(|state| state.kind == kind);
        (
            states.clone().take(limit).cloned().collect(),
            states.count(),
        )
    }

    /// One entry for each kind that is a problem and for each input error, worst first.
    pub fn summary(&self) -> Vec<StateSummary> {
        let summarize = |kind| {
            let (mut states, count) = self.of_kind(kind, 1);
            states.pop().map(|first| StateSummary { first, count })
        };
        let input_errors = self.input_errors().into_iter();
        summarize(StateKind::Failed)
            .into_iter()
            .chain(summarize(StateKind::Down))
            .chain(input_errors.map(|first| StateSummary { first, count: 1 }))
            .chain(summarize(StateKind::NoMatch))
            .collect()
    }

    /// Describes the failures in one message, and returns it with the start of the first.
    pub(crate) fn failure(&self) -> Option<(String, SystemTime)> {
        let (named, count) = self.of_kind(StateKind::Failed, NAMED_FAILURES_MAX);
        let since = named.first()?.since;
        let others = count - named.len();
        let mut messages: Vec<String> = named.into_iter().map(|state| state.message).collect();
        // The queues of a destination usually fail for the same reason.
        messages.dedup();
        messages.extend((others > 0).then(|| format!("and {others} more")));
        Some((messages.join("; "), since))
    }

    /// Whether some part of the component does its work.
    pub(crate) fn is_any_working(&self) -> bool {
        let table = self.0.lock();
        table.targets.iter().any(|((publisher, _), state)| {
            let is_working = table.working_overrides.get(publisher).copied();
            is_working.unwrap_or(state.kind == StateKind::Working)
        })
    }

    pub(crate) fn clear(&self) {
        let mut table = self.0.lock();
        table.targets.clear();
        table.input_errors.clear();
        table.refusals.clear();
    }
}

/// Publishes states to a [`StateList`]. Dropping it removes them.
#[derive(Debug)]
pub struct StatePublisher {
    list: StateList,
    id: u64,
}

impl StatePublisher {
    /// Sets the state of a target. Returns whether it has changed, so that an error is logged once.
    pub fn set(&self, name: &str, kind: StateKind, message: impl fmt::Display) -> bool {
        let state = TargetState::new(name, kind, message);
        let mut table = self.list.0.lock();
        let previous = table.targets.remove(&(self.id, name.to_owned()));
        table.insert(self.id, state, previous)
    }

    /// Sets whether this part of the component works, which keeps the component healthy beside a
    /// failure. By default, it works while one of its states is [`StateKind::Working`].
    pub fn set_working(&self, is_working: bool) {
        let mut table = self.list.0.lock();
        table.working_overrides.insert(self.id, is_working);
    }

    /// Whether this publisher has a state for the target.
    pub fn contains(&self, name: &str) -> bool {
        self.list
            .0
            .lock()
            .targets
            .contains_key(&(self.id, name.to_owned()))
    }

    /// Removes the state of a target.
    pub fn remove(&self, name: &str) {
        self.list
            .0
            .lock()
            .targets
            .remove(&(self.id, name.to_owned()));
    }

    /// Replaces all states of this publisher, and returns those that have changed.
    pub fn replace(&self, mut states: Vec<TargetState>) -> Vec<TargetState> {
        let mut table = self.list.0.lock();
        let previous = table.remove_published_by(self.id);
        states.retain(|state| {
            table.insert(self.id, state.clone(), previous.get(&state.name).cloned())
        });
        states
    }
}

impl Drop for StatePublisher {
    fn drop(&mut self) {
        let mut table = self.list.0.lock();
        table.remove_published_by(self.id);
        table.working_overrides.remove(&self.id);
    }
}

/// Lists the failures of a step that has never succeeded. A parser that fails on some lines, or a
/// filter that drops some items, works as intended.
#[derive(Debug, Default)]
pub struct TotalFailure {
    list: StateList,
    name: String,
    has_succeeded: AtomicBool,
    dropped_items: AtomicU64,
    stage: Option<usize>,
}

impl TotalFailure {
    /// Creates the tracker of a step. `name` must be unique within the component.
    pub fn new(list: &StateList, name: impl Into<String>) -> Self {
        Self {
            list: list.clone(),
            name: name.into(),
            has_succeeded: AtomicBool::new(false),
            dropped_items: AtomicU64::new(0),
            stage: None,
        }
    }

    /// Sets [`TargetState::stage`] for the failure.
    #[must_use]
    pub fn in_stage(mut self, index: usize) -> Self {
        self.stage = Some(index);
        self
    }

    /// Lists the failure, unless the step has succeeded before.
    pub fn failed(&self, message: impl fmt::Display) {
        if !self.has_succeeded.load(Ordering::Relaxed) {
            self.list
                .add_input_error(&self.name, &message, Duration::MAX, self.stage);
            // A concurrent success may have found nothing to remove. It then held the lock before
            // the insertion did, so its flag is visible here.
            if self.has_succeeded.load(Ordering::Relaxed) {
                self.list.0.lock().input_errors.remove(&self.name);
            }
        }
    }

    /// Like [`failed`](Self::failed), for items that a component has dropped. A drop that the
    /// configuration requests is listed only after [enough items](Self::suspicious_drops).
    pub fn dropped(&self, id: &str, reason: &str, items: u64, message: impl fmt::Display) {
        if !self.has_succeeded.load(Ordering::Relaxed) {
            let total = self.dropped_items.fetch_add(items, Ordering::Relaxed) + items;
            if total >= Self::suspicious_drops(id, reason) {
                self.failed(message);
            }
        }
    }

    /// How many dropped items suggest a mistake if the component `id` has passed none.
    pub fn suspicious_drops(id: &str, reason: &str) -> u64 {
        // Every drop of `loki.process` is requested, and the configuration can name its reason.
        let name = id.rsplit('/').next().unwrap_or_default();
        match reason {
            "log_budget" | "not_sampled" | "sampled" | "sampling_stage" => SAMPLED_ITEMS_MIN,
            "filtered" | "relabel" | "sampling_priority" | "write_relabel" => FILTERED_ITEMS_MIN,
            _ if name.starts_with("loki.process.") => FILTERED_ITEMS_MIN,
            _ => 1,
        }
    }

    /// Removes the listed failure, and ignores later ones.
    pub fn succeeded(&self) {
        if !self.has_succeeded.load(Ordering::Relaxed) {
            self.has_succeeded.store(true, Ordering::Relaxed);
            self.list.0.lock().input_errors.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(list: &StateList) -> Vec<String> {
        list.all().into_iter().map(|state| state.message).collect()
    }

    #[test]
    fn each_publisher_owns_its_states() {
        let list = StateList::default();
        let one = list.publisher();
        let other = list.publisher();
        assert!(one.set("a", StateKind::Working, "reading"));
        assert!(other.set("a", StateKind::Failed, "denied"));
        assert!(!other.set("a", StateKind::Failed, "denied"));
        assert_eq!(messages(&list), ["denied", "reading"]);

        let no_match = || vec![TargetState::new("b", StateKind::NoMatch, "no file")];
        assert_eq!(one.replace(no_match()).len(), 1);
        assert!(one.replace(no_match()).is_empty());
        assert_eq!(messages(&list), ["denied", "no file"]);

        drop(other);
        assert_eq!(messages(&list), ["no file"]);
        assert_eq!(list.failure(), None);
    }

    #[test]
    fn failure_names_the_first_errors_and_counts_the_rest() {
        let list = StateList::default();
        let publisher = list.publisher();
        for name in ["a", "b", "c", "d", "e"] {
            publisher.set(name, StateKind::Failed, name);
        }
        assert_eq!(list.failure().unwrap().0, "a; b; c; and 2 more");
    }

    #[tokio::test(start_paused = true)]
    async fn input_errors_are_bounded_and_expire() {
        let list = StateList::default();
        for number in 0..100 {
            list.bad_input(&number.to_string(), "€".repeat(MESSAGE_BYTES_MAX));
        }
        assert_eq!(list.all().len(), INPUT_ERRORS_MAX);
        assert!(list.all()[0].message.len() <= MESSAGE_BYTES_MAX);

        tokio::time::advance(INPUT_ERROR_LIFETIME / 2).await;
        list.bad_input("0", "again");
        tokio::time::advance(INPUT_ERROR_LIFETIME / 2).await;
        assert_eq!(messages(&list), ["again"]);
    }

    #[test]
    fn total_failure_ends_with_a_concurrent_success() {
        /// Sets the flag between the first check and the insertion.
        struct RacingMessage<'a>(&'a AtomicBool);

        impl fmt::Display for RacingMessage<'_> {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.store(true, Ordering::Relaxed);
                formatter.write_str("not JSON")
            }
        }

        let list = StateList::default();
        let step = TotalFailure::new(&list, "stage");
        step.failed(RacingMessage(&step.has_succeeded));
        assert!(list.all().is_empty());
    }

    #[test]
    fn requested_drops_are_listed_only_after_enough_items() {
        for (id, reason, items) in [
            ("otelcol.processor.filter.a", "filtered", FILTERED_ITEMS_MIN),
            ("m.a/loki.process.a", "own_reason", FILTERED_ITEMS_MIN),
            (
                "otelcol.processor.probabilistic_sampler.a",
                "sampled",
                SAMPLED_ITEMS_MIN,
            ),
            ("otelcol.receiver.filelog.a", "invalid", 1),
        ] {
            let list = StateList::default();
            let step = TotalFailure::new(&list, "drops");
            step.dropped(id, reason, items - 1, "dropped");
            assert!(list.all().is_empty(), "{reason}");
            step.dropped(id, reason, 1, "dropped");
            assert_eq!(messages(&list), ["dropped"], "{reason}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn total_failure_ends_with_the_first_success() {
        let list = StateList::default();
        let step = TotalFailure::new(&list, "stage");
        step.failed("not JSON");
        tokio::time::advance(INPUT_ERROR_LIFETIME).await;
        assert_eq!(messages(&list), ["not JSON"]);
        step.succeeded();
        step.failed("not JSON");
        assert!(list.all().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_messages_are_kept_by_tenant_bounded_and_expire() {
        let list = StateList::default();
        for tenant in 0..100 {
            list.record_refusal("logs", &tenant.to_string(), "limit", tenant);
        }
        let kept = list.refusal_messages();
        assert_eq!(kept.len(), REFUSAL_ERRORS_MAX);
        assert!(kept.iter().all(|refusal| refusal.message == refusal.tenant));

        tokio::time::advance(INPUT_ERROR_LIFETIME / 2).await;
        list.record_refusal("logs", "0", "limit", "again");
        tokio::time::advance(INPUT_ERROR_LIFETIME / 2).await;
        let kept = list.refusal_messages().into_iter();
        assert_eq!(Vec::from_iter(kept.map(|it| it.message)), ["again"]);
    }
}
