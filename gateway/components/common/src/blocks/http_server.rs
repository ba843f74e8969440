//! The `http` block of Prometheus's, Loki's and Pyroscope's receivers: where a server listens, and how
//! long its clients may take.

mod tls;
mod unused;

pub use tls::Tls;
pub use unused::{GrpcServer, Http2};

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    graph::ComponentContext,
    net::{
        Address, Server,
        server::{Limits, Versions},
    },
};
use http::{HeaderName, Request, Response, request::Parts};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use crate::{handler::Handler, identity::Identification};

/// What answers the requests of a receiver, with bodies of a kind.
pub trait Receiver<B = Full<Bytes>>: Send + Sync + 'static {
    /// Takes a request, and says what became of it.
    fn answer(&self, head: &Parts, body: Incoming) -> impl Future<Output = Response<B>> + Send;
}

/// Where to listen.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HttpServer {
    /// The handler of an `otelcol.auth` component that authenticates clients. Specific to Corten.
    #[attr]
    pub auth: Option<Handler>,
    /// Maximum number of open connections; 0 means 8192. At the limit, a new connection replaces the one that has been
    /// idle the longest.
    #[attr(default = 0)]
    pub conn_limit: u64,
    /// Address to listen on; when it is empty, all of the machine.
    #[attr(default)]
    pub listen_address: String,
    /// Port to listen on; 0 is any that is free.
    #[attr(default = 8080)]
    pub listen_port: u16,
    /// Age after which a client is asked to reconnect, with 10% jitter, so that a load balancer can move it to another
    /// node. Zero means no limit. Specific to Corten.
    #[attr(default = "0s")]
    pub max_connection_age: Duration,
    /// How long a connection may be without a request; zero is for ever.
    #[attr(default = "120s")]
    pub server_idle_timeout: Duration,
    /// Time for a request's headers, and again for its body. When zero, a body may take any time as
    /// long as it does not stand still for 10 s and comes at 1 KiB/s or more.
    #[attr(default = "30s")]
    pub server_read_timeout: Duration,
    /// Time for the answer, from the end of the request on; then the client is told to come back.
    /// Zero is any time.
    #[attr(default = "30s")]
    pub server_write_timeout: Duration,
    /// How connections are encrypted; without this block they are not.
    #[block]
    pub tls: Option<Tls>,
    /// How HTTP/2 is spoken.
    #[block(unused = "HTTP/2 is spoken with whoever wants it, within limits that are fixed")]
    pub http2: Option<Http2>,
}

impl HttpServer {
    /// Where to listen.
    ///
    /// # Errors
    /// If the address cannot be one.
    pub fn address(&self) -> Result<Address, String> {
        let (host, port) = (self.listen_address.as_str(), self.listen_port);
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        Address::new(
            "tcp",
            &match is_bare_ipv6 {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            },
        )
    }

    /// The server before it listens.
    ///
    /// # Errors
    /// A sentence that names the argument or the file at fault.
    pub fn server(&self) -> Result<Server, String> {
        self.identification(None)?;
        let mut limits = Limits {
            idle_timeout: positive(self.server_idle_timeout),
            age: positive(self.max_connection_age),
            ..Limits::default()
        };
        if let Some(timeout) = positive(self.server_read_timeout) {
            limits.header_timeout = timeout;
        }
        if self.conn_limit > 0 {
            limits.connections = usize::try_from(self.conn_limit).unwrap_or(usize::MAX);
        }
        let tls = self.tls.as_ref().map(Tls::server).transpose();
        let tls = tls.map_err(|error| format!("http: tls: {error}"))?;
        Ok(Server {
            limits,
            versions: Versions::All,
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
    ) -> Result<Identification, String> {
        let identification = Identification::new(self.auth.as_ref(), false, tenant_header);
        identification.map_err(|error| format!("http: auth: {error}"))
    }

    /// Serves the component that stands here until told to stop.
    ///
    /// # Errors
    /// If it cannot listen.
    pub async fn serve<B>(
        &self,
        ctx: &ComponentContext,
        receiver: impl Receiver<B>,
        stop: CancellationToken,
    ) -> Result<(), String>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (address, server) = (self.address()?, self.server()?);
        let listener = ctx.services().listeners().open(&address).await?;
        if let Some(address) = listener.local_address() {
            tracing::info!(component = %ctx.id(), %address, "listens");
        }
        let shared = Arc::new((receiver, self.identification(None)?));
        let service = tower::service_fn(move |request: Request<Incoming>| {
            let shared = shared.clone();
            async move {
                let (head, body) = request.into_parts();
                let (receiver, identification) = &*shared;
                let mut response = receiver.answer(&head, body).await;
                identification.add_challenge(&mut response);
                Ok::<_, Infallible>(response)
            }
        });
        server.serve(listener, service, stop).await;
        Ok(())
    }

    /// Time for the body of a request.
    pub fn read_timeout(&self) -> Option<Duration> {
        positive(self.server_read_timeout)
    }

    /// Time for an answer.
    pub fn write_timeout(&self) -> Option<Duration> {
        positive(self.server_write_timeout)
    }
}

fn positive(time: Duration) -> Option<Duration> {
    Some(time).filter(|time| !time.is_zero())
}
