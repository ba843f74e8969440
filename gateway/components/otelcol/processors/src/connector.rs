//! The `otelcol.connector.*` components, which derive one signal from another.

pub mod aggregation;
pub mod count;
mod derived;
pub mod exceptions;
pub(crate) mod failover;
pub mod forward;
pub mod host_info;
pub mod measured;
pub mod routing;
pub mod servicegraph;
pub mod signaltometrics;
pub mod spanlogs;
pub mod spanmetrics;
