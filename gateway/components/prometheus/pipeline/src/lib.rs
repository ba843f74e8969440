//! Components that scrape, receive, process and write Prometheus metrics.

pub mod aggregate;
pub mod echo;
pub mod enrich;
pub mod receive_http;
pub mod relabel;
pub mod remote_write;
pub mod scrape;
pub mod table;
pub mod tenant;

pub use support::receivers::prometheus::{MetricsReceiver, ReceiverExports, fanout};

use engine::batch::PrometheusPayload;

/// Maximum time a sample's timestamp can be in the future, as in Prometheus. A backend that accepts
/// a later one rejects all following samples as out of order.
const AHEAD_MILLISECONDS: i64 = 10 * 60 * 1000;

/// Formats series for live debugging.
pub fn describe(series: &PrometheusPayload) -> String {
    echo::describe_request(series.body())
}
