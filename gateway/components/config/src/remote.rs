//! Components that fetch remote values and export the most recent one.

pub mod http;
pub mod kubernetes;
pub mod s3;
pub mod vault;

use std::{future::Future, time::Duration};

use engine::graph::{ComponentContext, ComponentError, Health};
use parking_lot::Mutex;
use tokio::time::Interval;
use tokio_util::sync::CancellationToken;

/// Maximum delay before a failed fetch is retried.
const AGAIN: Duration = Duration::from_secs(30);

/// The last successfully fetched value.
#[derive(Debug)]
struct CachedValue<T> {
    ctx: ComponentContext,
    value: Mutex<T>,
}

impl<T: Clone + Default + PartialEq> CachedValue<T> {
    fn new(ctx: ComponentContext) -> Self {
        let value = Mutex::default();
        Self { ctx, value }
    }

    fn get(&self) -> T {
        let value = self.value.lock();
        value.clone()
    }

    fn set(&self, new: T) {
        *self.value.lock() = new;
    }

    /// Fetches on every tick and publishes changes. The previous value is kept if a fetch fails.
    async fn follow<F: Future<Output = Result<T, ComponentError>>, E: syntax::Exports>(
        &self,
        mut polls: Interval,
        stop: &CancellationToken,
        fetch: impl Fn() -> F,
        exports: impl Fn() -> E,
    ) {
        loop {
            let fetched = async {
                polls.tick().await;
                fetch().await
            };
            let fetched = tokio::select! {
                () = stop.cancelled() => return,
                fetched = fetched => fetched,
            };

            match fetched {
                Ok(value) => {
                    self.ctx.report(Health::healthy("fetched the value"));
                    if self.get() != value {
                        self.set(value);
                        self.ctx.publish(&exports());
                    }
                }
                Err(why) => {
                    tracing::error!(component = %self.ctx.id(), "cannot fetch the remote value: \
                        {why}; keeping the previous value");
                    self.ctx.report_failure(why, self.get() != T::default());
                    polls.reset_after(polls.period().min(AGAIN));
                }
            }
        }
    }
}
