//! The systems that a benchmark compares.

use std::path::PathBuf;

use super::UiClient;
use crate::{
    BodyEncoding, Error,
    cluster::ClusterLauncher,
    error::ErrorContext,
    process::{ProcessCommand, ReadinessCheck},
    sut::{CommandTemplate, SutAddresses},
};

/// A system under test.
#[derive(Clone, Debug)]
pub struct BenchSystem {
    /// Its name in the table.
    pub name: String,
    /// The kind of system.
    pub kind: SystemKind,
    /// The number of nodes that share the load.
    pub nodes: usize,
    /// A simulated web UI user, if any.
    pub visitor: Option<UiClient>,
}

/// The kind of a system under test.
#[derive(Clone, Debug)]
pub enum SystemKind {
    /// Any command; see [`CommandTemplate`].
    Command(CommandTemplate),
    /// Corten, forwarding OTLP/gRPC.
    Gateway {
        /// Its executable.
        program: PathBuf,
        /// Whether it acknowledges from the WAL instead of waiting for the backend.
        durable: bool,
        /// Whether its nodes form a cluster and route data to its owner.
        clustered: bool,
    },
    /// The bare server: this program's own `tonic-server`.
    TonicServer {
        /// This program's executable.
        program: PathBuf,
    },
}

impl BenchSystem {
    /// A single node without a web UI user.
    pub fn new(name: &str, kind: SystemKind) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            nodes: 1,
            visitor: None,
        }
    }

    /// Whether accepted data reaches the sink.
    pub fn delivers(&self) -> bool {
        !matches!(self.kind, SystemKind::TonicServer { .. })
    }

    /// Whether it supports this encoding. tonic is built without compression.
    pub fn accepts(&self, encoding: BodyEncoding) -> bool {
        self.delivers() || encoding == BodyEncoding::Identity
    }

    /// Whether its nodes must form a cluster before the measurement.
    pub(super) fn is_clustered(&self) -> bool {
        matches!(self.kind, SystemKind::Gateway { clustered, .. } if clustered)
    }

    /// The command that starts one node, and its readiness check.
    pub(super) fn prepare(
        &self,
        tier: &mut ClusterLauncher,
        wiring: &SutAddresses,
        encoding: BodyEncoding,
    ) -> Result<(ProcessCommand, ReadinessCheck), Error> {
        let directory = wiring.storage.parent().unwrap_or(&wiring.storage);
        let log = directory.join("system.log");
        let ready = ReadinessCheck::Tcp(wiring.grpc.to_string());
        match &self.kind {
            SystemKind::Command(template) => Ok((template.fill(wiring, &log), ready)),
            SystemKind::TonicServer { program } => {
                let arguments = vec!["tonic-server".into(), wiring.grpc.to_string().into()];
                let program = program.clone();
                Ok((
                    ProcessCommand {
                        program,
                        arguments,
                        environment: Vec::new(),
                        log,
                    },
                    ready,
                ))
            }
            SystemKind::Gateway {
                program,
                durable,
                clustered: true,
            } => tier.prepare(
                program,
                wiring,
                &render_config(wiring, encoding, *durable, true),
            ),
            SystemKind::Gateway {
                program, durable, ..
            } => {
                let file = wiring.storage.with_extension("alloy");
                std::fs::write(&file, render_config(wiring, encoding, *durable, false))
                    .context(|| format!("write {}", file.display()))?;

                let arguments = vec![
                    "run".into(),
                    file.into(),
                    format!("--server.http.listen-addr={}", wiring.admin).into(),
                    format!("--storage.path={}", wiring.storage.display()).into(),
                ];
                let program = program.clone();
                let command = ProcessCommand {
                    program,
                    arguments,
                    environment: Vec::new(),
                    log,
                };
                let address = wiring.admin.to_string();

                Ok((
                    command,
                    ReadinessCheck::Http {
                        address,
                        path: "/-/ready".into(),
                    },
                ))
            }
        }
    }
}

/// The gateway's configuration, which forwards in the incoming encoding.
fn render_config(
    wiring: &SutAddresses,
    encoding: BodyEncoding,
    durable: bool,
    clustered: bool,
) -> String {
    let compression = match encoding {
        BodyEncoding::Identity => "none",
        other => other.as_str(),
    };
    format!(
        r#"logging {{
	level = "warn"
}}

livedebugging {{
	enabled = true
}}

otelcol.receiver.otlp "in" {{
	grpc {{
		endpoint = "{grpc}"
	}}

	clustering {{
		enabled = {clustered}
	}}

	output {{
		logs    = [otelcol.exporter.otlp.out.input]
		metrics = [otelcol.exporter.otlp.out.input]
		traces  = [otelcol.exporter.otlp.out.input]
	}}
}}

otelcol.exporter.otlp "out" {{
	client {{
		endpoint    = "{backend}"
		compression = "{compression}"

		tls {{
			insecure = true
		}}
	}}

	sending_queue {{
		enabled = {durable}
	}}
}}
"#,
        grpc = wiring.grpc,
        backend = wiring.backend_grpc,
    )
}
