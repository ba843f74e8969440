//! The connection pool of an HTTP client.
//!
//! As in Go, a request that fails on a reused connection is resent once if that is safe, and
//! another HTTP/2 connection is opened when the server's stream limit is reached. Unlike in Go, a
//! connection is also replaced if it only returns errors, if its name no longer resolves to its
//! address, or if the TLS certificates have changed, because a server may check their expiry on
//! every request.

use std::{
    cell::LazyCell,
    collections::{HashMap, HashSet},
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use http::{
    HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
    uri::{Authority, PathAndQuery, Scheme},
};
use http_body_util::Full;
use hyper::{
    body::{Frame, Incoming, SizeHint},
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::{
    net::lookup_host,
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    client::{ClientSettings, HEADER_BYTES_MAX, NoResponseError},
    dial::{Dialer, LateRefusal, format_error_chain},
    failures::{FailureCounter, is_server_specific},
    unprocessed::{RESENDS_MAX, is_unprocessed},
    url::{strip_brackets, without_default_port},
};

/// The receive window of one stream, which is memory that a server can fill.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;

/// Maximum concurrent requests on one HTTP/2 connection, even if the server allows more.
const STREAMS_MAX: u32 = 128;

/// The stream limit assumed until the server's SETTINGS arrive. No server uses this value, so a
/// change shows that they have arrived.
const STREAMS_UNKNOWN: usize = 97;

/// How long to wait for the server's SETTINGS, which it sends when the connection opens.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection window. It covers all streams, so that one unread response, such as a paused log
/// stream, does not block the others.
const WINDOW_BYTES: u32 = STREAM_WINDOW_BYTES * STREAMS_MAX;

/// How often the names of hosts with open connections are resolved again.
const CONFIRM_EVERY: Duration = Duration::from_secs(60);

/// The DNS timeout for that. After a timeout the connections are kept.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// How often idle connections are checked for expiry.
const SWEEP_EVERY: Duration = Duration::from_secs(30);

/// Headers that mark a request as idempotent, as in Go.
const REPEATABLE: [HeaderName; 2] = [
    HeaderName::from_static("idempotency-key"),
    HeaderName::from_static("x-idempotency-key"),
];

/// Maximum number of header fields in an HTTP/1 response.
const HEADERS_MAX: usize = 1000;

/// All connections of a client. Cheap to clone.
#[derive(Clone)]
pub(super) struct ConnectionPool {
    shared: Arc<PoolState>,
}

struct PoolState {
    dialer: Dialer,
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
    idle_per_host: usize,
    idle_timeout: Option<Duration>,
    /// Limits the connections that this and other pools keep.
    keep_permits: OnceLock<Arc<Semaphore>>,
    hosts: Mutex<HashMap<HostOrigin, Arc<PooledHost>>>,
    sweeper: OnceLock<AbortOnDropHandle<()>>,
}

/// The scheme and authority that identify a host's connections.
#[derive(Clone, PartialEq, Eq, Hash)]
struct HostOrigin(Scheme, Authority);

/// The connections to one origin.
#[derive(Default)]
struct PooledHost {
    connections: Mutex<HostConnections>,
    /// Notified when a connection becomes available.
    freed: Notify,
    /// Held while opening a connection that all waiters may be able to share.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct HostConnections {
    /// Idle HTTP/1 connections, most recently used last.
    idle: Vec<IdleConnection<ExclusiveConnection>>,
    /// HTTP/2 connections.
    shared: Vec<IdleConnection<MultiplexedConnection>>,
    /// Whether the last connection negotiated HTTP/1.
    is_exclusive: bool,
    /// The last connection error, and its time.
    failure: Option<(Instant, NoResponseError)>,
    /// When the name was last resolved. `addresses` is the result, or empty if it is unknown.
    confirmed: Option<Instant>,
    addresses: HashSet<IpAddr>,
}

struct IdleConnection<T> {
    connection: T,
    used: Instant,
}

struct ExclusiveConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    state: Arc<ConnectionState>,
}

#[derive(Clone)]
struct MultiplexedConnection {
    sender: http2::SendRequest<Full<Bytes>>,
    state: Arc<ConnectionState>,
    /// The reference count is one more than the number of requests in flight.
    streams: Arc<()>,
}

enum CheckedOutConnection {
    Exclusive(ExclusiveConnection),
    Multiplexed(MultiplexedConnection),
}

/// Connection state shared by all of its users.
struct ConnectionState {
    opened: Instant,
    /// `None` with a proxy, which resolves names itself.
    address: Option<SocketAddr>,
    /// The TLS configuration, if the connection is encrypted.
    encryption: Option<Arc<ClientConfig>>,
    /// Whether requests go to a forwarding proxy.
    is_proxied: bool,
    refusal: LateRefusal,
    has_responded: AtomicBool,
    failures: FailureCounter,
    /// The server's limit on concurrent streams.
    streams_max: AtomicUsize,
    keep_permit: Option<OwnedSemaphorePermit>,
}

/// A response body. It counts as a request in flight until it is dropped.
#[derive(Debug)]
pub struct PooledBody {
    inner: Incoming,
    _stream: Option<Arc<()>>,
}

/// A request that got no response.
struct SendError {
    cause: NoResponseError,
    /// Whether none of the request was sent.
    is_unsent: bool,
    /// Whether the response may never have started.
    is_lost: bool,
    /// Whether the server did not process the HTTP/2 stream.
    is_unprocessed: bool,
}

/// The bytes of a response that are received before the caller reads them.
#[derive(Clone, Copy)]
pub(super) struct ReadAhead {
    /// Also limits the size of the headers.
    http1: u32,
    http2: u32,
}

impl ReadAhead {
    pub(super) const DEFAULT: Self = Self {
        http1: HEADER_BYTES_MAX,
        http2: STREAM_WINDOW_BYTES,
    };
    pub(super) const SMALL: Self = Self {
        http1: 16 << 10,
        http2: 64 << 10,
    };
}

impl ConnectionPool {
    pub(super) fn new(dialer: Dialer, settings: &ClientSettings, read_ahead: ReadAhead) -> Self {
        let mut http1 = http1::Builder::new();
        // Go's client accepts these responses, so targets that Prometheus scrapes can send them.
        http1
            .max_buf_size(read_ahead.http1 as usize)
            .max_headers(HEADERS_MAX)
            .allow_obsolete_multiline_headers_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true);
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .initial_max_send_streams(STREAMS_UNKNOWN)
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(read_ahead.http2)
            .initial_connection_window_size(WINDOW_BYTES)
            .keep_alive_interval(settings.ping_interval)
            .keep_alive_timeout(settings.ping_timeout)
            .keep_alive_while_idle(true);
        Self {
            shared: Arc::new(PoolState {
                dialer,
                http1,
                http2,
                idle_per_host: settings.idle_per_host,
                idle_timeout: settings.idle_timeout,
                keep_permits: OnceLock::new(),
                hosts: Mutex::default(),
                sweeper: OnceLock::new(),
            }),
        }
    }

    pub(super) fn limit_kept_connections(&self, permits: Arc<Semaphore>) {
        self.shared.keep_permits.get_or_init(|| permits);
    }

    /// Sends a request and returns the response.
    pub(super) async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<PooledBody>, NoResponseError> {
        *request.uri_mut() = without_default_port(request.uri());
        let origin = HostOrigin::from_uri(request.uri())?;
        let host = self.host(&origin);

        let mut opened_after = None;
        let mut resends = 0;
        loop {
            let connection = self.connection(&origin, &host, opened_after).await?;
            let opened = connection.state().opened;
            let was_used = connection.state().has_responded.load(Ordering::Relaxed);
            let failure = match self.exchange(&host, connection, request.clone()).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };

            let may_repeat = failure.is_unsent || failure.is_lost && is_repeatable(&request);
            opened_after = if failure.is_unprocessed && resends < RESENDS_MAX {
                Some(opened)
            } else if may_repeat && was_used && resends == 0 {
                // Other idle connections may be dead too, so use a new one.
                Some(Instant::now())
            } else {
                return Err(failure.cause);
            };
            resends += 1;
        }
    }

    fn host(&self, origin: &HostOrigin) -> Arc<PooledHost> {
        let mut hosts = self.shared.hosts.lock();
        if let Some(host) = hosts.get(origin) {
            return host.clone();
        }
        hosts.entry(origin.clone()).or_default().clone()
    }

    /// Returns a connection for one request. An existing one is only used if it was opened after
    /// `after`.
    async fn connection(
        &self,
        origin: &HostOrigin,
        host: &Arc<PooledHost>,
        after: Option<Instant>,
    ) -> Result<CheckedOutConnection, NoResponseError> {
        self.refresh_addresses(origin, host);
        if let Some(available) = self.shared.check_out(host, after) {
            return Ok(available);
        }

        // The connection of the previous response may be about to return to the pool.
        tokio::task::yield_now().await;
        if let Some(available) = self.shared.check_out(host, after) {
            return Ok(available);
        }

        let started_at = Instant::now();
        // With HTTP/2 one connection serves many requests, so wait for the first one.
        let may_share = origin.0 == Scheme::HTTPS && self.shared.idle_per_host > 0;
        let is_exclusive = || host.connections.lock().is_exclusive;
        let mut dial_guard = None;
        if may_share && !is_exclusive() {
            dial_guard = Some(host.opening.lock().await);
            if let Some(available) = self.shared.check_out(host, after) {
                return Ok(available);
            }
            if let Some((failed_at, cause)) = host.connections.lock().failure.clone()
                && failed_at > started_at
            {
                return Err(cause);
            }
        }
        let _dial_guard = dial_guard.filter(|_| !is_exclusive());

        // The dial continues even if the caller gets another connection first, so that a nearly
        // established one is not wasted.
        let (ready, mut opened) = oneshot::channel();
        let shared = self.shared.clone();
        let own_host = host.clone();
        let own_origin = origin.clone();
        tokio::spawn(async move {
            let opened = shared.open(&own_origin, &own_host).await;
            if let Err(Ok(CheckedOutConnection::Exclusive(unwanted))) = ready.send(opened) {
                shared.check_in(&own_host, unwanted);
            }
        });

        loop {
            let freed = host.freed.notified();
            tokio::select! {
                opened = &mut opened => {
                    let ended = |_| Err(NoResponseError::ShuttingDown);
                    return opened.unwrap_or_else(ended);
                }
                () = freed => if let Some(available) = self.shared.check_out(host, after) {
                    return Ok(available);
                }
            }
        }
    }

    async fn exchange(
        &self,
        host: &Arc<PooledHost>,
        connection: CheckedOutConnection,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<PooledBody>, SendError> {
        let state = connection.state().clone();
        let is_plaintext = request.uri().scheme() == Some(&Scheme::HTTP);
        let is_http2 = matches!(connection, CheckedOutConnection::Multiplexed(_));
        let failed = |error| match state.refusal.error() {
            Some(refusal) => SendError::refused(refusal.into()),
            None => SendError::new(error, is_plaintext, is_http2),
        };
        match connection {
            CheckedOutConnection::Exclusive(mut connection) => {
                set_request_target(&mut request, state.is_proxied);
                let response = connection.sender.try_send_request(request).await;
                let response = response.map_err(failed)?;
                state.record_status(response.status());
                let shared = self.shared.clone();
                let host = host.clone();
                if shared.may_keep(&state) && !state.failures.are_too_many() {
                    // The connection is available again once the body has been read.
                    tokio::spawn(async move {
                        if connection.sender.ready().await.is_ok() {
                            shared.check_in(&host, connection);
                        }
                    });
                }
                Ok(response.map(PooledBody::from))
            }
            CheckedOutConnection::Multiplexed(mut connection) => {
                let attempt = state.failures.attempt();
                let response = connection.sender.try_send_request(request).await;
                attempt.complete();
                let response = response.map_err(failed)?;
                state.record_status(response.status());
                Ok(response.map(|inner| PooledBody {
                    inner,
                    _stream: Some(connection.streams),
                }))
            }
        }
    }

    /// Resolves the name again if that is due, so that connections to outdated addresses are
    /// dropped.
    fn refresh_addresses(&self, origin: &HostOrigin, host: &Arc<PooledHost>) {
        let name = strip_brackets(origin.1.host());
        let mut connections = host.connections.lock();
        let is_due = connections
            .confirmed
            .is_none_or(|last| last.elapsed() > CONFIRM_EVERY);
        let is_used = connections.addresses_in_use().next().is_some();
        if !is_due || !is_used || name.parse::<IpAddr>().is_ok() {
            return;
        }

        connections.confirmed = Some(Instant::now());
        drop(connections);

        let host = host.clone();
        let port = origin.1.port_u16().unwrap_or_default();
        let name = name.to_owned();
        tokio::spawn(async move {
            let lookup = timeout(CONFIRM_TIMEOUT, lookup_host((name, port))).await;
            // A DNS failure must not close working connections.
            if let Ok(Ok(lookup)) = lookup {
                host.connections.lock().addresses = lookup.map(|address| address.ip()).collect();
            }
        });
    }
}

impl PoolState {
    /// Whether a connection may stay open for later requests.
    fn may_keep(&self, state: &ConnectionState) -> bool {
        self.idle_per_host > 0 && (state.keep_permit.is_some() || self.keep_permits.get().is_none())
    }

    /// Opens a connection. An HTTP/2 connection is added to the pool immediately.
    async fn open(
        self: &Arc<Self>,
        origin: &HostOrigin,
        host: &PooledHost,
    ) -> Result<CheckedOutConnection, NoResponseError> {
        let opened = self.handshake(origin).await;
        let mut connections = host.connections.lock();
        match &opened {
            Ok(connection) => {
                // The address may have been added to the name since the last lookup.
                let address = connection.state().address;
                if !connections.addresses.is_empty() {
                    connections
                        .addresses
                        .extend(address.map(|address| address.ip()));
                }
                connections.failure = None;
                connections.is_exclusive = matches!(connection, CheckedOutConnection::Exclusive(_));
                if let CheckedOutConnection::Multiplexed(connection) = connection
                    && self.may_keep(&connection.state)
                {
                    let used = Instant::now();
                    connections.shared.push(IdleConnection {
                        connection: connection.clone(),
                        used,
                    });
                    self.sweep();
                }
            }
            Err(cause) => connections.failure = Some((Instant::now(), cause.clone())),
        }
        opened
    }

    async fn handshake(
        &self,
        origin: &HostOrigin,
    ) -> Result<CheckedOutConnection, NoResponseError> {
        let uri = origin.uri()?;
        let stream = self.dialer.dial(&uri, None).await?;
        let state = Arc::new(ConnectionState {
            opened: Instant::now(),
            address: stream.address(),
            encryption: stream.encryption().cloned(),
            is_proxied: stream.is_proxied(),
            refusal: stream.refusal(),
            has_responded: AtomicBool::new(false),
            failures: FailureCounter::default(),
            streams_max: AtomicUsize::new(STREAMS_UNKNOWN),
            keep_permit: self
                .keep_permits
                .get()
                .and_then(|permits| permits.clone().try_acquire_owned().ok()),
        });
        let failed = |error| match state.refusal.error() {
            Some(refusal) => NoResponseError::from(refusal),
            None => NoResponseError::Handshake {
                authority: origin.1.to_string(),
                source: Arc::new(error),
            },
        };

        if !stream.is_http2() {
            let (mut sender, connection) = self
                .http1
                .handshake(TokioIo::new(stream))
                .await
                .map_err(failed)?;
            tokio::spawn(connection.map(|_| ()));
            sender.ready().await.map_err(failed)?;
            return Ok(CheckedOutConnection::Exclusive(ExclusiveConnection {
                sender,
                state,
            }));
        }

        let (mut sender, mut connection) = self
            .http2
            .handshake(TokioIo::new(stream))
            .await
            .map_err(failed)?;
        let task_state = state.clone();
        let settings_received = Arc::new(Notify::new());
        let settings_notifier = settings_received.clone();
        // Only the connection future knows the server's stream limit. It ends when its last user is
        // dropped.
        tokio::spawn(std::future::poll_fn(move |context| {
            let polled = Pin::new(&mut connection).poll(context).map(|_| ());
            let streams_max = connection.current_max_send_streams();
            let before = task_state.streams_max.swap(streams_max, Ordering::Relaxed);
            if polled.is_ready() || before == STREAMS_UNKNOWN && streams_max != STREAMS_UNKNOWN {
                settings_notifier.notify_one();
            }
            polled
        }));

        sender.ready().await.map_err(failed)?;
        // Requests above the limit could wait indefinitely behind responses that never end.
        let _ = timeout(SETTINGS_TIMEOUT, settings_received.notified()).await;
        if let Some(refusal) = state.refusal.error() {
            return Err(refusal.into());
        }
        Ok(CheckedOutConnection::Multiplexed(MultiplexedConnection {
            sender,
            state,
            streams: Arc::default(),
        }))
    }

    /// Takes an available connection that was opened after `after`, if that is given.
    fn check_out(&self, host: &PooledHost, after: Option<Instant>) -> Option<CheckedOutConnection> {
        let mut connections = host.connections.lock();
        connections.evict_unusable(self.idle_timeout, &self.dialer);

        let fits = |state: &ConnectionState| after.is_none_or(|after| state.opened > after);
        let mut shared = connections.shared.iter_mut();
        let available =
            shared.find(|entry| fits(&entry.connection.state) && entry.connection.has_capacity());
        if let Some(entry) = available {
            entry.used = Instant::now();
            return Some(CheckedOutConnection::Multiplexed(entry.connection.clone()));
        }

        let mut idle = connections.idle.iter();
        let index = idle.rposition(|entry| fits(&entry.connection.state))?;
        Some(CheckedOutConnection::Exclusive(
            connections.idle.remove(index).connection,
        ))
    }

    /// Returns an idle connection to the pool.
    fn check_in(self: &Arc<Self>, host: &PooledHost, connection: ExclusiveConnection) {
        let mut connections = host.connections.lock();
        if connections.idle.len() >= self.idle_per_host || !self.may_keep(&connection.state) {
            return;
        }
        connections.idle.push(IdleConnection {
            connection,
            used: Instant::now(),
        });
        drop(connections);
        host.freed.notify_one();
        self.sweep();
    }

    /// Starts the task that closes expired connections.
    fn sweep(self: &Arc<Self>) {
        self.sweeper.get_or_init(|| {
            let shared = Arc::downgrade(self);
            AbortOnDropHandle::new(tokio::spawn(sweep(shared)))
        });
    }
}

async fn sweep(shared: Weak<PoolState>) {
    let mut interval = SWEEP_EVERY;
    loop {
        sleep(interval).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        interval = shared.idle_timeout.map_or(SWEEP_EVERY, |limit| {
            limit.clamp(Duration::from_secs(1), SWEEP_EVERY)
        });

        shared.hosts.lock().retain(|_, host| {
            let mut connections = host.connections.lock();
            connections.evict_unusable(shared.idle_timeout, &shared.dialer);
            let is_used = !connections.idle.is_empty() || !connections.shared.is_empty();
            is_used || Arc::strong_count(host) > 1
        });
    }
}

impl HostConnections {
    /// Removes connections that are closed or must not be reused.
    fn evict_unusable(&mut self, idle_timeout: Option<Duration>, dialer: &Dialer) {
        // It checks the files of the CAs, which unencrypted connections do not need.
        let encryption = LazyCell::new(|| dialer.encryption());
        let Self {
            idle,
            shared,
            addresses,
            ..
        } = self;
        let is_expired = |used: Instant| idle_timeout.is_some_and(|limit| used.elapsed() > limit);
        let is_usable = |state: &ConnectionState| {
            let address = state.address.map(|address| address.ip());
            let is_known = address.is_none_or(|address| addresses.contains(&address));
            let is_present = |own| {
                encryption
                    .as_ref()
                    .is_some_and(|present| Arc::ptr_eq(own, present))
            };
            !state.failures.are_too_many()
                && (addresses.is_empty() || is_known)
                && state.encryption.as_ref().is_none_or(is_present)
        };

        idle.retain(|entry| {
            let ExclusiveConnection { sender, state } = &entry.connection;
            sender.is_ready() && is_usable(state) && !is_expired(entry.used)
        });
        shared.retain(|entry| {
            let connection = &entry.connection;
            let is_idle = connection.requests() == 0 && is_expired(entry.used);
            !connection.sender.is_closed() && is_usable(&connection.state) && !is_idle
        });
    }

    /// The addresses of the open connections.
    fn addresses_in_use(&self) -> impl Iterator<Item = IpAddr> {
        let idle = self.idle.iter().map(|entry| &entry.connection.state);
        let shared = self.shared.iter().map(|entry| &entry.connection.state);
        let addresses = idle.chain(shared).filter_map(|state| state.address);
        addresses.map(|address| address.ip())
    }
}

impl CheckedOutConnection {
    fn state(&self) -> &Arc<ConnectionState> {
        match self {
            Self::Exclusive(connection) => &connection.state,
            Self::Multiplexed(connection) => &connection.state,
        }
    }
}

impl MultiplexedConnection {
    fn requests(&self) -> usize {
        Arc::strong_count(&self.streams) - 1
    }

    fn has_capacity(&self) -> bool {
        let streams_max = self.state.streams_max.load(Ordering::Relaxed);
        self.requests() < streams_max.clamp(1, STREAMS_MAX as usize)
    }
}

impl ConnectionState {
    /// Records the status of a response.
    fn record_status(&self, status: StatusCode) {
        self.has_responded.store(true, Ordering::Relaxed);
        self.failures.count(is_server_specific(status));
    }
}

impl HostOrigin {
    fn from_uri(uri: &Uri) -> Result<Self, NoResponseError> {
        match (uri.scheme(), uri.authority()) {
            (Some(scheme), Some(authority)) => Ok(Self(scheme.clone(), authority.clone())),
            _ => Err(NoResponseError::invalid_request(format!(
                "{uri} is not a URL with a scheme and a host"
            ))),
        }
    }

    fn uri(&self) -> Result<Uri, NoResponseError> {
        let uri = Uri::builder()
            .scheme(self.0.clone())
            .authority(self.1.clone());
        let uri = uri.path_and_query("/").build();
        uri.map_err(NoResponseError::invalid_request)
    }
}

/// Whether a request is safe to resend, by Go's rules.
fn is_repeatable(request: &Request<Full<Bytes>>) -> bool {
    matches!(
        *request.method(),
        Method::GET | Method::HEAD | Method::OPTIONS | Method::TRACE
    ) || REPEATABLE
        .iter()
        .any(|name| request.headers().contains_key(name))
}

/// Sets the `PooledHost` header and the HTTP/1.1 request target. Only a proxy gets the absolute URL.
fn set_request_target(request: &mut Request<Full<Bytes>>, is_proxied: bool) {
    let uri = request.uri().clone();
    if !request.headers().contains_key(header::HOST)
        && let Some(authority) = uri.authority()
        && let Ok(value) = HeaderValue::from_str(authority.as_str())
    {
        request.headers_mut().insert(header::HOST, value);
    }
    if !is_proxied {
        let path = uri.path_and_query().cloned();
        *request.uri_mut() = path
            .unwrap_or_else(|| PathAndQuery::from_static("/"))
            .into();
    }
}

impl SendError {
    /// Another connection would be refused too, so the request is not resent.
    fn refused(cause: NoResponseError) -> Self {
        Self {
            cause,
            is_unsent: false,
            is_lost: false,
            is_unprocessed: false,
        }
    }

    fn new(
        mut error: TrySendError<Request<Full<Bytes>>>,
        is_plaintext: bool,
        is_http2: bool,
    ) -> Self {
        let is_unsent = error.take_message().is_some();
        let error = error.into_error();
        let is_lost = !error.is_parse() && !error.is_user();

        // This error means that the server responded in another protocol. hyper has no predicate for
        // it.
        let advice = if is_plaintext && format_error_chain(&error).contains("invalid HTTP version")
        {
            ": this port may use TLS, so try https; or it may serve gRPC, whereas OTLP/HTTP \
             usually uses port 4318"
        } else {
            ""
        };
        Self {
            is_unsent,
            is_lost,
            is_unprocessed: is_http2 && is_unprocessed(&error),
            cause: NoResponseError::Connection {
                source: Arc::new(error),
                advice,
            },
        }
    }
}

impl From<Incoming> for PooledBody {
    fn from(inner: Incoming) -> Self {
        Self {
            inner,
            _stream: None,
        }
    }
}

impl http_body::Body for PooledBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests;
