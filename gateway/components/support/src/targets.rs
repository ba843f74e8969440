//! Code shared by the components that take targets.

mod feed;
mod tasks;

use engine::{discovery::Target, graph::ComponentContext};
pub use feed::{TargetFeed, TargetList, TargetSubscription};
pub use tasks::TargetTasks;

/// Reports an empty list, or the targets that lack `label`.
pub fn report_unusable(ctx: &ComponentContext, targets: &[Target], label: &str) {
    let is_unusable = |target: &&Target| target.get(label).is_none_or(str::is_empty);
    let unusable = targets.iter().filter(is_unusable).count();
    let all = targets.len();
    if all == 0 {
        ctx.report_no_match("has no targets");
    } else if unusable > 0 {
        ctx.report_no_match(format!(
            "skipping {unusable} of {all} targets, which lack the label {label}"
        ));
    }
}
