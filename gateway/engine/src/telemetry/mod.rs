//! What Corten says of itself: metrics, logs and spans.

mod classic;
mod exhibits;
mod lines;
mod live;
mod logs;
mod metrics;
pub mod redact;
mod renamed;
mod spans;

pub use classic::{CLASSIC, classic, wants_open_metrics};
pub use exhibits::{Exhibit, Exhibits, IN_PROCESS_ADDRESS, Open, Query, Shown, TIMEOUT_HEADER};
pub use lines::{Lines, OwnLine, WantedLines, quietly};
pub use live::LiveDebugging;
pub use logs::{Format, Level, LogSettings, Logs, SHOWN};
pub use metrics::{Metrics, OPEN_METRICS};
pub use spans::{SERVICE_NAME, Sampling, Spans, Wanted, is_sampled, resource};
