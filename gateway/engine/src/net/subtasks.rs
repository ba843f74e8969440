//! Runs the futures of an HTTP/2 connection on that connection's task.
//!
//! As separate tasks they would share the connection's state across threads, and each would wake it
//! to write a few bytes. Polling them together avoids the handoffs and combines their output into
//! one write.

use std::{
    future::{pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered, task::AtomicWaker,
};
use hyper::rt;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Polling rounds after which the task yields.
const ROUNDS_MAX: usize = 16;

/// The CPU time from which a request gets its own task, so that one connection can use several
/// cores. It is a few dozen times the cost of a handoff.
const HEAVY: Duration = Duration::from_micros(250);

/// Bits of [`SubtaskQueue::state`].
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// The subtasks of one connection. Dropping this cancels them.
pub(super) struct Subtasks {
    shared: Arc<SubtaskQueue>,
    waker: Waker,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

#[derive(Default)]
struct SubtaskQueue {
    state: AtomicU8,
    task: AtomicWaker,
    started: Mutex<Vec<BoxFuture<'static, ()>>>,
}

/// Starts futures as subtasks.
#[derive(Clone)]
pub(super) struct SubtaskExecutor(Arc<SubtaskQueue>);

/// Starts request handlers: as subtasks while they are cheap, and as tasks otherwise.
#[derive(Clone)]
pub(super) struct RequestExecutor {
    subtasks: SubtaskExecutor,
    /// Whether the last request was expensive. A client's requests tend to be similar. With
    /// `None`, all requests are subtasks.
    is_heavy: Option<Arc<AtomicBool>>,
}

impl Subtasks {
    pub(super) fn new() -> Self {
        let shared = Arc::new(SubtaskQueue::default());
        Self {
            waker: shared.clone().into(),
            shared,
            running: FuturesUnordered::new(),
        }
    }

    pub(super) fn executor(&self) -> SubtaskExecutor {
        SubtaskExecutor(self.shared.clone())
    }

    /// Polls the subtasks and the connection alternately, until the connection ends or all are
    /// pending.
    pub(super) fn poll_with<F: Future>(
        &mut self,
        mut connection: Pin<&mut F>,
        context: &Context<'_>,
    ) -> Poll<F::Output> {
        let state = &self.shared.state;
        self.shared.task.register(context.waker());
        let mut inner = Context::from_waker(&self.waker);

        for _ in 0..ROUNDS_MAX {
            state.swap(POLLING, Ordering::AcqRel);
            self.running.extend(self.shared.started().drain(..));
            while let Poll::Ready(Some(())) = self.running.poll_next_unpin(&mut inner) {}
            if let Poll::Ready(output) = connection.as_mut().poll(&mut inner) {
                return Poll::Ready(output);
            }
            if state.swap(0, Ordering::AcqRel) & WOKEN == 0 {
                return Poll::Pending;
            }
        }

        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Polls the subtasks until all have ended.
    pub(super) fn poll_rest(&mut self, context: &Context<'_>) -> Poll<()> {
        let _ = self.poll_with(pin!(pending::<()>()), context);
        if self.running.is_empty() && self.shared.started().is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

impl Drop for Subtasks {
    fn drop(&mut self) {
        // Break the reference cycle between the subtasks and their executor.
        let never_polled = std::mem::take(&mut *self.shared.started());
        drop(never_polled);
    }
}

impl SubtaskQueue {
    fn started(&self) -> MutexGuard<'_, Vec<BoxFuture<'static, ()>>> {
        self.started.lock()
    }
}

impl Wake for SubtaskQueue {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    /// Tokio treats a task that is woken while running as yielding, and wakes another thread for
    /// it, so that is avoided here.
    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

impl SubtaskExecutor {
    /// Returns the executor for a server. A connection's first requests count as expensive, because
    /// their cost is unknown.
    pub(super) fn of_requests(self) -> RequestExecutor {
        RequestExecutor {
            subtasks: self,
            is_heavy: Some(Arc::new(AtomicBool::new(true))),
        }
    }

    /// Returns an executor that starts no tasks. Received data is outside the memory budget until
    /// its handler runs, and a task could wait behind thousands of connections that read more.
    pub(super) fn of_inline_requests(self) -> RequestExecutor {
        RequestExecutor {
            subtasks: self,
            is_heavy: None,
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> rt::Executor<F> for SubtaskExecutor {
    fn execute(&self, future: F) {
        // A panic only ends its own request, as in a task.
        let subtask = AssertUnwindSafe(future).catch_unwind().map(drop).boxed();
        self.0.started().push(subtask);
        self.0.wake_by_ref();
    }
}

impl<F: Future<Output = ()> + Send + 'static> rt::Executor<F> for RequestExecutor {
    fn execute(&self, handler: F) {
        let Some(is_heavy) = self.is_heavy.clone() else {
            return self.subtasks.execute(handler);
        };
        if is_heavy.load(Ordering::Relaxed) {
            tokio::spawn(run_timed(handler, is_heavy));
            return;
        }

        // Check again, because an earlier request of the same burst may have been expensive.
        self.subtasks.execute(async move {
            if is_heavy.load(Ordering::Relaxed) {
                drop(tokio::spawn(run_timed(handler, is_heavy)))
            } else {
                run_timed(handler, is_heavy).await
            }
        });
    }
}

/// Runs a handler, and records whether it is expensive as soon as that is known.
async fn run_timed(handler: impl Future<Output = ()>, is_heavy: Arc<AtomicBool>) {
    let mut handler = pin!(handler);
    let mut busy = Duration::ZERO;
    poll_fn(|context| {
        let started_at = Instant::now();
        let polled = handler.as_mut().poll(context);
        busy += started_at.elapsed();
        if polled.is_ready() || busy >= HEAVY {
            is_heavy.store(busy >= HEAVY, Ordering::Relaxed);
        }
        polled
    })
    .await;
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;
    use tokio::{sync::oneshot, task};

    use super::*;

    /// Runs a connection with its subtasks, as a task.
    async fn run<F>(connection: impl FnOnce(SubtaskExecutor) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let mut subtasks = Subtasks::new();
        let mut connection = Box::pin(connection(subtasks.executor()));
        let task = poll_fn(move |context| subtasks.poll_with(connection.as_mut(), context));
        tokio::spawn(task).await.unwrap()
    }

    /// Whether a request that blocks for `busy` runs on the current task.
    fn is_handled_here(
        executor: &RequestExecutor,
        busy: Duration,
    ) -> impl Future<Output = bool> + use<> {
        let (sender, receiver) = oneshot::channel();
        executor.execute(async move {
            std::thread::sleep(busy);
            sender.send(task::id()).unwrap();
        });
        async { receiver.await.unwrap() == task::id() }
    }

    #[tokio::test(start_paused = true)]
    async fn cheap_requests_run_on_the_connection_task() {
        let ran_inline = run(|executor| async {
            let executor = executor.of_requests();
            let first = is_handled_here(&executor, Duration::ZERO).await;
            (first, is_handled_here(&executor, Duration::ZERO).await)
        });
        assert_eq!(ran_inline.await, (false, true));
    }

    #[tokio::test]
    async fn requests_after_an_expensive_one_get_tasks() {
        let ran_inline = run(|executor| async {
            let executor = executor.of_requests();
            executor
                .is_heavy
                .as_ref()
                .unwrap()
                .store(false, Ordering::Relaxed);
            let together = [HEAVY; 3].map(|busy| is_handled_here(&executor, busy));
            let mut ran_inline = futures::future::join_all(together).await;
            ran_inline.push(is_handled_here(&executor, Duration::ZERO).await);
            ran_inline
        });
        assert_eq!(ran_inline.await, [true, false, false, false]);
    }

    #[tokio::test]
    async fn panic_ends_only_its_subtask() {
        let heard = run(|executor| async move {
            let (sender, receiver) = oneshot::channel();
            executor.execute(async { panic!("in a handler") });
            executor.execute(async { sender.send(7).unwrap() });
            receiver.await
        });
        assert_eq!(heard.await, Ok(7));
    }

    #[tokio::test]
    async fn a_busy_connection_lets_other_tasks_run() {
        run(|executor| async move {
            executor.execute(poll_fn(|context| {
                context.waker().wake_by_ref();
                Poll::Pending
            }));
            tokio::spawn(async {}).await.unwrap();
        })
        .await;
    }

    #[tokio::test]
    async fn no_wake_from_another_thread_is_lost() {
        const TIMES: usize = 20_000;
        let (request_sender, requests) = std::sync::mpsc::channel::<oneshot::Sender<usize>>();
        std::thread::spawn(move || requests.iter().try_for_each(|response| response.send(1)));
        let sum = run(|executor| async move {
            let (sender, receiver) = oneshot::channel();
            executor.execute(async move {
                let mut sum = 0;
                for _ in 0..TIMES {
                    let (response, answered) = oneshot::channel();
                    request_sender.send(response).unwrap();
                    sum += answered.await.unwrap();
                }
                sender.send(sum).unwrap();
            });
            receiver.await
        });
        assert_eq!(sum.await, Ok(TIMES));
    }

    #[test]
    fn subtasks_end_with_their_connection() {
        let subtasks = Subtasks::new();
        let held = Arc::new(());
        let executor = subtasks.executor();
        let holder = held.clone();
        subtasks
            .executor()
            .execute(async move { drop((executor, holder)) });
        drop(subtasks);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
