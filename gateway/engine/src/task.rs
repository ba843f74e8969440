//! Starts tokio tasks with erased types, and measures their CPU time.
//!
//! tokio compiles its task machinery again for each type of future or closure. These functions
//! share one copy, at the cost of boxing.

mod worker_cpu;

use std::any::Any;

use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

pub(crate) use self::worker_cpu::SecondsCounter;
use self::worker_cpu::WorkerClock;
pub use self::worker_cpu::{WorkerClocks, thread_cpu_time};

type AnyOutput = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let future: BoxFuture<'static, T> = Box::pin(future);
    tokio::spawn(future)
}

/// Runs `work` on a blocking thread, and waits for its result.
///
/// # Errors
/// If the work panicked or the runtime is shutting down.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let task = spawn_erased(Box::new(move || -> AnyOutput { Box::new(work()) }));
    let output = task.await?;
    Ok(*output.downcast::<T>().expect("the output of `work` is a T"))
}

fn spawn_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    let clock = WorkerClock::current();
    tokio::task::spawn_blocking(move || match clock {
        Some(clock) => clock.measure(work),
        None => work(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_output_or_its_panic() {
        assert_eq!(run_blocking(|| "output").await.unwrap(), "output");

        let panicked = run_blocking::<()>(|| panic!("failed")).await;
        assert!(panicked.unwrap_err().is_panic());
    }
}
