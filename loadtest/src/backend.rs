//! A mock OTLP backend that reports received items to the oracle and supports fault injection.
//!
//! Connections have a linger time of zero, so closing one sends a reset, as a crashed backend
//! would.

mod counts;
mod fault;
mod rate_limit;
mod serve;
mod storage;

use std::{collections::VecDeque, convert::Infallible, net::SocketAddr, sync::Arc};

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Notify, watch},
    task::JoinHandle,
    time::Instant,
};

pub use counts::Counts;
pub use fault::{BackendFault, ErrorStatus, RetryHint};

use crate::{
    Error, client::OtlpProtocol, delivery::CheckLevel, error::ErrorContext,
    oracle::DestinationHandle, ports::RestartableListener,
};
use counts::Counters;
use rate_limit::IngestionLimiter;
use storage::Storage;

/// HTTP/2 window size, large enough never to block a sender.
const WINDOW_BYTES: u32 = 8 << 20;

/// Maximum concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 1024;

/// The number of recent request times to keep.
const RECENT_MAX: usize = 4096;

/// A backend's settings.
pub struct BackendOptions {
    /// The transport.
    pub protocol: OtlpProtocol,
    /// The listen address. Port 0 selects a free port.
    pub address: SocketAddr,
    /// How thoroughly requests are checked.
    pub check: CheckLevel,
    /// The oracle's destination to report items to, if any.
    pub destination: Option<DestinationHandle>,
}

/// A running backend. Dropping it closes its listener and connections.
pub struct MockBackend {
    shared: Arc<BackendState>,
    address: SocketAddr,
    /// Whether the listener should be open. `listening` reports whether it is.
    wanted: watch::Sender<bool>,
    listening: watch::Receiver<bool>,
    task: JoinHandle<()>,
}

struct BackendState {
    options: BackendOptions,
    plan: Mutex<FaultPlan>,
    counters: Counters,
    storage: Mutex<Storage>,
    limiter: Mutex<IngestionLimiter>,
    /// The arrival times of recent requests.
    recent: Mutex<VecDeque<Instant>>,
    /// Notified to reset all connections.
    reset: watch::Sender<()>,
    /// The tenant whose requests get no response.
    hung_tenant: watch::Sender<Option<String>>,
}

/// The current fault, optionally limited to a number of requests.
struct FaultPlan {
    fault: BackendFault,
    remaining: Option<u64>,
}

impl MockBackend {
    /// Starts listening.
    pub async fn start(options: BackendOptions) -> Result<Self, Error> {
        let operation = || format!("listen on {}", options.address);
        let listener = RestartableListener::bind(options.address)
            .await
            .context(operation)?;
        let address = listener.local_addr().context(operation)?;

        let shared = Arc::new(BackendState {
            storage: Mutex::new(Storage::new(options.protocol)),
            options,
            plan: Mutex::new(FaultPlan {
                fault: BackendFault::Healthy,
                remaining: None,
            }),
            counters: Counters::default(),
            limiter: Mutex::default(),
            recent: Mutex::default(),
            reset: watch::Sender::new(()),
            hung_tenant: watch::Sender::new(None),
        });

        let (wanted, wanting) = watch::channel(true);
        let (opened, listening) = watch::channel(true);
        let task = tokio::spawn(run_listener(
            Arc::clone(&shared),
            listener,
            address,
            wanting,
            opened,
        ));

        Ok(Self {
            shared,
            address,
            wanted,
            listening,
            task,
        })
    }

    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The current counters.
    pub fn counts(&self) -> Counts {
        self.shared.counters.snapshot()
    }

    /// The arrival times of recent requests, oldest first. Tests use them to check that a sender
    /// honoured a retry delay.
    pub fn recent_requests(&self) -> Vec<Instant> {
        self.shared.recent().iter().copied().collect()
    }

    /// Accepts samples in any order from now on, like a backend with an out-of-order window.
    pub fn accept_late_samples(&self) {
        self.shared.storage().accepts_late_samples = true;
    }

    /// Holds the requests of one tenant without a response. `None` releases them.
    pub fn hang_tenant(&self, tenant: Option<&str>) {
        self.shared.hung_tenant.send_replace(tenant.map(Into::into));
    }

    /// Applies a fault until further notice. Returns once the listener has been opened or closed to
    /// match.
    pub async fn inject(&self, fault: BackendFault) -> Result<(), Error> {
        self.set(fault, None).await
    }

    /// Applies a fault to the next `requests` requests. Connection-level faults ignore the count
    /// and last until the next injection.
    pub async fn inject_times(&self, fault: BackendFault, requests: u64) -> Result<(), Error> {
        self.set(fault, Some(requests)).await
    }

    async fn set(&self, fault: BackendFault, remaining: Option<u64>) -> Result<(), Error> {
        let open = fault != BackendFault::Down;
        let refuse = fault == BackendFault::RefuseConnections;
        *self.shared.plan() = FaultPlan { fault, remaining };
        if refuse || !open {
            self.shared.reset.send_replace(());
        }
        self.wanted.send_replace(open);
        let mut listening = self.listening.clone();
        let state = listening.wait_for(|listening| *listening == open).await;
        state
            .map(drop)
            .context(|| format!("listen on {} again", self.address))
    }
}

impl Drop for MockBackend {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.reset.send_replace(());
    }
}

impl BackendState {
    fn recent(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        self.recent.lock()
    }

    /// Counts a request whose body has been read.
    fn note_request(&self, bytes: usize) {
        self.counters.requests.add(1);
        self.counters.bytes.add(bytes as u64);
        let mut recent = self.recent();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(Instant::now());
    }

    fn storage(&self) -> MutexGuard<'_, Storage> {
        self.storage.lock()
    }

    fn limiter(&self) -> MutexGuard<'_, IngestionLimiter> {
        self.limiter.lock()
    }

    fn plan(&self) -> MutexGuard<'_, FaultPlan> {
        self.plan.lock()
    }

    /// The fault for the next request.
    fn next_fault(&self) -> BackendFault {
        let mut plan = self.plan();
        match &mut plan.remaining {
            None => plan.fault.clone(),
            Some(0) => BackendFault::Healthy,
            Some(remaining) => {
                *remaining -= 1;
                plan.fault.clone()
            }
        }
    }
}

/// Accepts connections while the listener should be open. Ends if the address cannot be bound
/// again, which fails a pending injection.
async fn run_listener(
    shared: Arc<BackendState>,
    listener: RestartableListener,
    address: SocketAddr,
    mut wanted: watch::Receiver<bool>,
    opened: watch::Sender<bool>,
) {
    let mut listener = Some(listener);
    loop {
        let want = *wanted.borrow_and_update();
        if !want {
            listener = None;
        } else if listener.is_none() {
            let Ok(again) = RestartableListener::bind(address).await else {
                return;
            };
            listener = Some(again);
        }
        opened.send_replace(want);

        tokio::select! {
            changed = wanted.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            stream = accept_connection(listener.as_deref()) => {
                shared.counters.connections.add(1);
                let refused = shared.plan().fault == BackendFault::RefuseConnections;
                if stream.set_zero_linger().is_err() || refused {
                    shared.counters.connections_refused.add(u64::from(refused));
                    continue;
                }
                tokio::spawn(serve_connection(Arc::clone(&shared), stream));
            }
        }
    }
}

async fn accept_connection(listener: Option<&TcpListener>) -> TcpStream {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        // An accept error affects only one connection.
        if let Ok((stream, _)) = listener.accept().await {
            return stream;
        }
        tokio::task::yield_now().await;
    }
}

/// Serves a connection until the peer or a fault ends it.
async fn serve_connection(shared: Arc<BackendState>, stream: TcpStream) {
    // Otherwise small responses wait for the peer's delayed ACK.
    drop(stream.set_nodelay(true));
    let io = TokioIo::new(stream);
    let abort = Arc::new(Notify::new());
    let mut reset = shared.reset.subscribe();

    let service = {
        let shared = Arc::clone(&shared);
        let abort = Arc::clone(&abort);
        service_fn(move |request| {
            let response = serve::handle_request(Arc::clone(&shared), Arc::clone(&abort), request);
            async { Ok::<_, Infallible>(response.await) }
        })
    };

    let serving = async {
        // Connection errors are for the sender to handle.
        match shared.options.protocol {
            OtlpProtocol::Grpc => drop(
                hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                    .initial_stream_window_size(WINDOW_BYTES)
                    .initial_connection_window_size(WINDOW_BYTES)
                    .max_concurrent_streams(STREAMS_MAX)
                    .serve_connection(io, service)
                    .await,
            ),
            OtlpProtocol::Http => drop(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(io, service)
                    .await,
            ),
        }
    };

    tokio::select! {
        () = serving => {}
        () = abort.notified() => shared.counters.connections_reset.add(1),
        _ = reset.changed() => shared.counters.connections_reset.add(1),
    }
}

#[cfg(test)]
mod tests;
