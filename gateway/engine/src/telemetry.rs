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
pub use lines::{InternalLogBuffer, InternalLogLine, LogSubscription, quietly};
pub use live::LiveDebugging;
pub use logs::{LogFormat, LogHandle, LogLevel, LogSettings, SHOWN};
pub use metrics::{MetricsRegistry, OPEN_METRICS};
pub use metrics_endpoints::{
    EndpointGuard, IN_PROCESS_ADDRESS, MetricsEndpoint, MetricsEndpoints, MetricsFuture,
    ScrapeQuery, TIMEOUT_HEADER,
};
pub use spans::{SERVICE_NAME, Sampling, SpanSubscription, TracingHandle, is_sampled, resource};
