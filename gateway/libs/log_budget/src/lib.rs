//! Keeps a tenant's logs within a number of bytes per second by thinning the most frequent patterns.
//!
//! A batch takes two steps, so that lines are parsed only during a flood, and outside any lock:
//!
//! 1. [`TenantBudget::count`] charges a [`LineTally`] to its services and seconds. If the tenant is
//!    within its budget, that is all.
//! 2. Otherwise it marks the lines of services that exceed their fair share. The caller turns those
//!    into [`Candidates`], and [`TenantBudget::select`] gives each its [`Verdict`].
//!
//! No sample rate depends on the hash that selects the line, so the rates add up to the input.

mod arrivals;
mod bucket;
mod candidates;
mod fair_share;
mod gossip;
mod line_seconds;
mod pattern;
mod pattern_table;
mod seconds;
mod selection;
mod service_rates;
mod snapshot;
mod spending;
mod tally;
mod tenant;
#[cfg(test)]
mod tests;
mod thinning;
mod word_counts;

pub use candidates::{Candidates, LogLine};
pub use fair_share::find_level;
pub use gossip::{BudgetKey, NodeDemand, PeerDemand, PeerReports};
pub use pattern::{LEVEL_KEYS, LogLevel, TRACE_KEYS};
pub use selection::{LineSelection, Verdict};
pub use snapshot::{PatternUsage, ServiceUsage};
pub use tally::LineTally;
pub use tenant::TenantBudget;
