//! Keeps a panic from ending a background task unnoticed.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;
use transport::backoff::{Backoff, Jitter};

use crate::error::ComponentError;

/// The backoff before a failed task or component restarts.
pub(crate) const RESTART_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(30)).with_jitter(Jitter::None);

/// Runs a task, and turns its panic into an error.
///
/// # Errors
/// If the task panics.
pub fn catch_panic<T>(
    task: impl Future<Output = T>,
) -> impl Future<Output = Result<T, ComponentError>> {
    AssertUnwindSafe(task).catch_unwind().map(|result| {
        result.map_err(|panic| format!("task panicked: {}", panic_text(&*panic)).into())
    })
}

/// Runs a background task whose result is never checked, and restarts it if it panics. Each run
/// gets a clone of `state`.
pub async fn restart_on_panic<S: Clone, F: Future>(
    task: &'static str,
    state: S,
    start: impl Fn(S) -> F,
) {
    let mut backoff = RESTART_BACKOFF;
    loop {
        let Err(error) = catch_panic(start(state.clone())).await else {
            return;
        };

        let delay = backoff.next_delay();
        tracing::error!(task, retry_in = ?delay, "{error}");
        tokio::time::sleep(delay).await;
    }
}

pub(crate) fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn background_task_restarts_until_it_returns() {
        let runs = AtomicU32::new(0);
        let started = tokio::time::Instant::now();
        restart_on_panic("test", &runs, |runs| async move {
            assert!(runs.fetch_add(1, Ordering::Relaxed) >= 2, "injected panic");
        })
        .await;

        assert_eq!(runs.into_inner(), 3);
        assert_eq!(started.elapsed(), Duration::from_secs(1 + 2));
    }
}
