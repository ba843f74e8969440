//! What becomes of a target when its time has come.

use std::time::Duration;

use bytes::Bytes;
use common::{
    blocks::http_client::HttpClient,
    meters::{counter, gauge},
    scrape::{
        outlet::Outlet,
        schedule::{self, Scraper},
        target::Resolved,
    },
};
use http::HeaderMap;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use protos::pprof::Delta;
use tokio_util::sync::CancellationToken;

use super::kinds::{Counted, counted};
use crate::{
    batch::{
        Batch, Codec, Content, Context, Labels, MemoryBudget, Payload, Profile, Pyroscope, offload,
    },
    components::pyroscope::{
        labels::{DELTA, NAME},
        pprof,
    },
    graph::{ComponentContext, Fanout},
};

/// Bytes that an answer may have: a profile of a large Go process has some megabytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Labels that say what has measured, which all profiles have that Pyroscope's own collectors take.
const SCOPE: [(&str, &str); 2] = [
    ("otel.scope.name", "corten/pyroscope.scrape"),
    ("otel.scope.version", env!("CARGO_PKG_VERSION")),
];

/// What instances of a component leave to the next.
pub(super) type Pool = schedule::Pool<Memory>;

/// What the loops have in common.
#[derive(Debug)]
pub(super) struct Job {
    client: HttpClient,
    memory: MemoryBudget,
    outlet: Outlet,
    ctx: ComponentContext,
    targets: Gauge,
    forwarded: Counter,
    lost: Counter,
}

/// What is kept of a target.
#[derive(Debug)]
pub(super) struct Memory {
    labels: Labels,
    /// What its profiles count from the beginning of the process, and the last of them.
    counted: Option<Counted>,
    delta: Option<Delta>,
    /// The profile that is to be handed on.
    made: Option<Bytes>,
}

impl Job {
    pub(super) fn new(client: HttpClient, fanout: Fanout, ctx: &ComponentContext) -> Self {
        Self {
            client,
            memory: ctx.services().memory().clone(),
            outlet: Outlet::new(ctx, fanout),
            ctx: ctx.clone(),
            targets: gauge(
                ctx,
                "pyroscope_scrape_targets",
                "Targets that this component asks, once for each kind of profile",
            ),
            forwarded: counter(
                ctx,
                "pyroscope_forwarded_entries",
                "Profiles that were handed on",
            ),
            lost: counter(
                ctx,
                "corten_scrape_dropped_profiles",
                "Profiles that no component accepted before the next was due",
            ),
        }
    }

    async fn fetch(&self, target: &Resolved) -> Result<Bytes, String> {
        let (headers, limit) = (HeaderMap::new(), target.timeout);
        let answer = self
            .client
            .get_whole(&target.url, &headers, limit, ANSWER_BYTES_MAX);
        let (head, body) = answer.await?.into_parts();
        match head.status.is_success() {
            true => Ok(body),
            false => Err(format!("it answered {}", head.status)),
        }
    }
}

/// What is new in a profile, compressed; nothing if there was none before.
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

impl Scraper for Job {
    type Memory = Memory;

    fn begin(&self, target: &Resolved, left: Option<Memory>) -> (Memory, Option<Memory>) {
        let mut labels: Labels = SCOPE.into_iter().collect();
        for (name, value) in target.discovered.iter() {
            labels.set(name, value);
        }
        // Of some it is the target that says what is new.
        let counted = match labels.get(DELTA) {
            Some("false") => None,
            _ => labels.get(NAME).and_then(counted),
        };
        if counted.is_some() {
            labels.set(DELTA, "false");
        }
        let left = left.filter(|left| left.counted == counted);
        let delta = left.and_then(|left| left.delta);
        let memory = Memory {
            labels,
            counted,
            delta,
            made: None,
        };
        (memory, None)
    }

    async fn scrape(
        &self,
        target: &Resolved,
        memory: &mut Memory,
        _time: i64,
    ) -> Result<(), String> {
        memory.made = None;
        let profile = self.fetch(target).await?;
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
        let (made, delta) = worked.map_err(|error| format!("it was not looked at: {error}"))?;
        memory.delta = delta;
        memory.made = made?;
        Ok(())
    }

    async fn forward(
        &self,
        target: &Resolved,
        memory: &mut Memory,
        stop: &CancellationToken,
    ) -> u64 {
        let Some(bytes) = memory.made.take() else {
            return 0;
        };
        let length = bytes.len() as u64;
        let profile = Profile {
            labels: memory.labels.clone(),
            content: Content::Pprof {
                id: String::new(),
                bytes,
            },
        };
        let batch = Batch {
            context: Context::default(),
            payload: Payload::Pyroscope(Pyroscope::new(vec![profile])),
        };
        let patience: Duration = target.interval;
        match self.outlet.forward(&batch, length, patience, stop).await {
            Ok(()) => drop(self.forwarded.inc()),
            Err(refusal) => {
                self.lost.inc();
                let (component, url) = (self.ctx.id(), &target.url);
                tracing::error!(%component, %url, "a profile is dropped, no component accepted it: {refusal}");
            }
        }
        length
    }

    /// Profiles do not end.
    async fn end(&self, _gone: Vec<Memory>, _stop: &CancellationToken) {}

    fn count(&self, targets: i64) {
        self.targets.set(targets);
    }
}
