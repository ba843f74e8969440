//! What processors remember of the series of each tenant, to make totals of increments or the other way round.

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::clock;
use engine::{
    batch::{Batch, Consumer, Refusal, Staged, Tenant, offload},
    graph::ComponentContext,
};
use protos::{Converted, Remembered, Revocable, Signal, count_items};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::edited::{Edited, replace, request};

/// The longest pause between two looks for series that are to be forgotten.
const SWEEP: Duration = Duration::from_secs(60);

/// The series of each tenant.
#[derive(Debug)]
pub(super) struct Tenants<S>(Mutex<HashMap<Tenant, Arc<Mutex<S>>>>);

impl<S> Default for Tenants<S> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<S: Remembered> Tenants<S> {
    pub(super) fn of(&self, tenant: &Tenant) -> Arc<Mutex<S>> {
        let mut tenants = lock(&self.0);
        match tenants.get(tenant) {
            Some(series) => series.clone(),
            None => tenants.entry(tenant.clone()).or_default().clone(),
        }
    }

    /// Forgets series of which nothing has come for so long, until told to stop.
    pub(super) async fn sweep(&self, age: Duration, stop: CancellationToken) {
        let pause = age.clamp(Duration::from_secs(1), SWEEP);
        while stop.run_until_cancelled(sleep(pause)).await.is_some() {
            let age = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
            self.forget(clock::nanoseconds().saturating_sub(age));
        }
    }

    pub(super) fn forget(&self, before: u64) {
        let all: Vec<_> = lock(&self.0).values().cloned().collect();
        for series in all {
            lock(&series).forget(before);
        }
        // Who has asked for them just now may have some soon.
        lock(&self.0).retain(|_, series| Arc::strong_count(series) > 1 || !lock(series).is_empty());
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

/// What a request has changed, which is taken back unless it arrives.
pub(super) struct Sending<S: Revocable> {
    series: Arc<Mutex<S>>,
    parts: S::Parts,
    has_arrived: AtomicBool,
}

impl<S: Revocable> Sending<S> {
    pub(super) fn new(series: Arc<Mutex<S>>, parts: S::Parts) -> Self {
        Self {
            series,
            parts,
            has_arrived: AtomicBool::new(false),
        }
    }

    pub(super) fn arrive(&self) {
        self.has_arrived.store(true, Ordering::Relaxed);
    }
}

impl<S: Revocable> Drop for Sending<S> {
    fn drop(&mut self) {
        if !*self.has_arrived.get_mut() {
            lock(&self.series).take_back(mem::take(&mut self.parts));
        }
    }
}

/// Does work on the metrics of a batch, elsewhere if they are many.
///
/// # Errors
/// If it has none, or the work fails.
pub(super) async fn convert<T: Send + 'static>(
    ctx: &ComponentContext,
    batch: &Batch,
    work: impl FnOnce(Bytes) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let (signal, body) = request(batch)?;
    if signal != Signal::Metrics {
        let message = format!("{} takes metrics, and no {signal}", ctx.id());
        return Err(Refusal::invalid("unsupported", message));
    }
    let converted = offload(body.len(), move || work(body)).await;
    converted.map_err(|error| {
        let message = format!("the metrics were not converted: {error}");
        Refusal::unavailable("not_converted", message)
    })
}

/// Hands on what a batch of metrics was converted to, and says what is left out.
pub(super) async fn forward(
    ctx: &ComponentContext,
    output: &dyn Consumer,
    mut batch: Batch,
    converted: Converted,
) -> Result<Staged, Refusal> {
    if let Some(body) = converted.body {
        let items = count_items(Signal::Metrics, &body);
        replace(&mut batch, ctx, Edited { body, items })?;
    }
    let tenant = batch.context.tenant.clone();
    let mut staged = match batch.items() {
        0 => Staged::nothing(),
        _ => output.consume(batch).await?,
    };
    for (reason, items) in converted.dropped {
        let effects = &mut staged.effects;
        effects.dropped(ctx.id(), Signal::Metrics, &tenant, reason, items);
    }
    Ok(staged)
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic elsewhere leaves a series converted or not, and never half.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
