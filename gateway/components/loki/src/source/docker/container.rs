//! Follows the logs of one container until it is removed.

use std::time::Duration;

use bollard::{errors::Error, query_parameters::InspectContainerOptions};
use engine::{
    batch::Entry,
    discovery::Target,
    net::{client::Body, dial::sentence},
};
use http_body_util::BodyExt;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh64::xxh64;

use super::{
    super::{
        labeller::Labeller,
        pending::{Line, Pending},
        seen::{Seen, since},
    },
    Work,
    output::{Broken, Found, Output, Stream},
};

/// How often to check whether a stopped container has restarted.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// How far an idle stream's position may lag behind the other's. Logs are requested from the older
/// position.
const BEHIND_MAX: u64 = 600_000_000_000;

/// How far the two streams may be out of order in the daemon's log.
const DISORDER: u64 = NANOSECONDS;

const NANOSECONDS: u64 = 1_000_000_000;

/// The reader of one container.
pub(super) struct Container<'w> {
    work: &'w Work,
    id: String,
    /// Stdout and stderr. `None` if relabeling drops the stream.
    streams: [Option<Side>; 2],
}

/// The state of stdout or stderr.
struct Side {
    key: u64,
    pending: Pending<2>,
    seen: Seen,
}

/// The result of inspecting a container.
struct About {
    has_terminal: bool,
    is_running: bool,
    /// The last start and stop times.
    times: (Option<String>, Option<String>),
}

impl<'w> Container<'w> {
    /// Creates the reader for a target.
    ///
    /// # Errors
    /// Fails if the positions cannot be loaded from the WAL.
    pub(super) fn new(work: &'w Work, id: &str, target: &Target) -> Result<Self, String> {
        let side = |name: &str| {
            let arguments = &work.component.arguments;
            let mut labels =
                Labeller::new(arguments.labels.clone(), arguments.relabel_rules.clone());
            let set = labels.begin();
            // Configured labels take precedence over target labels.
            for (name, value) in target
                .iter()
                .filter(|(name, _)| !arguments.labels.contains_key(*name))
            {
                set.push(name, value);
            }
            set.push("__meta_docker_container_log_stream", name);
            let Some(labels) = labels.finish() else {
                return Ok(None);
            };
            let key = xxh64(format!("{id}\0{name}").as_bytes(), 0).max(1);
            let position = work.positions.of(key)?;
            let left = work.left.get(id).and_then(|left| left.parse::<u64>().ok());
            if let (None, Some(seconds)) = (position.get(), left) {
                position.set([seconds.saturating_mul(NANOSECONDS), 0]);
            }
            let pending = Pending::new(work.outlet.clone(), (*labels).clone(), position);
            Ok::<_, String>(Some(Side {
                key,
                pending,
                seen: Seen::default(),
            }))
        };
        Ok(Self {
            work,
            id: id.to_owned(),
            streams: [side("stdout")?, side("stderr")?],
        })
    }

    /// The keys of the container's positions.
    pub(super) fn keys(&self) -> impl Iterator<Item = u64> {
        self.streams.iter().flatten().map(|side| side.key)
    }

    /// Reads until the container is removed.
    pub(super) async fn follow(&mut self) {
        let mut complained = String::new();
        // A fully read log is not requested again until the container's state changes.
        let mut ended = None;
        loop {
            let read = match self.about().await {
                Ok(None) => {
                    tracing::info!(container = self.id, "container was removed");
                    return;
                }
                Ok(Some(about)) if !about.is_running && ended.as_ref() == Some(&about.times) => {
                    Ok(())
                }
                Ok(Some(about)) => {
                    let read = self.read(about.has_terminal).await;
                    ended = read.is_ok().then_some(about.times);
                    read
                }
                Err(why) => Err(why),
            };
            match read {
                Ok(()) => complained.clear(),
                Err(why) if why == complained => {}
                Err(why) => {
                    tracing::warn!(container = self.id, "failed to read container logs: {why}");
                    complained = why;
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Inspects the container. Returns `None` if it does not exist.
    async fn about(&self) -> Result<Option<About>, String> {
        let component = &self.work.component;
        let limit = component.arguments.refresh_interval;
        let engine = component.host.connect(&component.client, limit)?;
        match engine
            .inspect_container(&self.id, None::<InspectContainerOptions>)
            .await
        {
            Err(Error::DockerResponseServerError {
                status_code: 404, ..
            }) => Ok(None),
            Err(error) => Err(sentence(error)),
            Ok(found) => {
                let state = found.state.unwrap_or_default();
                Ok(Some(About {
                    has_terminal: found
                        .config
                        .and_then(|config| config.tty)
                        .unwrap_or_default(),
                    is_running: state.running.unwrap_or_default(),
                    times: (state.started_at, state.finished_at),
                }))
            }
        }
    }

    /// Reads from the saved positions to the end of the log. For a running container, that is until
    /// it stops.
    async fn read(&mut self, has_terminal: bool) -> Result<(), String> {
        for side in self.streams.iter_mut().flatten() {
            side.begin();
        }
        let component = &self.work.component;
        let limit = component.arguments.refresh_interval;
        let answer = component
            .host
            .open(&component.client, &self.path(), limit)
            .await?;
        if !answer.status().is_success() {
            return Err(format!("Docker daemon returned {}", answer.status()));
        }
        let mut body = answer.into_body();
        let mut output = Output::new(has_terminal);
        while let Some(bytes) = self.next(&mut body).await? {
            output.push(&bytes);
            loop {
                let found = output.next();
                let found =
                    found.map_err(|Broken| "response is not a valid container log stream")?;
                let Some(found) = found else {
                    break;
                };
                self.take(found).await;
            }
            let wrong = std::mem::take(&mut output.wrong);
            if wrong > 0 {
                self.work.errors.inc_by(wrong);
                self.work.outlet.refused("malformed", wrong);
            }
        }
        // A running container may still complete the last line, which is then read again.
        let rest = output.rest();
        if !rest.is_empty() && !self.about().await?.is_some_and(|about| about.is_running) {
            for found in rest {
                self.take(found).await;
            }
        }
        self.offer().await;
        Ok(())
    }

    /// Forwards the buffered entries of both streams.
    async fn offer(&mut self) {
        for side in self.streams.iter_mut().flatten() {
            let taken = side.pending.offer().await;
            self.work.entries.inc_by(taken as u64);
        }
        let sides = self.streams.iter().flatten();
        let read = sides
            .map(|side| side.seen.last()[0])
            .max()
            .unwrap_or_default();
        for side in self.streams.iter().flatten() {
            let position = side.pending.position();
            let [time, _] = position.get().unwrap_or_default();
            if time.saturating_add(BEHIND_MAX) < read {
                position.set([read - DISORDER, 0]);
            }
        }
    }

    /// Builds the path of the logs request.
    fn path(&self) -> String {
        let sides = self.streams.iter().flatten();
        let taken = sides.map(|side| side.taken()[0]).min();
        let since = Duration::from_nanos(since(taken.unwrap_or_default()));
        format!(
            "/containers/{}/logs?follow=true&timestamps=true&stdout={}&stderr={}&since={}.{:09}",
            self.id,
            self.streams[0].is_some(),
            self.streams[1].is_some(),
            since.as_secs(),
            since.subsec_nanos()
        )
    }

    /// Returns the next chunk, or `None` at the end. Flushes buffered entries when no data is
    /// ready.
    async fn next(&mut self, body: &mut Body) -> Result<Option<bytes::Bytes>, String> {
        loop {
            let mut sides = self.streams.iter().flatten();
            // Batch the data that is available immediately.
            let wait = sides
                .any(|side| !side.pending.is_empty())
                .then_some(Duration::ZERO);
            let frame = match wait {
                None => body.frame().await,
                Some(wait) => match timeout(wait, body.frame()).await {
                    Ok(frame) => frame,
                    Err(_) => {
                        self.offer().await;
                        continue;
                    }
                },
            };
            match frame {
                None => return Ok(None),
                Some(Err(error)) => return Err(format!("log stream was interrupted: {error}")),
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(Some(bytes));
                    }
                }
            }
        }
    }

    async fn take(&mut self, found: Found) {
        let Found { stream, time, line } = found;
        let side = match stream {
            Stream::Out => &mut self.streams[0],
            Stream::Error => &mut self.streams[1],
        };
        let Some(side) = side else {
            return;
        };
        let is_new = side.seen.is_new(u64::try_from(time).unwrap_or_default());
        if is_new && !line.is_empty() {
            let entry = Entry {
                timestamp_nanoseconds: time,
                line,
                metadata: Vec::new(),
            };
            let end = side.seen.last();
            side.pending.add(Line { entry, end });
            let taken = side.pending.forward_full().await;
            self.work.entries.inc_by(taken as u64);
            if taken > 0 {
                // Flush both streams, so that a quiet one does not wait for the busy one to go
                // idle.
                self.offer().await;
            }
        }
    }
}

impl Side {
    /// Restarts from the saved position.
    fn begin(&mut self) {
        self.pending.clear();
        self.seen = Seen::up_to(self.taken());
    }

    /// The position of the last ingested line.
    fn taken(&self) -> [u64; 2] {
        self.pending.position().get().unwrap_or_default()
    }
}
