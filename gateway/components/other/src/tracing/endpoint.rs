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
        tls::{self, ClientTls, PemSource},
    },
    telemetry::{quietly, resource},
};
use http::{Request, Response};
use http_body_util::Full;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};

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
        if variable("ENDPOINT").is_none() {
            return Ok(None);
        }
        match variable("PROTOCOL") {
            None => {}
            Some((_, protocol)) if protocol == "http/protobuf" => {}
            Some((name, protocol)) => {
                return Err(format!(
                    "{name}={protocol} is not supported for Corten's own spans: use http/protobuf, \
                     or write_to with an otelcol.exporter.otlp"
                )
                .into());
            }
        }
        let client = HttpClientAdapter {
            client: client()?,
            timeout: timeout()?,
        };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(client)
            .build();
        let mut exporter =
            exporter.map_err(|error| format!("OTEL_EXPORTER_OTLP_ENDPOINT: {error}"))?;
        exporter.set_resource(&resource());
        Ok(Some(Self { exporter }))
    }

    /// Sends spans without retrying. Returns false on failure.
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
fn variable(what: &str) -> Option<(String, String)> {
    let names = [
        format!("OTEL_EXPORTER_OTLP_TRACES_{what}"),
        format!("OTEL_EXPORTER_OTLP_{what}"),
    ];
    names.into_iter().find_map(|name| {
        let value = env::var(&name).ok().filter(|value| !value.is_empty())?;
        Some((name, value))
    })
}

fn timeout() -> Result<Duration, String> {
    let Some((name, value)) = variable("TIMEOUT") else {
        return Ok(TIMEOUT);
    };
    let milliseconds = value
        .parse()
        .map_err(|_| format!("{name}={value} is not a number of milliseconds"))?;
    Ok(Duration::from_millis(milliseconds))
}

fn client() -> Result<PooledClient, ComponentError> {
    let pem = |what: &str| variable(what).map(|(_, path)| PemSource::File(PathBuf::from(path)));
    let settings = tls::TlsSettings {
        ca: pem("CERTIFICATE"),
        certificate: pem("CLIENT_CERTIFICATE"),
        key: pem("CLIENT_KEY"),
        ..tls::TlsSettings::default()
    };
    let is_encrypted =
        variable("ENDPOINT").is_some_and(|(_, endpoint)| endpoint.starts_with("https:"));
    let tls = is_encrypted.then(|| ClientTls::new(settings, false, &["h2", "http/1.1"]));
    let dial = dial::DialSettings {
        tls: tls.transpose()?.map(Arc::new),
        proxy: Some(ProxyConfig::from_environment()),
        ..dial::DialSettings::default()
    };
    Ok(PooledClient::new(ClientSettings {
        dial,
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
    fn send_bytes<'client, 'answer>(
        &'client self,
        request: Request<Bytes>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Bytes>, HttpError>> + Send + 'answer>>
    where
        'client: 'answer,
        Self: 'answer,
    {
        Box::pin(async move {
            let request = request.map(Full::new);
            let answer = self.client.send(request, self.timeout).await?;
            let mut response = Response::new(answer.body);
            *response.status_mut() = answer.status;
            *response.headers_mut() = answer.headers;
            Ok(response)
        })
    }
}
