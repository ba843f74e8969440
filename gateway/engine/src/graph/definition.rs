//! Type-erased component definitions.

use std::{any::Any, fmt, future::Future, pin::Pin, sync::Arc};

use syntax::{Decoder, Field, FieldKind, Object, Schema, SourceFile, Value, ast::Body};
use tokio_util::sync::CancellationToken;
use transport::secrets::SecretLease;

use super::{
    ArgumentChange, Component, ComponentContext, ComponentError, DataRole, FetchExports,
    InputSignals, ModuleSource, ReadProgress, ReaderKind, TenantRole, TestRole, UpdateResult,
    deferred::DeferredComponent,
    import::{self, Read},
    instance_links::{InstanceLinks, OutputRecorder},
    port::INPUT_TYPES,
};
use crate::{batch::Consumer, discovery::Target, net::ListenAddress};

/// Alloy's stability levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stability {
    /// May change or be removed.
    Experimental,
    /// May change, but will not be removed.
    PublicPreview,
    /// Stable.
    GenerallyAvailable,
}

impl Stability {
    /// The value for `--stability.level`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Experimental => "experimental",
            Self::PublicPreview => "public-preview",
            Self::GenerallyAvailable => "generally-available",
        }
    }
}

/// Whether blocks of a type have a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelRequirement {
    /// A component: any number of labelled blocks.
    Required,
    /// A configuration block such as `logging`: at most one, without a label.
    None,
}

/// An entry in the component registry.
#[derive(Clone, Copy)]
pub struct Definition {
    /// The name in the configuration, `otelcol.exporter.otlp`.
    pub name: &'static str,
    /// The stability level.
    pub stability: Stability,
    /// The names of its nested blocks that are in public preview.
    pub(super) preview_blocks: &'static [&'static str],
    /// The same for arguments.
    pub(super) preview_arguments: &'static [&'static str],
    /// Whether its blocks have labels.
    pub label: LabelRequirement,
    /// The schema of its arguments.
    pub arguments: fn() -> &'static Schema,
    /// The schema of its exports.
    pub exports: fn() -> &'static Schema,
    /// Its behaviour under `corten test`. The default does no I/O.
    pub part: TestRole,
    pub(super) decode: Decode,
    /// Set if it must fetch its exports before its dependents can be built.
    pub(super) open: Option<Open>,
    /// Set if it imports a module.
    pub(super) read: Option<Read>,
    /// Whether the graph may run without it while files named in its arguments are missing.
    pub(super) is_deferrable: bool,
    /// Whether its input accepts OTLP profiles.
    pub(super) accepts_profiles: bool,
    /// Whether a duplicate span changes the totals that it produces.
    pub(super) counts_spans: bool,
    /// The other OTLP signals that its input can accept.
    pub(super) input_signals: InputSignals,
    /// Set if it reads logs from a position.
    pub(super) reader: Option<ReaderKind>,
    /// Set if it is stateful.
    pub(super) declared_role: Option<DataRole>,
    /// See [`Definition::with_progress`].
    pub(crate) read_progress: Option<ReadProgress>,
    /// See [`Definition::with_orphan`].
    pub(super) orphan: Option<&'static Self>,
    /// See [`Definition::finishing_after_removal`].
    pub(super) finishes_after_removal: bool,
}

/// Defines a generally available component.
pub const fn component<C: Component>(name: &'static str) -> Definition {
    Definition::component::<C>(name, Stability::GenerallyAvailable)
}

/// Defines a generally available configuration block.
pub const fn block<C: Component>(name: &'static str) -> Definition {
    Definition::block::<C>(name, Stability::GenerallyAvailable)
}

impl Definition {
    /// Defines a component.
    pub const fn component<C: Component>(name: &'static str, stability: Stability) -> Self {
        Self {
            name,
            stability,
            preview_blocks: &[],
            preview_arguments: &[],
            label: LabelRequirement::Required,
            arguments: <C::Arguments as syntax::Arguments>::schema,
            exports: <C::Exports as syntax::Exports>::schema,
            part: TestRole::Mocked,
            decode: decode_arguments::<C>,
            open: None,
            read: None,
            is_deferrable: false,
            accepts_profiles: false,
            counts_spans: false,
            input_signals: C::INPUT_SIGNALS,
            reader: None,
            declared_role: None,
            read_progress: None,
            orphan: None,
            finishes_after_removal: false,
        }
    }

    /// Defines a component that must fetch its exports before its dependents can be built.
    pub const fn fetching<C: FetchExports>(name: &'static str, stability: Stability) -> Self {
        Self {
            open: Some(open_fetcher::<C>),
            ..Self::component::<C>(name, stability)
        }
    }

    /// Lets the component start late, once the files named in its arguments exist. It must have no
    /// exports.
    #[must_use]
    pub const fn deferrable(self) -> Self {
        Self {
            is_deferrable: true,
            ..self
        }
    }

    /// Marks nested blocks as public preview.
    #[must_use]
    pub const fn with_preview_blocks(self, preview_blocks: &'static [&'static str]) -> Self {
        Self {
            preview_blocks,
            ..self
        }
    }

    /// Marks arguments as public preview.
    #[must_use]
    pub const fn with_preview_arguments(self, preview_arguments: &'static [&'static str]) -> Self {
        Self {
            preview_arguments,
            ..self
        }
    }

    /// Marks a component whose input accepts OTLP profiles.
    #[must_use]
    pub const fn with_profiles(self) -> Self {
        Self {
            accepts_profiles: true,
            ..self
        }
    }

    /// Marks a component that finishes items before it acknowledges their records. The adoption of
    /// its WAL omits those items.
    #[must_use]
    pub const fn with_progress(self, read: ReadProgress) -> Self {
        Self {
            read_progress: Some(read),
            ..self
        }
    }

    /// Marks a component that counts spans. Retries of the spans that reach it are deduplicated.
    #[must_use]
    pub const fn counting_spans(self) -> Self {
        Self {
            counts_spans: true,
            ..self
        }
    }

    /// Marks a source that forwards lines through its [`ReloadGate`](super::ReloadGate).
    #[must_use]
    pub const fn reads_logs(self, kind: ReaderKind) -> Self {
        Self {
            reader: Some(kind),
            ..self
        }
    }

    /// Marks a component that queues its input, and forwards it under its
    /// [revision](crate::batch::Revision).
    #[must_use]
    pub const fn with_queue(self) -> Self {
        self.with_role(DataRole::Queue)
    }

    /// Like [`Self::with_queue`], for a component whose own processing is part of the revision.
    #[must_use]
    pub const fn with_queued_stages(self) -> Self {
        self.with_role(DataRole::QueuedStages)
    }

    /// Marks a processor whose state must have only one instance.
    #[must_use]
    pub const fn with_state(self) -> Self {
        self.with_role(DataRole::State)
    }

    const fn with_role(self, role: DataRole) -> Self {
        Self {
            declared_role: Some(role),
            ..self
        }
    }

    /// Sets the component that fills this one's queues if a stored revision names it, and it is no
    /// longer configured. Revisions store the arguments that both have, so `orphan` should have only
    /// those that change the queued records.
    #[must_use]
    pub const fn with_orphan(self, orphan: &'static Self) -> Self {
        Self {
            orphan: Some(orphan),
            ..self
        }
    }

    /// Marks a component that leaves data in its queues at a clean stop. If a restart removes it,
    /// it runs with its last arguments until they are empty.
    #[must_use]
    pub const fn finishing_after_removal(self) -> Self {
        Self {
            finishes_after_removal: true,
            ..self
        }
    }

    /// Marks a component that depends only on its input, so that it runs normally under
    /// `corten test`.
    #[must_use]
    pub const fn runs_in_tests(self) -> Self {
        Self {
            part: TestRole::Runs,
            ..self
        }
    }

    /// Marks a component that only handles calls under `corten test`: it reads a file at load time,
    /// or it is an exporter whose requests stay in the test's WAL to be compared.
    #[must_use]
    pub const fn serves_in_tests(self) -> Self {
        Self {
            part: TestRole::Serves,
            ..self
        }
    }

    /// Defines a module import.
    pub const fn import<C: ModuleSource>(name: &'static str, stability: Stability) -> Self {
        Self {
            read: Some(import::read_module::<C>),
            ..Self::fetching::<C>(name, stability)
        }
    }

    /// Defines a configuration block, which may appear at most once.
    pub const fn block<C: Component>(name: &'static str, stability: Stability) -> Self {
        Self {
            label: LabelRequirement::None,
            ..Self::component::<C>(name, stability)
        }
    }
}

impl Definition {
    /// Whether it must fetch its exports before a configuration can be loaded.
    pub fn fetches(&self) -> bool {
        self.open.is_some()
    }

    /// Whether it brings data or targets into the graph from outside.
    pub fn is_source(&self) -> bool {
        let has_any =
            |schema: &Schema, names: &[&str]| names.iter().any(|name| schema.field(name).is_some());
        let exports = (self.exports)();
        let has_output = has_any((self.arguments)(), &["forward_to", "output"]);
        has_any(exports, &["targets"]) || has_output && !has_any(exports, &["input", "receiver"])
    }

    /// How it treats the data that it receives, if it has an input.
    pub fn data_role(&self) -> Option<DataRole> {
        let inferred = || {
            if has_input_field((self.arguments)(), OUTPUT_DEPTH_MAX) {
                DataRole::Processor
            } else {
                DataRole::Exporter
            }
        };
        has_input_field((self.exports)(), 0).then(|| self.declared_role.unwrap_or_else(inferred))
    }

    /// Whether its queues still get data after it has left the configuration.
    pub fn has_orphan(&self) -> bool {
        self.orphan.is_some()
    }

    /// Whether it discovers or relabels targets.
    pub(super) fn exports_targets(&self) -> bool {
        let exports = (self.exports)();
        exports.field("targets").is_some() || exports.field("output").is_some()
    }

    /// Whether it imports a module.
    pub(super) fn is_import(&self) -> bool {
        self.read.is_some()
    }

    /// Placeholder exports for a component that is not built. Only their capsule types are known.
    pub(super) fn unknown_exports(&self) -> Value {
        let fields = (self.exports)().fields.iter();
        let unknown = |field: &'static Field| Value::unknown_of(&field.type_name);
        Value::Object(
            fields
                .map(|field| (field.name.clone(), unknown(field)))
                .collect::<Object>(),
        )
    }
}

/// How deeply the outputs of a component can be nested in blocks. Schemas can be recursive.
const OUTPUT_DEPTH_MAX: usize = 2;

/// Whether a field holds the inputs of components.
fn has_input_field(schema: &Schema, depth: usize) -> bool {
    schema.fields.iter().any(|field| match field.kind {
        FieldKind::Block { schema, .. } => depth > 0 && has_input_field(schema(), depth - 1),
        _ => INPUT_TYPES
            .iter()
            .any(|name| field.type_name.contains(name)),
    })
}

impl fmt::Debug for Definition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Definition({})", self.name)
    }
}

/// Decodes the arguments of a component, which then keep their secrets hidden.
pub(super) type Decode =
    fn(&Body, &mut Decoder<'_>, Arc<SecretLease>) -> Option<Box<dyn ErasedArguments>>;

fn decode_arguments<C: Component>(
    body: &Body,
    decoder: &mut Decoder<'_>,
    secrets: Arc<SecretLease>,
) -> Option<Box<dyn ErasedArguments>> {
    let arguments = <C::Arguments as syntax::Arguments>::decode(body, decoder)?;
    Some(Box::new(DecodedArguments::<C>(arguments, secrets)))
}

/// The decoded arguments of any component.
pub(super) trait ErasedArguments: Send + Sync {
    /// Whether both arguments would build the same component.
    fn equals(&self, other: &dyn ErasedArguments) -> bool;

    /// Builds the component.
    fn build(&self, ctx: ComponentContext) -> Result<Arc<dyn ComponentInstance>, ComponentError>;

    /// Creates a placeholder that builds the component later.
    fn defer(&self, ctx: ComponentContext) -> Arc<dyn ComponentInstance>;

    fn tenant_role(&self) -> TenantRole {
        TenantRole::Neutral
    }

    fn input_signals(&self) -> InputSignals {
        InputSignals::ALL
    }

    /// See [`Component::complete_arguments`].
    fn complete(&mut self, _files: &mut dyn Iterator<Item = &SourceFile>) {}

    fn as_any(&self) -> &dyn Any;
}

struct DecodedArguments<C: Component>(C::Arguments, Arc<SecretLease>);

/// Downcasts arguments to those of `C`.
pub(super) fn downcast_arguments<C: Component>(
    arguments: &dyn ErasedArguments,
) -> Option<&C::Arguments> {
    let decoded = arguments.as_any().downcast_ref::<DecodedArguments<C>>()?;
    Some(&decoded.0)
}

impl<C: Component> ErasedArguments for DecodedArguments<C> {
    fn equals(&self, other: &dyn ErasedArguments) -> bool {
        other
            .as_any()
            .downcast_ref::<Self>()
            .is_some_and(|other| self.0 == other.0)
    }

    fn build(&self, ctx: ComponentContext) -> Result<Arc<dyn ComponentInstance>, ComponentError> {
        let recorder = Arc::new(OutputRecorder::default());
        let outputs = Arc::downgrade(&recorder);
        let gate = ctx.reload_gate().clone();
        let component = C::build(self.0.clone(), ComponentContext { outputs, ..ctx })?;
        Ok(Arc::new(BuiltComponent(
            Arc::new(component),
            Some(recorder.finish(gate)),
        )))
    }

    fn defer(&self, ctx: ComponentContext) -> Arc<dyn ComponentInstance> {
        Arc::new(DeferredComponent::new(
            Box::new(Self(self.0.clone(), self.1.clone())),
            ctx,
        ))
    }

    fn tenant_role(&self) -> TenantRole {
        C::tenant_role(&self.0)
    }

    fn input_signals(&self) -> InputSignals {
        C::input_signals(&self.0)
    }

    fn complete(&mut self, files: &mut dyn Iterator<Item = &SourceFile>) {
        C::complete_arguments(&mut self.0, files);
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Builds a component and performs its initial fetch.
pub(super) type Open = fn(&dyn ErasedArguments, ComponentContext) -> Opened;

/// The future of an initial fetch.
pub(super) type Opened =
    Pin<Box<dyn Future<Output = Result<Arc<dyn ComponentInstance>, ComponentError>> + Send>>;

fn open_fetcher<C: FetchExports>(arguments: &dyn ErasedArguments, ctx: ComponentContext) -> Opened {
    let built = downcast_arguments::<C>(arguments)
        .ok_or_else(|| "the arguments belong to a different component type".into())
        .and_then(|arguments| C::build(arguments.clone(), ctx));
    Box::pin(async move {
        let component = Arc::new(built?);
        component.fetch().await?;
        Ok(Arc::new(BuiltComponent(component, None)) as Arc<dyn ComponentInstance>)
    })
}

/// A built component of any type.
pub(super) trait ComponentInstance: Send + Sync {
    fn exports(&self) -> Value;
    fn debug_info(&self) -> Vec<(&'static str, Object)>;
    fn consumer(&self) -> Option<Arc<dyn Consumer>>;
    fn run(
        &self,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>>;

    fn update(
        &self,
        _old: &dyn ErasedArguments,
        _new: &dyn ErasedArguments,
        _is_discovery_pending: bool,
    ) -> UpdateResult {
        Ok(None)
    }

    fn has_pending_exports(&self) -> bool {
        false
    }

    fn targets_of_paths(&self, _paths: &[String], _inputs: &[Target]) -> Vec<Target> {
        Vec::new()
    }

    fn install(&self) {}

    fn module_applied(&self, _exports: &Value) {}

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        Vec::new()
    }

    /// What a revision needs to know about it.
    fn links(&self) -> Option<&InstanceLinks> {
        None
    }

    /// Whether this is a placeholder for a component that cannot be built yet.
    fn is_deferred(&self) -> bool {
        false
    }
}

struct BuiltComponent<C>(Arc<C>, Option<InstanceLinks>);

impl<C: Component> ComponentInstance for BuiltComponent<C> {
    fn exports(&self) -> Value {
        syntax::Exports::to_object(&self.0.exports())
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.0.debug_info()
    }

    fn consumer(&self) -> Option<Arc<dyn Consumer>> {
        self.0.consumer()
    }

    fn update(
        &self,
        old: &dyn ErasedArguments,
        new: &dyn ErasedArguments,
        is_discovery_pending: bool,
    ) -> UpdateResult {
        match (downcast_arguments::<C>(old), downcast_arguments::<C>(new)) {
            (Some(old), Some(new)) => self.0.update(ArgumentChange {
                old,
                new,
                is_discovery_pending,
            }),
            _ => Ok(None),
        }
    }

    fn has_pending_exports(&self) -> bool {
        self.0.has_pending_exports()
    }

    fn targets_of_paths(&self, paths: &[String], inputs: &[Target]) -> Vec<Target> {
        self.0.targets_of_paths(paths, inputs)
    }

    fn install(&self) {
        self.0.install();
    }

    fn links(&self) -> Option<&InstanceLinks> {
        self.1.as_ref()
    }

    fn module_applied(&self, exports: &Value) {
        if let Some(module) = import::ModuleContent::from_exports(exports) {
            self.0.module_applied(module);
        }
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.0.listen_addresses()
    }

    fn run(
        &self,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>> {
        Box::pin(self.0.clone().run(stop))
    }
}
