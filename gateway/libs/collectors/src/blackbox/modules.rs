//! Parses the `blackbox_exporter` configuration format.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use serde_saphyr::options;

use super::{
    dns::DnsSettings,
    grpc::GrpcSettings,
    http::HttpSettings,
    icmp::IcmpSettings,
    settings::{deserialize_checked, deserialize_duration, null_as_default},
    tcp::{TcpSettings, UnixSettings},
};

/// Modules by name.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProbeModules {
    #[serde(deserialize_with = "null_as_default")]
    modules: BTreeMap<String, ProbeModule>,
}

/// A prober and its settings.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ProbeModule {
    pub(super) prober: String,
    /// Probe timeout. If zero, the scrape timeout applies.
    #[serde(deserialize_with = "deserialize_duration")]
    pub(super) timeout: Duration,
    #[serde(deserialize_with = "deserialize_checked")]
    pub(super) http: HttpSettings,
    #[serde(deserialize_with = "deserialize_checked")]
    pub(super) tcp: TcpSettings,
    #[serde(deserialize_with = "deserialize_checked")]
    pub(super) icmp: IcmpSettings,
    #[serde(deserialize_with = "deserialize_checked")]
    pub(super) dns: DnsSettings,
    #[serde(deserialize_with = "deserialize_checked")]
    pub(super) grpc: GrpcSettings,
    #[serde(deserialize_with = "deserialize_checked")]
    pub(super) unix: UnixSettings,
}

impl ProbeModules {
    /// Whether a module exists but cannot probe. This does not invalidate the other modules.
    pub fn has_unknown_prober(&self, module: &str) -> bool {
        self.modules.get(module).is_some_and(|module| {
            !matches!(
                &*module.prober,
                "http" | "tcp" | "unix" | "icmp" | "dns" | "grpc"
            )
        })
    }

    /// Whether a module sends something to its target that can be a credential.
    pub fn has_credentials(&self) -> bool {
        self.modules.values().any(|module| {
            module.http.has_credentials()
                || !module.grpc.metadata.is_empty()
                || module
                    .tcp
                    .query_response
                    .iter()
                    .any(|step| !step.send.is_empty())
        })
    }

    /// Parses a configuration.
    ///
    /// # Errors
    /// Fails on invalid YAML or invalid settings.
    pub fn read(text: &str) -> Result<Self, ConfigError> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let options = options! { with_snippet: false, null_as_string: true };
        serde_saphyr::from_str_with_options(text, options).map_err(|error| to_config_error(&error))
    }

    /// The names of all modules.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.modules.keys().map(|name| &**name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&ProbeModule> {
        self.modules.get(name)
    }
}

/// An error in a `blackbox_exporter` configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ConfigError {
    /// The line number, if known.
    pub line: Option<u64>,
    /// The error message. It can quote the configuration, which may be secret.
    pub message: String,
}

fn to_config_error(error: &serde_saphyr::Error) -> ConfigError {
    ConfigError {
        line: error.location().map(|location| location.line()),
        message: error.without_snippet().to_string(),
    }
}
