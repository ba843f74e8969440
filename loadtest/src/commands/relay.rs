//! `loadtest relay`: a minimal gateway without storage. It responds only after all backends have,
//! so it is lossless but unavailable during an outage. It is used to test the scenarios and as a
//! benchmark baseline.

use std::{collections::HashMap, convert::Infallible, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use clap::Args;
use futures::{future::join_all, stream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Empty, Limited, StreamBody, combinators::UnsyncBoxBody};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use loadtest::{
    BODY_BYTES_MAX, BodyEncoding, Error, Signal,
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome, TENANT_HEADER},
    generate::HEADROOM,
};
use parking_lot::Mutex;
use tokio::net::TcpListener;

/// The maximum number of tenants. Each has its own connections.
const TENANTS_MAX: usize = 1000;

type Body = UnsyncBoxBody<Bytes, Infallible>;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The listen address for both gRPC and HTTP. Can be repeated.
    #[arg(long, required = true)]
    listen: Vec<SocketAddr>,
    /// A gRPC backend, as host:port. Can be repeated.
    #[arg(long)]
    to_grpc: Vec<String>,
    /// An HTTP backend, as host:port. Can be repeated.
    #[arg(long)]
    to_http: Vec<String>,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let relay = Arc::new(TcpRelay {
            to: [
                (OtlpProtocol::Grpc, self.to_grpc),
                (OtlpProtocol::Http, self.to_http),
            ],
            clients: Mutex::default(),
        });
        for address in self.listen {
            let listener = TcpListener::bind(address)
                .await
                .map_err(|error| Error::new(format!("listen on {address}: {error}")))?;
            tokio::spawn(accept_connections(Arc::clone(&relay), listener));
        }
        let mut terminated =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
                .map_err(|error| Error::new(format!("wait for SIGTERM: {error}")))?;
        tokio::select! {
            _ = terminated.recv() => Ok(true),
            interrupted = tokio::signal::ctrl_c() => {
                interrupted.map(|()| true).map_err(|error| Error::new(format!("wait: {error}")))
            }
        }
    }
}

struct TcpRelay {
    to: [(OtlpProtocol, Vec<String>); 2],
    /// One client to each backend for each tenant.
    clients: Mutex<HashMap<Option<String>, Arc<Vec<OtlpClient>>>>,
}

async fn accept_connections(relay: Arc<TcpRelay>, listener: TcpListener) {
    loop {
        // An accept error affects only one connection.
        let Ok((stream, _)) = listener.accept().await else {
            continue;
        };
        // Otherwise small responses wait for the peer's delayed ACK.
        drop(stream.set_nodelay(true));
        let relay = Arc::clone(&relay);
        let service = service_fn(move |request| {
            let relay = Arc::clone(&relay);
            async move { Ok::<_, Infallible>(relay.respond(request).await) }
        });
        tokio::spawn(async move {
            let server = auto::Builder::new(TokioExecutor::new());
            // Connection errors are for the sender to handle.
            drop(server.serve_connection(TokioIo::new(stream), service).await);
        });
    }
}

impl TcpRelay {
    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        let grpc = request
            .headers()
            .get("content-type")
            .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        // INVALID_ARGUMENT and UNAVAILABLE.
        let bad = || build_response(grpc, StatusCode::BAD_REQUEST, 3);
        let unavailable = || build_response(grpc, StatusCode::SERVICE_UNAVAILABLE, 14);

        let Some(signal) = Signal::of_path(request.uri().path()) else {
            return bad();
        };
        let text = |name: &str| Some(request.headers().get(name)?.to_str().ok()?.to_string());
        let encoding = text(if grpc {
            "grpc-encoding"
        } else {
            "content-encoding"
        });
        let Ok(encoding) = encoding.unwrap_or_default().parse() else {
            return bad();
        };
        let Some(clients) = self.clients(text(TENANT_HEADER)) else {
            return unavailable();
        };

        let body = Limited::new(request.into_body(), BODY_BYTES_MAX + HEADROOM)
            .collect()
            .await;
        let Ok(body) = body else { return bad() };
        let Some(request) = prepare_body(signal, encoding, grpc, &body.to_bytes()) else {
            return bad();
        };

        let outcomes = join_all(clients.iter().map(|client| client.send(&request))).await;
        if outcomes
            .iter()
            .any(|outcome| matches!(outcome, SendOutcome::Refused { .. }))
        {
            return bad();
        }
        if outcomes
            .iter()
            .all(|outcome| *outcome == SendOutcome::Acked { rejected: 0 })
        {
            return build_response(grpc, StatusCode::OK, 0);
        }
        unavailable()
    }

    fn clients(&self, tenant: Option<String>) -> Option<Arc<Vec<OtlpClient>>> {
        let mut clients = self.clients.lock();
        if !clients.contains_key(&tenant) && clients.len() >= TENANTS_MAX {
            return None;
        }
        let make = || {
            let targets = self.to.iter().flat_map(|(protocol, addresses)| {
                addresses
                    .iter()
                    .map(|address| ClientTarget::new(*protocol, address))
            });
            Arc::new(
                targets
                    .map(|to| OtlpClient::new(to.as_tenant(tenant.as_deref())))
                    .collect(),
            )
        };
        Some(Arc::clone(
            clients.entry(tenant.clone()).or_insert_with(make),
        ))
    }
}

/// Prepares the received body for forwarding, without re-encoding it.
fn prepare_body(
    signal: Signal,
    encoding: BodyEncoding,
    grpc: bool,
    body: &[u8],
) -> Option<PreparedBody> {
    let (encoding, body) = match (grpc, body.first()) {
        (false, _) => (encoding, body),
        (true, Some(0)) => (BodyEncoding::Identity, body.get(HEADROOM..)?),
        (true, Some(1)) => (encoding, body.get(HEADROOM..)?),
        (true, _) => return None,
    };
    PreparedBody::encoded(signal, encoding, body).ok()
}

fn build_response(grpc: bool, status: StatusCode, code: u16) -> Response<Body> {
    if !grpc {
        let mut response = Response::new(Empty::new().boxed_unsync());
        *response.status_mut() = status;
        return response;
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(code));
    let message = (code == 0).then(|| Frame::data(Bytes::from_static(&[0; HEADROOM])));
    let frames = message
        .into_iter()
        .chain([Frame::trailers(trailers)])
        .map(Ok);
    let mut response = Response::new(StreamBody::new(stream::iter(frames)).boxed_unsync());
    let content_type = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("content-type", content_type);
    response
}
