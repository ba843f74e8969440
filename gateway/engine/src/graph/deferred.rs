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
    Component, ComponentContext, ComponentError, Health,
    definition::ComponentInstance,
    supervise::{PAUSE_MAX, PAUSE_MIN},
};
use crate::{batch::Consumer, boxed};

/// A placeholder for a component without exports that cannot be built yet.
pub(super) struct DeferredComponent<C: Component>(Arc<PendingBuild<C>>);

struct PendingBuild<C: Component> {
    arguments: C::Arguments,
    ctx: ComponentContext,
    made: OnceLock<Arc<C>>,
}

impl<C: Component> DeferredComponent<C> {
    pub(super) fn new(arguments: C::Arguments, ctx: ComponentContext) -> Self {
        Self(Arc::new(PendingBuild {
            arguments,
            ctx,
            made: OnceLock::new(),
        }))
    }
}

impl<C: Component> PendingBuild<C> {
    /// Waits until the component can be built. Returns `None` if it is stopped first.
    async fn component(&self, stop: &CancellationToken) -> Option<Arc<C>> {
        if self.made.get().is_none() {
            retry_build(&self.ctx, stop, &|| self.make()).await?;
        }
        self.made.get().cloned()
    }

    fn make(&self) -> Result<(), ComponentError> {
        let component = C::build(self.arguments.clone(), self.ctx.clone())?;
        self.made.get_or_init(|| Arc::new(component));
        Ok(())
    }
}

/// Retries `make` until it succeeds. Returns `None` if it is stopped first.
#[boxed]
async fn retry_build(
    ctx: &ComponentContext,
    stop: &CancellationToken,
    make: &(dyn Fn() -> Result<(), ComponentError> + Send + Sync),
) -> Option<()> {
    let (mut pause, mut told) = (PAUSE_MIN, String::new());
    while let Err(error) = make() {
        let reason = error.to_string();
        if reason != told {
            tracing::error!(component = %ctx.id(), "component cannot start yet: {reason}");
            ctx.report(Health::unhealthy(reason.clone()));
            told = reason;
        }
        stop.run_until_cancelled(sleep(pause)).await?;
        pause = (pause * 2).min(PAUSE_MAX);
    }
    ctx.report(Health::healthy("the required files are now available"));
    Some(())
}

impl<C: Component> ComponentInstance for DeferredComponent<C> {
    fn exports(&self) -> Value {
        Value::Object(Object::default())
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let made = self.0.made.get();
        made.map_or_else(Vec::new, |component| component.debug_info())
    }

    fn targets_down(&self) -> Option<super::TargetsDown> {
        self.0.made.get()?.targets_down()
    }

    fn consumer(&self) -> Option<Arc<dyn Consumer>> {
        None
    }

    fn run(
        &self,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>> {
        let waiting = self.0.clone();
        Box::pin(async move {
            match waiting.component(&stop).await {
                Some(component) => component.run(stop).await,
                None => Ok(()),
            }
        })
    }

    fn is_late(&self) -> bool {
        self.0.made.get().is_none()
    }
}
