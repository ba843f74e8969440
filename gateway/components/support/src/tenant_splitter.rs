//! The component behind `otelcol.processor.tenant` and `prometheus.tenant`.

use std::{marker::PhantomData, sync::Arc};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, TenantSource},
    graph::{Component, ComponentContext, ComponentError, ComponentPort, TenantRole},
};

use crate::tenant_assignment::TenantAssigner;

/// The arguments of a [`TenantSplitter`].
pub trait SplitterArguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static {
    /// The exports of the component.
    type Exports: syntax::Exports + 'static;

    /// The attribute or label that names the tenant.
    fn tenant_key(&self) -> &str;

    /// The consumer of the parts.
    fn outputs(&self, ctx: &ComponentContext) -> Box<dyn Consumer>;

    /// Exports the component's input.
    fn exports(input: Arc<ComponentPort>) -> Self::Exports;
}

/// Splits a batch that has no tenant by the tenants that its data names. A batch that has a tenant
/// keeps it, so that data never outranks a login.
pub struct TenantSplitter<A> {
    key: String,
    input: Arc<ComponentPort>,
    outputs: TenantAssigner,
    arguments: PhantomData<A>,
}

impl<A: SplitterArguments> Component for TenantSplitter<A> {
    type Arguments = A;
    type Exports = A::Exports;

    fn build(arguments: A, ctx: ComponentContext) -> Result<Self, ComponentError> {
        ctx.input().set_assigns_tenants(true);
        Ok(Self {
            key: arguments.tenant_key().to_owned(),
            input: ctx.input(),
            outputs: TenantAssigner::new(&ctx, arguments.outputs(&ctx).into()),
            arguments: PhantomData,
        })
    }

    fn tenant_role(_arguments: &A) -> TenantRole {
        TenantRole::Assigns
    }

    fn exports(&self) -> A::Exports {
        A::exports(self.input.clone())
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl<A: SplitterArguments> Consumer for TenantSplitter<A> {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let is_default = batch
            .context
            .metadata
            .has_tenant_from(TenantSource::Default);
        if !batch.context.tenant.is_none() && !is_default {
            return self.outputs.consume(batch);
        }
        Box::pin(self.outputs.forward_by_key(batch, &self.key))
    }
}
