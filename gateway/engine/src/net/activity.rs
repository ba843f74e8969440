//! Tracks the requests on a connection. A request counts from its first byte to the last byte of
//! its response, so that a connection is not closed while it is responding.

use std::{
    convert::Infallible,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc, OnceLock,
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
use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit},
    time::Instant,
};
use wal::Urgency;

use super::{
    connection_memory::BufferSize,
    request_urgency::{self, WithUrgency},
    service::{AnyBody, AnyError, AnyService},
    verified_client::VerifiedClient,
};

/// Maximum number of streaming gRPC calls per connection. They are outside the memory budget.
const STREAMING_CALLS_MAX: usize = 8;

/// A client that has paused for this long is not waiting to send more, so a short delay of its
/// response costs it no throughput.
const IDLE_BEFORE_DEFERRAL: Duration = Duration::from_millis(50);

/// The request counts and activity times of one connection.
#[derive(Debug)]
pub struct ConnectionActivity {
    pub(super) opened: Instant,
    pub(super) buffers: BufferSize,
    /// Whether the first request ends the connection, because others are waiting for its memory.
    pub(super) is_single_use: bool,
    /// Set by the TLS handshake, and added to each request.
    pub(super) certificate: OnceLock<Arc<VerifiedClient>>,
    /// Milliseconds after `opened` when the last request began or ended.
    last: AtomicU64,
    /// Milliseconds after `opened` when bytes last arrived from a gRPC client.
    last_received: AtomicU64,
    /// Total bytes received from a gRPC client.
    received: AtomicU64,
    requests: AtomicU64,
    responses: AtomicU64,
    in_flight: AtomicUsize,
    streaming_calls: Semaphore,
    greeted: AtomicBool,
    is_http1: AtomicBool,
    /// Whether the next response must end the connection.
    is_expired: AtomicBool,
    /// Notified when an HTTP/2 client must reconnect.
    pub(super) reconnect: Notify,
}

impl ConnectionActivity {
    pub(super) fn new() -> Self {
        Self {
            opened: Instant::now(),
            buffers: BufferSize::Large,
            is_single_use: false,
            certificate: OnceLock::new(),
            last: AtomicU64::new(0),
            last_received: AtomicU64::new(0),
            received: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            responses: AtomicU64::new(0),
            in_flight: AtomicUsize::new(0),
            streaming_calls: Semaphore::new(STREAMING_CALLS_MAX),
            greeted: AtomicBool::new(false),
            is_http1: AtomicBool::new(false),
            is_expired: AtomicBool::new(false),
            reconnect: Notify::new(),
        }
    }

    /// The number of requests whose responses are not complete.
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// The number of requests in flight plus the number of streaming calls.
    pub(super) fn open_streams(&self) -> usize {
        self.in_flight() + STREAMING_CALLS_MAX - self.streaming_calls.available_permits()
    }

    /// Counts a streaming call, or returns `None` if the connection has too many.
    pub(super) fn begin_streaming(&self) -> Option<SemaphorePermit<'_>> {
        self.streaming_calls.try_acquire().ok()
    }

    /// The number of completed requests.
    pub fn answered(&self) -> u64 {
        self.responses.load(Ordering::Relaxed)
    }

    /// The number of requests started.
    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Records that the client sent the HTTP/2 preface, which allows it to be idle before its first
    /// request.
    pub(super) fn greet(&self) {
        self.greeted.store(true, Ordering::Relaxed);
    }

    /// Ends an HTTP/1 connection with its next response, and returns false for other versions.
    /// HTTP/1 has no GOAWAY, so closing between two requests would fail a request that the client
    /// has just sent.
    pub(super) fn expire_http1(&self) -> bool {
        let is_http1 = self.is_http1.load(Ordering::Relaxed);
        self.is_expired.store(is_http1, Ordering::Relaxed);
        is_http1
    }

    /// Ends the connection gracefully, so that a load balancer can move the client.
    pub(super) fn request_reconnect(&self) {
        if !self.expire_http1() {
            self.reconnect.notify_one();
        }
    }

    /// Whether the client has sent neither a request nor the HTTP/2 preface.
    pub(super) fn is_silent(&self) -> bool {
        self.requests() == 0 && !self.greeted.load(Ordering::Relaxed)
    }

    /// When the last request began or ended.
    pub(super) fn last(&self) -> Instant {
        self.time(&self.last)
    }

    /// Records bytes received from a gRPC client.
    pub(super) fn record_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.set_to_now(&self.last_received);
    }

    /// Total bytes received from a gRPC client.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// When bytes last arrived from a gRPC client.
    pub(super) fn last_received(&self) -> Instant {
        self.time(&self.last_received)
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

    /// The urgency of a request that arrives now, and has not [begun](Self::begin).
    pub(super) fn urgency(&self) -> Urgency {
        let arrived = Instant::now();
        if self.in_flight() == 0 && arrived >= self.last() + IDLE_BEFORE_DEFERRAL {
            Urgency::Deferrable { arrived }
        } else {
            Urgency::Immediate
        }
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub fn begin(self: &Arc<Self>) -> InFlightGuard {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.touch();
        if self.is_single_use {
            self.request_reconnect();
        }
        InFlightGuard(self.clone())
    }
}

/// A guard for a request in flight.
#[derive(Debug)]
pub struct InFlightGuard(Arc<ConnectionActivity>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
        self.0.responses.fetch_add(1, Ordering::Relaxed);
        self.0.touch();
    }
}

/// The response extension that ends the connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct CloseConnection;

/// The request extension with the client's IP address.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub IpAddr);

/// Wraps a service to count its requests until their responses are complete, and to add the
/// client's address to them.
pub(super) struct CountedService {
    service: Arc<dyn AnyService>,
    activity: Arc<ConnectionActivity>,
    client: Option<ClientAddress>,
}

impl CountedService {
    pub(super) fn new(
        service: Arc<dyn AnyService>,
        activity: Arc<ConnectionActivity>,
        client: Option<ClientAddress>,
    ) -> Self {
        Self {
            service,
            activity,
            client,
        }
    }
}

type HttpResponse = Result<Response<CountedBody>, Infallible>;

type Counting = future::Map<
    future::Join<WithUrgency<BoxFuture<'static, Response<AnyBody>>>, future::Ready<InFlightGuard>>,
    fn((Response<AnyBody>, InFlightGuard)) -> HttpResponse,
>;

impl Service<Request<Incoming>> for CountedService {
    type Response = Response<CountedBody>;
    type Error = Infallible;
    type Future = Counting;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if let Some(client) = self.client {
            request.extensions_mut().insert(client);
        }
        if let Some(certificate) = self.activity.certificate.get() {
            request.extensions_mut().insert(certificate.clone());
        }

        let is_http1 = request.version() <= Version::HTTP_11;
        self.activity.is_http1.store(is_http1, Ordering::Relaxed);
        let urgency = self.activity.urgency();
        let in_flight = future::ready(self.activity.begin());
        let responding = request_urgency::scope(urgency, self.service.respond(request));
        future::join(responding, in_flight).map(|(mut response, in_flight)| {
            if response.extensions().get::<CloseConnection>().is_some() {
                in_flight.0.request_reconnect();
            }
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

/// A response body that keeps its request counted as in flight.
pub(super) struct CountedBody {
    body: AnyBody,
    _in_flight: InFlightGuard,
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

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_is_deferrable_only_after_an_idle_period() {
        let activity = Arc::new(ConnectionActivity::new());
        assert_eq!(activity.urgency(), Urgency::Immediate);

        let slow_request = activity.begin();
        advance(Duration::from_secs(1)).await;
        assert_eq!(activity.urgency(), Urgency::Immediate);

        drop(slow_request);
        advance(Duration::from_millis(49)).await;
        assert_eq!(activity.urgency(), Urgency::Immediate);
        advance(Duration::from_millis(1)).await;
        let arrived = Instant::now();
        assert_eq!(activity.urgency(), Urgency::Deferrable { arrived });
    }
}
