//! Connection settings, and their translation to librdkafka properties.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use rdkafka::{ClientConfig, config::RDKafkaLogLevel};

use crate::{
    ErrorCode, KafkaError,
    sasl::SaslMechanism,
    tls::{TlsOptions, TlsProvider},
    tunnel::BrokerTunnel,
};

/// The default idle timeout. Brokers close idle connections after ten minutes.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(540);

/// Connection settings for a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Bootstrap brokers as `host:port`.
    pub brokers: Vec<String>,
    /// The client ID, used in the brokers' logs and quotas.
    pub client_id: String,
    /// TLS settings, if connections are encrypted.
    pub tls: Option<Arc<dyn TlsProvider>>,
    /// SASL credentials, if required.
    pub sasl: Option<SaslMechanism>,
    /// Timeout for connecting and for each response.
    pub timeout: Duration,
    /// A connection that is idle for longer is closed.
    pub idle_timeout: Duration,
}

impl ClusterSettings {
    /// Creates settings without TLS or SASL.
    pub fn new(brokers: &[String], client_id: &str) -> Self {
        Self {
            brokers: brokers.to_vec(),
            client_id: client_id.to_owned(),
            tls: None,
            sasl: None,
            timeout: Duration::from_secs(10),
            idle_timeout: IDLE_TIMEOUT,
        }
    }

    pub(crate) fn tunnel(&self) -> Option<Arc<BrokerTunnel>> {
        self.tls.as_ref()?.tunnel()
    }

    /// Loads the TLS settings, and opens the tunnel if they need one.
    pub(crate) fn current_tls(&self) -> Result<Option<Arc<TlsOptions>>, KafkaError> {
        if let Some(tunnel) = self.tunnel() {
            tunnel.open_ports(&self.brokers).map_err(|error| {
                KafkaError::new(
                    ErrorCode::SSL,
                    format!("failed to open a loopback port for TLS: {error}"),
                )
            })?;
        }

        self.load_tls()
    }

    pub(crate) fn load_tls(&self) -> Result<Option<Arc<TlsOptions>>, KafkaError> {
        let current = self.tls.as_ref().map(|tls| tls.current()).transpose();
        current.map_err(|error| KafkaError::new(ErrorCode::SSL, error.to_string()))
    }

    /// Returns the properties that all clients share.
    pub(crate) fn config(&self, tls: Option<&TlsOptions>) -> ClientConfig {
        let (brokers, tls) = match self.tunnel() {
            Some(tunnel) => (tunnel.local_addresses(&self.brokers), None),
            None => (self.brokers.clone(), tls),
        };
        let protocol = match (&self.sasl, tls) {
            (None, None) => "plaintext",
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        let timeout = format_millis(self.timeout, 1000..=300_000);

        let mut config = ClientConfig::new();
        config
            .set_log_level(RDKafkaLogLevel::Info)
            .set("bootstrap.servers", brokers.join(","))
            .set("client.id", &self.client_id)
            .set("security.protocol", protocol)
            .set("socket.timeout.ms", &timeout)
            .set("socket.connection.setup.timeout.ms", timeout)
            .set("socket.keepalive.enable", "true")
            .set(
                "connections.max.idle.ms",
                format_millis(self.idle_timeout, 1000..=86_400_000),
            )
            .set("enable.metrics.push", "false")
            .set("log.thread.name", "false");

        if let Some(tls) = tls {
            tls.apply(&mut config);
        }
        if let Some(sasl) = &self.sasl {
            config.set("sasl.mechanism", sasl.name());
        }
        if let Some(SaslMechanism::Password { user, password, .. }) = &self.sasl {
            config
                .set("sasl.username", user)
                .set("sasl.password", password);
        }
        config
    }
}

/// Formats a duration in milliseconds, limited to the range that librdkafka accepts.
pub(crate) fn format_millis(duration: Duration, range: RangeInclusive<u128>) -> String {
    duration
        .as_millis()
        .clamp(*range.start(), *range.end())
        .to_string()
}
