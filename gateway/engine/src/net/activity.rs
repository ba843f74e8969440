//! What a connection is doing: requests are counted from their first byte to the last byte of
//! their answers, so that nobody closes a connection that is still answering.

use std::{
    convert::Infallible,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{self, BoxFuture},
};
use http::{HeaderValue, Request, Response, Version, header::CONNECTION};
use http_body::{Body, Frame, SizeHint};
use hyper::{body::Incoming, service::Service};
use tokio::time::Instant;

use super::service::{AnyBody, AnyError, AnyService};

/// What a connection is doing.
#[derive(Debug)]
pub struct Activity {
    pub(super) opened: Instant,
    /// Milliseconds after `opened` when the last request began or ended.
    last: AtomicU64,
    /// The same of the last bytes from a client of gRPC.
    heard: AtomicU64,
    /// All bytes from it.
    received: AtomicU64,
    requests: AtomicU64,
    answered: AtomicU64,
    in_flight: AtomicUsize,
    greeted: AtomicBool,
    is_http1: AtomicBool,
    /// Whether the next response must end the connection.
    is_expired: AtomicBool,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self {
            opened: Instant::now(),
            last: AtomicU64::new(0),
            heard: AtomicU64::new(0),
            received: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            in_flight: AtomicUsize::new(0),
            greeted: AtomicBool::new(false),
            is_http1: AtomicBool::new(false),
            is_expired: AtomicBool::new(false),
        }
    }

    /// Requests begun and not yet answered in full.
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Requests answered in full.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Requests begun.
    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// The client has shown that it speaks HTTP/2, so that it may idle before its first request.
    pub(super) fn greet(&self) {
        self.greeted.store(true, Ordering::Relaxed);
    }

    /// Ends an HTTP/1 connection with its next response, and returns false for other versions. HTTP/1 has no GOAWAY,
    /// so closing between two requests would fail a request that the client has just sent.
    pub(super) fn expire_http1(&self) -> bool {
        let is_http1 = self.is_http1.load(Ordering::Relaxed);
        self.is_expired.store(is_http1, Ordering::Relaxed);
        is_http1
    }

    /// Whether nothing was heard yet that would show an honest client.
    pub(super) fn is_silent(&self) -> bool {
        self.requests() == 0 && !self.greeted.load(Ordering::Relaxed)
    }

    /// When the last request began or ended.
    pub(super) fn last(&self) -> Instant {
        self.time(&self.last)
    }

    /// Bytes have come from a client of gRPC.
    pub(super) fn hear(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.set_to_now(&self.heard);
    }

    /// How many these were.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// When the last of them came.
    pub(super) fn heard(&self) -> Instant {
        self.time(&self.heard)
    }

    fn touch(&self) {
        self.set_to_now(&self.last);
    }

    fn time(&self, milliseconds: &AtomicU64) -> Instant {
        self.opened + Duration::from_millis(milliseconds.load(Ordering::Relaxed))
    }

    fn set_to_now(&self, milliseconds: &AtomicU64) {
        let now = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        milliseconds.store(now, Ordering::Relaxed);
    }

    /// Counts a request until what is returned is dropped.
    pub(super) fn begin(self: &Arc<Self>) -> InFlight {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.touch();
        InFlight(self.clone())
    }
}

/// A request in progress.
#[derive(Debug)]
pub struct InFlight(Arc<Activity>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
        self.0.answered.fetch_add(1, Ordering::Relaxed);
        self.0.touch();
    }
}

/// The address from which a request came, among its extensions.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub IpAddr);

/// A service whose requests are counted until the last byte of their answers, and hear who asks.
pub(super) struct Counted {
    service: Arc<dyn AnyService>,
    activity: Arc<Activity>,
    client: Option<ClientAddress>,
}

impl Counted {
    pub(super) fn new(
        service: Arc<dyn AnyService>,
        activity: Arc<Activity>,
        client: Option<ClientAddress>,
    ) -> Self {
        Self {
            service,
            activity,
            client,
        }
    }
}

type Answer = Result<Response<CountedBody>, Infallible>;

type Counting = future::Map<
    future::Join<BoxFuture<'static, Response<AnyBody>>, future::Ready<InFlight>>,
    fn((Response<AnyBody>, InFlight)) -> Answer,
>;

impl Service<Request<Incoming>> for Counted {
    type Response = Response<CountedBody>;
    type Error = Infallible;
    type Future = Counting;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if let Some(client) = self.client {
            request.extensions_mut().insert(client);
        }
        let is_http1 = request.version() <= Version::HTTP_11;
        self.activity.is_http1.store(is_http1, Ordering::Relaxed);
        let in_flight = future::ready(self.activity.begin());
        let answer = self.service.answer(request);
        future::join(answer, in_flight).map(|(mut response, in_flight)| {
            if in_flight.0.is_expired.load(Ordering::Relaxed) {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok(response.map(|body| CountedBody {
                body,
                _in_flight: in_flight,
            }))
        })
    }
}

/// A body that holds its request in the count.
pub(super) struct CountedBody {
    body: AnyBody,
    _in_flight: InFlight,
}

impl Body for CountedBody {
    type Data = Bytes;
    type Error = AnyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AnyError>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
