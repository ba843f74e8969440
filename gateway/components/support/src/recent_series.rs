//! Records which Prometheus series each destination has received in the last few minutes.
//!
//! A new aggregation rule ends the series that it replaces with staleness markers. Only their
//! destination can know which ones it had, because the rule's component may be new too.

mod filter;

use std::{path::PathBuf, sync::Arc};

use engine::{
    batch::{Batch, BatchContext, Payload, PrometheusPayload, Refusal},
    graph::ComponentContext,
    services::Services,
    task::run_blocking,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use protos::prometheus::{SeriesIndex, Written, series};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::filter::SeriesFilters;
use crate::clock;

/// The file in the storage directory that keeps the series through a restart.
const FILE_NAME: &str = "recent_series";

/// The filters of all destinations, or `None` until the file has been read.
#[derive(Debug, Default)]
struct SharedFilters(Mutex<Option<SeriesFilters>>);

/// One destination's recent series. About one in fifty other series is mistaken for one, if there
/// are a million, and far fewer otherwise. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RecentSeries {
    shared: Arc<SharedFilters>,
    services: Services,
    destination: u64,
}

impl RecentSeries {
    /// Returns those of a component. They outlive its instances.
    pub fn new(ctx: &ComponentContext) -> Self {
        Self {
            shared: ctx.services().shared_state(),
            services: ctx.services().clone(),
            destination: xxh3_64(ctx.id().as_bytes()),
        }
    }

    /// Whether any destination of this node has recent series.
    pub fn exist_on_node(&self) -> bool {
        self.filters().has_series(clock::milliseconds())
    }

    /// Returns a function that records the series of a batch, given their
    /// [hashes](SeriesIndex::hash_of).
    pub fn recorder(&self, context: &BatchContext) -> impl Fn(&[u64]) + Send + use<> {
        let (recent, salt, path) = (self.clone(), self.salt(context), self.path(context));
        move |hashes| {
            let keys = hashes.iter().map(|hash| hash ^ salt);
            recent.filters().insert(path, keys, clock::milliseconds());
        }
    }

    /// If a batch is [for known series](BatchContext::is_for_known_series), removes the others.
    /// Returns false if that leaves none.
    ///
    /// # Errors
    /// If it is not a Prometheus batch.
    pub fn remove_unknown(&self, batch: &mut Batch) -> Result<bool, Refusal> {
        if !std::mem::take(&mut batch.context.is_for_known_series) {
            return Ok(true);
        }
        let (salt, path) = (self.salt(&batch.context), self.path(&batch.context));
        let (mut body, mut written) = (Vec::new(), Written::default());
        let (filters, now) = (self.filters(), clock::milliseconds());
        for series in series(batch.payload.prometheus()?.body()) {
            if filters.contains(path, SeriesIndex::hash_of(series.labels()) ^ salt, now) {
                protos::write::bytes(&mut body, 1, series.bytes());
                written += series.survey().0;
            }
        }
        batch.payload = Payload::Prometheus(PrometheusPayload::new(body.into(), written));
        Ok(written.items() > 0)
    }

    /// Writes the series of all destinations to the file, if the process is shutting down.
    pub async fn save_at_shutdown(&self) {
        let Some(path) = self
            .file()
            .filter(|_| self.services.shutdown().limits().is_some())
        else {
            return;
        };
        let recent = self.clone();
        // The lock keeps two destinations from writing at once.
        let save = move || {
            let mut filters = recent.filters();
            let bytes = filters.encode_if_changed();
            bytes.map_or(Ok(()), |bytes| std::fs::write(path, bytes))
        };
        if let Ok(Err(error)) = run_blocking(save).await {
            tracing::warn!(
                "failed to save the list of recent series; an aggregation rule that the next start adds will send no staleness markers: {error}"
            );
        }
    }

    fn salt(&self, context: &BatchContext) -> u64 {
        xxh3_64_with_seed(context.tenant.as_str().as_bytes(), self.destination)
    }

    fn path(&self, context: &BatchContext) -> u64 {
        context.path_hash ^ self.destination
    }

    fn file(&self) -> Option<PathBuf> {
        Some(self.services.storage()?.join(FILE_NAME))
    }

    fn filters(&self) -> MappedMutexGuard<'_, SeriesFilters> {
        let read = || SeriesFilters::decode(&std::fs::read(self.file()?).ok()?);
        MutexGuard::map(self.shared.0.lock(), |filters| {
            filters.get_or_insert_with(|| read().unwrap_or_default())
        })
    }
}
