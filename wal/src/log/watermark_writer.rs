//! Writes the read watermarks of all queues on one blocking thread at a time.
//!
//! Waking a thread costs more than the write, and one group often starts requests in many queues.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::log::shared::SharedState;

/// The writes that wait for the running task, or `None` if there is no task.
#[derive(Default)]
pub(crate) struct PendingWatermarks(Mutex<Option<Vec<WatermarkWrite>>>);

struct WatermarkWrite {
    queue: u32,
    sequence: u64,
    written: oneshot::Sender<()>,
}

/// Writes pending watermarks until there are none.
struct WatermarkTask {
    shared: Arc<SharedState>,
    is_finished: bool,
}

impl SharedState {
    /// Writes a queue's read watermark after all that were submitted earlier. The result fails only
    /// if the runtime shuts down.
    pub(crate) fn write_watermark(
        self: &Arc<Self>,
        queue: u32,
        sequence: u64,
    ) -> oneshot::Receiver<()> {
        let (written, completion) = oneshot::channel();
        let mut pending = self.pending_watermarks.0.lock();
        let needs_task = pending.is_none();
        pending.get_or_insert_default().push(WatermarkWrite {
            queue,
            sequence,
            written,
        });
        drop(pending);

        if needs_task {
            let task = WatermarkTask {
                shared: self.clone(),
                is_finished: false,
            };
            crate::spawn_blocking(move || task.run());
        }
        completion
    }
}

impl WatermarkTask {
    fn run(mut self) {
        while let Some(writes) = self.take_writes() {
            for write in &writes {
                self.shared
                    .read_watermark
                    .record(write.queue, write.sequence);
            }
            // Together, so that the readers' requests can share a write to their connection.
            for write in writes {
                let _ = write.written.send(());
            }
        }
    }

    fn take_writes(&mut self) -> Option<Vec<WatermarkWrite>> {
        let mut pending = self.shared.pending_watermarks.0.lock();
        self.is_finished = pending.take_if(|writes| writes.is_empty()).is_some();
        pending.as_mut().map(std::mem::take)
    }
}

impl Drop for WatermarkTask {
    /// A runtime that shuts down drops the task unstarted, and the WAL may outlive that runtime.
    fn drop(&mut self) {
        if !self.is_finished {
            *self.shared.pending_watermarks.0.lock() = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use crate::{Options, QueueLimits, Wal};

    #[test]
    fn watermarks_are_written_in_order_even_after_a_runtime_has_shut_down() {
        let directory = tempfile::tempdir().unwrap();
        let wal = Wal::open(Options::new(directory.path())).unwrap();
        let shared = wal.queue("a", QueueLimits::default()).unwrap().shared;

        let runtime = Builder::new_current_thread().build().unwrap();
        let stopped = runtime.handle().clone();
        drop(runtime);
        let context = stopped.enter();
        drop(shared.write_watermark(1, 1));
        drop(context);

        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mut completions = Vec::new();
            for queue in 1..500 {
                drop(shared.write_watermark(queue, 9));
                completions.push((queue, shared.write_watermark(queue, 5)));
            }
            for (queue, completion) in completions {
                completion.await.unwrap();
                assert_eq!(shared.read_watermark.get(queue), 5);
            }
        });
    }
}
