//! Code shared by the components that take targets.

mod feed;
mod lookup;
mod reader_feed;
mod tasks;

use engine::{discovery::Target, graph::ComponentContext};
pub use feed::{TargetFeed, TargetList, TargetSubscription};
pub use lookup::TargetLookup;
pub use reader_feed::{ListVersion, ReaderSubscription};
pub use tasks::TargetTasks;

/// Reports an empty list, or the targets that lack `label`.
pub fn report_unusable(ctx: &ComponentContext, targets: &[Target], label: &str) {
    if let Some(message) = describe_unusable(targets, label) {
        ctx.report_no_match(message);
    }
}

/// The message of [`report_unusable`], if there is anything to report.
pub(crate) fn describe_unusable(targets: &[Target], label: &str) -> Option<String> {
    let is_unusable = |target: &&Target| target.get(label).is_none_or(str::is_empty);
    let unusable = targets.iter().filter(is_unusable).count();
    let all = targets.len();
    if all == 0 {
        return Some("has no targets".to_owned());
    }
    (unusable > 0)
        .then(|| format!("skipping {unusable} of {all} targets, which lack the label {label}"))
}
