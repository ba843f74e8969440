//! Calculates which metrics, labels and resolution a set of PromQL queries needs. When in doubt, the
//! data is needed.
//!
//! ```text
//! rule files, dashboards, query logs -> QuerySet::read -> each query's uses of series
//! a rule of the configuration -> SeriesChange -> QuerySet::find_conflicts
//! the series of a backend -> SavingsPlanner -> rules without conflicts
//! ```

mod change;
mod documents;
mod name_index;
mod query;
mod query_set;
mod rule_text;
mod savings;
mod selector;
mod series_use;
#[cfg(test)]
mod tests;
mod variables;

pub use change::{AggregationChange, ConflictSeverity, QueryConflict, SeriesChange};
pub use documents::DocumentError;
pub use name_index::MetricNameIndex;
pub use query::Query;
pub use query_set::QuerySet;
pub use rule_text::{format_aggregation_rule, format_drop_rule, format_warnings, string_literal};
pub use savings::{
    MetricType, SavingsPlan, SavingsPlanner, SuggestedRule, Suggestion, is_essential_metric,
};
pub use selector::{SeriesSelector, ValueSet};

const NAME: &str = "__name__";

/// The labels without which the series of histograms and summaries cannot be combined.
const BOUND_LABELS: [&str; 2] = ["le", "quantile"];
