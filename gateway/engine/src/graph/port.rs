//! A component's input, which adds metrics, tracing and live debugging for every component.
//!
//! A port belongs to the component ID, not to an instance. A reload points it to the new instance,
//! so upstream components keep their handles and need no restart.

use std::{
    any::Any,
    fmt,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use syntax::{Capsule, CapsuleValue, Value};
use tracing::{Instrument, Span, debug_span, field::Empty};

use super::{
    QueueRevisions, SentBatch, SentDataSlot, StateList, TenantAmount, TotalFailure,
    headers::HeaderLinks,
    tap::{Tap, TapSender},
    upstream::UpstreamLinks,
};
use crate::{
    batch::{
        Batch, CommitEffects, ConsumeFuture, Consumer, MetricUnit, Payload, Refusal, RefusalCause,
        Signal, StagedWrites,
    },
    services::Services,
    telemetry::MetricsRegistry,
    trace_tracker::TraceTracker,
};

type OutputLinks = Mutex<Vec<Weak<[Arc<ComponentPort>]>>>;

/// Keeps a component's input open after a reload has removed it, because another component has
/// queued data for it.
#[derive(Debug)]
pub(super) struct PortHold {
    _count: Arc<()>,
}

/// A component's input, and the tap on its output.
pub struct ComponentPort {
    id: Arc<str>,
    target: ArcSwapOption<PortTarget>,
    flow: FlowCounters,
    trace_tracker: TraceTracker,
    input_tap: TapSender,
    output_tap: TapSender,
    /// Whether the component has outputs.
    forwards_data: AtomicBool,
    /// Whether a missing output is an error rather than a way to drop data.
    needs_output: AtomicBool,
    has_logged_dead_end: AtomicBool,
    /// Set for a component of the graph, as opposed to a part of one.
    pub(super) sent_data: Option<Arc<SentDataSlot>>,
    /// Whether the component calls [`ComponentPort::record_sent`] itself.
    records_sent_data: AtomicBool,
    /// Whether the cost report counts the data that the component sends.
    pub(super) is_destination: AtomicBool,
    pub(super) assigns_tenants: AtomicBool,
    pub(super) accepts_profiles: bool,
    /// Set if the component counts spans.
    pub(super) span_counter: Option<Arc<()>>,
    reload_state: OnceLock<Arc<dyn Any + Send + Sync>>,
    revisions: OnceLock<Arc<QueueRevisions>>,
    /// Has one reference per uncommitted batch, plus one.
    in_flight: Arc<()>,
    /// Has one reference per [`PortHold`], plus one.
    holds: Arc<()>,
    pub(super) upstream: UpstreamLinks,
    pub(super) headers: HeaderLinks,
    /// The consumers of each output that can carry metrics, for as long as the output exists.
    pub(super) downstream: Arc<OutputLinks>,
    /// The same for spans.
    pub(super) span_outputs: OutputLinks,
    log_outputs: OutputLinks,
    profile_outputs: OutputLinks,
    states: StateList,
}

/// The running instance behind a port.
struct PortTarget {
    consumer: Arc<dyn Consumer>,
    drops_everything: TotalFailure,
}

impl ComponentPort {
    /// Creates a port without a consumer.
    pub(super) fn new(id: Arc<str>, services: &Services, states: &StateList) -> Self {
        let flow = FlowCounters::new(&id, services.metrics());
        Self {
            id,
            target: ArcSwapOption::empty(),
            flow,
            trace_tracker: services.trace_tracker().clone(),
            input_tap: TapSender::default(),
            output_tap: TapSender::default(),
            forwards_data: AtomicBool::new(false),
            needs_output: AtomicBool::new(false),
            has_logged_dead_end: AtomicBool::new(false),
            sent_data: None,
            records_sent_data: AtomicBool::new(false),
            is_destination: AtomicBool::new(false),
            assigns_tenants: AtomicBool::new(false),
            accepts_profiles: false,
            span_counter: None,
            reload_state: OnceLock::new(),
            revisions: OnceLock::new(),
            in_flight: Arc::default(),
            holds: Arc::default(),
            upstream: UpstreamLinks::default(),
            headers: HeaderLinks::default(),
            downstream: Arc::default(),
            span_outputs: Mutex::default(),
            log_outputs: Mutex::default(),
            profile_outputs: Mutex::default(),
            states: states.clone(),
        }
    }

    /// Switches to another consumer. Batches in flight are unaffected.
    #[doc(hidden)]
    pub fn set_consumer(&self, consumer: Option<Arc<dyn Consumer>>) {
        let target = consumer.map(|consumer| PortTarget {
            consumer,
            drops_everything: TotalFailure::new(&self.states, "dropped input"),
        });
        self.target.store(target.map(Arc::new));
    }

    /// Keeps the input open until the result is dropped.
    pub(super) fn hold(&self) -> PortHold {
        PortHold {
            _count: self.holds.clone(),
        }
    }

    /// Keeps the component running after a reload has removed it, as a batch in flight does, until
    /// the result is dropped. It does not delay a shutdown.
    pub fn delay_removal(&self) -> Arc<()> {
        self.in_flight.clone()
    }

    /// Whether another component has queued data for this one.
    pub(super) fn is_held(&self) -> bool {
        Arc::strong_count(&self.holds) > 1
    }

    /// Subscribes to incoming batches. A slow subscriber misses some and never causes backpressure.
    pub fn tap(&self) -> Tap {
        self.input_tap.subscribe()
    }

    /// Subscribes to the component's output, or to its input if it has no outputs. Returns `None`
    /// if it handles no batches.
    pub fn live(&self) -> Option<Tap> {
        if self.forwards_data.load(Ordering::Relaxed) {
            return Some(self.output_tap.subscribe());
        }
        self.target.load().is_some().then(|| self.tap())
    }

    /// Subscribes to the component's output, even if that has no consumers.
    pub fn output_tap(&self) -> Tap {
        self.output_tap.subscribe()
    }

    /// Declares that the component calls [`ComponentPort::record_sent`], because its endpoints are
    /// not sent its input as it is.
    pub fn record_sent_by_endpoint(&self) {
        self.records_sent_data.store(true, Ordering::Relaxed);
    }

    /// Counts data for the cost page once `effects` are applied.
    pub fn record_sent(
        &self,
        destination: &Arc<str>,
        payload: &Payload,
        tenants: Vec<TenantAmount>,
        effects: &mut CommitEffects,
    ) {
        if let Some(observer) = self.sent_data.as_ref().and_then(|slot| slot.0.get()) {
            let batch = SentBatch {
                component: &self.id,
                destination,
                payload,
                tenants,
            };
            observer.clone().observe(batch, effects);
        }
    }

    /// Returns the effects that count a destination's input as the data that it is sent.
    fn record_input_as_sent(&self, batch: &Batch) -> Option<CommitEffects> {
        self.sent_data.as_ref()?.0.get()?;
        if self.has_outputs() || self.records_sent_data.load(Ordering::Relaxed) {
            return None;
        }
        let mut effects = CommitEffects::default();
        let tenants = vec![TenantAmount::of(&batch.context.tenant, &batch.payload)];
        self.record_sent(&self.id, &batch.payload, tenants, &mut effects);
        Some(effects)
    }

    /// Declares whether the component is configured to assign tenants to its input.
    pub fn set_assigns_tenants(&self, assigns_tenants: bool) {
        self.assigns_tenants
            .store(assigns_tenants, Ordering::Relaxed);
    }

    /// Records that the component delivers data to a backend.
    pub(crate) fn mark_destination(&self) {
        self.is_destination.store(true, Ordering::Relaxed);
    }

    /// The consumers of each output that can carry a signal.
    pub(super) fn outputs_for(&self, signal: Signal) -> &OutputLinks {
        match signal {
            Signal::Logs => &self.log_outputs,
            Signal::Metrics => &self.downstream,
            Signal::Profiles => &self.profile_outputs,
            Signal::Traces => &self.span_outputs,
        }
    }

    /// Records that the component has an output.
    pub(super) fn mark_forwarding(&self) {
        self.forwards_data.store(true, Ordering::Relaxed);
    }

    /// Publishes an outgoing batch to subscribers.
    pub(super) fn publish_output(&self, batch: &Batch) {
        self.flow.forwarded[batch.signal() as usize].inc_by(batch.items());
        self.output_tap.publish(batch);
        self.trace_tracker.record_forwarded(&self.id, batch);
    }

    /// Decides whether the component that has just started needs an output. A routing table or a
    /// `loki.process` that only counts lines drops data on purpose.
    pub(super) fn require_output(&self) {
        let name = self.id.rsplit('/').next().unwrap_or_default();
        let needs_output = !self.takes()
            || name.starts_with("otelcol.processor.")
            || name.starts_with("otelcol.receiver.");
        self.needs_output.store(needs_output, Ordering::Relaxed);
    }

    /// Lets the component end a pipeline, as it may in a configuration test.
    pub fn allow_missing_output(&self) {
        self.needs_output.store(false, Ordering::Relaxed);
    }

    /// Refuses or drops a batch for which the component has no output.
    pub(super) fn handle_missing_output(&self, batch: &Batch) -> Result<StagedWrites, Refusal> {
        if self.needs_output.load(Ordering::Relaxed) {
            self.handle_dead_end(batch, "output")
        } else {
            Ok(self.drop_without_output(batch))
        }
    }

    /// Handles a batch that this component can send nowhere. `missing` names the argument.
    ///
    /// # Errors
    /// Unless the batch is empty or has no sender that keeps a copy. The error is retryable, so the
    /// data arrives once the configuration is fixed.
    pub fn handle_dead_end(&self, batch: &Batch, missing: &str) -> Result<StagedWrites, Refusal> {
        if batch.items() == 0 || batch.context.held_by.is_some() {
            return Ok(self.drop_without_output(batch));
        }

        let message = format!(
            "{} has no {missing} for {}; add one to the configuration",
            self.id,
            batch.signal()
        );
        if !self.has_logged_dead_end.swap(true, Ordering::Relaxed) {
            tracing::error!(component = %self.id, "{message}");
        }
        Err(Refusal::caused_by(RefusalCause::NoConsumer, message))
    }

    fn drop_without_output(&self, batch: &Batch) -> StagedWrites {
        let mut staged = StagedWrites::nothing();
        // A source has already accounted for these items.
        if self.takes() {
            staged.effects.dropped(
                &self.id,
                batch.signal(),
                &batch.context.tenant,
                "no_output",
                batch.items(),
            );
        } else if batch.items() > 0 {
            let signal = batch.signal();
            self.states.bad_input(
                "no_output",
                format_args!("its {signal} are discarded, because forward_to or output is empty"),
            );
        }
        staged
    }

    /// Whether the component has an input.
    pub(super) fn takes(&self) -> bool {
        self.target.load().is_some()
    }

    /// Whether a batch is in flight that is neither committed nor refused.
    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.in_flight) > 1
    }

    /// Whether the component forwards data.
    pub(super) fn has_outputs(&self) -> bool {
        self.forwards_data.load(Ordering::Relaxed)
    }

    /// The items accepted since the component was added, indexed like [`Signal::ALL`].
    pub(super) fn taken_items(&self) -> [u64; Signal::ALL.len()] {
        self.flow
            .counters
            .each_ref()
            .map(|[_, accepted]| accepted.get())
    }

    /// State that survives a rebuild, created on first use.
    ///
    /// # Panics
    ///
    /// If it is requested with two different types.
    pub(super) fn reload_state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let reload_state = self.reload_state.get_or_init(|| Arc::new(T::default()));
        let reload_state = reload_state.clone().downcast();
        reload_state.expect("a component's reload state has one type")
    }

    /// The revisions of the component's queues, created on first use.
    pub(super) fn revisions(&self, services: &Services) -> Arc<QueueRevisions> {
        let create = || QueueRevisions::of_component(services, &self.id);
        self.revisions.get_or_init(create).clone()
    }

    /// The revisions of a component that has queues.
    pub(super) fn existing_revisions(&self) -> Option<&Arc<QueueRevisions>> {
        self.revisions.get()
    }

    /// The component's reload state, if it has one of this type.
    pub fn find_reload_state<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.reload_state.get()?.clone().downcast().ok()
    }

    /// Whether the component accepts OTLP profiles.
    pub fn accepts_profiles(&self) -> bool {
        self.accepts_profiles
    }

    /// The component ID.
    pub fn id(&self) -> &Arc<str> {
        &self.id
    }
}

/// Reports a component that has dropped all `items` of every batch so far.
pub(crate) fn track_drops(failure: &TotalFailure, id: &str, staged: &StagedWrites, items: u64) {
    let drops = staged.effects.drops().iter();
    let mut drops = drops.filter(|dropped| *dropped.component == *id && dropped.items > 0);
    let dropped_items: u64 = drops.clone().map(|dropped| dropped.items).sum();
    if dropped_items < items {
        failure.succeeded();
    } else if let Some(dropped) = drops.next() {
        let (signal, reason) = (dropped.signal, dropped.reason);
        failure.dropped(
            id,
            reason,
            dropped_items,
            format_args!("has dropped all {signal} so far (reason {reason})"),
        );
    }
}

/// Records a refusal in the current span.
fn record_refusal(result: &Result<StagedWrites, Refusal>) {
    if let Err(refusal) = result {
        let span = Span::current();
        span.record("otel.status_code", "ERROR");
        span.record("otel.status_description", &*refusal.message);
    }
}

impl Consumer for ComponentPort {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let span = if batch.context.own {
            Span::none()
        } else {
            debug_span!(
                "consume",
                otel.name = %self.id,
                component_id = %self.id,
                signal = %batch.signal(),
                items = batch.items(),
                otel.status_code = Empty,
                otel.status_description = Empty,
            )
        };

        let consumed = async move {
            let in_flight = self.in_flight.clone();
            let target = self.target.load_full();
            let hop = match &batch.context.revision {
                Some(revision) => revision.hop(&self.id)?,
                None => None,
            };
            let revised = hop.as_ref().and_then(|hop| hop.processor.as_ref());
            let revised = revised.map(|processor| &processor.input);
            let running = target.as_ref().map(|target| &target.consumer);
            let consumer = revised.or(running).ok_or_else(|| {
                Refusal::unavailable("stopping", format!("{} is not running", self.id))
            })?;

            if batch.context.is_partial_scrape && consumer.metric_unit() != MetricUnit::Point {
                let message = format!(
                    "a reload added {}, which combines data points, after the scrape was split",
                    self.id
                );
                return Err(Refusal::invalid("invalid", message));
            }

            self.input_tap.publish(&batch);
            let signal = batch.signal();
            let items = batch.items();
            let tracked = self.trace_tracker.watch(&batch);
            let sent = self.record_input_as_sent(&batch);

            let mut result = consumer.consume(batch).await;
            if let Ok(staged) = &mut result {
                staged.under_way.push(in_flight);
                if let Some(sent) = sent {
                    staged.effects.merge(sent);
                }
                // A full queue that a reload has disconnected must not block the current outputs.
                // The data only moves within the WAL.
                if hop.is_some_and(|hop| hop.is_detached.load(Ordering::Relaxed)) {
                    for (queue, _) in &mut staged.appends {
                        *queue = queue.unlimited();
                    }
                }
                if let Some(target) = &target {
                    track_drops(&target.drops_everything, &self.id, staged, items);
                }
                let has_dropped = staged
                    .effects
                    .drops()
                    .iter()
                    .any(|dropped| dropped.component == self.id);
                if has_dropped || staged.rejected > 0 {
                    staged.mark_as_subset();
                }
            }

            record_refusal(&result);
            if let Some(tracked) = tracked {
                self.trace_tracker
                    .record_consumed(&self.id, tracked, result.as_ref().err());
            }
            self.flow.count(signal, items, result.is_ok());
            result
        };
        Box::pin(consumed.instrument(span))
    }

    fn metric_unit(&self) -> MetricUnit {
        self.target
            .load_full()
            .map_or(MetricUnit::Point, |target| target.consumer.metric_unit())
    }

    fn merges_resources(&self) -> bool {
        self.target
            .load_full()
            .is_some_and(|target| target.consumer.merges_resources())
    }
}

impl fmt::Debug for ComponentPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ComponentPort({})", self.id)
    }
}

/// Item counters by signal and outcome.
struct FlowCounters {
    counters: [[Counter; 2]; Signal::ALL.len()],
    forwarded: [Counter; Signal::ALL.len()],
    /// Keeps the component's metrics registered for as long as its ID exists.
    _metrics: MetricsRegistry,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FlowLabels {
    component_id: String,
    signal: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutputLabels {
    component_id: String,
    signal: &'static str,
}

impl FlowCounters {
    fn new(id: &str, metrics: &MetricsRegistry) -> Self {
        let family: Family<FlowLabels, Counter> = metrics.family(
            "corten_component_items",
            "Number of items sent to a component, by outcome",
        );
        let counter = |signal: Signal, outcome| {
            let component_id = id.to_owned();
            let labels = FlowLabels {
                component_id,
                signal: signal.as_str(),
                outcome,
            };
            family.get_or_create(&labels).clone()
        };
        let of_signal = |signal| ["refused", "taken"].map(|outcome| counter(signal, outcome));

        let forwarded: Family<OutputLabels, Counter> = metrics.family(
            "corten_component_forwarded_items",
            "Number of items that a component passed to its outputs",
        );
        Self {
            counters: Signal::ALL.map(of_signal),
            forwarded: Signal::ALL.map(|signal| {
                let labels = OutputLabels {
                    component_id: id.to_owned(),
                    signal: signal.as_str(),
                };
                forwarded.get_or_create(&labels).clone()
            }),
            _metrics: metrics.clone(),
        }
    }

    fn count(&self, signal: Signal, items: u64, is_accepted: bool) {
        self.counters[signal as usize][usize::from(is_accepted)].inc_by(items);
    }
}

/// The type names of the values through which components receive data.
pub(super) const INPUT_TYPES: &[&str] = &[
    "capsule(otelcol.Consumer)",
    "capsule(MetricsReceiver)",
    "capsule(loki.LogsReceiver)",
    "capsule(ProfilesReceiver)",
];

/// The input of a removed component, which a stored revision references. It fits every output.
#[derive(Debug)]
pub(super) struct UntypedInput(Arc<ComponentPort>);

impl UntypedInput {
    /// Exports with this input under each name that an input can have.
    pub(super) fn exports(port: &Arc<ComponentPort>) -> Value {
        Value::object(["input", "receiver"].map(|name| (name, Value::capsule(Self(port.clone())))))
    }
}

impl CapsuleValue for UntypedInput {
    fn type_name(&self) -> &'static str {
        "input"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        let other = other.as_any().downcast_ref::<Self>();
        other.is_some_and(|other| Arc::ptr_eq(&self.0, &other.0))
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Reads an input of the type `T`, which `wrap` creates from a port.
///
/// # Errors
/// If the value has another type.
pub fn input_from_value<T: CapsuleValue + Clone>(
    value: &Value,
    type_name: &'static str,
    wrap: fn(Arc<ComponentPort>) -> T,
) -> Result<T, syntax::ValueError> {
    if let Value::Capsule(capsule) = value
        && let Some(UntypedInput(port)) = capsule.downcast_ref()
    {
        return Ok(wrap(port.clone()));
    }
    syntax::value::from_capsule::<T>(value, type_name).cloned()
}

/// A port as a configuration value, such as `otelcol.exporter.otlp.default.input`.
#[derive(Clone, Debug)]
pub struct ConsumerHandle(pub Arc<ComponentPort>);

impl PartialEq for ConsumerHandle {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl CapsuleValue for ConsumerHandle {
    fn type_name(&self) -> &'static str {
        "otelcol.Consumer"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl syntax::FromValue for ConsumerHandle {
    fn from_value(value: &syntax::Value) -> Result<Self, syntax::ValueError> {
        input_from_value(value, "otelcol.Consumer", Self)
    }

    fn type_name() -> String {
        "capsule(otelcol.Consumer)".to_owned()
    }
}

impl syntax::ToValue for ConsumerHandle {
    fn to_value(&self) -> Value {
        Value::Capsule(Capsule::new(Arc::new(self.clone())))
    }
}
