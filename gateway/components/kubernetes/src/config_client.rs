//! Creates a client from a `kube` configuration. `kube` supplies the credentials, which can come
//! from a plugin, while connections use Corten's dialer and certificate verifier.

use std::{sync::Arc, time::Duration};

use http::{HeaderValue, Request, Response, header};
use http_body_util::Full;
use kube::{
    Client, Config,
    client::{Body, ConfigExt, retry::RetryPolicy},
};
use tower::{BoxError, ServiceBuilder, retry::RetryLayer, util::BoxService};
use transport::{
    client::{ClientSettings, PooledBody, PooledClient, USER_AGENT},
    dial::DialSettings,
    proxy::ProxyConfig,
    tls::{ClientTls, ServerVerifier, TrustedRoots, VerifyMode, install_provider},
};

/// The limits of client-go for idle connections.
const IDLE_CONNECTIONS: usize = 25;
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

type ApiService = BoxService<Request<Body>, Response<PooledBody>, BoxError>;

/// Creates a client for a configuration.
///
/// # Errors
/// If its credentials, certificates or proxy cannot be used.
pub fn client_from_config(config: Config) -> Result<Client, Box<kube::Error>> {
    let namespace = config.default_namespace.clone();
    Ok(Client::new(build_service(config)?, namespace))
}

pub(crate) fn build_service(mut config: Config) -> Result<ApiService, Box<kube::Error>> {
    config
        .headers
        .push((header::USER_AGENT, HeaderValue::from_static(USER_AGENT)));
    let client = PooledClient::new(ClientSettings {
        dial: build_dial_settings(&config).map_err(kube::Error::Service)?,
        idle_per_host: IDLE_CONNECTIONS,
        idle_timeout: Some(IDLE_TIMEOUT),
        ping_interval: None,
        ping_timeout: Duration::ZERO,
        cookies: false,
    });

    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .layer(RetryLayer::new(RetryPolicy::server_retry()))
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service_fn(move |request: Request<Body>| send_request(client.clone(), request));
    Ok(BoxService::new(service))
}

fn build_dial_settings(config: &Config) -> Result<DialSettings, BoxError> {
    let mode = match &config.root_cert {
        _ if config.accept_invalid_certs => VerifyMode::Skip,
        Some(certificates) => {
            let certificates = certificates.iter().cloned().map(Into::into).collect();
            VerifyMode::Full(Arc::new(TrustedRoots::new(certificates)))
        }
        None => VerifyMode::Full(TrustedRoots::system()?),
    };

    install_provider();
    let mut tls = config.rustls_client_config()?;
    tls.dangerous()
        .set_certificate_verifier(Arc::new(ServerVerifier::new(mode)));

    let proxy = config
        .proxy_url
        .as_ref()
        .map(|url| ProxyConfig::explicit(&url.to_string()))
        .transpose()?;
    Ok(DialSettings {
        tls: Some(Arc::new(ClientTls::fixed(tls))),
        proxy,
        server_name: config.tls_server_name.clone(),
        ..DialSettings::default()
    })
}

async fn send_request(
    client: PooledClient,
    request: Request<Body>,
) -> Result<Response<PooledBody>, BoxError> {
    let (head, body) = request.into_parts();
    let body = Full::new(body.collect_bytes().await?);
    Ok(client.open(Request::from_parts(head, body)).await?)
}
