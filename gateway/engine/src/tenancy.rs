//! Per-tenant limits and usage. This state outlives reloads; the `tenancy` block only replaces the
//! [`TenantPolicy`].
//!
//! Rates are charged on the node that receives a request, before it is sharded, so that a request
//! is accepted or refused as a whole. Series and queue sizes are checked by [`TenantGuard`] on the
//! node that stores the data, because only that node knows them.

mod assignments;
mod attached_queues;
mod budget_gossip;
mod demand;
mod guard;
mod ha_replicas;
mod limiter;
mod limits;
mod maintenance;
mod metrics;
mod policy;
mod principal;
mod rate;
mod recent_usage;
mod refusal_sampler;
mod registry;
mod sent;
mod series;
mod series_keys;
mod series_moves;
mod series_set;
mod series_sketch;
mod series_transfer;
pub mod state_file;
#[cfg(test)]
mod tests;
mod usage;
mod usage_counters;
mod usage_file;
mod usage_handoff;

pub use budget_gossip::BudgetGossip;
pub use demand::ReportLimits;
pub use guard::TenantGuard;
pub use limits::{LimitTable, NamePatterns, RateKey, RateLimit, RateUnit, TenantLimits};
pub use policy::TenantPolicy;
pub use principal::{CredentialVerifier, Principal};
pub use recent_usage::TenantRates;
pub use registry::{RateCharge, TenantRegistry};
pub use sent::{REMOVED_DESTINATIONS, TenantSeries};
pub(crate) use series::StateAccounts;
pub use series_keys::SeriesIdentity;
pub use series_sketch::{SeriesSketch, estimate_cardinality};
pub use usage::{DestinationUsage, TenantUsage, UsageBySignal};
