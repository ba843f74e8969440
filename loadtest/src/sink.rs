//! A mock backend that counts the items that it stores, or refuses everything.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use tokio::net::TcpListener;

use crate::{Error, compress::BODY_BYTES_MAX, error::ErrorContext};

/// Counts the items in a request. Returns `None` if it is malformed.
pub(crate) type Count = fn(&[u8]) -> Option<RequestCounts>;

/// The counts of one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestCounts {
    /// Samples, lines or profiles.
    pub(crate) items: u64,
    /// Staleness markers.
    pub(crate) ends: u64,
    /// Samples that were not stored because they are out of order.
    pub(crate) rejected: u64,
}

/// A [`Count`] that may have state.
type Counter = Box<dyn Fn(&[u8]) -> Option<RequestCounts> + Send + Sync>;

/// Mimir's error for a request whose other samples are stored.
const OUT_OF_ORDER: &str = "the series has a newer sample (err-mimir-sample-out-of-order)";

/// The backend.
pub(crate) struct CountingSink {
    address: SocketAddr,
    count: Counter,
    rejected: AtomicU64,
    items: AtomicU64,
    ends: AtomicU64,
    bytes: AtomicU64,
    refuses: AtomicBool,
}

impl CountingSink {
    pub(crate) async fn start(
        address: SocketAddr,
        count: impl Fn(&[u8]) -> Option<RequestCounts> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, Error> {
        let listener = TcpListener::bind(address)
            .await
            .context(|| format!("listen on {address}"))?;
        let sink = Arc::new(Self {
            address,
            count: Box::new(count),
            rejected: AtomicU64::new(0),
            items: AtomicU64::new(0),
            ends: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            refuses: AtomicBool::new(false),
        });
        tokio::spawn(accept_connections(listener, Arc::clone(&sink)));
        Ok(sink)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn items(&self) -> u64 {
        self.items.load(Ordering::Relaxed)
    }

    /// Returns the number of staleness markers received.
    pub(crate) fn ends(&self) -> u64 {
        self.ends.load(Ordering::Relaxed)
    }

    /// Returns the number of samples rejected as out of order.
    pub(crate) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sets whether requests are refused.
    pub(crate) fn refuse(&self, refuses: bool) {
        self.refuses.store(refuses, Ordering::Relaxed);
    }

    async fn respond(&self, request: Request<Incoming>) -> (StatusCode, &'static str) {
        let body = Limited::new(request.into_body(), BODY_BYTES_MAX)
            .collect()
            .await;
        let Ok(body) = body.map(|body| body.to_bytes()) else {
            return (StatusCode::BAD_REQUEST, "");
        };
        if self.refuses.load(Ordering::Relaxed) {
            return (StatusCode::SERVICE_UNAVAILABLE, "");
        }
        match (self.count)(&body) {
            Some(found) => {
                self.items.fetch_add(found.items, Ordering::Relaxed);
                self.ends.fetch_add(found.ends, Ordering::Relaxed);
                self.bytes.fetch_add(body.len() as u64, Ordering::Relaxed);
                self.rejected.fetch_add(found.rejected, Ordering::Relaxed);
                match found.rejected {
                    0 => (StatusCode::OK, ""),
                    _ => (StatusCode::BAD_REQUEST, OUT_OF_ORDER),
                }
            }
            None => (StatusCode::BAD_REQUEST, ""),
        }
    }
}

async fn accept_connections(listener: TcpListener, sink: Arc<CountingSink>) {
    loop {
        // An accept error concerns only that connection.
        let Ok((stream, _)) = listener.accept().await else {
            continue;
        };
        let sink = Arc::clone(&sink);
        let service = service_fn(move |request| {
            let sink = Arc::clone(&sink);
            async move {
                let (status, error) = sink.respond(request).await;
                let mut response = Response::new(Full::<Bytes>::from(error));
                *response.status_mut() = status;
                // Connect clients expect an empty message. Other clients ignore the body.
                let kind = HeaderValue::from_static("application/proto");
                response.headers_mut().insert(header::CONTENT_TYPE, kind);
                Ok::<_, Infallible>(response)
            }
        });
        tokio::spawn(async move {
            let server = auto::Builder::new(TokioExecutor::new());
            // Connection errors are the client's concern.
            drop(server.serve_connection(TokioIo::new(stream), service).await);
        });
    }
}
