//! How far long work has come, on standard error if that is a terminal. It is gone when the work is.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// How often the time in it moves on.
const TICK: Duration = Duration::from_millis(200);

/// For work of so many steps.
pub(super) fn bar(doing: &'static str, steps: u64) -> ProgressBar {
    styled(
        ProgressBar::new(steps),
        doing,
        "{msg} {wide_bar} {percent:>3} %, {eta} left",
    )
}

/// For work of which it is not known beforehand how much it is.
pub(super) fn during<T>(doing: &'static str, work: impl FnOnce() -> T) -> T {
    let _shown = spinner(doing);
    work()
}

/// The same for work that waits.
pub(super) fn spinner(doing: &'static str) -> ProgressBar {
    styled(
        ProgressBar::new_spinner(),
        doing,
        "{spinner} {msg}, {elapsed} so far",
    )
}

fn styled(bar: ProgressBar, doing: &'static str, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are those above");
    let bar = bar.with_style(style).with_message(doing);
    let bar = bar.with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.tick();
        bar.enable_steady_tick(TICK);
    }
    bar
}
