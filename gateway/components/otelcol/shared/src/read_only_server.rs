//! The HTTP server of components that serve probes or scrapes and accept no data.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use engine::{
    graph::{ComponentContext, ComponentError},
    net::{
        ListenAddress, ServerConfig,
        response::{HttpResponse, plain, refuse},
        server::{HttpVersions, ServerLimits},
    },
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header::ALLOW, request::Parts,
};
use hyper::body::Incoming;
use support::{ArgumentError, identity::ClientIdentifier};
use tokio_util::sync::CancellationToken;

use crate::{AuthHandler, ServerTlsBlock};

/// Responds to authenticated requests.
pub trait ReadHandler: Send + Sync + 'static {
    fn respond(&self, head: &Parts) -> impl Future<Output = HttpResponse> + Send;
}

/// Arguments of a read-only HTTP server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ReadOnlyServer {
    /// The handler of an `otelcol.auth` component that authenticates clients.
    #[attr]
    auth: Option<AuthHandler>,
    /// How long a connection may be idle. Zero means no limit.
    #[attr(default = "5m")]
    idle_timeout: Duration,
    /// Whether a connection can be reused for further requests.
    #[attr(default = true)]
    keep_alives_enabled: bool,
    /// Maximum number of open connections. At the limit, a new connection replaces the one that has
    /// been idle the longest.
    #[attr(default = 256)]
    max_connections: u32,
    /// Timeout for reading the request headers. Zero selects a built-in limit.
    #[attr(default = "1m")]
    read_header_timeout: Duration,
    /// Headers to add to every response.
    #[attr(default)]
    response_headers: BTreeMap<String, String>,
    /// TLS settings. Without this block, connections are not encrypted.
    #[block]
    tls: Option<ServerTlsBlock>,
}

/// Validates an `endpoint` argument.
pub fn check_endpoint(endpoint: &str) -> Result<(), ArgumentError> {
    let address = ListenAddress::new("tcp", endpoint).map(drop);
    address.map_err(|error| ArgumentError::new("endpoint", error))
}

/// The response for any path other than `served`.
pub fn not_found(served: &str) -> HttpResponse {
    plain(
        StatusCode::NOT_FOUND,
        format!("not found; this port serves {served}\n"),
    )
}

impl ReadOnlyServer {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.max_connections == 0 {
            return Err(ArgumentError::new(
                "max_connections",
                "must be greater than 0",
            ));
        }
        parse_response_headers(&self.response_headers).map(drop)
    }

    /// Loads the certificates and the auth handler. `build` calls this to reject an invalid reload.
    pub fn load(&self) -> Result<(ServerConfig, ClientIdentifier), ComponentError> {
        let versions = HttpVersions::All;
        let defaults = ServerLimits::default();
        let tls = self
            .tls
            .as_ref()
            .map(|tls| tls.server(versions))
            .transpose()?;
        let positive = |time: Duration| (!time.is_zero()).then_some(time);
        let limits = ServerLimits {
            connections: self.max_connections as usize,
            header_timeout: positive(self.read_header_timeout).unwrap_or(defaults.header_timeout),
            idle_timeout: positive(self.idle_timeout),
            keep_alive: self.keep_alives_enabled,
            ..defaults
        };
        let server = ServerConfig {
            limits,
            versions,
            tls: tls.into(),
        };
        Ok((
            server,
            ClientIdentifier::new(self.auth.as_ref(), false, None)?,
        ))
    }

    /// Serves requests until `stop` is cancelled.
    pub async fn serve(
        &self,
        endpoint: &str,
        ctx: &ComponentContext,
        handler: Arc<impl ReadHandler>,
        stop: CancellationToken,
    ) -> Result<(), ComponentError> {
        let (server, clients) = self.load()?;
        let clients = Arc::new(clients);
        let headers = parse_response_headers(&self.response_headers)?;
        let service = tower::service_fn(move |request: Request<Incoming>| {
            let handler = handler.clone();
            let clients = clients.clone();
            let headers = headers.clone();
            let (head, _) = request.into_parts();
            async move {
                let mut response = handle_request(&*handler, &clients, &head).await;
                clients.add_challenge(&mut response);
                response.headers_mut().extend(headers);
                Ok::<_, Infallible>(response)
            }
        });
        let address = ListenAddress::new("tcp", endpoint)?;
        let listener = ctx.listen(&address).await?;
        server.serve(listener, service, stop).await;
        Ok(())
    }
}

/// Parses a `response_headers` argument.
pub fn parse_response_headers(
    headers: &BTreeMap<String, String>,
) -> Result<HeaderMap, ArgumentError> {
    let mut parsed = HeaderMap::new();
    for (name, value) in headers {
        let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse::<HeaderValue>())
        else {
            let message = format!("has an invalid name or value for the header {name:?}");
            return Err(ArgumentError::new("response_headers", message));
        };
        parsed.append(name, value);
    }
    Ok(parsed)
}

async fn handle_request(
    handler: &impl ReadHandler,
    clients: &ClientIdentifier,
    head: &Parts,
) -> HttpResponse {
    if let Err(refusal) = clients.identify_headers(&head.headers).await {
        return refuse(&refusal);
    }
    // HAProxy's health checks use OPTIONS by default.
    if [Method::GET, Method::HEAD, Method::OPTIONS].contains(&head.method) {
        return handler.respond(head).await;
    }
    let mut response = plain(
        StatusCode::METHOD_NOT_ALLOWED,
        "this port is read-only; use GET\n",
    );
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
    response
}
