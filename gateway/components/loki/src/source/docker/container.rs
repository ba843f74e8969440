//! Follows the logs of one container until it is removed.

use std::time::Duration;

use decoders::docker::{DockerLine, InvalidStreamError, LogDecoder, OutputStream};
use docker_client::DockerClient;
use engine::{
    batch::{Labels, LokiEntry},
    discovery::Target,
    graph::{ComponentError, ReadPass, StateKind, StatePublisher},
    net::client::PooledBody,
};
use http_body_util::BodyExt;
use tokio::time::timeout;
use xxhash_rust::xxh64::xxh64;

use super::{
    super::{
        labeler::EntryLabeler,
        pending::{PendingEntries, PendingLine},
        removal::{TargetRemoval, UnreadLog},
        resume::{ResumeFilter, resume_time},
    },
    Arguments, SharedState,
};

/// How often to check whether a stopped container has restarted.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How far an idle stream's position may lag behind the other's. Logs are requested from the older
/// position.
const LAG_MAX: u64 = 600_000_000_000;

/// How far the two streams may be out of order in the daemon's log.
const DISORDER: u64 = NANOSECONDS;

const NANOSECONDS: u64 = 1_000_000_000;

const DROPPED: &str = "is dropped by relabel_rules";

const STREAM_NAMES: [&str; 2] = ["stdout", "stderr"];

/// The labels of stdout and stderr. `None` if relabeling drops the stream.
pub(super) type StreamLabels = [Option<Labels>; 2];

pub(super) fn stream_labels(arguments: &Arguments, target: &Target) -> StreamLabels {
    STREAM_NAMES.map(|name| {
        let mut labels =
            EntryLabeler::new(arguments.labels.clone(), arguments.relabel_rules.clone());
        let set = labels.begin();
        // Configured labels take precedence over target labels.
        for (name, value) in target
            .iter()
            .filter(|(name, _)| !arguments.labels.contains_key(*name))
        {
            set.push(name, value);
        }
        set.push("__meta_docker_container_log_stream", name);
        labels.finish().map(|labels| (*labels).clone())
    })
}

/// The keys of a container's positions.
pub(super) fn position_keys(id: &str) -> [u64; 2] {
    STREAM_NAMES.map(|name| xxh64(format!("{id}\0{name}").as_bytes(), 0).max(1))
}

/// The reader of one container.
pub(super) struct ContainerTailer<'w> {
    shared: &'w SharedState,
    id: String,
    removal: &'w TargetRemoval,
    /// Whether the last attempt to read has failed.
    has_failed: bool,
    states: StatePublisher,
    /// Stdout and stderr. `None` if relabeling drops the stream.
    streams: [Option<StreamState>; 2],
}

/// The state of stdout or stderr.
struct StreamState {
    pending: PendingEntries<2>,
    seen: ResumeFilter,
}

/// What a log stream returns next.
enum StreamEvent {
    Data(bytes::Bytes),
    Closed,
    /// It has been read up to the removal of its target.
    Removed,
}

/// The result of inspecting a container.
struct ContainerState {
    has_terminal: bool,
    is_running: bool,
    /// The last start and stop times.
    times: (Option<String>, Option<String>),
}

impl<'w> ContainerTailer<'w> {
    /// Creates the reader for a target.
    ///
    /// # Errors
    /// Fails if the positions cannot be loaded from the WAL.
    pub(super) fn new(
        shared: &'w SharedState,
        id: &str,
        [stdout, stderr]: StreamLabels,
        removal: &'w TargetRemoval,
        pass: &ReadPass,
    ) -> Result<Self, wal::Error> {
        let stream_state = |key: u64, labels: Option<Labels>| {
            let Some(labels) = labels else {
                return Ok(None);
            };
            let position = shared.positions.for_key(key)?;
            shared.inherited.apply(key, &position);
            let imported = shared
                .imported
                .get(id)
                .and_then(|imported| imported.parse::<u64>().ok());
            if let (None, Some(seconds)) = (position.get(), imported) {
                position.set([seconds.saturating_mul(NANOSECONDS), 0]);
            }
            let pending = PendingEntries::new(
                shared.output.clone().with_pass(pass.clone()),
                labels,
                position,
            );
            Ok::<_, wal::Error>(Some(StreamState {
                pending,
                seen: ResumeFilter::default(),
            }))
        };

        let [stdout_key, stderr_key] = position_keys(id);
        Ok(Self {
            shared,
            id: id.to_owned(),
            removal,
            has_failed: false,
            states: shared.component.ctx.states().publisher(),
            streams: [
                stream_state(stdout_key, stdout)?,
                stream_state(stderr_key, stderr)?,
            ],
        })
    }

    /// Reads until the container or its target is removed.
    pub(super) async fn follow(&mut self) {
        // A fully read log is not requested again until the container's state changes.
        let mut ended = None;
        loop {
            let is_last_attempt = self.removal.has_started();
            let read = match self.inspect().await {
                Ok(None) => {
                    tracing::info!(container = self.id, "container was removed");
                    self.publish(StateKind::NoMatch, "does not exist");
                    return;
                }
                Ok(Some(state)) if !state.is_running && ended.as_ref() == Some(&state.times) => {
                    Ok(())
                }
                Ok(Some(state)) => {
                    let read = self.read(state.has_terminal).await;
                    // Even after an error, because the log may be gone by the next attempt.
                    self.flush().await;
                    ended = read.is_ok().then_some(state.times);
                    read
                }
                Err(why) => Err(why),
            };

            self.has_failed = read.is_err();
            match read {
                Ok(()) if self.streams.iter().all(Option::is_none) => {
                    self.publish(StateKind::Excluded, DROPPED);
                }
                Ok(()) => {
                    self.publish(StateKind::Working, "has been read to its end");
                }
                Err(why) => {
                    if self.publish(StateKind::Failed, &format!("cannot be read: {why}")) {
                        let component = self.shared.component.ctx.id();
                        tracing::warn!(%component, container = self.id, "failed to read container logs: {why}");
                    }
                }
            }
            if is_last_attempt || self.removal.has_started() && !self.has_failed {
                return;
            }
            self.removal.backoff(POLL_INTERVAL).await;
        }
    }

    /// What the stopped reader has left unread.
    pub(super) fn unread(&self) -> UnreadLog {
        let streams = self.streams.iter().flatten();
        UnreadLog {
            container: self.id.clone(),
            bytes: streams.map(|stream| stream.pending.bytes()).sum(),
            has_failed: self.has_failed,
        }
    }

    /// Returns whether the state has changed.
    fn publish(&self, kind: StateKind, predicate: &str) -> bool {
        let host = &self.shared.component.arguments.host;
        self.states.set(
            &self.id,
            kind,
            format_args!("container {:.12} at {host} {predicate}", self.id),
        )
    }

    /// Inspects the container. Returns `None` if it does not exist.
    async fn inspect(&self) -> Result<Option<ContainerState>, ComponentError> {
        let component = &self.shared.component;
        let limit = component.arguments.refresh_interval;
        let client = component.feed.settings();
        let engine = DockerClient::new(&component.host, &client, limit);
        Ok(engine.inspect_container(&self.id).await?.map(|found| {
            let state = found.state.unwrap_or_default();
            ContainerState {
                has_terminal: found
                    .config
                    .and_then(|config| config.tty)
                    .unwrap_or_default(),
                is_running: state.running.unwrap_or_default(),
                times: (state.started_at, state.finished_at),
            }
        }))
    }

    /// Reads from the saved positions to the end of the log. For a running container, that is until
    /// it stops.
    async fn read(&mut self, has_terminal: bool) -> Result<(), ComponentError> {
        for stream_state in self.streams.iter_mut().flatten() {
            stream_state.begin();
        }

        let component = &self.shared.component;
        let limit = component.arguments.refresh_interval;
        let response = component
            .host
            .open(&component.feed.settings(), &self.path(), limit)
            .await?;
        if !response.status().is_success() {
            return Err(format!("Docker daemon returned {}", response.status()).into());
        }

        if self.streams.iter().any(Option::is_some) {
            self.publish(StateKind::Working, "is being read");
        } else {
            self.publish(StateKind::Excluded, DROPPED);
        }

        let mut body = response.into_body();
        let mut output = LogDecoder::new(has_terminal);
        loop {
            let bytes = match self.next(&mut body).await? {
                StreamEvent::Data(bytes) => bytes,
                StreamEvent::Closed => break,
                StreamEvent::Removed => return Ok(()),
            };
            output.push(&bytes);
            // Lets the connection reuse its buffer while the lines are forwarded.
            drop(bytes);
            loop {
                let line = output.next_line();
                let line = line
                    .map_err(|InvalidStreamError| "response is not a valid container log stream")?;
                let Some(line) = line else {
                    break;
                };
                if u64::try_from(line.time).is_ok_and(|time| self.removal.precedes(time)) {
                    return Ok(());
                }
                self.ingest(line).await;
            }
            if std::mem::take(&mut output.has_split) {
                self.shared
                    .limits
                    .line_split(decoders::docker::LINE_BYTES_MAX, None);
            }
            let invalid_chunks = std::mem::take(&mut output.invalid_chunks);
            if invalid_chunks > 0 {
                self.shared.errors.inc_by(invalid_chunks);
                self.shared.output.refused("malformed", invalid_chunks);
            }
        }

        // A running container may still complete the last line, which is then read again.
        let rest = output.rest();
        if !rest.is_empty() && !self.inspect().await?.is_some_and(|state| state.is_running) {
            for line in rest {
                self.ingest(line).await;
            }
        }
        Ok(())
    }

    /// Forwards the buffered entries of both streams.
    async fn flush(&mut self) {
        for stream_state in self.streams.iter_mut().flatten() {
            let taken = stream_state.pending.flush().await;
            self.shared.entries.inc_by(taken as u64);
        }
        let stream_states = self.streams.iter().flatten();
        let read = stream_states
            .map(|stream_state| stream_state.seen.last()[0])
            .max()
            .unwrap_or_default();
        for stream_state in self.streams.iter().flatten() {
            let position = stream_state.pending.position();
            let [time, _] = position.get().unwrap_or_default();
            if time.saturating_add(LAG_MAX) < read {
                position.set([read - DISORDER, 0]);
            }
        }
    }

    /// Builds the path of the logs request.
    fn path(&self) -> String {
        let stream_states = self.streams.iter().flatten();
        let taken = stream_states
            .map(|stream_state| stream_state.taken()[0])
            .min();
        let since = Duration::from_nanos(resume_time(taken.unwrap_or_default()));
        format!(
            "/containers/{}/logs?follow=true&timestamps=true&stdout={}&stderr={}&since={}.{:09}",
            self.id,
            self.streams[0].is_some(),
            self.streams[1].is_some(),
            since.as_secs(),
            since.subsec_nanos()
        )
    }

    /// Waits for the next chunk. Flushes buffered entries when no data is ready.
    async fn next(&mut self, body: &mut PooledBody) -> Result<StreamEvent, String> {
        loop {
            let mut stream_states = self.streams.iter().flatten();
            // Batch the data that is available immediately.
            let wait = stream_states
                .any(|stream_state| !stream_state.pending.is_empty())
                .then_some(Duration::ZERO);
            let frame = match wait {
                None => match self.removal.unless_idle(body.frame()).await {
                    Some(frame) => frame,
                    None => return Ok(StreamEvent::Removed),
                },
                Some(wait) => match timeout(wait, body.frame()).await {
                    Ok(frame) => frame,
                    Err(_) => {
                        self.flush().await;
                        continue;
                    }
                },
            };
            match frame {
                None => return Ok(StreamEvent::Closed),
                Some(Err(error)) => return Err(format!("log stream was interrupted: {error}")),
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(StreamEvent::Data(bytes));
                    }
                }
            }
        }
    }

    async fn ingest(&mut self, found: DockerLine) {
        let DockerLine { stream, time, line } = found;
        let stream_state = match stream {
            OutputStream::Out => &mut self.streams[0],
            OutputStream::Error => &mut self.streams[1],
        };
        let Some(stream_state) = stream_state else {
            return;
        };
        let is_new = stream_state
            .seen
            .is_new(u64::try_from(time).unwrap_or_default());
        if is_new && !line.is_empty() {
            let entry = LokiEntry {
                timestamp_nanoseconds: time,
                line,
                metadata: Vec::new(),
            };
            let end = stream_state.seen.last();
            stream_state.pending.add(PendingLine { entry, end });
            let taken = stream_state.pending.forward_full().await;
            self.shared.entries.inc_by(taken as u64);
            if taken > 0 {
                // Flush both streams, so that a quiet one does not wait for the busy one to go
                // idle.
                self.flush().await;
            }
        }
    }
}

impl StreamState {
    /// Restarts from the saved position.
    fn begin(&mut self) {
        self.pending.clear();
        self.seen = ResumeFilter::up_to(self.taken());
    }

    /// The position of the last ingested line.
    fn taken(&self) -> [u64; 2] {
        self.pending.position().get().unwrap_or_default()
    }
}
