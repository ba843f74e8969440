//! The gRPC prober, which calls the health service (`grpc.health.v1`).

use std::collections::BTreeMap;

use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};
use tonic::{
    Code, Request, Status,
    metadata::{AsciiMetadataKey, AsciiMetadataValue},
};

use super::{
    address,
    report::{ProbeGauge, ProbeReport, ProbeStep},
    settings::{IpProtocol, SettingsError, ValidateSettings, null_as_default},
    tcp::{connect_tcp, split_host_port},
    tls::{HandshakeResult, TlsSettings, encrypt},
};
use crate::rpc;

const DURATION: ProbeGauge = ProbeGauge::new(
    "probe_grpc_duration_seconds",
    "Time spent in each phase of the gRPC probe, in seconds.",
);
const SSL: ProbeGauge = ProbeGauge::new("probe_grpc_ssl", "Whether the connection used TLS.");
const STATUS: ProbeGauge = ProbeGauge::new(
    "probe_grpc_status_code",
    "gRPC status code of the health check.",
);
const HEALTH: ProbeGauge = ProbeGauge::new(
    "probe_grpc_healthcheck_response",
    "Serving status that the health check returned.",
);

/// Serving statuses, by number.
const HEALTHS: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: i32 = 1;

const METHOD: &str = "/grpc.health.v1.Health/Check";

/// A gRPC probe failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrpcError {
    #[error(transparent)]
    Lookup(#[from] address::LookupError),
    #[error("health check failed with {:?}: {}", .0.code(), .0.message())]
    Check(#[source] Status),
    #[error("gRPC health check serving status is {0}")]
    NotServing(&'static str),
}

/// The `grpc` section of a module.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct GrpcSettings {
    service: String,
    tls: bool,
    #[serde(deserialize_with = "null_as_default")]
    tls_config: TlsSettings,
    ip_protocol_fallback: bool,
    preferred_ip_protocol: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) metadata: BTreeMap<String, Vec<String>>,
}

impl Default for GrpcSettings {
    fn default() -> Self {
        Self {
            service: String::new(),
            tls: false,
            tls_config: TlsSettings::default(),
            ip_protocol_fallback: true,
            preferred_ip_protocol: String::new(),
            metadata: BTreeMap::new(),
        }
    }
}

/// The health check request.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

impl ValidateSettings for GrpcSettings {
    fn check(&self) -> Result<(), SettingsError> {
        self.tls_config.check()
    }
}

impl GrpcSettings {
    pub(super) async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<(), GrpcError> {
        report.add(&DURATION, "resolve", 0.0);
        report.set(&SSL, 0.0);
        report.set(&STATUS, 0.0);

        let target = target
            .strip_prefix("http://")
            .or_else(|| target.strip_prefix("https://"))
            .unwrap_or(target);
        let target = target.split('/').next().unwrap_or_default();
        let default_port = if self.tls { 443 } else { 80 };
        let (host, port) =
            split_host_port(target).unwrap_or((target.trim_matches(['[', ']']), default_port));
        let protocol = IpProtocol::new(&self.preferred_ip_protocol, self.ip_protocol_fallback);
        let (mut address, elapsed) = address::resolve_target(host, &protocol, report).await?;
        address.set_port(port);
        report.add(&DURATION, "resolve", elapsed.as_secs_f64());

        for health in HEALTHS {
            report.set_with(&HEALTH, &[("serving_status", health)], 0.0);
        }
        // This value remains if the probe times out.
        report.set(&STATUS, f64::from(Code::DeadlineExceeded as i32));

        let started_at = Instant::now();
        let check = async {
            let stream = connect_tcp(address, "").await.map_err(to_unavailable)?;
            report.begin(ProbeStep::HttpResponse);
            if !self.tls {
                return self.check_health(stream, target).await;
            }
            let encrypted = encrypt(stream, &self.tls_config, host, &["h2"], report).await;
            let (stream, handshake) = encrypted.map_err(to_unavailable)?;
            self.report_tls(&handshake, report);
            self.check_health(stream, target).await
        };
        let result = check.await;
        report.add(&DURATION, "check", started_at.elapsed().as_secs_f64());
        let code = result.as_ref().err().map_or(Code::Ok, Status::code);
        report.set(&STATUS, f64::from(code as i32));

        let health = result.map_err(GrpcError::Check)?;
        let name = usize::try_from(health).ok();
        let name = name.and_then(|health| HEALTHS.get(health)).copied();
        let name = name.unwrap_or("UNKNOWN");
        report.set_with(&HEALTH, &[("serving_status", name)], 1.0);
        match health {
            SERVING => Ok(()),
            _ => Err(GrpcError::NotServing(name)),
        }
    }

    fn report_tls(&self, handshake: &HandshakeResult, report: &mut ProbeReport) {
        report.set(&SSL, 1.0);
        handshake.report(report);
    }

    /// Calls the health check and returns the serving status.
    async fn check_health(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        authority: &str,
    ) -> Result<i32, Status> {
        let scheme = if self.tls { "https" } else { "http" };
        let origin = format!("{scheme}://{authority}");
        let mut request = Request::new(HealthRequest {
            service: self.service.clone(),
        });
        for (name, values) in &self.metadata {
            let invalid_metadata =
                || Status::invalid_argument(format!("invalid gRPC metadata {name:?}"));
            let key: AsciiMetadataKey = name
                .to_lowercase()
                .parse()
                .map_err(|_| invalid_metadata())?;
            for value in values {
                let value: AsciiMetadataValue = value.parse().map_err(|_| invalid_metadata())?;
                request.metadata_mut().append(key.clone(), value);
            }
        }
        let response: HealthResponse = rpc::call_unary(stream, &origin, METHOD, request).await?;
        Ok(response.status)
    }
}

fn to_unavailable(error: impl std::error::Error) -> Status {
    Status::unavailable(error.to_string())
}
