//! Creates a client from a `kube` configuration. `kube` supplies the credentials, which can come
//! from a plugin, while connections use Corten's dialer and certificate verifier.

use std::{path::PathBuf, sync::Arc, time::Duration};

use http::{HeaderValue, Request, Response, header};
use http_body_util::Full;
use kube::{
    Client, Config,
    client::{Body, ConfigExt},
    config::{KubeConfigOptions, Kubeconfig},
};
use tower::{BoxError, ServiceBuilder, util::BoxCloneService};
use transport::{
    client::{ClientSettings, PooledBody, PooledClient, USER_AGENT},
    dial::DialSettings,
    proxy::ProxyConfig,
    tls::{
        ClientTls, PemSource, ServerVerifier, TlsSettings, TrustedRoots, VerifyMode,
        install_provider,
    },
};

use super::{
    KubeconfigError,
    client::{ApiService, build_client},
};

/// The limits of client-go for idle connections.
const IDLE_CONNECTIONS: usize = 25;
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Creates a client for a configuration.
///
/// # Errors
/// If its credentials, certificates or proxy cannot be used.
pub fn client_from_config(config: Config) -> Result<Client, Box<kube::Error>> {
    Ok(build_client(build_service(config)?, Arc::new(())))
}

/// Loads a kubeconfig file that uses a credential plugin or impersonation.
pub(crate) async fn load_plugin_service(path: &str) -> Result<ApiService, KubeconfigError> {
    let file = Kubeconfig::read_from(path)?;
    let ca_file = find_ca_file(&file);
    let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    config.root_cert_file = ca_file;
    build_service(config).map_err(KubeconfigError::PluginClient)
}

/// Returns the CA file of the current context. `kube` keeps only its content.
fn find_ca_file(file: &Kubeconfig) -> Option<PathBuf> {
    let current = file.current_context.as_ref()?;
    let context = file.contexts.iter().find(|named| named.name == *current)?;
    let name = &context.context.as_ref()?.cluster;
    let cluster = file.clusters.iter().find(|named| named.name == *name)?;
    let cluster = cluster.cluster.as_ref()?;
    let path = cluster.certificate_authority.as_ref()?;
    cluster
        .certificate_authority_data
        .is_none()
        .then(|| path.into())
}

fn build_service(mut config: Config) -> Result<ApiService, Box<kube::Error>> {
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
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service_fn(move |request: Request<Body>| send_request(client.clone(), request));
    Ok(BoxCloneService::new(service))
}

fn load_tls(config: Config) -> Result<ClientTls, BoxError> {
    let file = |path: &String| PemSource::File(path.into());
    let ca = config.root_cert_file.clone().map(PemSource::File);
    let watched = TlsSettings {
        ca: ca.clone(),
        certificate: config.auth_info.client_certificate.as_ref().map(file),
        key: config.auth_info.client_key.as_ref().map(file),
        ..TlsSettings::default()
    };

    install_provider();
    ClientTls::from_factory(watched, move || -> Result<_, BoxError> {
        let mode = match (&ca, &config.root_cert) {
            _ if config.accept_invalid_certs => VerifyMode::Skip,
            (Some(ca), _) => VerifyMode::Full(TrustedRoots::from_pem(ca)?),
            (None, Some(certificates)) => {
                let certificates = certificates.iter().cloned().map(Into::into).collect();
                VerifyMode::Full(Arc::new(TrustedRoots::new(certificates)))
            }
            (None, None) => VerifyMode::Full(TrustedRoots::system()?),
        };
        let mut tls = config.rustls_client_config()?;
        tls.dangerous()
            .set_certificate_verifier(Arc::new(ServerVerifier::new(mode)));
        Ok(tls)
    })
}

fn build_dial_settings(config: &Config) -> Result<DialSettings, BoxError> {
    let proxy = config
        .proxy_url
        .as_ref()
        .map(|url| ProxyConfig::explicit(&url.to_string()))
        .transpose()?;
    Ok(DialSettings {
        tls: Some(Arc::new(load_tls(config.clone())?)),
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
