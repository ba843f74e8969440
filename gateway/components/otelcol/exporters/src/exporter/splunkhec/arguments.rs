//! The arguments of `otelcol.exporter.splunkhec`.

use std::{collections::BTreeMap, time::Duration};

use syntax::Secret;

use crate::{exporter::otlphttp::HttpClientBlock, queued::DeliveryBlocks};

/// Arguments of `otelcol.exporter.splunkhec`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// The connection to Splunk. The path of its `endpoint` defaults to `/services/collector`.
    #[block]
    pub(super) client: SplunkClientBlock,
    /// The token and the format of events.
    #[block]
    pub(super) splunk: SplunkBlock,
    /// The attributes that set an event's metadata.
    #[block(default)]
    pub(super) otel_attrs_to_hec_metadata: MetadataAttributes,
    #[squash]
    pub(super) delivery: DeliveryBlocks,
}

/// The connection to Splunk.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SplunkClientBlock {
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks.
    #[attr(default = false)]
    pub(super) insecure_skip_verify: bool,
    #[squash]
    pub(super) http: HttpClientBlock,
}

/// The token and the format of events.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SplunkBlock {
    /// The HEC token.
    #[attr]
    pub(super) token: Secret,
    /// How long to wait for indexer acknowledgement before resending, if the token uses it. `"0s"`
    /// disables waiting. Specific to Corten.
    #[attr(default = "5m")]
    pub(super) ack_timeout: Duration,
    /// The default index of events.
    #[attr(default)]
    pub(super) index: String,
    /// The default source of events.
    #[attr(default)]
    pub(super) source: String,
    /// The default source type of events.
    #[attr(default)]
    pub(super) sourcetype: String,
    /// Whether to send requests uncompressed.
    #[attr(default = false)]
    pub(super) disable_compression: bool,
    /// Whether to send only the body of each log record, for `/services/collector/raw`. Attributes
    /// then do not select the index or other metadata.
    #[attr(default = false)]
    pub(super) export_raw: bool,
    /// Whether to send log records other than profiling data. If false, they are dropped as
    /// `filtered`.
    #[attr(default = true)]
    pub(super) log_data_enabled: bool,
    /// Whether to send the log records of the scope `otel.profiling`.
    #[attr(default = true)]
    pub(super) profiling_data_enabled: bool,
    /// Maximum uncompressed bytes of a request with logs; 0 is unlimited.
    #[attr(default = 2097152)]
    pub(super) max_content_length_logs: u64,
    /// Maximum uncompressed bytes of a request with metrics; 0 is unlimited.
    #[attr(default = 2097152)]
    pub(super) max_content_length_metrics: u64,
    /// Maximum uncompressed bytes of a request with spans; 0 is unlimited.
    #[attr(default = 2097152)]
    pub(super) max_content_length_traces: u64,
    /// Maximum bytes of an event; 0 is unlimited. A larger one becomes a dead letter.
    #[attr(default = 5242880)]
    pub(super) max_event_size: u64,
    /// The app name in request headers.
    #[attr(default = "Corten")]
    pub(super) splunk_app_name: String,
    /// The app version in request headers.
    #[attr(default)]
    pub(super) splunk_app_version: String,
    /// Whether to check Splunk's health at startup.
    #[attr(default = false, unused = "data is queued while Splunk is unavailable")]
    health_check_enabled: bool,
    /// The path of the health check.
    #[attr(
        default = "/services/collector/health",
        unused = "there is no health check at startup"
    )]
    health_path: String,
    /// Whether to merge metrics with the same dimensions into one event.
    #[attr(default = false, unused = "each value is sent as its own event")]
    use_multi_metric_format: bool,
    /// The names of the severity fields.
    #[block(default)]
    pub(super) otel_to_hec_fields: SeverityFields,
    /// Heartbeat events.
    #[block]
    heartbeat: Option<HeartbeatBlock>,
    /// Metrics about heartbeats.
    #[block]
    telemetry: Option<HeartbeatTelemetry>,
}

/// The names of the severity fields.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SeverityFields {
    /// The field for the severity number.
    #[attr(default = "otel.log.severity.number")]
    pub(super) severity_number: String,
    /// The field for the severity text.
    #[attr(default = "otel.log.severity.text")]
    pub(super) severity_text: String,
}

/// The attributes of an item or its resource that set an event's metadata.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct MetadataAttributes {
    /// The attribute for the host.
    #[attr(default = "host.name")]
    pub(super) host: String,
    /// The attribute for the index.
    #[attr(default = "com.splunk.index")]
    pub(super) index: String,
    /// The attribute for the source.
    #[attr(default = "com.splunk.source")]
    pub(super) source: String,
    /// The attribute for the source type.
    #[attr(default = "com.splunk.sourcetype")]
    pub(super) sourcetype: String,
}

/// Heartbeat events.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct HeartbeatBlock {
    /// Time between heartbeats.
    #[attr(default = "0s", unused = "no heartbeats are sent")]
    interval: Duration,
    /// Whether to send a heartbeat at startup.
    #[attr(default = false, unused = "no heartbeats are sent")]
    startup: bool,
}

/// Metrics about heartbeats.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct HeartbeatTelemetry {
    /// Whether to expose the metrics.
    #[attr(default = false, unused = "no heartbeats are sent")]
    enabled: bool,
    /// Other names for the metrics.
    #[attr(unused = "no heartbeats are sent")]
    override_metrics_names: Option<BTreeMap<String, String>>,
    /// More labels for the metrics.
    #[attr(unused = "no heartbeats are sent")]
    extra_attributes: Option<BTreeMap<String, String>>,
}
