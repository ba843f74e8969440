//! Serves HTTP/1 and HTTP/2 connections within limits.
//!
//! hyper and h2 limit the size of requests. Connection lifetimes are handled in one place for both
//! versions, in the `lifetime` module.

use std::{
    convert::Infallible,
    fmt::Display,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Semaphore,
    time::{sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tower::Service;

use super::{
    accept::accept_evicting,
    activity::{ClientAddress, ConnectionActivity, CountedService},
    client_errors::{ClientErrors, ProtocolCheck, UnroutedRequests},
    connection_memory::{BufferSize, ConnectionCost},
    cors::CorsPolicy,
    grpc_server,
    http_health::HttpHealthService,
    large_frames::{LargeFrameLimiter, whole_connections},
    lifetime::{ConnectionLifetime, FAR, FIRST_REQUEST, LifetimeAction},
    linger::LingeringStream,
    listener::{AcceptedStream, Listener},
    pings::{PingLimitedStream, PingPolicy},
    read_ahead::ReadAhead,
    reading::{ReadFilter, ShortReads},
    service::{AnyError, AnyService, TowerAdapter},
    subtasks::{RequestExecutor, Subtasks},
    tls::ServerTlsHandle,
};
use crate::boxed;

/// The default limit on open connections per server.
pub const CONNECTIONS: usize = 8192;

/// The connection limit for a `max_connections` argument, in which 0 selects the default.
pub fn connection_limit(max_connections: u32) -> usize {
    match max_connections {
        0 => CONNECTIONS,
        limit => limit as usize,
    }
}

/// Timeout for the TLS handshake, and for the headers of the first request.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The default limit on concurrent streams per HTTP/2 connection.
const CONCURRENT_STREAMS: u32 = 256;

/// Flow-control window of one stream, large enough that a request does not wait for a round trip.
/// It is only replenished while a handler reads within the memory budget.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;

/// Flow-control window of a connection: two streams at full speed.
pub(super) const CONNECTION_WINDOW: u32 = 8 << 20;

/// Maximum HTTP/2 frame size. It causes fewer wakeups than the standard 16 KiB, but an incomplete
/// frame is outside the memory budget and hides a slow client's progress.
const FRAME_SIZE: u32 = 64 << 10;

/// Maximum decoded size of the request headers, enough for tokens and a few dozen fields.
pub(super) const HEADER_LIST_SIZE: u32 = 16 << 10;

/// Maximum number of header fields in an HTTP/1 request.
const HEADERS_MAX: usize = 100;

/// Streams that a client may open and reset before they are accepted (CVE-2023-44487).
pub(super) const PENDING_RESETS: usize = 20;

/// The default read buffer size for gRPC, which holds a burst of small calls.
const GRPC_READ_BUFFER: usize = 64 << 10;

/// Maximum read buffer size of an HTTP/1 connection. It also limits the size of the headers.
const HTTP1_BUFFER: usize = 64 << 10;

/// The read size of an HTTP connection with small buffers. hyper doubles its buffer of 8 KiB whenever
/// a read fills it. A lower maximum would do the same, but refuse large headers.
const SMALL_READ: u64 = (8 << 10) - 1;

/// The frame size of a connection with small buffers, which is the minimum of HTTP/2.
const SMALL_FRAME_SIZE: u32 = 16 << 10;

/// The HTTP versions that a server supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersions {
    /// HTTP/1.1 and HTTP/2.
    All,
    /// Only HTTP/2, for gRPC.
    Http2,
}

impl HttpVersions {
    /// The ALPN protocol names, in order of preference.
    pub fn alpn(self) -> &'static [&'static str] {
        match self {
            Self::All => &["h2", "http/1.1"],
            Self::Http2 => &["h2"],
        }
    }
}

/// The configurable limits of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerLimits {
    /// Maximum number of open connections.
    pub connections: usize,
    /// Timeout for a connection's first request. A gRPC server only waits for the HTTP/2 preface,
    /// because its clients connect before their first call.
    pub header_timeout: Duration,
    /// How long a connection may be idle; `None` means no limit.
    pub idle_timeout: Option<Duration>,
    /// Maximum age of a connection, with 10% jitter; `None` means no limit.
    pub age: Option<Duration>,
    /// Time for requests in flight after the maximum age; `None` means no limit.
    pub age_grace: Option<Duration>,
    /// Whether a connection serves more than one request.
    pub keep_alive: bool,
    /// Maximum concurrent streams per HTTP/2 connection.
    pub concurrent_streams: u32,
    /// The largest HTTP/2 frame that every connection may buffer outside the memory budget, in
    /// bytes. A message that fits into one frame is not copied.
    pub frame_size: u32,
    /// How often an idle HTTP/2 client is pinged; `None` disables pings.
    pub ping_interval: Option<Duration>,
    /// Timeout for the response to a ping.
    pub ping_timeout: Duration,
    /// Limits on the clients' own pings; `None` means no limit.
    pub ping_policy: Option<PingPolicy>,
    /// Size of the read buffer; `None` uses the protocol's default.
    pub read_buffer: Option<usize>,
    /// Size of the send buffer per HTTP/2 stream; `None` uses h2's default.
    pub write_buffer: Option<usize>,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            connections: CONNECTIONS,
            header_timeout: HEADER_TIMEOUT,
            idle_timeout: Some(Duration::from_secs(60)),
            age: None,
            age_grace: None,
            keep_alive: true,
            concurrent_streams: CONCURRENT_STREAMS,
            frame_size: FRAME_SIZE,
            ping_interval: None,
            ping_timeout: Duration::from_secs(20),
            ping_policy: None,
            read_buffer: None,
            write_buffer: None,
        }
    }
}

/// The settings of a server.
#[derive(Debug)]
pub struct ServerConfig {
    /// Limits for its connections.
    pub limits: ServerLimits,
    /// The supported HTTP versions.
    pub versions: HttpVersions,
    /// The TLS settings, if any.
    pub tls: ServerTlsHandle,
}

impl ServerConfig {
    /// Serves until `stop` is cancelled. Then it stops accepting, lets requests in flight finish,
    /// and returns when the last connection has closed.
    pub fn serve<S, B>(
        self,
        listener: Listener,
        service: S,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + Send + 'static
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
        S: Clone + Send + Sync + 'static,
        S::Future: Send,
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<AnyError>,
    {
        self.serve_any(
            listener,
            RequestService::Http(Arc::new(TowerAdapter(service))),
            stop,
        )
    }

    /// Like [`ServerConfig::serve`], for a receiver's port. It adds a health check and CORS.
    pub fn serve_receiver<S, B>(
        self,
        listener: Listener,
        service: S,
        cors: CorsPolicy,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + Send + 'static
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
        S: Clone + Send + Sync + 'static,
        S::Future: Send,
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<AnyError>,
    {
        let service = cors.wrap(Arc::new(HttpHealthService {
            inner: Arc::new(TowerAdapter(service)),
            shutdown: listener.shutdown(),
        }));
        let service = Arc::new(UnroutedRequests {
            inner: service,
            errors: listener.client_errors(),
        });
        self.serve_any(listener, RequestService::Http(service), stop)
    }

    /// Like [`ServerConfig::serve`], for gRPC calls.
    pub fn serve_grpc(
        self,
        listener: Listener,
        service: impl grpc_server::GrpcMethodService,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + Send + 'static {
        let handler = RequestService::Grpc {
            service: Arc::new(service),
            whole_frames: Arc::new(Semaphore::new(whole_connections(
                listener.memory().large_frame_bytes(),
            ))),
        };
        self.serve_any(listener, handler, stop)
    }

    #[boxed]
    async fn serve_any(self, listener: Listener, handler: RequestService, stop: CancellationToken) {
        let this = Arc::new(self);
        let limit = this.limits.connections;
        let errors = listener.client_errors();
        let cost = match this.versions {
            HttpVersions::All => ConnectionCost::HTTP,
            HttpVersions::Http2 => ConnectionCost::GRPC,
        };
        let cost = cost.with_tls(this.tls.current().is_some());
        let serve = move |stream, activity, stop| {
            this.clone()
                .connection(stream, activity, handler.clone(), errors.clone(), stop)
        };
        accept_evicting(listener, limit, cost, stop, serve).await;
    }

    async fn connection(
        self: Arc<Self>,
        stream: AcceptedStream,
        activity: Arc<ConnectionActivity>,
        handler: RequestService,
        errors: ClientErrors,
        stop: CancellationToken,
    ) {
        let client = stream.peer();
        let shutdown_timeout = async {
            stop.cancelled().await;
            sleep(FIRST_REQUEST).await;
        };
        let opened = tokio::select! {
            opened = self.open(stream, &activity, errors) => opened,
            () = shutdown_timeout => None,
        };
        let Some(wire) = opened else {
            return;
        };

        let limits = &self.limits;
        let subtasks = Subtasks::new();
        let (executor, frame_size) = match activity.buffers {
            BufferSize::Large => (subtasks.executor().of_requests(), limits.frame_size),
            BufferSize::Small => (subtasks.executor().of_inline_requests(), SMALL_FRAME_SIZE),
        };
        let lifetime = ConnectionLifetime::new(limits, &activity);

        match handler {
            RequestService::Http(service) => {
                let service =
                    CountedService::new(service, activity.clone(), client.map(ClientAddress));
                let builder = self.builder(executor, frame_size);
                let connection = pin!(builder.serve_connection(TokioIo::new(wire), service));
                let shut_down = auto::Connection::graceful_shutdown;
                drive_connection(connection, shut_down, subtasks, lifetime, &stop).await;
            }
            RequestService::Grpc {
                service,
                whole_frames,
            } => {
                let wire = Box::new(LargeFrameLimiter::new(frame_size, whole_frames).over(wire));
                let activity = activity.clone();
                let connection = pin!(grpc_server::GrpcConnection::new(
                    wire, limits, service, executor, activity, client
                ));
                drive_connection(
                    connection,
                    |mut grpc| grpc.graceful_shutdown(),
                    subtasks,
                    lifetime,
                    &stop,
                )
                .await;
            }
        }
    }

    /// Adds buffering, TLS and ping enforcement to a connection.
    async fn open(
        &self,
        stream: AcceptedStream,
        activity: &Arc<ConnectionActivity>,
        errors: ClientErrors,
    ) -> Option<Box<dyn ConnectionIo>> {
        let stream = LingeringStream::new(stream);
        let is_grpc = self.versions == HttpVersions::Http2;
        // The buffer is below TLS, which by itself reads only 4 KiB at a time.
        let read_buffer = self
            .limits
            .read_buffer
            .or(is_grpc.then_some(GRPC_READ_BUFFER));
        let stream: Box<dyn ConnectionIo> = match read_buffer {
            Some(capacity) => Box::new(ReadAhead::new(capacity).over(stream)),
            None => Box::new(stream),
        };

        let wire = match self.tls.current() {
            None => stream,
            Some(tls) => {
                let handshake = tls.accept(stream);
                match timeout(self.limits.header_timeout, handshake).await {
                    Ok(Ok(stream)) => {
                        if let Some(client) = tls.verified_client(stream.get_ref().1) {
                            activity.certificate.get_or_init(|| client);
                        }
                        Box::new(stream.following(self.tls.clone()))
                    }
                    Ok(Err(error)) => {
                        errors.handshake_failed(&error);
                        return None;
                    }
                    Err(_) => return None,
                }
            }
        };

        let errors = Some(errors);
        let wire = ProtocolCheck { errors, is_grpc }.over(wire);
        if is_grpc {
            let policy = self.limits.ping_policy;
            return Some(Box::new(PingLimitedStream::new(
                wire,
                policy,
                activity.clone(),
            )));
        }
        if activity.buffers == BufferSize::Small {
            return Some(Box::new(ShortReads(SMALL_READ).over(wire)));
        }
        Some(Box::new(wire))
    }

    fn builder(
        &self,
        executor: RequestExecutor,
        frame_size: u32,
    ) -> auto::Builder<RequestExecutor> {
        let limits = &self.limits;
        let mut builder = auto::Builder::new(executor);
        // hyper's header timeout also runs while a connection is idle, so it must not be shorter
        // than the idle timeout. The timeout for the first request is enforced separately.
        let idle = limits.idle_timeout.unwrap_or(FAR);
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(idle.max(limits.header_timeout))
            .keep_alive(limits.keep_alive)
            .max_headers(HEADERS_MAX)
            .max_buf_size(HTTP1_BUFFER);

        let mut http2 = builder.http2();
        http2
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(frame_size)
            .auto_date_header(self.versions == HttpVersions::All)
            .max_header_list_size(HEADER_LIST_SIZE)
            .max_concurrent_streams(limits.concurrent_streams)
            .max_pending_accept_reset_streams(PENDING_RESETS)
            .keep_alive_interval(limits.ping_interval)
            .keep_alive_timeout(limits.ping_timeout);
        if let Some(bytes) = limits.write_buffer {
            http2.max_send_buf_size(bytes);
        }

        match self.versions {
            HttpVersions::All => builder,
            HttpVersions::Http2 => builder.http2_only(),
        }
    }
}

/// The service that handles requests.
#[derive(Clone)]
enum RequestService {
    Http(Arc<dyn AnyService>),
    Grpc {
        service: Arc<dyn grpc_server::ErasedGrpcService>,
        /// Permits for connections whose large frames are not split.
        whole_frames: Arc<Semaphore>,
    },
}

/// Runs a connection and its subtasks until it closes or exceeds its lifetime.
async fn drive_connection<C: Future<Output = Result<(), impl Display>>>(
    mut connection: Pin<&mut C>,
    shut_down: fn(Pin<&mut C>),
    mut subtasks: Subtasks,
    mut lifetime: ConnectionLifetime<'_>,
    stop: &CancellationToken,
) {
    let activity = lifetime.activity();
    loop {
        tokio::select! {
            result = poll_fn(|context| subtasks.poll_with(connection.as_mut(), context)) => {
                if let Err(error) = result {
                    tracing::debug!(%error, "client connection ended with an error");
                }
                return;
            }
            () = stop.cancelled(), if !lifetime.is_stopping() => lifetime.stop(),
            () = activity.reconnect.notified() => lifetime.expire(),
            () = sleep_until(lifetime.next()) => {}
        }

        match lifetime.verdict() {
            LifetimeAction::Stay => {}
            LifetimeAction::Leave => shut_down(connection.as_mut()),
            LifetimeAction::Close => return,
        }
    }
}

/// The byte stream of a connection, with or without TLS.
pub(super) trait ConnectionIo: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ConnectionIo for S {}
