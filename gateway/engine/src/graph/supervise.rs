//! Keeps a component running. An error or panic makes it unhealthy, and it restarts after a
//! backoff.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::{ComponentError, Health, HealthReport, HealthState, definition::ComponentInstance};
use crate::panic::{RESTART_BACKOFF, panic_text};

/// The backoff is reset if a component has run this long without failing.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// How long a run must last to count as started. Failures such as a port in use are immediate, and
/// every gateway start waits for this.
const STARTED_AFTER: Duration = Duration::from_millis(10);

/// The longer period that applies after a failure.
const RECOVERED_AFTER: Duration = Duration::from_millis(500);

/// A failure within this time still counts as a failed start, because a DNS lookup can take that
/// long. Later failures affect only health.
const START_MAX: Duration = Duration::from_secs(5);

/// Whether a component has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StartState {
    /// It is starting, or waiting for its predecessor.
    Pending,
    /// It is running, or ran long enough before it failed.
    Done,
    /// It failed with this error and will retry.
    Failed(String),
}

/// A component's task.
#[derive(Debug)]
pub(super) struct ComponentTask {
    stop: CancellationToken,
    done: JoinHandle<()>,
    start: watch::Receiver<StartState>,
}

impl ComponentTask {
    /// Starts the component once its predecessor, if any, has stopped.
    pub(super) fn start(
        id: Arc<str>,
        instance: Arc<dyn ComponentInstance>,
        health: HealthReport,
        predecessor: Option<Self>,
        stop_deadline: Duration,
    ) -> Self {
        let stop = CancellationToken::new();
        let token = stop.clone();
        let (started, start) = watch::channel(StartState::Pending);

        let done = crate::task::spawn(async move {
            if let Some(predecessor) = predecessor {
                predecessor.stop(&id, stop_deadline).await;
            }
            supervise_component(
                &id,
                || instance.run(token.clone()),
                &health,
                &started,
                &token,
            )
            .await;
        });
        Self { stop, done, start }
    }

    /// Subscribes to the start status.
    pub(super) fn start_watch(&self) -> watch::Receiver<StartState> {
        self.start.clone()
    }

    /// Ends a processor's background work without reporting it, because its health may belong to a
    /// successor by now.
    pub(super) fn abort(self) {
        self.done.abort();
    }

    /// Stops the component, and aborts it after `deadline`.
    pub(super) async fn stop(mut self, id: &str, deadline: Duration) {
        self.stop.cancel();
        if tokio::time::timeout(deadline, &mut self.done)
            .await
            .is_err()
        {
            tracing::error!(
                component = id,
                "component did not stop in time and was abandoned"
            );
            self.done.abort();
        }
    }
}

type Run = Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>>;

async fn supervise_component(
    id: &str,
    start: impl Fn() -> Run,
    health: &HealthReport,
    start_state: &watch::Sender<StartState>,
    stop: &CancellationToken,
) {
    let mut backoff = RESTART_BACKOFF;
    let mut has_started = false;
    let mut started_after = STARTED_AFTER;
    health.running(Health::healthy("started component"));
    loop {
        let started = tokio::time::Instant::now();
        let mut run = pin!(AssertUnwindSafe(start()).catch_unwind());
        let result = tokio::select! {
            result = &mut run => result,
            () = tokio::time::sleep(started_after) => {
                // Not sooner, or a component that keeps failing would be healthy during each retry.
                health.started();
                start_state.send_replace(StartState::Done);
                run.await
            }
        };
        if stop.is_cancelled() {
            return health.running(Health::new(HealthState::Exited, "component shut down"));
        }

        let reason = match result {
            Ok(Ok(())) => {
                start_state.send_replace(StartState::Done);
                return health.running(Health::new(HealthState::Exited, "component exited"));
            }
            Ok(Err(error)) => error.to_string(),
            Err(panic) => format!("component panicked: {}", panic_text(&*panic)),
        };

        has_started |= started.elapsed() > START_MAX;
        if !has_started {
            start_state.send_replace(StartState::Failed(reason.clone()));
        }
        started_after = RECOVERED_AFTER;
        if started.elapsed() > STABLE_AFTER {
            backoff.reset();
        }

        let delay = backoff.next_delay();
        tracing::error!(component = id, retry_in = ?delay, "{reason}");
        health.running(Health::unhealthy(reason));
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = stop.cancelled() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failed_component_restarts_and_reports_the_error() {
        let starts = AtomicU32::new(0);
        let stop = CancellationToken::new();
        let health = HealthReport::new();
        let start = || -> Run {
            let start = starts.fetch_add(1, Ordering::Relaxed);
            let stop = stop.clone();
            Box::pin(async move {
                match start {
                    0 => Err("port 4317 is in use".into()),
                    1 => panic!("a mistake"),
                    _ => {
                        stop.cancelled().await;
                        Ok(())
                    }
                }
            })
        };

        let (start_state, started) = watch::channel(StartState::Pending);
        let watch = async {
            tokio::task::yield_now().await;
            let failed = StartState::Failed("port 4317 is in use".to_owned());
            assert_eq!(*started.borrow(), failed);
            assert_eq!(health.get().message, "port 4317 is in use");
            tokio::time::sleep(Duration::from_millis(1500)).await;
            assert_eq!(health.get().message, "component panicked: a mistake");
            tokio::time::sleep(Duration::from_millis(2500)).await;
            assert_eq!(starts.load(Ordering::Relaxed), 3);
            assert_eq!(*started.borrow(), StartState::Done);
            stop.cancel();
        };

        tokio::join!(
            supervise_component("a.b", start, &health, &start_state, &stop),
            watch
        );
        assert_eq!(health.get().state, HealthState::Exited);
    }

    #[tokio::test(start_paused = true)]
    async fn failing_component_stays_unhealthy_during_retries() {
        let stop = CancellationToken::new();
        let (start_state, _) = watch::channel(StartState::Pending);
        let health = HealthReport::new();
        health.evaluated(Health::healthy("evaluated"));
        let start = || -> Run {
            Box::pin(async {
                tokio::time::sleep(RECOVERED_AFTER / 2).await;
                Err("permission denied".into())
            })
        };
        let supervised = supervise_component("a.b", start, &health, &start_state, &stop);
        tokio::time::timeout(STABLE_AFTER, supervised)
            .await
            .unwrap_err();

        let changes = health.changes();
        let states: Vec<_> = changes.iter().map(|change| change.state).collect();
        assert_eq!(
            states,
            [
                HealthState::Unhealthy,
                HealthState::Healthy,
                HealthState::Unknown
            ]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn late_failure_is_not_a_failed_start() {
        let stop = CancellationToken::new();
        let (start_state, started) = watch::channel(StartState::Pending);
        let health = HealthReport::new();
        let start = || -> Run {
            Box::pin(async {
                tokio::time::sleep(START_MAX * 2).await;
                Err("the backend is gone".into())
            })
        };
        let watch = async {
            tokio::time::sleep(START_MAX * 2 + RESTART_BACKOFF.base_delay(1) / 2).await;
            assert_eq!(health.get().message, "the backend is gone");
            assert_eq!(*started.borrow(), StartState::Done);
            stop.cancel();
        };
        tokio::join!(
            supervise_component("a.b", start, &health, &start_state, &stop),
            watch
        );
    }
}
