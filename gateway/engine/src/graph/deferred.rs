//! Defers building a component until the files named in its arguments exist. Meanwhile the rest of
//! the graph runs, and the component is unhealthy.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, OnceLock},
};

use syntax::{Object, Value};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    ComponentContext, ComponentError, Health, UpdateResult,
    definition::{ComponentInstance, ErasedArguments},
};
use crate::{batch::Consumer, net::ListenAddress, panic::RESTART_BACKOFF};

/// A placeholder for a component without exports that cannot be built yet.
pub(super) struct DeferredComponent(Arc<PendingBuild>);

struct PendingBuild {
    arguments: Box<dyn ErasedArguments>,
    ctx: ComponentContext,
    built: OnceLock<Arc<dyn ComponentInstance>>,
}

impl DeferredComponent {
    pub(super) fn new(arguments: Box<dyn ErasedArguments>, ctx: ComponentContext) -> Self {
        Self(Arc::new(PendingBuild {
            arguments,
            ctx,
            built: OnceLock::new(),
        }))
    }
}

impl PendingBuild {
    /// Waits until the component can be built. Returns `None` if it is stopped first.
    async fn component(&self, stop: &CancellationToken) -> Option<Arc<dyn ComponentInstance>> {
        if self.built.get().is_none() {
            retry_build(&self.ctx, stop, &|| self.try_build()).await?;
        }
        self.built.get().cloned()
    }

    fn try_build(&self) -> Result<(), ComponentError> {
        let component = self.arguments.build(self.ctx.clone())?;
        self.built.get_or_init(|| component);
        Ok(())
    }
}

/// Retries `try_build` until it succeeds. Returns `None` if it is stopped first.
async fn retry_build(
    ctx: &ComponentContext,
    stop: &CancellationToken,
    try_build: &(dyn Fn() -> Result<(), ComponentError> + Send + Sync),
) -> Option<()> {
    let mut backoff = RESTART_BACKOFF;
    let mut last_reason = String::new();
    while let Err(error) = try_build() {
        let reason = error.to_string();
        if reason != last_reason {
            tracing::error!(component = %ctx.id(), "component cannot start yet: {reason}");
            ctx.report(Health::unhealthy(reason.clone()));
            last_reason = reason;
        }

        stop.run_until_cancelled(sleep(backoff.next_delay()))
            .await?;
    }

    ctx.report(Health::healthy("the required files are now available"));
    Some(())
}

impl ComponentInstance for DeferredComponent {
    fn exports(&self) -> Value {
        Value::Object(Object::default())
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let built = self.0.built.get();
        built.map_or_else(Vec::new, |component| component.debug_info())
    }

    fn consumer(&self) -> Option<Arc<dyn Consumer>> {
        None
    }

    fn run(
        &self,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>> {
        let pending = self.0.clone();
        Box::pin(async move {
            match pending.component(&stop).await {
                Some(component) => component.run(stop).await,
                None => Ok(()),
            }
        })
    }

    fn update(
        &self,
        old: &dyn ErasedArguments,
        new: &dyn ErasedArguments,
        is_discovery_pending: bool,
    ) -> UpdateResult {
        match self.0.built.get() {
            Some(component) => component.update(old, new, is_discovery_pending),
            None => Ok(None),
        }
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let built = self.0.built.get();
        built.map_or_else(Vec::new, |component| component.listen_addresses())
    }

    fn is_deferred(&self) -> bool {
        self.0.built.get().is_none()
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::Instant;

    use super::*;
    use crate::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    #[tokio::test(start_paused = true)]
    async fn build_is_retried_with_backoff() {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("otelcol.receiver.otlp.test", services);
        let started = Instant::now();
        let attempt_seconds = Mutex::new(Vec::new());
        let try_build = || -> Result<(), ComponentError> {
            let mut seconds = attempt_seconds.lock();
            seconds.push(started.elapsed().as_secs());
            if seconds.len() < 8 {
                return Err("the certificate is missing".into());
            }
            Ok(())
        };

        let built = retry_build(&ctx, &CancellationToken::new(), &try_build).await;

        assert!(built.is_some());
        assert_eq!(*attempt_seconds.lock(), [0, 1, 3, 7, 15, 31, 61, 91]);
    }
}
