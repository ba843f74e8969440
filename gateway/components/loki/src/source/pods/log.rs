//! Tails one container's log across disconnects, log rotations and container restarts.
//!
//! A position consists of the last ingested line's timestamp, the number of consecutive lines with
//! that timestamp, and the container instance that wrote it. The API server resumes only at whole
//! seconds, so lines up to the position are received again and skipped.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use decoders::pod_logs::{LineDecoder, TimestampedLine};
use engine::{
    batch::LokiEntry,
    cluster::LoadMeter,
    graph::{ReadPass, StateKind, StatePublisher},
};
use futures::{AsyncBufRead, AsyncBufReadExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::LogParams};
use kubernetes::{
    explain,
    labels::text,
    lifecycle::{comes_back, status},
    requests::{get_pod, open_log},
};
use tokio::time::{Instant, timeout, timeout_at};
use transport::backoff::{Backoff, Jitter};
use xxhash_rust::xxh64::xxh64;

use super::{
    super::{
        pending::{PendingEntries, PendingLine},
        positions::TargetPosition,
        readers::TargetReader,
        removal::{TargetRemoval, UnreadLog},
        resume::{ResumeFilter, resume_time},
    },
    Container, PodLogSource, TailerStatus,
    idle_timeout::{IdleTimeout, Replacement, replace_idle},
};

/// Timeout for the API server's response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The backoff while a container has no log to follow.
const IDLE_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(5)).with_jitter(Jitter::Fraction(0.5));

/// The backoff after an error.
const ERROR_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60))
    .with_jitter(Jitter::Fraction(0.5));

const NANOSECONDS: u64 = 1_000_000_000;

/// The tailer of one container.
pub(in super::super) struct ContainerTailer {
    pods: Arc<PodLogSource>,
    container: Container,
    pending: PendingEntries<3>,
    load: LoadMeter,
    rest: ReusableState,
    /// The last logged error.
    last_error: String,
    states: StatePublisher,
    /// Whether the last error means that the API server, not only this container, is unreachable.
    is_disconnected: bool,
}

/// State that survives a change of the container's labels or receivers.
pub(in super::super) struct ReusableState {
    log_stream: Option<LogStream>,
    idle_timeout: IdleTimeout,
    /// The terminated instance whose log has been fully read.
    ended: Option<u64>,
    /// The container will produce no more logs.
    is_finished: bool,
    status: TailerStatus,
}

/// An open log stream.
struct LogStream {
    stream: Pin<Box<dyn AsyncBufRead + Send>>,
    lines: LineDecoder,
    instance_log: ContainerLogId,
    /// When it was opened, or last resumed after an idle timeout.
    opened: Instant,
    /// Whether it has exceeded the idle timeout, and is about to be replaced.
    is_silent: bool,
    seen: ResumeFilter,
}

/// Identifies the log of one container instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ContainerLogId {
    /// Hash of the container ID.
    instance: u64,
    /// Whether the instance has terminated.
    has_ended: bool,
    /// Whether the container will be restarted.
    has_next: bool,
    /// The current instance, if this is the previous one.
    successor: Option<u64>,
}

/// How a log stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamEnd {
    /// The server closed it.
    Closed,
    /// It was idle for so long that the connection may be dead.
    Silent,
    /// It has been read up to the removal of its target.
    Removed,
}

/// The next action of a pod log reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextStep {
    /// Reconnect immediately.
    Again,
    /// Reconnect after a delay.
    Later,
    /// Stop: the container will produce no more logs.
    Over,
    /// Stop: the target was removed.
    Removed,
}

impl ContainerTailer {
    pub(super) fn new(
        pods: Arc<PodLogSource>,
        container: Container,
        position: TargetPosition<3>,
        rest: Option<ReusableState>,
        load: LoadMeter,
        pass: ReadPass,
    ) -> Self {
        let labels = container.labels.clone();
        let rest = rest.unwrap_or_else(|| ReusableState {
            log_stream: None,
            idle_timeout: IdleTimeout::new(Instant::now()),
            ended: None,
            is_finished: false,
            status: TailerStatus::default(),
        });
        pods.record(&container, rest.status.clone());
        Self {
            states: pods.states.publisher(),
            is_disconnected: false,
            pending: PendingEntries::new(pods.output.clone().with_pass(pass), labels, position),
            pods,
            container,
            load,
            rest,
            last_error: String::new(),
        }
    }

    /// Reads until the stream has to be reopened.
    async fn read(&mut self, removal: &TargetRemoval) -> Result<NextStep, String> {
        let silent = self.rest.log_stream.take_if(|stream| stream.is_silent);
        let instead = match silent {
            Some(silent) => self.replace(silent).await?,
            None if self.rest.log_stream.is_none() => self.open_in_turn().await?,
            None => None,
        };
        if let Some(next) = instead {
            return Ok(next);
        }

        let end = self.drain(removal).await;
        // Even after an error, because the log may be gone by the next attempt.
        self.pending.flush().await;
        let Some(mut log_stream) = self.rest.log_stream.take() else {
            return Ok(NextStep::Again);
        };
        let instance_log = log_stream.instance_log;
        let end = end?;
        self.last_error.clear();
        match end {
            StreamEnd::Removed => return Ok(NextStep::Removed),
            StreamEnd::Silent => {
                log_stream.is_silent = true;
                self.rest.log_stream = Some(log_stream);
                return Ok(NextStep::Again);
            }
            StreamEnd::Closed if !instance_log.has_ended => {
                // An incomplete line is read again later, once it is complete or the container has
                // terminated.
                return Ok(NextStep::Later);
            }
            StreamEnd::Closed => {}
        }

        if let Some(line) = log_stream.lines.rest() {
            log_stream.ingest(line, &mut self.pending);
        }
        self.pending.flush().await;
        if let Some(successor) = instance_log.successor {
            self.advance_to(successor);
            return Ok(NextStep::Again);
        }
        self.rest.ended = Some(instance_log.instance);
        Ok(instance_log.next())
    }

    /// Like [`Self::open`], but keeps reading `silent` if it turns out to be alive.
    async fn replace(&mut self, mut silent: LogStream) -> Result<Option<NextStep>, String> {
        let replacement = replace_idle(&mut silent.stream, self.open_in_turn()).await;
        match replacement {
            Replacement::Opened(instead) => Ok(instead),
            Replacement::Failed(error) => {
                self.rest.log_stream = Some(silent);
                Err(error)
            }
            Replacement::Resumed(Err(error)) => Err(describe_interruption(&error)),
            Replacement::Resumed(Ok(())) => {
                silent.is_silent = false;
                silent.opened = Instant::now();
                self.rest.log_stream = Some(silent);
                self.last_error.clear();
                self.publish(StateKind::Working, "reading");
                Ok(None)
            }
        }
    }

    /// Like [`Self::open`], within the limits on concurrent requests and on their duration.
    async fn open_in_turn(&mut self) -> Result<Option<NextStep>, String> {
        let pods = self.pods.clone();
        // The semaphore is never closed.
        let _permit = pods.opening.acquire().await;
        let opened = timeout(RESPONSE_TIMEOUT, self.open()).await;
        opened.map_err(|_| format!("request timed out after {RESPONSE_TIMEOUT:?}"))?
    }

    /// Opens the next log to read. If there is none, returns what to do instead.
    async fn open(&mut self) -> Result<Option<NextStep>, String> {
        let name = &self.container.pod.clone();
        let client = self.pods.client.lock().clone();
        let api: Api<Pod> = Api::namespaced(client, &self.container.namespace);
        let pod = match get_pod(&api, name).await {
            Ok(pod) => pod,
            Err(error) => return Err(self.explain(&error)),
        };
        let is_mine = |pod: &Pod| text(&pod.metadata.uid) == self.container.uid;
        let Some(pod) = pod.filter(is_mine) else {
            return Ok(Some(NextStep::Over));
        };

        let position = self.pending.position().get();
        let Some(instance_log) = ContainerLogId::find(&pod, &self.container.name, position) else {
            return Ok(Some(NextStep::Later));
        };
        if instance_log.has_ended && self.rest.ended == Some(instance_log.instance) {
            return Ok(Some(instance_log.next()));
        }

        let [time, lines, _] = match position {
            Some(position) => position,
            None => {
                let start = [self.pods.start(&self.container), 0, instance_log.instance];
                self.pending.position().set(start);
                start
            }
        };

        let since = i64::try_from(resume_time(time) / NANOSECONDS).unwrap_or(i64::MAX);
        let parameters = LogParams {
            container: Some(self.container.name.clone()),
            follow: instance_log.successor.is_none(),
            previous: instance_log.successor.is_some(),
            since_time: Timestamp::from_second(since).ok().filter(|_| since > 0),
            timestamps: true,
            ..LogParams::default()
        };
        let stream = match (
            open_log(&api, name, &parameters).await,
            instance_log.successor,
        ) {
            (Ok(stream), _) => stream,
            (Err(error), Some(successor)) if is_gone(&error) => {
                let path = self.container.path();
                tracing::warn!(
                    place = path,
                    "logs from before the container's restart are no longer available: {error}"
                );
                self.advance_to(successor);
                return Ok(Some(NextStep::Again));
            }
            (Err(error), _) => return Err(self.explain(&error)),
        };

        self.pods.forbidden.remove(&self.container.namespace);
        self.publish(StateKind::Working, "reading");
        self.pending.clear();
        self.rest.log_stream = Some(LogStream {
            stream,
            lines: LineDecoder::default(),
            instance_log,
            opened: Instant::now(),
            is_silent: false,
            seen: ResumeFilter::up_to([time, lines]),
        });
        Ok(None)
    }

    /// Moves the position to the start of the next instance.
    fn advance_to(&self, instance: u64) {
        self.pending.position().set([0, 0, instance]);
    }

    /// Ingests lines until the stream ends or goes idle.
    async fn drain(&mut self, removal: &TargetRemoval) -> Result<StreamEnd, String> {
        let ReusableState {
            log_stream: Some(log_stream),
            idle_timeout,
            ..
        } = &mut self.rest
        else {
            return Ok(StreamEnd::Closed);
        };
        loop {
            let idle_deadline = idle_timeout.deadline(log_stream.opened);
            // Batch the data that is available immediately.
            let until = if self.pending.is_empty() {
                idle_deadline
            } else {
                Instant::now()
            };
            let read = timeout_at(until, log_stream.stream.fill_buf());
            let Some(read) = removal.unless_idle(read).await else {
                return Ok(StreamEnd::Removed);
            };
            let bytes = match read {
                Err(_) if !self.pending.is_empty() => {
                    self.pending.flush().await;
                    continue;
                }
                Err(_) => return Ok(StreamEnd::Silent),
                Ok(Err(error)) => return Err(describe_interruption(&error)),
                Ok(Ok([])) => return Ok(StreamEnd::Closed),
                Ok(Ok(bytes)) => bytes,
            };

            log_stream.lines.push(bytes);
            let length = bytes.len();
            log_stream.stream.consume_unpin(length);
            self.load.add(length as u64);
            let mut last = None;
            while let Some(line) = log_stream.lines.next_line() {
                if removal.precedes(line.time) {
                    return Ok(StreamEnd::Removed);
                }
                last = Some(line.time);
                log_stream.ingest(line, &mut self.pending);
                self.pending.forward_full().await;
            }
            if std::mem::take(&mut log_stream.lines.has_split) {
                self.pods
                    .limits
                    .line_split(decoders::pod_logs::LINE_BYTES_MAX, None);
            }

            if let Some(time) = last {
                idle_timeout.record_line(Instant::now());
                let time = Some(UNIX_EPOCH + Duration::from_nanos(time));
                let status = TailerStatus { time, error: None };
                self.pods.record(&self.container, status);
            }
            if let Some(message) = log_stream.lines.messages.drain(..).next_back() {
                let error = format!("kubelet error: {message}");
                self.pods
                    .record(&self.container, TailerStatus::failed(error));
            }
        }
    }

    /// Describes an API error. Authorization errors are logged once per namespace.
    fn explain(&mut self, error: &kube::Error) -> String {
        let why = explain(error);
        self.is_disconnected = !matches!(error, kube::Error::Api(_));
        if matches!(error, kube::Error::Api(status) if matches!(status.code, 401 | 403)) {
            self.last_error.clone_from(&why);
            self.pods.refused(&self.container.namespace, &why);
        }
        why
    }

    fn publish(&self, kind: StateKind, message: &str) {
        let path = self.container.path();
        self.states
            .set(&path, kind, format_args!("container {path}: {message}"));
    }

    /// Reports an error, logging it only when it changes.
    fn report_error(&mut self, why: String) {
        let kind = if std::mem::take(&mut self.is_disconnected) {
            StateKind::Failed
        } else {
            StateKind::Down
        };
        self.publish(kind, &why);
        let path = self.container.path();
        self.pods
            .record(&self.container, TailerStatus::failed(why.clone()));
        if why != self.last_error {
            tracing::warn!(place = path, "failed to read container logs: {why}");
            self.last_error = why;
        }
    }
}

impl TargetReader for ContainerTailer {
    type ReusableState = ReusableState;

    async fn follow(&mut self, removal: &TargetRemoval) {
        if self.rest.log_stream.is_none() {
            // The previous reader's entries may be in flight. An empty commit waits for them, even
            // if it fails.
            let _ = self.pods.wal.commit(Vec::new()).await;
        }

        self.publish(StateKind::Working, "reading");
        let mut idle_backoff = IDLE_BACKOFF;
        let mut error_backoff = ERROR_BACKOFF;
        while !self.rest.is_finished {
            let before = self.pending.position().get();
            let is_last_attempt = removal.has_started();
            let next = self.read(removal).await;
            if self.pending.position().get() != before {
                idle_backoff.reset();
                error_backoff.reset();
            }

            let delay = match next {
                Ok(NextStep::Again) => {
                    self.last_error.clear();
                    continue;
                }
                Ok(NextStep::Removed) => return,
                Ok(NextStep::Over) => {
                    self.publish(StateKind::Working, "has ended or does not exist");
                    self.rest.is_finished = true;
                    return;
                }
                Ok(NextStep::Later) => {
                    self.publish(StateKind::Working, "waiting for it to run or log");
                    self.last_error.clear();
                    error_backoff.reset();
                    idle_backoff.next_delay()
                }
                Err(error) => {
                    self.report_error(error);
                    error_backoff.next_delay()
                }
            };
            if is_last_attempt {
                return;
            }
            removal.backoff(delay).await;
        }
    }

    fn unread(&self) -> UnreadLog {
        UnreadLog {
            container: self.container.path(),
            bytes: self.pending.bytes(),
            has_failed: !self.last_error.is_empty(),
        }
    }

    fn rest(mut self) -> Option<ReusableState> {
        self.rest.status = self.pods.forget(&self.container);
        // Buffered lines may or may not have been committed, so reopen the stream at the position.
        self.pending.is_empty().then_some(self.rest)
    }
}

impl LogStream {
    /// Buffers a line unless it was already ingested.
    fn ingest(&mut self, found: TimestampedLine, pending: &mut PendingEntries<3>) {
        let TimestampedLine { time, line } = found;
        if !self.seen.is_new(time) {
            return;
        }
        let entry = LokiEntry {
            timestamp_nanoseconds: i64::try_from(time).unwrap_or(i64::MAX),
            line,
            metadata: Vec::new(),
        };
        let [time, lines] = self.seen.last();
        let end = [time, lines, self.instance_log.instance];
        pending.add(PendingLine { entry, end });
    }
}

impl ContainerLogId {
    /// Chooses the next log to read. The previous instance comes first if it may not have been
    /// fully ingested. Returns `None` if the container has not started.
    fn find(pod: &Pod, container: &str, position: Option<[u64; 3]>) -> Option<Self> {
        let status = status(pod, container)?;
        let state = status.state.as_ref();
        let is_running = state.is_some_and(|state| state.running.is_some());
        let ended = state.and_then(|state| state.terminated.as_ref());
        let last = status.last_state.as_ref();
        let last = last.and_then(|state| state.terminated.as_ref());

        let id = |id: &Option<String>| match text(id) {
            "" => None,
            id => Some(xxh64(id.as_bytes(), 0).max(1)),
        };
        let previous = last.and_then(|last| id(&last.container_id));
        let present = match (is_running, ended) {
            (true, _) => id(&status.container_id),
            (false, ended) => ended.and_then(|ended| id(&ended.container_id)),
        };
        // While a container waits to restart, the API serves the last instance's log.
        let (instance, ended) = match present {
            Some(present) => (present, ended),
            None => (previous?, last),
        };

        let is_known = match position {
            None => true,
            // Only the approximate time of the position is known.
            Some([time, _, 0]) => {
                let end = last.and_then(|last| last.finished_at.as_ref());
                end.is_none_or(|end| end.0.as_nanosecond() < i128::from(time))
            }
            Some([.., known]) => known == instance,
        };
        if let Some(previous) = previous.filter(|previous| *previous != instance && !is_known) {
            return Some(Self {
                instance: previous,
                has_ended: true,
                has_next: true,
                successor: Some(instance),
            });
        }

        let exit_code = ended.map_or(0, |ended| ended.exit_code);
        Some(Self {
            instance,
            has_ended: !is_running,
            has_next: is_running || comes_back(pod, container, exit_code),
            successor: None,
        })
    }

    /// What to do once the log has been fully read.
    fn next(self) -> NextStep {
        if self.has_next {
            NextStep::Later
        } else {
            NextStep::Over
        }
    }
}

fn describe_interruption(error: &io::Error) -> String {
    format!("log stream was interrupted: {error}")
}

/// Whether the error means that the log does not exist.
fn is_gone(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 404))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn instance_log(
        state: Value,
        last: Value,
        position: Option<[u64; 3]>,
    ) -> Option<ContainerLogId> {
        let pod = json!({
            "metadata": {},
            "spec": { "restartPolicy": "Always", "containers": [{ "name": "app" }] },
            "status": { "containerStatuses": [{
                "name": "app", "image": "", "imageID": "", "ready": true, "restartCount": 1,
                "containerID": "c://2", "state": state, "lastState": last,
            }] },
        });
        ContainerLogId::find(&serde_json::from_value(pod).unwrap(), "app", position)
    }

    fn terminated_state(id: &str) -> Value {
        json!({ "terminated": { "exitCode": 1, "containerID": id } })
    }

    #[test]
    fn previous_instance_is_read_first_after_restart() {
        let [one, two] = ["c://1", "c://2"].map(|id| xxh64(id.as_bytes(), 0));
        let runs = || json!({ "running": {} });
        let found = |position| {
            let instance_log = instance_log(runs(), terminated_state("c://1"), position).unwrap();
            (
                instance_log.instance,
                instance_log.has_ended,
                instance_log.successor,
            )
        };
        assert_eq!(found(None), (two, false, None), "no saved position");
        assert_eq!(found(Some([9, 1, one])), (one, true, Some(two)));
        assert_eq!(found(Some([9, 1, two])), (two, false, None));
        assert_eq!(
            found(Some([9, 1, 0])),
            (two, false, None),
            "position without an instance"
        );
        // A container that waits to restart serves the last instance's log.
        let waits =
            instance_log(json!({ "waiting": {} }), terminated_state("c://1"), None).unwrap();
        assert_eq!((waits.instance, waits.next()), (one, NextStep::Later));
        let is_finished = instance_log(terminated_state("c://2"), json!({}), None).unwrap();
        assert!(is_finished.has_ended && is_finished.has_next);
        assert_eq!(
            instance_log(json!({ "waiting": {} }), json!({}), None),
            None
        );
    }
}
