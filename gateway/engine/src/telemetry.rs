//! Corten's own metrics, logs and traces.

mod aliases;
pub mod build_info;
mod classic;
mod durations;
mod families;
mod lines;
mod live;
mod logs;
mod metrics;
mod metrics_endpoints;
pub mod redact;
mod spans;

pub use aliases::{CollectorNames, CollectorSample};
pub use classic::{CLASSIC, classic, wants_open_metrics};
pub use durations::{RequestDurations, RequestTimer};
pub use lines::{InternalLogBuffer, InternalLogLine, LogSubscription, quietly};
pub use live::LiveDebugging;
pub use logs::{LogFormat, LogHandle, LogLevel, LogSettings, SHOWN};
pub use metrics::{MetricsRegistry, OPEN_METRICS};
pub use metrics_endpoints::{
    COMPONENT_PATH_PREFIX, EndpointGuard, IN_PROCESS_ADDRESS, MetricsEndpoint, MetricsEndpoints,
    MetricsFuture, ScrapeQuery, TIMEOUT_HEADER,
};
pub use spans::{SERVICE_NAME, Sampling, SpanSubscription, TracingHandle, is_sampled, resource};
