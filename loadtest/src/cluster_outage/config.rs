//! The gateway's configuration for the failure scenarios.

use crate::sut::SutAddresses;

/// The component that sends to the gRPC backend.
pub(crate) const GRPC_EXPORTER: &str = "otelcol.exporter.otlp.grpc";

/// The component that sends to the HTTP backend.
pub(crate) const HTTP_EXPORTER: &str = "otelcol.exporter.otlphttp.http";

/// The contents of `config.alloy`. Each `variant` has different limits that are never reached, so
/// that a reload replaces the receiver and both exporters. Retries are unlimited, and only one
/// exporter compresses.
pub(crate) fn render_config(wiring: &SutAddresses, variant: u32) -> String {
    let queue_size = 1_000_000 + variant;
    let request_mebibytes = 8 + variant;
    let SutAddresses {
        grpc,
        http,
        backend_grpc,
        backend_http,
        ..
    } = wiring;
    format!(
        r#"otelcol.receiver.otlp "applications" {{
	grpc {{
		endpoint          = "{grpc}"
		include_metadata  = true
		max_recv_msg_size = "{request_mebibytes}MiB"
	}}

	http {{
		endpoint         = "{http}"
		include_metadata = true
	}}

	clustering {{
		enabled = true
	}}

	output {{
		logs    = [{GRPC_EXPORTER}.input, {HTTP_EXPORTER}.input]
		metrics = [{GRPC_EXPORTER}.input, {HTTP_EXPORTER}.input]
		traces  = [{GRPC_EXPORTER}.input, {HTTP_EXPORTER}.input]
	}}
}}

otelcol.auth.headers "tenant" {{
	header {{
		key          = "X-Scope-OrgID"
		from_context = "X-Scope-OrgID"
	}}
}}

otelcol.exporter.otlp "grpc" {{
	client {{
		endpoint    = "{backend_grpc}"
		compression = "none"
		auth        = otelcol.auth.headers.tenant.handler

		tls {{
			insecure = true
		}}
	}}

	retry_on_failure {{
		initial_interval = "100ms"
		max_interval     = "1s"
		max_elapsed_time = "0s"
	}}

	sending_queue {{
		queue_size = {queue_size}
	}}
}}

otelcol.exporter.otlphttp "http" {{
	client {{
		endpoint    = "http://{backend_http}"
		compression = "gzip"
		auth        = otelcol.auth.headers.tenant.handler

		tls {{
			insecure = true
		}}
	}}

	retry_on_failure {{
		initial_interval = "100ms"
		max_interval     = "1s"
		max_elapsed_time = "0s"
	}}

	sending_queue {{
		queue_size = {queue_size}
	}}
}}
"#
    )
}
