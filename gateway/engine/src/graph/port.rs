//! A component's input, as others see it: counted, spanned, tapped, once for all components.
//!
//! The port belongs to the component's name, not to its instance. A reload points it to a new
//! instance while the components upstream keep the same handle, so they need not be touched.

use std::{
    any::Any,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use syntax::{Capsule, CapsuleValue, Value};
use tokio::sync::broadcast;
use tracing::{Instrument, Span, debug_span, field::Empty};

use crate::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, Signal, Staged},
    services::Services,
    telemetry::Metrics,
    trail::Trail,
};

/// Batches that a slow onlooker may be behind before it misses some. They are not part of the memory
/// budget, for nobody's request is to wait for an onlooker.
const TAP_CAPACITY: usize = 16;

/// What an onlooker gets: batches as they pass.
pub type Tap = broadcast::Receiver<Batch>;

/// The way into a component, and the place where one looks at what comes out of it.
pub struct Port {
    id: Arc<str>,
    target: ArcSwapOption<Target>,
    flow: Flow,
    trail: Trail,
    taken: broadcast::Sender<Batch>,
    handed_on: broadcast::Sender<Batch>,
    /// Whether the component has outputs.
    hands_on: AtomicBool,
    reload_state: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// One more reference than there are batches whose commit may still come.
    under_way: Arc<()>,
}

/// Sized, so that it can be swapped atomically.
struct Target(Arc<dyn Consumer>);

impl Port {
    /// The port of the component of this name, leading nowhere yet.
    pub(super) fn new(id: Arc<str>, services: &Services) -> Self {
        let flow = Flow::new(&id, services.metrics());
        let (taken, _) = broadcast::channel(TAP_CAPACITY);
        let (handed_on, _) = broadcast::channel(TAP_CAPACITY);
        Self {
            id,
            target: ArcSwapOption::empty(),
            flow,
            trail: services.trail().clone(),
            taken,
            handed_on,
            hands_on: AtomicBool::new(false),
            reload_state: OnceLock::new(),
            under_way: Arc::default(),
        }
    }

    /// Leads to another instance from now on; batches under way stay where they are.
    pub(super) fn lead_to(&self, consumer: Option<Arc<dyn Consumer>>) {
        self.target
            .store(consumer.map(|consumer| Arc::new(Target(consumer))));
    }

    /// Shows each batch that passes from now on; an onlooker who is too slow misses some, and
    /// never holds the flow up.
    pub fn tap(&self) -> Tap {
        self.taken.subscribe()
    }

    /// Shows what the component makes of its batches: what it hands on, or what it takes where it
    /// is the last. None if no batches flow through it.
    pub fn live(&self) -> Option<Tap> {
        if self.hands_on.load(Ordering::Relaxed) {
            return Some(self.handed_on.subscribe());
        }
        self.target.load().is_some().then(|| self.tap())
    }

    /// Shows what the component hands on, also where that goes nowhere.
    pub fn handed_on(&self) -> Tap {
        self.handed_on.subscribe()
    }

    /// The component has an output.
    pub(super) fn hands_on(&self) {
        self.hands_on.store(true, Ordering::Relaxed);
    }

    /// Shows a batch that the component hands on.
    pub(super) fn show_handed_on(&self, batch: &Batch) {
        show(&self.handed_on, batch);
        self.trail.hands_on(&self.id, batch);
    }

    /// Whether others hand batches to the component.
    pub(super) fn takes(&self) -> bool {
        self.target.load().is_some()
    }

    /// Whether it has taken a batch that is neither committed nor refused yet.
    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.under_way) > 1
    }

    /// Whether the component hands on what it takes, or part of it.
    pub(super) fn has_outputs(&self) -> bool {
        self.hands_on.load(Ordering::Relaxed)
    }

    /// Items that it took since its name is there, in the order of [`Signal::ALL`].
    pub(super) fn taken_items(&self) -> [u64; Signal::ALL.len()] {
        self.flow.counters.each_ref().map(|[_, taken]| taken.get())
    }

    /// What one instance leaves to the next, made when it is first asked for.
    ///
    /// # Panics
    /// If it is asked for as two types.
    pub(super) fn reload_state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let reload_state = self.reload_state.get_or_init(|| Arc::new(T::default()));
        let reload_state = reload_state.clone().downcast();
        reload_state.expect("a component leaves one type of thing")
    }

    /// The name of the component behind it.
    pub fn id(&self) -> &Arc<str> {
        &self.id
    }
}

/// Notes in the present span what became of a batch.
fn note(result: &Result<Staged, Refusal>) {
    if let Err(refusal) = result {
        let span = Span::current();
        span.record("otel.status_code", "ERROR");
        span.record("otel.status_description", &*refusal.message);
    }
}

fn show(onlookers: &broadcast::Sender<Batch>, batch: &Batch) {
    if onlookers.receiver_count() > 0 {
        let mut shown = batch.clone();
        shown.context.reservation = None;
        // An error means that the last onlooker has just gone.
        let _ = onlookers.send(shown);
    }
}

impl Consumer for Port {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let span = match batch.context.own {
            true => Span::none(),
            false => debug_span!(
                "consume",
                otel.name = %self.id,
                component_id = %self.id,
                signal = %batch.signal(),
                items = batch.items(),
                otel.status_code = Empty,
                otel.status_description = Empty,
            ),
        };
        let taken = async move {
            let under_way = self.under_way.clone();
            let target = self.target.load_full().ok_or_else(|| {
                Refusal::unavailable("stopping", format!("{} is not running", self.id))
            })?;
            show(&self.taken, &batch);
            let (signal, items) = (batch.signal(), batch.items());
            let watched = self.trail.watch(&batch);
            let mut result = target.0.consume(batch).await;
            if let Ok(staged) = &mut result {
                staged.under_way.push(under_way);
            }
            note(&result);
            if let Some(watched) = watched {
                self.trail.took(&self.id, watched, result.as_ref().err());
            }
            self.flow.count(signal, items, result.is_ok());
            result
        };
        Box::pin(taken.instrument(span))
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Port({})", self.id)
    }
}

/// The items that passed, by signal and by what became of them.
struct Flow {
    counters: [[Counter; 2]; Signal::ALL.len()],
    /// The component's metrics stay for as long as its name does.
    _metrics: Metrics,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FlowLabels {
    component_id: String,
    signal: &'static str,
    outcome: &'static str,
}

impl Flow {
    fn new(id: &str, metrics: &Metrics) -> Self {
        let family: Family<FlowLabels, Counter> = metrics.family(
            "corten_component_items",
            "Items handed to a component, by what became of the hand-over",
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
        Self {
            counters: Signal::ALL.map(of_signal),
            _metrics: metrics.clone(),
        }
    }

    fn count(&self, signal: Signal, items: u64, taken: bool) {
        self.counters[signal as usize][usize::from(taken)].inc_by(items);
    }
}

/// A port as a value of the language: `otelcol.exporter.otlp.default.input`.
#[derive(Clone, Debug)]
pub struct ConsumerHandle(pub Arc<Port>);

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
        syntax::value::from_capsule::<Self>(value, "otelcol.Consumer").cloned()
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
