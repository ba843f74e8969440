//! Corten's own metrics, logs and traces.

mod classic;
mod lines;
mod live;
mod logs;
mod metrics;
mod metrics_endpoints;
pub mod redact;
mod renamed;
mod spans;

pub use classic::{CLASSIC, classic, wants_open_metrics};
pub use lines::{Lines, OwnLine, WantedLines, quietly};
pub use live::LiveDebugging;
pub use logs::{Format, Level, LogSettings, Logs, SHOWN};
pub use metrics::{Metrics, OPEN_METRICS};
pub use metrics_endpoints::{
    IN_PROCESS_ADDRESS, MetricsEndpoint, MetricsEndpoints, Open, Query, Shown, TIMEOUT_HEADER,
};
pub use spans::{SERVICE_NAME, Sampling, Spans, Wanted, is_sampled, resource};
