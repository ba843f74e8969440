//! The scenario's edge node, which queues one client's data and forwards it to the cluster.

use std::{net::SocketAddr, path::Path};

use crate::{
    Error,
    error::ErrorContext,
    process::{ProcessCommand, ReadinessCheck},
    sut::SutAddresses,
};

/// Writes the configuration of an edge node that forwards to `gateway`, and returns its command.
pub(super) fn prepare_node(
    program: &Path,
    wiring: &SutAddresses,
    gateway: SocketAddr,
) -> Result<(ProcessCommand, ReadinessCheck), Error> {
    let file = wiring.directory().join("edge.alloy");
    std::fs::write(&file, render_config(wiring, gateway))
        .context(|| format!("write {}", file.display()))?;
    let command = ProcessCommand {
        program: program.to_owned(),
        arguments: vec![
            "run".into(),
            file.into(),
            format!("--server.http.listen-addr={}", wiring.admin).into(),
            format!("--storage.path={}", wiring.storage.display()).into(),
        ],
        environment: Vec::new(),
        log: wiring.directory().join("edge.log"),
    };
    let ready = ReadinessCheck::Http {
        address: wiring.admin.to_string(),
        path: "/-/ready".into(),
    };
    Ok((command, ready))
}

fn render_config(wiring: &SutAddresses, gateway: SocketAddr) -> String {
    let SutAddresses { grpc, http, .. } = wiring;
    format!(
        r#"otelcol.receiver.otlp "site" {{
	// Applications name their tenant in the X-Scope-OrgID header.
	grpc {{
		endpoint         = "{grpc}"
		include_metadata = true
	}}

	http {{
		endpoint         = "{http}"
		include_metadata = true
	}}

	output {{
		metrics = [otelcol.exporter.otlp.gateway.input]
		logs    = [otelcol.exporter.otlp.gateway.input]
		traces  = [otelcol.exporter.otlp.gateway.input]
	}}
}}

otelcol.auth.headers "tenant" {{
	header {{
		key          = "X-Scope-OrgID"
		from_context = "X-Scope-OrgID"
	}}
}}

otelcol.exporter.otlp "gateway" {{
	client {{
		endpoint = "http://{gateway}"
		auth     = otelcol.auth.headers.tenant.handler
	}}

	retry_on_failure {{
		initial_interval = "100ms"
		max_interval     = "1s"
	}}
}}
"#
    )
}
