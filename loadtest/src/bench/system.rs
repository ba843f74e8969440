//! The systems that a benchmark compares.

use std::path::PathBuf;

use super::{Peer, Visitor};
use crate::{
    Encoding, Error,
    error::Context,
    process::{Command, Ready},
    sut::{Template, Wiring},
    tier::Tier,
};

/// A system under test.
#[derive(Clone, Debug)]
pub struct System {
    /// Its name in the table.
    pub name: String,
    /// The kind of system.
    pub kind: Kind,
    /// The number of nodes that share the load.
    pub nodes: usize,
    /// A simulated web UI user, if any.
    pub visitor: Option<Visitor>,
}

/// The kind of a system under test.
#[derive(Clone, Debug)]
pub enum Kind {
    /// Any command; see [`Template`].
    Command(Template),
    /// Corten, forwarding OTLP/gRPC.
    Gateway {
        /// Its executable.
        program: PathBuf,
        /// Whether it acknowledges from the WAL instead of waiting for the backend.
        durable: bool,
        /// Whether its nodes form a cluster and route data to its owner.
        clustered: bool,
    },
    /// Another gateway with an equivalent configuration.
    Peer {
        /// Its executable.
        program: PathBuf,
        /// Which gateway it is.
        peer: Peer,
        /// Whether it writes data to disk before responding.
        durable: bool,
    },
    /// The bare server: this program's own `tonic-server`.
    TonicServer {
        /// This program's executable.
        program: PathBuf,
    },
}

impl System {
    /// A single node without a web UI user.
    pub fn new(name: &str, kind: Kind) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            nodes: 1,
            visitor: None,
        }
    }

    /// Whether accepted data reaches the sink.
    pub fn delivers(&self) -> bool {
        !matches!(self.kind, Kind::TonicServer { .. })
    }

    /// Whether it supports this encoding. tonic is built without compression.
    pub fn accepts(&self, encoding: Encoding) -> bool {
        self.delivers() || encoding == Encoding::Identity
    }

    /// Whether its nodes must form a cluster before the measurement.
    pub(super) fn is_clustered(&self) -> bool {
        matches!(self.kind, Kind::Gateway { clustered, .. } if clustered)
    }

    /// The command that starts one node, and its readiness check.
    pub(super) fn prepare(
        &self,
        tier: &mut Tier,
        wiring: &Wiring,
        encoding: Encoding,
    ) -> Result<(Command, Ready), Error> {
        let directory = wiring.storage.parent().unwrap_or(&wiring.storage);
        let log = directory.join("system.log");
        let ready = Ready::Tcp(wiring.grpc.to_string());
        match &self.kind {
            Kind::Command(template) => Ok((template.fill(wiring, &log), ready)),
            Kind::Peer {
                program,
                peer,
                durable,
            } => {
                let file = wiring.storage.with_extension("yaml");
                std::fs::write(&file, peer.config(wiring, encoding, *durable).to_string())
                    .context(|| format!("write {}", file.display()))?;
                let command = Command {
                    program: program.clone(),
                    arguments: peer.arguments(wiring, &file),
                    environment: Vec::new(),
                    log,
                };
                Ok((command, ready))
            }
            Kind::TonicServer { program } => {
                let arguments = vec!["tonic-server".into(), wiring.grpc.to_string().into()];
                let program = program.clone();
                Ok((
                    Command {
                        program,
                        arguments,
                        environment: Vec::new(),
                        log,
                    },
                    ready,
                ))
            }
            Kind::Gateway {
                program,
                durable,
                clustered: true,
            } => tier.prepare(program, wiring, &config(wiring, encoding, *durable, true)),
            Kind::Gateway {
                program, durable, ..
            } => {
                let file = wiring.storage.with_extension("alloy");
                std::fs::write(&file, config(wiring, encoding, *durable, false))
                    .context(|| format!("write {}", file.display()))?;
                let arguments = vec![
                    "run".into(),
                    file.into(),
                    format!("--server.http.listen-addr={}", wiring.admin).into(),
                    format!("--storage.path={}", wiring.storage.display()).into(),
                ];
                let program = program.clone();
                let command = Command {
                    program,
                    arguments,
                    environment: Vec::new(),
                    log,
                };
                let address = wiring.admin.to_string();
                Ok((
                    command,
                    Ready::Http {
                        address,
                        path: "/-/ready".into(),
                    },
                ))
            }
        }
    }
}

/// The gateway's configuration, which forwards in the incoming encoding.
fn config(wiring: &Wiring, encoding: Encoding, durable: bool, clustered: bool) -> String {
    let compression = match encoding {
        Encoding::Identity => "none",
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
