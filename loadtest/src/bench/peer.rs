//! Other gateways, configured like Corten: OTLP/gRPC in and out, with the same encoding.

use std::{ffi::OsString, path::Path};

use serde_json::{Value, json};

use crate::{BodyEncoding, sut::SutAddresses};

/// A third-party gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerGateway {
    /// otel-arrow's dataflow engine. Its durable buffer acknowledges before the fsync.
    Dataflow {
        /// The number of cores to use. The default is all of them.
        cores: Option<usize>,
    },
    /// The OpenTelemetry Collector. Its durable mode fsyncs, and needs the `file_storage`
    /// extension.
    Collector,
}

impl PeerGateway {
    /// Its configuration as JSON, which is also valid YAML. Unless `durable`, it responds after the
    /// backend does.
    pub(super) fn config(
        self,
        wiring: &SutAddresses,
        encoding: BodyEncoding,
        durable: bool,
    ) -> Value {
        let compression = (encoding != BodyEncoding::Identity).then(|| encoding.as_str());
        match self {
            Self::Dataflow { .. } => dataflow_config(wiring, compression, durable),
            Self::Collector => collector_config(wiring, compression, durable),
        }
    }

    /// Its command line, with the configuration in `file`.
    pub(super) fn arguments(self, wiring: &SutAddresses, file: &Path) -> Vec<OsString> {
        let mut arguments = vec!["--config".into(), file.into()];
        if let Self::Dataflow { cores } = self {
            arguments.push(format!("--http-admin-bind={}", wiring.admin).into());
            arguments.extend(cores.map(|cores| format!("--num-cores={cores}").into()));
        }
        arguments
    }
}

fn dataflow_config(wiring: &SutAddresses, compression: Option<&str>, durable: bool) -> Value {
    let grpc = json!({ "listening_addr": wiring.grpc.to_string(), "wait_for_result": true });
    let backend = format!("http://{}", wiring.backend_grpc);
    let mut nodes = json!({
        "in": { "type": "receiver:otlp", "config": { "protocols": { "grpc": grpc } } },
        "out": {
            "type": "exporter:otlp_grpc",
            "config": { "grpc_endpoint": backend, "compression": compression },
        },
    });
    let mut connections = json!([{ "from": "in", "to": "out" }]);
    if durable {
        nodes["buffer"] = json!({
            "type": "processor:durable_buffer",
            "config": {
                "path": wiring.storage,
                "otlp_handling": "pass_through",
                "size_cap_policy": "backpressure",
            },
        });
        connections = json!([{ "from": "in", "to": "buffer" }, { "from": "buffer", "to": "out" }]);
    }
    let pipeline = json!({ "nodes": nodes, "connections": connections });
    json!({
        "version": "otel_dataflow/v1",
        "engine": {},
        "groups": { "default": { "pipelines": { "main": pipeline } } },
    })
}

fn collector_config(wiring: &SutAddresses, compression: Option<&str>, durable: bool) -> Value {
    let pipeline = json!({ "receivers": ["otlp"], "exporters": ["otlp"] });
    let mut config = json!({
        "receivers": { "otlp": { "protocols": { "grpc": { "endpoint": wiring.grpc.to_string() } } } },
        "exporters": {
            "otlp": {
                "endpoint": wiring.backend_grpc.to_string(),
                "compression": compression.unwrap_or("none"),
                "tls": { "insecure": true },
                "sending_queue": { "enabled": false },
            },
        },
        "service": {
            // The peer's metrics server would listen on a fixed port.
            "telemetry": { "metrics": { "level": "none" } },
            "pipelines": { "logs": pipeline, "metrics": pipeline, "traces": pipeline },
        },
    });
    if durable {
        let storage =
            json!({ "directory": wiring.storage, "create_directory": true, "fsync": true });
        config["extensions"] = json!({ "file_storage": storage });
        config["service"]["extensions"] = json!(["file_storage"]);
        config["exporters"]["otlp"]["sending_queue"] =
            json!({ "storage": "file_storage", "block_on_overflow": true });
    }
    config
}
