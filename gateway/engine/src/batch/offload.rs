//! Moves CPU-heavy work on large bodies off the async worker threads.

use std::{sync::LazyLock, thread::available_parallelism};

use tokio::{sync::Semaphore, task::JoinError};

/// The body size from which a blocking thread is used. For smaller bodies, the handoff and the
/// cold cache cost about as much as the work.
const BYTES_MIN: usize = 128 << 10;

/// Limits offloaded work to one task per CPU. More threads would not be faster, and each retains
/// its own buffers.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(|| {
    // A test's paused clock would advance while another test holds the permits.
    Semaphore::new(if cfg!(test) {
        Semaphore::MAX_PERMITS
    } else {
        available_parallelism().map_or(1, Into::into)
    })
});

/// The size to pass to [`offload`] for work that is about as fast as copying or Snappy. Up to 1 MiB,
/// it takes about a millisecond, and another CPU would first have to load the body into its cache.
pub fn copy_cost(bytes: usize) -> usize {
    bytes / 8
}

/// Runs `work`, on a blocking thread if `bytes` is large.
///
/// # Errors
/// If the work panicked or the runtime is shutting down.
pub async fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if bytes < BYTES_MIN {
        return Ok(work());
    }
    // The semaphore is never closed, so this cannot fail.
    let _permit = PERMITS.acquire().await;
    crate::task::run_blocking(work).await
}
