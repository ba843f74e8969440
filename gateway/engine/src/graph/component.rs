//! The interface between the engine and components.

use std::{
    future::Future,
    net::SocketAddr,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use protos::StateCharge;
use syntax::{Object, Schema, SourceFile, Value};
use tokio_util::sync::CancellationToken;

use super::{
    ArgumentChange, ComponentError, ComponentPort, Health, HealthReport, HealthState, InputSignals,
    QueueRevisions, ReloadGate, StateKind, StateList, TenantRole, UpdateResult,
    export::ExportPublisher, headers::NamedHeaders, instance_links::OutputRecorder,
};
use crate::{
    batch::{Batch, Consumer, Signal, Tenant, WorkingMemory},
    discovery::Target,
    net::{ListenAddress, Listener, listener::ListenError},
    services::Services,
};

/// The exports of a component that has none.
#[derive(Clone, Copy, Debug)]
pub struct NoExports;

impl syntax::Exports for NoExports {
    fn schema() -> &'static Schema {
        static EMPTY: Schema = Schema {
            doc: "This component has no exports.",
            fields: Vec::new(),
        };
        &EMPTY
    }

    fn to_object(&self) -> Value {
        Value::object([] as [(&str, Value); 0])
    }
}

/// A type of component.
///
/// The engine handles connections between components, flow accounting and restarts, so a component
/// contains only its own logic.
pub trait Component: Sized + Send + Sync + 'static {
    /// The arguments in its block.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The values that other components can reference.
    type Exports: syntax::Exports + 'static;

    /// The OTLP signals that its input can accept. The engine refuses or drops the others, and warns
    /// about the outputs that send them.
    const INPUT_SIGNALS: InputSignals = InputSignals::ALL;

    /// Adds settings that depend on the text of other blocks. `files` are the main configuration
    /// and the component's own file. A reload compares the completed arguments.
    fn complete_arguments(
        _arguments: &mut Self::Arguments,
        _files: &mut dyn Iterator<Item = &SourceFile>,
    ) {
    }

    /// Builds a component from its arguments. It must have no side effects other than reading files
    /// that the arguments name, because validation and failed reloads build components and drop
    /// them.
    ///
    /// # Errors
    ///
    /// If the arguments are invalid. The message should say how to fix them.
    fn build(arguments: Self::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError>;

    /// Prepares to apply new arguments while the component keeps running. Like [`Self::build`], it
    /// must have no side effects. By default, the component is replaced instead.
    ///
    /// A component that takes targets must accept new targets here. An update cannot change the
    /// component's consumer, input signals or listen addresses.
    ///
    /// # Errors
    ///
    /// If the new arguments are invalid. The component keeps the old ones.
    fn update(&self, _change: ArgumentChange<'_, Self::Arguments>) -> UpdateResult {
        Ok(None)
    }

    /// What the component does with tenants, for the warning about tenants that are never sent.
    /// An exporter is assumed to omit the tenant unless it declares otherwise.
    fn tenant_role(_arguments: &Self::Arguments) -> TenantRole {
        let arguments = <Self::Arguments as syntax::Arguments>::schema();
        let exports = <Self::Exports as syntax::Exports>::schema();
        TenantRole::undeclared(arguments, exports)
    }

    /// The part of [`Self::INPUT_SIGNALS`] that its input accepts with these arguments.
    fn input_signals(_arguments: &Self::Arguments) -> InputSignals {
        Self::INPUT_SIGNALS
    }

    /// The current exports.
    fn exports(&self) -> Self::Exports;

    /// Whether the exports of a new instance may lack targets that are not discovered yet. They are
    /// then pending until it calls [`ComponentContext::publish`].
    fn has_pending_exports(&self) -> bool {
        false
    }

    /// The targets that the component would export for these files if they existed. `inputs` are
    /// the results of the components that supply its own targets. May block.
    fn targets_of_paths(&self, _paths: &[String], _inputs: &[Target]) -> Vec<Target> {
        Vec::new()
    }

    /// Named blocks of debug information for the UI and API. They must not contain secrets.
    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        Vec::new()
    }

    /// The consumer behind the component's exported input, if it has one.
    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        None
    }

    /// Every address on which `run` listens. A reload fails unless it can bind them, and at startup
    /// the process is not ready until they are bound.
    fn listen_addresses(&self) -> Vec<ListenAddress> {
        Vec::new()
    }

    /// Applies process-wide settings. A successful load calls this before it starts any component.
    fn install(&self) {}

    /// Called on an import once the graph runs a module that it has published.
    fn module_applied(&self, _module: super::ModuleContent) {}

    /// Runs until `stop` is cancelled, then releases its resources. Side effects start here.
    ///
    /// # Errors
    ///
    /// If it cannot continue. The engine reports the error as its health and restarts it after a
    /// backoff.
    fn run(
        self: Arc<Self>,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), ComponentError>> + Send {
        async move {
            stop.cancelled().await;
            Ok(())
        }
    }
}

/// A component that must fetch its exports before its dependents can be built.
pub trait FetchExports: Component {
    /// Performs the initial fetch.
    ///
    /// # Errors
    ///
    /// If it fails, in which case the configuration is not loaded.
    fn fetch(&self) -> impl Future<Output = Result<(), ComponentError>> + Send;
}

/// A component's ID, its ports, and the process-wide services.
#[derive(Clone, Debug)]
pub struct ComponentContext {
    pub(super) id: Arc<str>,
    pub(super) services: Services,
    pub(super) port: Arc<ComponentPort>,
    pub(super) publisher: ExportPublisher,
    pub(super) health: HealthReport,
    pub(super) gate: Arc<ReloadGate>,
    /// A hash of the block's module, type and body, which a change of its label leaves the same.
    pub(crate) block_hash: Option<u64>,
    pub(super) was_discovery_pending: bool,
    pub(super) named_headers: Arc<Mutex<NamedHeaders>>,
    /// Alive only while the instance is built.
    pub(super) outputs: Weak<OutputRecorder>,
}

impl ComponentContext {
    /// Returns the account for the memory that this component needs to process `batch`.
    pub fn working_memory(&self, batch: &Batch) -> WorkingMemory {
        WorkingMemory::new(self.services().memory(), &batch.context)
    }

    /// Returns an empty charge for state that this component keeps for a tenant.
    pub fn state_charge(&self, tenant: &Tenant) -> StateCharge {
        self.services().state_budget().charge(self.id(), tenant)
    }

    /// Makes an existing charge count towards the state budget, unless it already does.
    pub fn limit_state(&self, charge: &mut StateCharge, tenant: &Tenant) {
        self.services()
            .state_budget()
            .attach(charge, self.id(), tenant);
    }

    /// Creates a context outside any graph, for tests.
    pub fn alone(id: &str, services: Services) -> Self {
        let id: Arc<str> = id.into();
        let health = HealthReport::new();
        let port = Arc::new(ComponentPort::new(id.clone(), &services, health.states()));
        let (publisher, _) = ExportPublisher::new(Arc::default());
        Self {
            id,
            gate: Arc::new(ReloadGate::new(services.shared_state())),
            services,
            named_headers: port.headers.add_instance(),
            port,
            publisher,
            health,
            block_hash: None,
            was_discovery_pending: false,
            outputs: Weak::new(),
        }
    }

    /// Creates the context of a component that this one runs itself. It shares this component's
    /// ID, metrics and reload state, but its health goes to the returned report.
    pub fn child(&self) -> (Self, HealthReport) {
        let health = HealthReport::new();
        (
            Self {
                health: health.clone(),
                ..self.clone()
            },
            health,
        )
    }

    /// Returns a context with the same ID and health, but with its own reload state, and with an
    /// input that leads to `consumer`.
    #[must_use]
    pub fn with_own_port(&self, consumer: Option<Arc<dyn Consumer>>) -> Self {
        let mut port = ComponentPort::new(self.id.clone(), &self.services, self.states());
        if consumer.is_some() {
            // The consumer forwards to this component's outputs.
            port.downstream = self.port.downstream.clone();
        }
        port.set_consumer(consumer);
        Self {
            port: Arc::new(port),
            outputs: Weak::new(),
            ..self.clone()
        }
    }

    /// The component ID, such as `otelcol.exporter.otlp.default`.
    pub fn id(&self) -> &Arc<str> {
        &self.id
    }

    /// The services shared by all components.
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// The component's input, for its exports. It survives rebuilds, so upstream components are
    /// unaffected.
    pub fn input(&self) -> Arc<ComponentPort> {
        self.port.clone()
    }

    /// State that survives a change of arguments, for data that is expensive to rebuild. It has one
    /// type per component, starts as the default value, and is dropped when the component is
    /// removed.
    pub fn reload_state<T: std::any::Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.port.reload_state()
    }

    /// The revisions of the component's queues. It must be defined
    /// [with a queue](super::Definition::with_queue).
    pub fn revisions(&self) -> Arc<QueueRevisions> {
        self.port.revisions(&self.services)
    }

    /// The gate of a component that is defined with
    /// [`Definition::reads_logs`](super::Definition::reads_logs).
    pub fn reload_gate(&self) -> &Arc<ReloadGate> {
        &self.gate
    }

    /// Whether an instance with this ID is already running and healthy.
    pub fn works(&self) -> bool {
        self.health.get().state == HealthState::Healthy
    }

    /// Publishes new exports, which causes dependents to be re-evaluated.
    pub fn publish(&self, exports: &impl syntax::Exports) {
        self.publisher.publish(&self.id, exports.to_object(), false);
    }

    /// Publishes exports that may lack targets that are not discovered yet.
    pub fn publish_pending(&self, exports: &impl syntax::Exports) {
        self.publisher.publish(&self.id, exports.to_object(), true);
    }

    /// Discards the published exports that the engine has not applied yet.
    pub fn withdraw_exports(&self) {
        self.publisher.withdraw();
    }

    /// Whether the arguments of [`Component::build`] depended on discovery that had no result yet.
    /// Later values arrive with their arguments, in [`Component::update`].
    pub fn was_discovery_pending(&self) -> bool {
        self.was_discovery_pending
    }

    /// Reports the component's own health, which is combined with what the engine observes.
    pub fn report(&self, health: Health) {
        self.health.set(health);
    }

    /// Reports a failure of a source. It stays healthy if the rest of it works, or if it has an
    /// earlier result to work with. The next report replaces it.
    pub fn report_failure(&self, error: impl std::fmt::Display, is_rest_working: bool) {
        self.health.set_failure(&error, is_rest_working);
    }

    /// Reports that the component works, but has nothing to read. The next report replaces it.
    pub fn report_no_match(&self, message: impl Into<String>) {
        self.health
            .set_overall(StateKind::NoMatch, Health::healthy(message));
    }

    /// Reports that the component works, but its target is down. The next report replaces it.
    pub fn report_down(&self, message: impl Into<String>) {
        self.health
            .set_overall(StateKind::Down, Health::healthy(message));
    }

    /// The states of the component's targets.
    pub fn states(&self) -> &StateList {
        self.health.states()
    }

    /// Opens a listener that publishes its state and its clients' errors to [`Self::states`].
    ///
    /// # Errors
    ///
    /// If the address cannot be bound.
    pub async fn listen(&self, address: &ListenAddress) -> Result<Listener, ListenError> {
        let mut listener = self.services.listeners().open(address).await?;
        self.port
            .upstream
            .add_listener(listener.assign_to(self.states()));
        Ok(listener)
    }

    /// The TCP addresses from which data of a signal reaches this component, with the IDs of their
    /// receivers.
    pub(crate) fn upstream_listeners(&self, signal: Signal) -> Vec<(Arc<str>, SocketAddr)> {
        super::upstream::find_listeners(&self.port, signal)
    }
}
