//! The threads on which one component reads its files.
//!
//! The allocator keeps megabytes of freed memory for each thread that has read lines. The shared
//! blocking pool grows to dozens of threads on a busy host, and would use all of them in turn.

use std::time::Duration;

use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};

pub(super) const THREADS_MAX: usize = 4;

/// An idle thread exits after this time, which releases its memory. It is shorter than the default
/// polling interval, so that only a component that is catching up keeps threads.
const KEEP_ALIVE: Duration = Duration::from_millis(50);

/// A bounded blocking pool. Each component has its own, because a network filesystem can hang.
pub(super) struct ReadThreads {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl ReadThreads {
    /// Starts no thread before the first read.
    pub(super) fn new() -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(THREADS_MAX)
            .thread_keep_alive(KEEP_ALIVE)
            .thread_name("file-read")
            .build()
            .expect("a runtime without drivers needs no system resources");
        Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        }
    }

    pub(super) fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn_blocking(read)
    }
}

impl Drop for ReadThreads {
    fn drop(&mut self) {
        // Dropping the runtime would block until its reads have ended.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hung_read_delays_neither_other_reads_nor_the_drop() {
        let threads = ReadThreads::new();
        let (resume, resumed) = std::sync::mpsc::channel();
        let hung = threads.run(move || resumed.recv());
        assert_eq!(threads.run(|| 1).await.unwrap(), 1);

        drop(threads);
        resume.send(2).unwrap();
        assert_eq!(hung.await.unwrap(), Ok(2));
    }
}
