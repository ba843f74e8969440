//! Scrapes one target and forwards its profile.

use std::time::Duration;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, LabeledProfile, Labels, MemoryBudget, Payload, ProfileContent,
        PyroscopePayload, Refusal, offload,
    },
    cluster::RingKey,
    graph::{ComponentContext, ComponentError, ErrorContext, Fanout},
};
use http::HeaderMap;
use http_body_util::BodyExt;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use protos::pprof::Delta;
use support::{
    blocks::http_client::HttpClient,
    component_metrics::{counter, gauge},
    scrape::{
        admission::admit_scrape,
        memory::TargetMemory,
        output::ScrapeOutput,
        schedule::{self, Scraper},
        target::ResolvedTarget,
    },
};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::kinds::{Counted, cumulative_types};
use crate::{
    labels::{DELTA, NAME},
    pprof,
};

/// Maximum response size. Profiles of large Go processes are a few megabytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// How long each step of a scrape waits if memory is short.
const MEMORY_WAIT: Duration = Duration::from_secs(2);

/// Instrumentation scope labels, as set by Pyroscope's own collectors.
const SCOPE: [(&str, &str); 2] = [
    ("otel.scope.name", "corten/pyroscope.scrape"),
    ("otel.scope.version", env!("CARGO_PKG_VERSION")),
];

/// State kept across reloads.
pub(super) type Pool = schedule::ScrapePool<TargetState>;

/// State shared by the scrape loops.
#[derive(Debug)]
pub(super) struct ProfileScrapeJob {
    client: HttpClient,
    memory: MemoryBudget,
    output: ScrapeOutput,
    ctx: ComponentContext,
    targets: Gauge,
    forwarded: Counter,
    lost: Counter,
}

/// Per-target state.
#[derive(Debug)]
pub(super) struct TargetState {
    labels: Labels,
    /// The cumulative sample types and the previous profile.
    counted: Option<Counted>,
    delta: Option<Delta>,
    /// The profile to forward.
    profile: Option<Bytes>,
    memory: TargetMemory,
    /// Whether the last scrape succeeded.
    is_up: bool,
}

impl TargetState {
    fn memory_size(&self) -> usize {
        self.delta.as_ref().map_or(0, Delta::memory_size)
            + self.profile.as_ref().map_or(0, Bytes::len)
    }
}

impl ProfileScrapeJob {
    pub(super) fn new(client: HttpClient, fanout: Fanout, ctx: &ComponentContext) -> Self {
        client.limit_kept_connections(ctx.services().scrape_connections());
        Self {
            client,
            memory: ctx.services().memory().clone(),
            output: ScrapeOutput::new(ctx, fanout),
            ctx: ctx.clone(),
            targets: gauge(
                ctx,
                "pyroscope_scrape_targets",
                "Number of scrape targets, counted once per profile type",
            ),
            forwarded: counter(
                ctx,
                "pyroscope_forwarded_entries",
                "Number of profiles forwarded",
            ),
            lost: counter(
                ctx,
                "corten_scrape_dropped_profiles",
                "Number of profiles dropped because no downstream component accepted them before the next scrape",
            ),
        }
    }

    async fn fetch(
        &self,
        target: &ResolvedTarget,
        state: &mut TargetState,
    ) -> Result<Bytes, ComponentError> {
        let response = self.client.get(&target.url, &HeaderMap::new()).await?;
        if !response.status().is_success() {
            return Err(format!("server returned HTTP status {}", response.status()).into());
        }
        let deadline = Instant::now() + MEMORY_WAIT;
        let mut body = response.into_body();
        let mut profile = Vec::<u8>::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.context("failed to read the profile")?;
            let data = frame.into_data().unwrap_or_default();
            if profile.len() + data.len() > RESPONSE_BYTES_MAX {
                return Err(
                    format!("the profile is larger than {RESPONSE_BYTES_MAX} bytes").into(),
                );
            }
            // The buffer is copied when it grows.
            let bytes = state.memory_size() + 2 * (profile.len() + data.len());
            state.memory.grow_to(bytes, deadline).await?;
            profile.extend_from_slice(&data);
        }
        Ok(profile.into())
    }

    /// Validates a profile, and returns the profile to forward.
    async fn process(
        &self,
        profile: Bytes,
        state: &mut TargetState,
    ) -> Result<Option<Bytes>, ComponentError> {
        let deadline = Instant::now() + MEMORY_WAIT;
        let length = profile.len();
        let mut needed = length.max(1) as u64;
        loop {
            let budget = self.memory.clone();
            let profile = profile.clone();
            let mut delta = state.delta.take().or_else(|| state.counted.map(Delta::new));
            let work = move || {
                let processed =
                    pprof::validate_profile(&profile, &budget).and_then(|plain| match &mut delta {
                        Some(delta) => compute_delta(&plain.bytes, delta, &budget),
                        None => Ok(Some(profile)),
                    });
                (processed, delta)
            };

            let worked = offload(length, work).await;
            let (processed, delta) =
                worked.map_err(|error| format!("failed to process the profile: {error}"))?;
            state.delta = delta;
            match processed {
                Ok(profile) => return Ok(profile),
                Err(refusal) if refusal.is_retryable() && Instant::now() < deadline => {
                    // The decompressed size is unknown, so each attempt waits for twice as much. The next
                    // one reserves the memory itself, and reports a shortage after the deadline.
                    needed = needed.saturating_mul(2);
                    drop(
                        self.memory
                            .reserve_until(needed, sleep_until(deadline))
                            .await,
                    );
                }
                Err(refusal) => return Err(refusal.to_string().into()),
            }
        }
    }
}

/// Returns the compressed delta since the previous profile, or `None` for the first.
fn compute_delta(
    profile: &[u8],
    delta: &mut Delta,
    budget: &MemoryBudget,
) -> Result<Option<Bytes>, Refusal> {
    let held = budget.reserve(Delta::weigh(profile));
    let _held = held.map_err(|exhausted| Refusal::out_of_memory(exhausted.to_string()))?;
    let difference = delta.since_last(profile);
    let difference = difference.map_err(|malformed| Refusal::malformed(malformed.to_string()))?;
    Ok(difference.map(|difference| Codec::Gzip.compress(&difference)))
}

impl Scraper for ProfileScrapeJob {
    type Memory = TargetState;

    fn begin(
        &self,
        target: &ResolvedTarget,
        previous: Option<TargetState>,
    ) -> (TargetState, Option<TargetState>) {
        let mut labels: Labels = SCOPE.into_iter().collect();
        for (name, value) in target.discovered.iter() {
            labels.set(name, value);
        }
        // Some targets compute deltas themselves.
        let counted = match labels.get(DELTA) {
            Some("false") => None,
            _ => labels.get(NAME).and_then(cumulative_types),
        };
        if counted.is_some() {
            labels.set(DELTA, "false");
        }
        let previous = previous.filter(|previous| previous.counted == counted);
        let (delta, memory, is_up) = match previous {
            Some(previous) => (previous.delta, previous.memory, previous.is_up),
            None => (None, TargetMemory::new(&self.ctx), false),
        };
        let state = TargetState {
            labels,
            counted,
            delta,
            profile: None,
            memory,
            is_up,
        };
        (state, None)
    }

    async fn scrape(
        &self,
        target: &ResolvedTarget,
        state: &mut TargetState,
        _time: i64,
    ) -> Result<(), ComponentError> {
        state.profile = None;
        let was_up = std::mem::take(&mut state.is_up);
        let _permit = admit_scrape(self.ctx.services().memory(), was_up)?;
        let fetched = timeout(target.timeout, self.fetch(target, state)).await;
        let profile =
            fetched.map_err(|_| format!("scrape timed out after {:?}", target.timeout))??;

        state.profile = self.process(profile, state).await?;
        let bytes = state.memory_size();
        if let Err(error) = state
            .memory
            .grow_to(bytes, Instant::now() + MEMORY_WAIT)
            .await
        {
            state.delta = None;
            state.profile = None;
            return Err(error.into());
        }
        state.is_up = true;
        Ok(())
    }

    async fn forward(
        &self,
        target: &ResolvedTarget,
        _key: RingKey,
        state: &mut TargetState,
        stop: &CancellationToken,
    ) -> u64 {
        let profile = state.profile.take();
        let remaining = state.memory_size();
        let Some(bytes) = profile else {
            state.memory.end_scrape(remaining);
            return 0;
        };

        let length = bytes.len() as u64;
        let profile = LabeledProfile {
            labels: state.labels.clone(),
            content: ProfileContent::Pprof {
                id: String::new(),
                bytes,
            },
        };
        let batch = Batch {
            context: BatchContext::default(),
            payload: Payload::Pyroscope(PyroscopePayload::new(vec![profile])),
        };

        let max_wait: Duration = target.interval;
        match self.output.forward(&batch, length, max_wait, stop).await {
            Ok(()) => drop(self.forwarded.inc()),
            Err(refusal) => {
                self.lost.inc();
                let component = self.ctx.id();
                let url = &target.url;
                tracing::error!(%component, %url, "dropping a profile because no downstream component accepted it: {refusal}");
            }
        }
        state.memory.end_scrape(remaining);
        length
    }

    /// Profiles have no staleness markers.
    async fn end(&self, _gone: Vec<TargetState>, _stop: &CancellationToken) {}

    fn count(&self, targets: i64) {
        self.targets.set(targets);
    }
}
