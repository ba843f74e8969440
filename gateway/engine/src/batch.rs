//! The unit of data between components: one signal of one tenant, in the format in which it
//! arrived.
//!
//! Batches are cheap to clone, so a fan-out copies nothing. A component that modifies a batch makes
//! its own copy.

mod assignments;
pub(crate) mod backend_account;
mod budget;
pub mod columns;
mod commit_order;
mod consumer;
mod effects;
mod fifo_cache;
mod halves;
pub mod index_cache;
mod labels;
pub(crate) mod log_times;
mod loki;
mod memory_plan;
mod memory_waiters;
mod metric_unit;
mod offload;
mod otlp;
mod otlp_profiles;
pub(crate) mod otlp_series;
mod partition;
pub(crate) mod plain_cache;
mod prometheus;
mod pyroscope;
mod queue_key;
mod revision;
pub(crate) mod shared_log;
mod signal;
mod signal_usage;
mod tenant;
mod tenant_labels;
mod weights;
mod working_memory;

pub use assignments::{ReceivedData, TenantAssignments};
pub use budget::{BudgetExhausted, MemoryBudget, MemoryReservation};
pub(crate) use commit_order::wait_for_turns;
pub use commit_order::{CommitOrder, CommitTurn};
pub use compression::{Codec, CodecError};
pub use consumer::{
    ConsumeFuture, Consumer, OnFull, QueueRole, Refusal, RefusalCause, RefusalKind, StagedWrites,
};
pub use effects::{CommitEffects, CommitEffectsConsumer, DroppedItems};
pub use labels::{Labels, SERVICE_NAME};
pub use loki::{LokiEntry, LokiPayload, LokiStream, TENANT_LABEL};
pub use memory_plan::{MeasuredMemory, MemoryPlan};
pub use memory_waiters::MemoryWaiters;
pub use metric_unit::MetricUnit;
pub use offload::{copy_cost, offload};
pub use otlp::{OtlpFrame, OtlpPayload};
pub use otlp_profiles::OtlpProfilesPayload;
pub use prometheus::PrometheusPayload;
pub use pyroscope::{INGEST_PATH_KEY, LabeledProfile, ProfileContent, PyroscopePayload};
pub use queue_key::{
    QueueKey, QueueKind, QueueLocation, capped_letters_name, component_of, dead_letters_name,
    exact_name, exporter_type, needs_newest_wal_format, set_aside_from, set_aside_name,
};
pub(crate) use queue_key::{is_sampler_logs, revisions_name};
pub(crate) use revision::{
    GenerationEnd, PinnedProcessor, RevisionHop, RevisionHops, copy_marks, unmarked_attributes,
};
pub use revision::{GraphGeneration, PeerRevision, Revision, RevisionId, UNLOADABLE_REVISION};
pub use signal::{Signal, UnknownSignal};
pub use signal_usage::SignalUsage;
pub use tenant::{InvalidTenant, RequestMetadata, Tenant, TenantSource, USERNAME_KEY};
pub(crate) use tenant_labels::TenantLabels;
pub use weights::TenantWeights;
pub use working_memory::WorkingMemory;

pub use protos::prometheus::to_otlp::Origin;

use std::{net::IpAddr, sync::Arc};

/// Telemetry on its way from a source to its destinations.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Information about the sender, and settings for downstream components.
    pub context: BatchContext,
    /// The telemetry itself.
    pub payload: Payload,
}

impl Batch {
    /// Log records, data points, profiles or spans in the payload.
    pub fn items(&self) -> u64 {
        self.payload.items()
    }

    /// The signal of the payload.
    pub fn signal(&self) -> Signal {
        self.payload.signal()
    }
}

/// The information that accompanies a payload.
#[derive(Clone, Debug, Default)]
pub struct BatchContext {
    /// The tenant. Batches of different tenants are never merged.
    pub tenant: Tenant,
    /// The request headers or gRPC metadata that the receiver is configured to keep.
    pub metadata: RequestMetadata,
    /// The client's IP address, if the data arrived over TCP.
    pub client: Option<IpAddr>,
    /// How downstream exporters merge this batch with others.
    pub merging: Option<MergeSettings>,
    /// The number of items that the Collector's version of the source combines into one request, or 0.
    /// It affects only how the batch counts towards `queue_size`.
    pub source_batch_items: u32,
    /// The memory that the batch holds in the budget while it is in flight.
    pub reservation: Option<Arc<MemoryReservation>>,
    /// The target from which the series were scraped, with its metric metadata.
    pub origin: Option<Arc<Origin>>,
    /// Whether the batch is one of several parts of a scrape. It is not stored in the WAL.
    pub is_partial_scrape: bool,
    /// Whether the batch combines independent inputs, which its source retries separately after a
    /// refusal. Delaying it would delay all of them. It is not stored in the WAL.
    pub is_combined: bool,
    /// Whether this is Corten's own telemetry. Processing it creates no spans, which would cause an
    /// endless loop.
    pub own: bool,
    /// Whether these are profiles with client-supplied timestamps. Identical bytes are then a retry
    /// of the same profiles.
    pub is_dated: bool,
    /// A hash of the request from which a connector derived these metrics, or 0. It distinguishes
    /// equal deltas from a retry. It is not stored in the WAL.
    pub source_hash: u64,
    /// Set by sources that shard their data over a cluster. It is not stored in the WAL.
    pub takeover: SeriesTakeover,
    /// Whether the ring has routed the batch to this node. It is not stored in the WAL.
    pub is_sharded: bool,
    /// Why the batch is on this node of a cluster. It is not stored in the WAL.
    pub routing: BatchRouting,
    /// The ownership epoch in which the batch's series moved to this node, or 0 if they have not
    /// moved recently. Exporters send them after the samples that other nodes queued before it.
    pub owned_since: u64,
    /// The component that submitted the batch, if there is no client that could retry it: the data is
    /// already acknowledged, or comes from a source that cannot wait.
    pub held_by: Option<Arc<str>>,
    /// Whether the data may be from a source that can wait, also through earlier queues. It is not
    /// stored in the WAL.
    pub has_waiting_source: bool,
    /// A hash of the source and of the Prometheus relabel rules that the batch has passed. It is not
    /// stored in the WAL.
    pub path_hash: u64,
    /// Whether a destination must drop the Prometheus series that it has not received recently. It
    /// is not stored in the WAL.
    pub is_for_known_series: bool,
    /// The processors and outputs to use instead of the running ones, for data that has waited in a
    /// queue.
    pub revision: Option<Arc<Revision>>,
    /// The graph whose components have routed the batch so far, if it has queues. It is not stored
    /// in the WAL.
    pub generation: Option<Arc<GraphGeneration>>,
}

impl BatchContext {
    /// The values of a request header, as [`RequestMetadata::resolve`] derives them.
    pub fn header_values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.metadata
            .resolve(&self.tenant)
            .filter(move |(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
    }
}

/// How a batch was assigned to this node. State that is derived from it must follow the same keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchRouting {
    /// It was not sharded, or its keys are not tracked.
    #[default]
    Untracked,
    /// All items have this key.
    Key(ring::RingKey),
    /// Each span has the key of its trace ID.
    TraceId,
}

/// When this node last took over series from another cluster member. Times are Unix nanoseconds, or
/// 0 if it never has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesTakeover {
    /// A series that started earlier may have been processed on another node.
    pub time: u64,
    /// A series that was last seen here before this time may have been on another node since.
    pub stale_before: u64,
    /// When the routing key of the batch's receiver last changed. State cannot follow a series to
    /// its new key, so all from before this time is stale.
    pub key_changed_at: u64,
}

/// The batch size and timeout that `otelcol.processor.batch` sets for downstream exporters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeSettings {
    /// The number of items at which a request is sent immediately.
    pub items: u64,
    /// Maximum number of items per request; 0 means no limit.
    pub items_max: u64,
    /// How long the first batch of a request may wait for others, in milliseconds.
    pub wait_milliseconds: u64,
}

impl MergeSettings {
    /// No merging: one request per batch.
    pub const NONE: Self = Self {
        items: 1,
        items_max: 0,
        wait_milliseconds: 0,
    };
}

/// Telemetry in the data model of its component family. Only dedicated components convert between
/// them.
#[derive(Clone, Debug)]
pub enum Payload {
    /// OpenTelemetry logs, metrics or traces.
    Otlp(OtlpPayload),
    /// OpenTelemetry profiles.
    OtlpProfiles(Arc<OtlpProfilesPayload>),
    /// Prometheus series.
    Prometheus(PrometheusPayload),
    /// Loki log streams.
    Loki(LokiPayload),
    /// Profiles for Pyroscope.
    Pyroscope(PyroscopePayload),
}

impl From<LokiPayload> for Payload {
    fn from(loki: LokiPayload) -> Self {
        Self::Loki(loki)
    }
}

impl From<OtlpPayload> for Payload {
    fn from(otlp: OtlpPayload) -> Self {
        Self::Otlp(otlp)
    }
}

impl Payload {
    /// See [`OtlpPayload::verbatim`].
    pub(crate) fn verbatim_body(&self) -> Option<&bytes::Bytes> {
        match self {
            Self::Otlp(otlp) => otlp.verbatim_body(),
            _ => None,
        }
    }

    /// The signal of the items.
    pub fn signal(&self) -> Signal {
        match self {
            Self::Otlp(otlp) => otlp.signal().into(),
            Self::Prometheus(_) => Signal::Metrics,
            Self::Loki(_) => Signal::Logs,
            Self::OtlpProfiles(_) | Self::Pyroscope(_) => Signal::Profiles,
        }
    }

    /// The number of log records, data points, profiles or spans.
    pub fn items(&self) -> u64 {
        match self {
            Self::Otlp(otlp) => otlp.items(),
            Self::OtlpProfiles(profiles) => profiles.items,
            Self::Prometheus(series) => series.items(),
            Self::Loki(loki) => loki.entries(),
            Self::Pyroscope(pyroscope) => pyroscope.profiles().len() as u64,
        }
    }

    /// The size that limits and usage count. As in Loki, that of a stream excludes its labels.
    /// Profiles count as they were received, which is usually compressed.
    pub fn uncompressed_bytes(&self) -> u64 {
        match self {
            Self::Otlp(otlp) => otlp.frame().plain_length,
            Self::OtlpProfiles(profiles) => profiles.frame.plain_length,
            Self::Prometheus(series) => series.body().len() as u64,
            Self::Loki(loki) => {
                let entries = loki.streams().iter().flat_map(|stream| &stream.entries);
                entries.map(LokiEntry::size).sum()
            }
            Self::Pyroscope(pyroscope) => {
                let profiles = pyroscope.profiles().iter();
                profiles
                    .map(|profile| profile.content.bytes().len() as u64)
                    .sum()
            }
        }
    }

    /// Whether there is nothing to forward: no items and no metric metadata.
    pub fn is_empty(&self) -> bool {
        let has_metadata =
            matches!(self, Self::Prometheus(series) if series.written().metadata > 0);
        self.items() == 0 && !has_metadata
    }

    /// Returns the payload for a component that only accepts OTLP.
    ///
    /// # Errors
    /// If it is of another family. No configuration can cause this, because inputs are typed by
    /// family.
    pub fn otlp(&self) -> Result<&OtlpPayload, Refusal> {
        match self {
            Self::Otlp(otlp) => Ok(otlp),
            other => Err(other.family_mismatch("OTLP")),
        }
    }

    /// Returns the uncompressed OTLP request of any signal, including profiles.
    ///
    /// # Errors
    /// As [`Payload::otlp`], or if the request is corrupt.
    pub fn otlp_body(&self) -> Result<bytes::Bytes, Refusal> {
        if let Self::OtlpProfiles(profiles) = self {
            return Ok(profiles.body.clone());
        }
        let body = self.otlp()?.bytes();
        body.map_err(|error| Refusal::malformed(error.to_string()))
    }

    /// Returns the payload for a component that only accepts Prometheus series.
    ///
    /// # Errors
    /// As [`Payload::otlp`].
    pub fn prometheus(&self) -> Result<&PrometheusPayload, Refusal> {
        match self {
            Self::Prometheus(series) => Ok(series),
            other => Err(other.family_mismatch("Prometheus series")),
        }
    }

    /// Returns the payload for a component that only accepts Loki streams.
    ///
    /// # Errors
    /// As [`Payload::otlp`].
    pub fn loki(&self) -> Result<&LokiPayload, Refusal> {
        match self {
            Self::Loki(loki) => Ok(loki),
            other => Err(other.family_mismatch("Loki streams")),
        }
    }

    /// Returns the payload for a component that only accepts profiles.
    ///
    /// # Errors
    /// As [`Payload::otlp`].
    pub fn pyroscope(&self) -> Result<&PyroscopePayload, Refusal> {
        match self {
            Self::Pyroscope(pyroscope) => Ok(pyroscope),
            other => Err(other.family_mismatch("profiles")),
        }
    }

    fn family_mismatch(&self, expected: &str) -> Refusal {
        let actual = match self {
            Self::Otlp(_) => "OTLP",
            Self::OtlpProfiles(_) => "OTLP profiles",
            Self::Prometheus(_) => "Prometheus series",
            Self::Loki(_) => "Loki streams",
            Self::Pyroscope(_) => "profiles",
        };
        Refusal::invalid("wrong_family", format!("expected {expected}, got {actual}"))
    }
}
