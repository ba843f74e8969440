//! Streaming aggregation of Prometheus series. The caller provides the clock, storage and network.
//!
//! ```text
//! request -> RuleSet::split -> unmatched series
//!                 `-> entries -> (WAL, owner) -> GroupTable::ingest -> GroupTable::flush -> outputs and state
//! ```
//!
//! A *group* is one output series, or all series of one output histogram, with the state of its
//! inputs. It is the unit of storage and of ownership. Ingesting a sample twice has no effect, so
//! entries may be retried and replayed against any saved version of a group.
//!
//! All times are Unix milliseconds.

mod entry;
mod group;
mod history;
mod labels;
mod native;
mod rule;
mod rule_index;
mod rule_set;
mod state;
mod table;
#[cfg(test)]
mod tests;
mod transition;

pub use entry::{Entries, GroupKey, partition};
pub use group::{Clock, RuleChanges, SampleCounts, Timing};
pub use history::SplitHistory;
pub use rule::{Aggregation, Grouping, LabelMatcher, Rule, RuleId};
pub use rule_set::{RuleSet, SplitRequest};
pub use state::StateError;
pub use table::{Arrival, Flush, GroupTable, RevisionTag};
pub use transition::NewlyConsumed;
