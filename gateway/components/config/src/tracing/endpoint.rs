//! Exports Corten's own spans to the endpoint set by the standard `OTEL_EXPORTER_OTLP_*`
//! environment variables.

use std::{env, fmt, future::Future, path::PathBuf, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    graph::ComponentError,
    net::{
        client::{ClientSettings, PooledClient},
        dial,
        proxy::ProxyConfig,
        server::HttpVersions,
        tls::{self, ClientTls, PemSource},
    },
    telemetry::{quietly, resource},
};
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig, WithTonicConfig};
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use tokio::runtime::Handle;
use tonic::transport::Channel;

/// The specification's default request timeout. `OTEL_EXPORTER_OTLP_TIMEOUT` overrides it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Idle connection timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// An exporter for the configured endpoint.
pub(super) struct SpanEndpoint {
    exporter: SpanExporter,
}

impl SpanEndpoint {
    /// Creates the exporter if the environment sets an endpoint.
    ///
    /// # Errors
    /// Fails if a variable has an invalid or unsupported value.
    pub(super) fn from_environment() -> Result<Option<Self>, ComponentError> {
        let Some((endpoint_name, endpoint)) = otlp_variable("ENDPOINT") else {
            return Ok(None);
        };

        let (name, protocol) = otlp_variable("PROTOCOL").unwrap_or_default();
        let builder = SpanExporter::builder();
        let exporter = match &*protocol {
            "" | "http/protobuf" => {
                let client = HttpClientAdapter {
                    client: build_client(&endpoint)?,
                    timeout: export_timeout()?,
                };
                builder.with_http().with_http_client(client).build()
            }
            "grpc" => {
                let is_insecure = otlp_variable("INSECURE")
                    .is_some_and(|(_, value)| value.eq_ignore_ascii_case("true"));
                let uri = grpc_uri(&endpoint, is_insecure).ok_or_else(|| {
                    format!("{endpoint_name} must be host:port or an http or https URL")
                })?;
                builder
                    .with_tonic()
                    .with_channel(lazy_channel(uri)?)
                    .build()
            }
            _ => {
                return Err(format!(
                    "{name}={protocol} is not supported: use grpc or http/protobuf"
                )
                .into());
            }
        };

        let mut exporter =
            exporter.map_err(|error| format!("OTEL_EXPORTER_OTLP_ENDPOINT: {error}"))?;
        exporter.set_resource(&resource());
        Ok(Some(Self { exporter }))
    }

    /// Sends spans, with up to three retries. Returns false on failure.
    pub(super) async fn send(&self, spans: Vec<SpanData>) -> bool {
        let sent = quietly(self.exporter.export(spans)).await;
        if let Err(error) = &sent {
            quietly(async {
                tracing::warn!(block = "tracing", "cannot send Corten's own spans: {error}")
            })
            .await;
        }
        sent.is_ok()
    }
}

impl fmt::Debug for SpanEndpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Endpoint")
    }
}

/// Returns the name and value of the trace-specific variable, falling back to the one for all
/// signals.
fn otlp_variable(what: &str) -> Option<(String, String)> {
    let names = [
        format!("OTEL_EXPORTER_OTLP_TRACES_{what}"),
        format!("OTEL_EXPORTER_OTLP_{what}"),
    ];
    names.into_iter().find_map(|name| {
        let value = env::var(&name).ok().filter(|value| !value.is_empty())?;
        Some((name, value))
    })
}

fn export_timeout() -> Result<Duration, String> {
    let Some((name, value)) = otlp_variable("TIMEOUT") else {
        return Ok(TIMEOUT);
    };
    let milliseconds = value
        .parse()
        .map_err(|_| format!("{name}={value} is not a number of milliseconds"))?;
    Ok(Duration::from_millis(milliseconds))
}

fn dial_settings(
    is_encrypted: bool,
    versions: HttpVersions,
) -> Result<dial::DialSettings, ComponentError> {
    let pem =
        |what: &str| otlp_variable(what).map(|(_, path)| PemSource::File(PathBuf::from(path)));
    let settings = tls::TlsSettings {
        ca: pem("CERTIFICATE"),
        certificate: pem("CLIENT_CERTIFICATE"),
        key: pem("CLIENT_KEY"),
        ..tls::TlsSettings::default()
    };
    let tls = is_encrypted.then(|| ClientTls::new(settings, false, versions.alpn()));
    Ok(dial::DialSettings {
        tls: tls.transpose()?.map(Arc::new),
        proxy: Some(ProxyConfig::from_environment()),
        always_tunnel: versions == HttpVersions::Http2,
        ..dial::DialSettings::default()
    })
}

/// Parses a gRPC endpoint. As the specification requires, `is_insecure` only applies to an endpoint
/// without a scheme.
fn grpc_uri(endpoint: &str, is_insecure: bool) -> Option<Uri> {
    let uri: Uri = endpoint.parse().ok()?;
    let default = if is_insecure { "http" } else { "https" };
    let scheme @ ("http" | "https") = uri.scheme_str().unwrap_or(default) else {
        return None;
    };
    format!("{scheme}://{}", uri.authority()?).parse().ok()
}

/// Creates a channel that connects on first use, with Corten's TLS and proxy support.
fn lazy_channel(uri: Uri) -> Result<Channel, ComponentError> {
    let is_encrypted = uri.scheme_str() == Some("https");
    let dialer = dial::Dialer::new(dial_settings(is_encrypted, HttpVersions::Http2)?);
    let connector = tower::service_fn(move |uri: Uri| {
        let dialer = dialer.clone();
        async move { dialer.dial(&uri, None).await.map(TokioIo::new) }
    });
    Ok(Channel::builder(uri)
        .timeout(export_timeout()?)
        .executor(OptionalRuntime)
        .connect_with_connector_lazy(connector))
}

/// Spawns a channel's tasks, except during validation, which builds components without a runtime.
struct OptionalRuntime;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for OptionalRuntime {
    fn execute(&self, task: F) {
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(quietly(task));
        }
    }
}

fn build_client(endpoint: &str) -> Result<PooledClient, ComponentError> {
    Ok(PooledClient::new(ClientSettings {
        dial: dial_settings(endpoint.starts_with("https:"), HttpVersions::All)?,
        idle_per_host: 1,
        idle_timeout: Some(IDLE_TIMEOUT),
        ping_interval: None,
        ping_timeout: TIMEOUT,
        cookies: false,
    }))
}

/// Adapts Corten's HTTP client for the OTLP exporter.
struct HttpClientAdapter {
    client: PooledClient,
    timeout: Duration,
}

impl fmt::Debug for HttpClientAdapter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Outside")
    }
}

impl HttpClient for HttpClientAdapter {
    fn send_bytes<'client, 'future>(
        &'client self,
        request: Request<Bytes>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Bytes>, HttpError>> + Send + 'future>>
    where
        'client: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let request = request.map(Full::new);
            let received = self.client.send(request, self.timeout).await?;
            let mut response = Response::new(received.body);
            *response.status_mut() = received.status;
            *response.headers_mut() = received.headers;
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_endpoint_uses_tls_unless_disabled() {
        for (endpoint, is_insecure, expected) in [
            ("tempo:4317", false, Some("https://tempo:4317/")),
            ("tempo:4317", true, Some("http://tempo:4317/")),
            ("https://tempo/v1/traces", true, Some("https://tempo/")),
            ("http://[::1]:4317", false, Some("http://[::1]:4317/")),
            ("ftp://tempo", false, None),
            ("/tempo", false, None),
        ] {
            let uri = grpc_uri(endpoint, is_insecure).map(|uri| uri.to_string());
            assert_eq!(uri.as_deref(), expected);
        }
    }

    #[test]
    fn channel_can_be_built_without_a_runtime() {
        assert!(lazy_channel(Uri::from_static("http://127.0.0.1:1")).is_ok());
    }
}
