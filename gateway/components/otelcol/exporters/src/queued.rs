//! The component that puts a queue in front of each backend.

use std::{marker::PhantomData, path::PathBuf, sync::Arc};

use engine::{
    batch::{Codec, Consumer, MergeSettings},
    delivery::{DeliverySettings, Destination, QueueSender, admit},
    graph::{self, ComponentContext, ComponentError, ConsumerHandle, InputSignals, TenantRole},
};
use otelcol_shared::{
    DebugMetrics,
    blocks::{RetryOnFailure, SendingQueue},
    storage::queue_import::QueueImporter,
};
use protos::Signal;
use tokio_util::sync::CancellationToken;

use crate::tenant::{TaggingDestination, TenantTagger};

/// The settings that every exporter has.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct DeliveryBlocks {
    /// A resource attribute to set to the tenant, replacing any value that the client sent. By
    /// default, the data does not contain the tenant. Specific to Corten.
    #[attr(default)]
    pub(crate) tenant_attribute: String,
    /// Retries of failed requests.
    #[block(default)]
    retry_on_failure: RetryOnFailure,
    /// The queue in the WAL.
    #[block(default)]
    sending_queue: SendingQueue,
    /// The exporter's own metrics.
    #[block(default)]
    debug_metrics: DebugMetrics,
}

/// The arguments of an exporter.
pub(crate) trait ExporterArguments:
    syntax::Arguments + Clone + PartialEq + Send + Sync + 'static
{
    type Backend: Destination;

    /// The exporter's type in the Collector, which is part of the name of its persistent queue.
    const COLLECTOR_TYPE: &'static str;

    /// The batching that applies if none is configured.
    const BATCHING: Option<MergeSettings> = None;

    /// Whether the output has a place for `tenant_attribute`.
    const STORES_TENANT: bool = true;

    /// Whether the backend records the tenant without `tenant_attribute`.
    const RECORDS_TENANT: bool = false;

    /// The signals that the backend can store.
    const SIGNALS: &'static [Signal] = &Signal::ALL;

    fn delivery(&self) -> &DeliveryBlocks;

    /// The part of [`Self::SIGNALS`] that it can store with these arguments.
    fn signals(&self) -> &'static [Signal] {
        Self::SIGNALS
    }

    /// The client headers that the backend's authentication needs.
    fn context_keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Creates the backend without contacting it.
    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError>;
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub(crate) struct Exports {
    /// Accepts OTLP data.
    #[attr]
    pub(crate) input: ConsumerHandle,
}

/// An exporter with the arguments `A`.
pub(crate) struct QueuedExporter<A> {
    ctx: ComponentContext,
    sender: Arc<QueueSender>,
    /// The directory in which a Collector may have left a persistent queue.
    import_from: Option<PathBuf>,
    arguments: PhantomData<A>,
}

impl<A: ExporterArguments> graph::Component for QueuedExporter<A> {
    type Arguments = A;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals = InputSignals::only(A::SIGNALS);

    fn build(arguments: A, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let backend = arguments.backend(&ctx)?;
        let blocks = arguments.delivery();
        admit(&ctx, &backend)?;
        let mut queue = blocks.sending_queue.settings();
        if let Some(queue) = &mut queue {
            queue.merging = queue.merging.or(A::BATCHING);
        }
        let settings = DeliverySettings {
            queue,
            retry: blocks.retry_on_failure.settings(),
            codec: Codec::Identity,
            context_keys: blocks.sending_queue.context_keys(arguments.context_keys()),
        };
        let backend: Arc<dyn Destination> = match blocks.tenant_attribute.as_str() {
            "" => Arc::new(backend),
            attribute => Arc::new(TaggingDestination {
                tagger: TenantTagger {
                    attribute: attribute.to_owned(),
                    budget: ctx.services().memory().clone(),
                },
                backend: Box::new(backend),
            }),
        };
        Ok(Self {
            sender: Arc::new(QueueSender::new(ctx.clone(), settings, backend)),
            import_from: blocks.sending_queue.left_in(),
            arguments: PhantomData,
            ctx,
        })
    }

    fn tenant_role(arguments: &A) -> TenantRole {
        if !A::STORES_TENANT {
            return TenantRole::Omits {
                remedy: "route each tenant to its own exporter",
            };
        }
        TenantRole::omits_unless(
            A::RECORDS_TENANT || !arguments.delivery().tenant_attribute.is_empty(),
            "set tenant_attribute",
        )
    }

    fn input_signals(arguments: &A) -> InputSignals {
        match arguments.signals() {
            signals if signals == A::SIGNALS => Self::INPUT_SIGNALS,
            signals => InputSignals::only(signals).limited_by("output format"),
        }
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.sender.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let kinds = [A::COLLECTOR_TYPE];
        let importer = QueueImporter {
            ctx: &self.ctx,
            to: &*self.sender,
            folder: self.import_from.as_deref(),
            kinds: &kinds,
        };
        Ok(importer.run_alongside(self.sender.run(stop)).await?)
    }
}
