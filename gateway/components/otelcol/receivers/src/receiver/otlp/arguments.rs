//! The arguments of the OTLP receiver: those of Alloy, plus the `tenant` and `clustering` blocks.

use std::{net::SocketAddr, str::FromStr};

use engine::{graph::ComponentError, net::ListenAddress};
use otelcol_shared::{
    DebugMetrics, ProfilesOutputBlock,
    server_settings::{GrpcSettings, HttpSettings},
};
use support::{ArgumentError, tenant::TenantBlock};

use crate::receiver::clustering::ClusteringBlock;

/// Arguments of `otelcol.receiver.otlp`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Enables and configures the gRPC server.
    #[block]
    pub grpc: Option<GrpcServerBlock>,
    /// Enables and configures the HTTP server.
    #[block]
    pub http: Option<HttpServerBlock>,
    /// The header that names the tenant. Without this block, servers with `include_metadata = true`
    /// use `X-Scope-OrgID`, and others ignore the header. A login takes precedence over the header
    /// unless the user may delegate. Specific to Corten.
    #[block]
    pub tenant: Option<TenantBlock>,
    /// How data is distributed across the cluster. In a cluster, an omitted block means enabled where
    /// the later components need it and allow it. Specific to Corten.
    #[block]
    pub clustering: Option<ClusteringBlock>,
    /// Where to send the data.
    #[block]
    pub output: ProfilesOutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    pub debug_metrics: Option<DebugMetrics>,
}

/// The gRPC server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct GrpcServerBlock {
    /// `host:port` to listen on.
    #[attr(default = "0.0.0.0:4317")]
    pub endpoint: String,
    #[squash]
    pub settings: GrpcSettings,
}

/// The HTTP server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct HttpServerBlock {
    /// `host:port` to listen on.
    #[attr(default = "0.0.0.0:4318")]
    pub endpoint: String,
    /// The URL path for logs.
    #[attr(default = "/v1/logs")]
    pub logs_url_path: String,
    /// The URL path for metrics.
    #[attr(default = "/v1/metrics")]
    pub metrics_url_path: String,
    /// The URL path for profiles. Specific to Corten.
    #[attr(default = "/v1development/profiles")]
    pub profiles_url_path: String,
    /// The URL path for traces.
    #[attr(default = "/v1/traces")]
    pub traces_url_path: String,
    #[squash]
    pub settings: HttpSettings,
}

impl Arguments {
    fn check(&self) -> Result<(), String> {
        match (&self.grpc, &self.http) {
            (None, None) => Err("a receiver needs a grpc or an http block".to_owned()),
            (Some(grpc), Some(http)) if endpoints_conflict(&grpc.endpoint, &http.endpoint) => {
                Err(format!(
                    "grpc and http cannot both listen on {:?}; change one of the endpoints",
                    grpc.endpoint
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Whether two endpoints conflict. Port 0 never does, because the system picks a free port.
fn endpoints_conflict(one: &str, other: &str) -> bool {
    one == other && !SocketAddr::from_str(one).is_ok_and(|address| address.port() == 0)
}

impl GrpcServerBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        let address = self.address().map(drop);
        address.map_err(|error| ArgumentError::new("endpoint", error))
    }

    /// Returns the listen address.
    pub fn address(&self) -> Result<ListenAddress, ComponentError> {
        self.settings.address(&self.endpoint)
    }
}

impl HttpServerBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        self.address()
            .map_err(|error| ArgumentError::new("endpoint", error))?;
        let paths = [
            ("logs_url_path", &self.logs_url_path),
            ("metrics_url_path", &self.metrics_url_path),
            ("traces_url_path", &self.traces_url_path),
            ("profiles_url_path", &self.profiles_url_path),
        ];
        for (name, path) in paths {
            if path.is_empty() || path.contains(['?', '#', ' ']) {
                return Err(ArgumentError::new(
                    name,
                    format!("is not a path such as \"/v1/logs\": {path:?}"),
                ));
            }
        }
        let same = |a: &String, b: &String| a.trim_start_matches('/') == b.trim_start_matches('/');
        for (index, &(name, path)) in paths.iter().enumerate() {
            if paths[index + 1..].iter().any(|other| same(path, other.1)) {
                return Err(ArgumentError::new(
                    name,
                    "is already used for another signal",
                ));
            }
        }
        Ok(())
    }

    /// Returns the listen address.
    pub fn address(&self) -> Result<ListenAddress, ComponentError> {
        self.settings.address(&self.endpoint)
    }
}
