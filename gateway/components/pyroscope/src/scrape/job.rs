//! Scrapes one target and forwards its profile.

use std::time::Duration;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, LabeledProfile, Labels, MemoryBudget, MemoryReservation,
        Payload, ProfileContent, PyroscopePayload, offload,
    },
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
        output::ScrapeOutput,
        schedule::{self, Scraper},
        target::ResolvedTarget,
    },
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::kinds::{Counted, counted};
use crate::{
    labels::{DELTA, NAME},
    pprof,
};

/// Maximum response size. Profiles of large Go processes are a few megabytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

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
    outlet: ScrapeOutput,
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
    made: Option<Bytes>,
}

impl ProfileScrapeJob {
    pub(super) fn new(client: HttpClient, fanout: Fanout, ctx: &ComponentContext) -> Self {
        Self {
            client,
            memory: ctx.services().memory().clone(),
            outlet: ScrapeOutput::new(ctx, fanout),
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
        reservation: &mut MemoryReservation,
    ) -> Result<Bytes, ComponentError> {
        let response = self.client.get(&target.url, &HeaderMap::new()).await?;
        if !response.status().is_success() {
            return Err(format!("server returned HTTP status {}", response.status()).into());
        }
        let (mut body, mut profile) = (response.into_body(), Vec::<u8>::new());
        while let Some(frame) = body.frame().await {
            let frame = frame.context("failed to read the profile")?;
            let data = frame.into_data().unwrap_or_default();
            if profile.len() + data.len() > ANSWER_BYTES_MAX {
                return Err(format!("the profile is larger than {ANSWER_BYTES_MAX} bytes").into());
            }
            // The buffer is copied when it grows.
            reservation.grow(2 * data.len() as u64)?;
            profile.extend_from_slice(&data);
        }
        reservation.shrink_to(profile.len() as u64);
        Ok(profile.into())
    }
}

/// Returns the compressed delta since the previous profile, or `None` for the first.
fn new_in(
    profile: &[u8],
    delta: &mut Delta,
    budget: &MemoryBudget,
) -> Result<Option<Bytes>, String> {
    let held = budget.reserve(Delta::weigh(profile));
    let _held = held.map_err(|exhausted| exhausted.to_string())?;
    let made = delta.since_last(profile);
    let made = made.map_err(|malformed| malformed.to_string())?;
    Ok(made.map(|made| Codec::Gzip.compress(&made)))
}

impl Scraper for ProfileScrapeJob {
    type Memory = TargetState;

    fn begin(
        &self,
        target: &ResolvedTarget,
        left: Option<TargetState>,
    ) -> (TargetState, Option<TargetState>) {
        let mut labels: Labels = SCOPE.into_iter().collect();
        for (name, value) in target.discovered.iter() {
            labels.set(name, value);
        }
        // Some targets compute deltas themselves.
        let counted = match labels.get(DELTA) {
            Some("false") => None,
            _ => labels.get(NAME).and_then(counted),
        };
        if counted.is_some() {
            labels.set(DELTA, "false");
        }
        let left = left.filter(|left| left.counted == counted);
        let delta = left.and_then(|left| left.delta);
        let memory = TargetState {
            labels,
            counted,
            delta,
            made: None,
        };
        (memory, None)
    }

    async fn scrape(
        &self,
        target: &ResolvedTarget,
        memory: &mut TargetState,
        _time: i64,
    ) -> Result<(), ComponentError> {
        memory.made = None;
        let mut reservation = self.memory.empty_reservation(None);
        let fetched = timeout(target.timeout, self.fetch(target, &mut reservation)).await;
        let profile =
            fetched.map_err(|_| format!("scrape timed out after {:?}", target.timeout))??;
        let (budget, counted) = (self.memory.clone(), memory.counted);
        let length = profile.len();
        let mut delta = memory.delta.take().or_else(|| counted.map(Delta::new));
        let work = move || {
            let made = pprof::open(&profile, &budget)
                .map_err(|refusal| refusal.to_string())
                .and_then(|plain| match &mut delta {
                    Some(delta) => new_in(&plain.bytes, delta, &budget),
                    None => Ok(Some(profile)),
                });
            (made, delta)
        };
        let worked = offload(length, work).await;
        let (made, delta) =
            worked.map_err(|error| format!("failed to process the profile: {error}"))?;
        memory.delta = delta;
        memory.made = made?;
        Ok(())
    }

    async fn forward(
        &self,
        target: &ResolvedTarget,
        memory: &mut TargetState,
        stop: &CancellationToken,
    ) -> u64 {
        let Some(bytes) = memory.made.take() else {
            return 0;
        };
        let length = bytes.len() as u64;
        let profile = LabeledProfile {
            labels: memory.labels.clone(),
            content: ProfileContent::Pprof {
                id: String::new(),
                bytes,
            },
        };
        let batch = Batch {
            context: BatchContext::default(),
            payload: Payload::Pyroscope(PyroscopePayload::new(vec![profile])),
        };
        let patience: Duration = target.interval;
        match self.outlet.forward(&batch, length, patience, stop).await {
            Ok(()) => drop(self.forwarded.inc()),
            Err(refusal) => {
                self.lost.inc();
                let (component, url) = (self.ctx.id(), &target.url);
                tracing::error!(%component, %url, "dropping a profile because no downstream component accepted it: {refusal}");
            }
        }
        length
    }

    /// Profiles have no staleness markers.
    async fn end(&self, _gone: Vec<TargetState>, _stop: &CancellationToken) {}

    fn count(&self, targets: i64) {
        self.targets.set(targets);
    }
}
