//! Measures the CPU time of stateful workers. Each is one task, so it can use at most one CPU.
//!
//! Elapsed time would include waits for the disk, outputs and peers, which more nodes do not shorten.

use std::{
    future::poll_fn,
    sync::{Arc, Weak, atomic::AtomicU64},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use rustix::time::{ClockId, clock_gettime};

pub(crate) type SecondsCounter = Counter<f64, AtomicU64>;

tokio::task_local! {
    static WORKER: Arc<WorkerClock>;
}

/// The CPU time of the calling thread. Unlike elapsed time, it excludes throttling by a CPU limit.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The running workers of the process, which its services keep as shared state.
#[derive(Debug, Default)]
pub struct WorkerClocks(Mutex<Vec<Weak<WorkerClock>>>);

impl WorkerClocks {
    /// Returns the most CPU time that one worker has used since the previous call.
    pub fn take_busiest(&self) -> Duration {
        let clocks = self.0.lock();
        let running = clocks.iter().filter_map(Weak::upgrade);
        let used = running.map(|clock| std::mem::take(&mut *clock.recent.lock()));
        used.max().unwrap_or_default()
    }

    /// Counts the CPU time of a worker, also towards the total of its component.
    pub(crate) fn measure<T: 'static>(
        &self,
        component_total: SecondsCounter,
        worker: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, T> {
        self.start(component_total).run(worker)
    }

    fn start(&self, component_total: SecondsCounter) -> Arc<WorkerClock> {
        let clock = Arc::new(WorkerClock {
            recent: Mutex::default(),
            component_total,
        });
        let mut clocks = self.0.lock();
        if clocks.len() == clocks.capacity() {
            clocks.retain(|clock| clock.strong_count() > 0);
        }
        clocks.push(Arc::downgrade(&clock));
        clock
    }
}

#[derive(Debug)]
pub(super) struct WorkerClock {
    recent: Mutex<Duration>,
    component_total: SecondsCounter,
}

impl WorkerClock {
    /// The clock of the worker that is calling, for work that it awaits on another thread.
    pub(super) fn current() -> Option<Arc<Self>> {
        WORKER.try_with(Arc::clone).ok()
    }

    pub(super) fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = thread_cpu_time();
        let output = work();
        let used = thread_cpu_time().saturating_sub(start);
        *self.recent.lock() += used;
        self.component_total.inc_by(used.as_secs_f64());
        output
    }

    fn run<T: 'static>(self: Arc<Self>, mut work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
        let clock = self.clone();
        let measured = poll_fn(move |context| clock.measure(|| work.as_mut().poll(context)));
        Box::pin(WORKER.scope(self, measured))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::run_blocking;

    const WORK: Duration = Duration::from_millis(20);

    fn use_cpu() {
        let start = thread_cpu_time();
        while thread_cpu_time() < start + WORK {}
    }

    #[tokio::test]
    async fn worker_counts_its_own_and_offloaded_work_but_no_waits() {
        let clocks = WorkerClocks::default();
        let clock = clocks.start(SecondsCounter::default());
        let worker = clock.clone().run(Box::pin(async {
            use_cpu();
            run_blocking(use_cpu).await.unwrap();
            // A slow disk, and an output that works in its own task.
            run_blocking(|| std::thread::sleep(WORK * 5)).await.unwrap();
            let output = tokio::spawn(async { (0..5).for_each(|_| use_cpu()) });
            output.await.unwrap();
        }));
        worker.await;

        let used = clocks.take_busiest();
        assert!((WORK * 2..WORK * 7).contains(&used), "{used:?}");
        assert_eq!(clocks.take_busiest(), Duration::ZERO);
    }

    #[test]
    fn workers_add_up_for_their_component_but_not_for_the_busiest() {
        let clocks = WorkerClocks::default();
        let total = SecondsCounter::default();
        let workers = [(); 3].map(|()| clocks.start(total.clone()));
        for worker in &workers {
            worker.measure(use_cpu);
        }

        let (busiest, sum) = (clocks.take_busiest(), Duration::from_secs_f64(total.get()));
        assert!(
            busiest >= WORK && busiest + WORK < sum,
            "{busiest:?} of {sum:?}"
        );
    }
}
