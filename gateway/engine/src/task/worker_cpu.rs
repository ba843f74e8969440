//! Measures the CPU time of stateful workers. Each is one task, so it can use at most one CPU.
//!
//! Elapsed time would include waits for the disk, outputs and peers, which more nodes do not shorten.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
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

/// The CPU time of the process's workers, which its services keep as shared state.
#[derive(Debug, Default)]
pub struct WorkerClocks(Arc<CurrentPeriod>);

/// Workers report their own use, so that thousands of idle ones cost nothing.
#[derive(Debug, Default)]
struct CurrentPeriod {
    number: AtomicU64,
    busiest_nanoseconds: AtomicU64,
}

impl WorkerClocks {
    /// Returns the most CPU time that one worker has used since the previous call.
    pub fn take_busiest(&self) -> Duration {
        self.0.number.fetch_add(1, Ordering::Relaxed);
        Duration::from_nanos(self.0.busiest_nanoseconds.swap(0, Ordering::Relaxed))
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
        Arc::new(WorkerClock {
            period: self.0.clone(),
            recent: Mutex::default(),
            component_total,
        })
    }
}

#[derive(Debug)]
pub(super) struct WorkerClock {
    period: Arc<CurrentPeriod>,
    /// The last period in which it ran, and its CPU time in that period.
    recent: Mutex<(u64, Duration)>,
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
        self.add_to_period(used);
        self.component_total.inc_by(used.as_secs_f64());
        output
    }

    fn add_to_period(&self, used: Duration) {
        let (last_period, total) = &mut *self.recent.lock();
        let period = self.period.number.load(Ordering::Relaxed);
        if std::mem::replace(last_period, period) != period {
            *total = Duration::ZERO;
        }
        *total += used;
        let busiest = &self.period.busiest_nanoseconds;
        busiest.fetch_max(total.as_nanos() as u64, Ordering::Relaxed);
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
    fn each_period_counts_only_its_own_work() {
        let clocks = WorkerClocks::default();
        let worker = clocks.start(SecondsCounter::default());
        for polls in [3, 1, 0, 2] {
            (0..polls).for_each(|_| worker.add_to_period(WORK));
            assert_eq!(clocks.take_busiest(), WORK * polls);
        }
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
