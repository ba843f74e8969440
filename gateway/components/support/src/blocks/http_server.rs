//! The `http` block of the Prometheus, Loki and Pyroscope receivers: listen address, timeouts and
//! TLS.

mod tls;
mod unused;

pub use tls::HttpServerTls;
pub use unused::{GrpcServer, Http2Block};

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    graph::{ComponentContext, ComponentError, ErrorContext},
    net::{
        ListenAddress, ServerConfig,
        cors::CorsPolicy,
        listener::AddressError,
        server::{HttpVersions, ServerLimits},
    },
};
use http::{HeaderName, Request, Response, request::Parts};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use crate::{handler::AuthHandler, identity::ClientIdentifier};

/// Handles a receiver's HTTP requests. `B` is the response body type.
pub trait HttpRequestHandler<B = Full<Bytes>>: Send + Sync + 'static {
    /// Handles one request.
    fn respond(&self, head: &Parts, body: Incoming) -> impl Future<Output = Response<B>> + Send;

    /// The cross-origin requests that browsers may send.
    fn cors(&self) -> CorsPolicy {
        CorsPolicy::default()
    }

    /// Whether a connection stays open for further requests.
    fn keeps_alive(&self) -> bool {
        true
    }
}

/// Configures the HTTP server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HttpServer {
    /// The handler of an `otelcol.auth` component that authenticates clients. Specific to Corten.
    #[attr]
    pub auth: Option<AuthHandler>,
    /// Maximum number of open connections; 0 means 8192. At the limit, a new connection replaces
    /// the one that has been idle the longest.
    #[attr(default = 0)]
    pub conn_limit: u64,
    /// Address to listen on. If empty, the server listens on all interfaces.
    #[attr(default)]
    pub listen_address: String,
    /// Port to listen on. 0 picks a free port.
    #[attr(default = 8080)]
    pub listen_port: u16,
    /// Age after which a client is asked to reconnect, with 10% jitter, so that a load balancer can
    /// move it to another node. Zero means no limit. Specific to Corten.
    #[attr(default = "0s")]
    pub max_connection_age: Duration,
    /// How long an idle connection stays open. 0 disables the timeout.
    #[attr(default = "120s")]
    pub server_idle_timeout: Duration,
    /// Timeout for reading the request headers, and separately the body. If 0, the body has no
    /// deadline, but must arrive at 1 KiB/s or faster and not stall for 10 s.
    #[attr(default = "30s")]
    pub server_read_timeout: Duration,
    /// Timeout for the response, measured from the end of the request. When it expires, the client
    /// is told to retry. 0 disables the timeout.
    #[attr(default = "30s")]
    pub server_write_timeout: Duration,
    /// Configures TLS. Without this block, connections are not encrypted.
    #[block]
    pub tls: Option<HttpServerTls>,
    /// Configures HTTP/2.
    #[block(unused = "HTTP/2 is always enabled, with fixed limits")]
    pub http2: Option<Http2Block>,
}

impl HttpServer {
    /// Returns the listen address.
    ///
    /// # Errors
    /// Fails if the address is invalid.
    pub fn address(&self) -> Result<ListenAddress, AddressError> {
        let host = self.listen_address.as_str();
        let port = self.listen_port;
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        ListenAddress::new(
            "tcp",
            &if is_bare_ipv6 {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            },
        )
    }

    /// Builds the server settings without binding.
    ///
    /// # Errors
    /// The message names the invalid argument or file.
    pub fn server(&self) -> Result<ServerConfig, ComponentError> {
        self.build_server(true)
    }

    fn build_server(&self, keep_alive: bool) -> Result<ServerConfig, ComponentError> {
        self.identification(None)?;
        let mut limits = ServerLimits {
            keep_alive,
            idle_timeout: non_zero(self.server_idle_timeout),
            age: non_zero(self.max_connection_age),
            ..ServerLimits::default()
        };
        if let Some(timeout) = non_zero(self.server_read_timeout) {
            limits.header_timeout = timeout;
        }
        if self.conn_limit > 0 {
            limits.connections = usize::try_from(self.conn_limit).unwrap_or(usize::MAX);
        }
        // HTTP/1.1 announces the close in its response. A GOAWAY would race with the next request.
        let alpn: &'static [&'static str] = if keep_alive {
            HttpVersions::All.alpn()
        } else {
            &["http/1.1"]
        };
        let tls = self.tls.as_ref().map(|tls| tls.server(alpn)).transpose();
        let tls = tls.context("http: tls")?;
        Ok(ServerConfig {
            limits,
            versions: HttpVersions::All,
            tls: tls.into(),
        })
    }

    /// Returns how this server identifies clients, which may name a tenant in `tenant_header`.
    ///
    /// # Errors
    /// If `auth` does not support server authentication.
    pub fn identification(
        &self,
        tenant_header: Option<HeaderName>,
    ) -> Result<ClientIdentifier, ComponentError> {
        let identification = ClientIdentifier::new(self.auth.as_ref(), false, tenant_header);
        identification.context("http: auth")
    }

    /// Serves requests for a component until `stop` is cancelled.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn serve<B>(
        &self,
        ctx: &ComponentContext,
        receiver: impl HttpRequestHandler<B>,
        stop: CancellationToken,
    ) -> Result<(), ComponentError>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let address = self.address()?;
        let server = self.build_server(receiver.keeps_alive())?;
        let listener = ctx.listen(&address).await?;
        if let Some(address) = listener.local_address() {
            tracing::info!(component = %ctx.id(), %address, "listening");
        }

        let cors = receiver.cors();
        let shared = Arc::new((receiver, self.identification(None)?));
        let service = tower::service_fn(move |request: Request<Incoming>| {
            let shared = shared.clone();
            async move {
                let (head, body) = request.into_parts();
                let (receiver, identification) = &*shared;
                let mut response = receiver.respond(&head, body).await;
                identification.add_challenge(&mut response);
                Ok::<_, Infallible>(response)
            }
        });

        server.serve_receiver(listener, service, cors, stop).await;
        Ok(())
    }

    /// Timeout for reading a request body.
    pub fn read_timeout(&self) -> Option<Duration> {
        non_zero(self.server_read_timeout)
    }

    /// Timeout for producing a response.
    pub fn write_timeout(&self) -> Option<Duration> {
        non_zero(self.server_write_timeout)
    }
}

fn non_zero(time: Duration) -> Option<Duration> {
    Some(time).filter(|time| !time.is_zero())
}
