//! Keeps a panic from ending a background task unnoticed.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;

use crate::error::ComponentError;

/// The first and the longest delay before a restart.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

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
    let mut backoff = BACKOFF_MIN;
    loop {
        let Err(error) = catch_panic(start(state.clone())).await else {
            return;
        };
        tracing::error!(task, retry_in = ?backoff, "{error}");
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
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
        restart_on_panic("test", &runs, |runs| async move {
            assert!(runs.fetch_add(1, Ordering::Relaxed) >= 2, "injected panic");
        })
        .await;
        assert_eq!(runs.into_inner(), 3);
    }
}
