//! Progress indicators on standard error. They appear only on a terminal and are cleared on
//! completion.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Redraw interval.
const TICK: Duration = Duration::from_millis(200);

/// Returns a progress bar for a known number of steps.
pub(super) fn bar(activity: &'static str, steps: u64) -> ProgressBar {
    apply_style(
        ProgressBar::new(steps),
        activity,
        "{msg} {wide_bar} {percent:>3} %, {eta} left",
    )
}

/// Shows a spinner while `work` runs.
pub(super) fn during<T>(activity: &'static str, work: impl FnOnce() -> T) -> T {
    let _shown = spinner(activity);
    work()
}

/// Returns a spinner, for async work of unknown length.
pub(super) fn spinner(activity: &'static str) -> ProgressBar {
    apply_style(
        ProgressBar::new_spinner(),
        activity,
        "{spinner} {msg}, {elapsed} elapsed",
    )
}

fn apply_style(bar: ProgressBar, activity: &'static str, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the built-in templates are valid");
    let bar = bar.with_style(style).with_message(activity);
    let bar = bar.with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.tick();
        bar.enable_steady_tick(TICK);
    }
    bar
}
