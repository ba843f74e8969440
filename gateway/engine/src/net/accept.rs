//! The accept loop, with limits on the number and the memory of open connections.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Once},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    activity::ConnectionActivity,
    client_errors::ClientErrors,
    connection_memory::{BufferSize, ConnectionCharge, ConnectionCost, ConnectionMemory},
    connection_metrics::ConnectionMetrics,
    listener::{AcceptedStream, Listener},
    server::HEADER_TIMEOUT,
};

/// Backoff after `accept` fails because the process is out of file descriptors or memory.
const BACKOFF: Duration = Duration::from_millis(100);

/// How long a connection must be idle before it can be evicted. Without it, busy clients would
/// evict each other between two requests.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// How often memory is reclaimed while connections are waiting for it.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(50);

/// Serves connections until `stop` is cancelled, then cancels their tokens and waits for them to
/// close.
///
/// At `connections_max`, a new connection evicts the one that has been idle the longest, or is
/// refused if none is idle. `serve` must record its work in the [`ConnectionActivity`].
///
/// If memory is short, a connection waits unread until others have closed.
pub async fn accept_evicting<F>(
    listener: Listener,
    connections_max: usize,
    cost: ConnectionCost,
    stop: CancellationToken,
    serve: impl Fn(AcceptedStream, Arc<ConnectionActivity>, CancellationToken) -> F
    + Send
    + Sync
    + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let tasks = TaskTracker::new();
    let connections = ConnectionTracker::new(
        connections_max,
        listener.metrics(),
        listener.client_errors(),
    );
    let serve = Arc::new(serve);
    let mut is_full = false;
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let stream = match accepted {
            Ok(stream) => stream,
            // The client closed the connection while it was in the backlog.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                tracing::warn!(address = %listener.address(), %error, "failed to accept a connection");
                sleep(BACKOFF).await;
                continue;
            }
        };

        if !connections.make_space() {
            listener.client_errors().report(
                "connections",
                format_args!("was refused at the limit of {connections_max} connections"),
            );
            // Closing the connection lets the client try another node instead of waiting.
            if !std::mem::replace(&mut is_full, true) {
                tracing::warn!(
                    address = %listener.address(),
                    limit = connections_max,
                    "too many connections and none is idle; refusing new ones"
                );
            }
            continue;
        }

        is_full = false;
        let stop = stop.child_token();
        let mut slot = connections.insert(stop.clone());
        let (serve, memory) = (serve.clone(), listener.memory().clone());
        tasks.spawn(async move {
            let activity = loop {
                if let Some(charge) = memory.charge_large(cost) {
                    break slot.admit(charge, ConnectionActivity::new());
                }
                // A silent client does not compete for memory. `serve` handles read errors.
                let readable = stop.run_until_cancelled(stream.readable());
                if timeout(HEADER_TIMEOUT, readable).await.is_ok() {
                    break slot.wait_for_memory(&memory, cost).await;
                }
            };
            // Boxed, so that the task of a waiting connection is small.
            let connection = Box::pin(serve(stream, activity, stop));
            connection.await;
            drop(slot);
        });
    }

    drop(listener);
    tasks.close();
    tasks.wait().await;
}

/// The open connections of one listener.
struct ConnectionTracker {
    limit: usize,
    metrics: ConnectionMetrics,
    errors: ClientErrors,
    table: Mutex<ConnectionTable>,
    /// When memory is reclaimed next. The lock is fair, and queues the waiting connections.
    next_reclaim: tokio::sync::Mutex<Instant>,
    closed: Notify,
    memory_warning: Once,
}

#[derive(Default)]
struct ConnectionTable {
    serving: HashMap<u64, TrackedConnection>,
    /// The number of evicted connections that have not closed yet.
    closing: usize,
    /// The number of connections that have memory.
    admitted: usize,
    /// The number of connections that are waiting for memory.
    waiting: usize,
    next_id: u64,
}

struct TrackedConnection {
    activity: Arc<ConnectionActivity>,
    stop: CancellationToken,
    is_admitted: bool,
}

/// Counts a connection as open until it is dropped.
struct ConnectionSlot {
    connections: Arc<ConnectionTracker>,
    id: u64,
    charge: Option<ConnectionCharge>,
}

impl ConnectionTracker {
    fn new(limit: usize, metrics: ConnectionMetrics, errors: ClientErrors) -> Arc<Self> {
        metrics.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
        Arc::new(Self {
            limit,
            metrics,
            errors,
            table: Mutex::default(),
            next_reclaim: tokio::sync::Mutex::new(Instant::now()),
            closed: Notify::new(),
            memory_warning: Once::new(),
        })
    }

    /// Returns whether another connection may be served, and evicts an idle one if that is
    /// necessary.
    fn make_space(&self) -> bool {
        let mut table = self.table();
        if table.serving.len() < self.limit {
            return true;
        }

        // An evicted client can take a few seconds to close, so the overshoot has a limit too.
        let may_evict = table.closing < self.limit.div_ceil(8);
        let evicted = may_evict.then(|| table.longest_idle()).flatten();
        let Some(evicted) = evicted.and_then(|id| table.serving.remove(&id)) else {
            self.metrics.refused.inc();
            return false;
        };

        evicted.stop.cancel();
        table.closing += 1;
        self.metrics.evicted.inc();
        true
    }

    /// Ends one connection for each that is waiting, the least recently used first. A connection
    /// that is in use ends after its requests, if its protocol supports that.
    fn reclaim_memory(&self) {
        let mut table = self.table();
        let mut candidates: Vec<_> = table
            .serving
            .iter()
            .filter(|(_, connection)| connection.is_admitted)
            .map(|(id, connection)| {
                let activity = &connection.activity;
                // The handshakes before the first request can take seconds in a burst.
                let is_opening =
                    activity.requests() == 0 && activity.opened.elapsed() < HEADER_TIMEOUT;
                (is_opening || activity.in_flight() > 0, activity.last(), *id)
            })
            .collect();
        let closing = table.admitted - candidates.len();
        candidates.sort_unstable();
        candidates.truncate(table.waiting.saturating_sub(closing));

        for (is_busy, since, id) in candidates {
            let connection = &table.serving[&id];
            if !is_busy && since.elapsed() >= IDLE_MIN {
                connection.stop.cancel();
                table.serving.remove(&id);
                table.closing += 1;
                self.metrics.evicted.inc();
            } else if connection.activity.requests() > 0 {
                connection.activity.request_reconnect();
            }
        }
    }

    fn insert(self: &Arc<Self>, stop: CancellationToken) -> ConnectionSlot {
        let connection = TrackedConnection {
            activity: Arc::new(ConnectionActivity::new()),
            stop,
            is_admitted: false,
        };
        let mut table = self.table();
        let id = table.next_id;
        table.next_id += 1;
        table.serving.insert(id, connection);
        self.metrics.open.inc();
        ConnectionSlot {
            connections: self.clone(),
            id,
            charge: None,
        }
    }

    fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock()
    }
}

impl ConnectionTable {
    fn longest_idle(&self) -> Option<u64> {
        let idle = self
            .serving
            .iter()
            .filter(|(_, connection)| connection.activity.in_flight() == 0)
            .map(|(id, connection)| (connection.activity.last(), *id));
        let (since, id) = idle.min()?;
        (since.elapsed() >= IDLE_MIN).then_some(id)
    }
}

impl ConnectionSlot {
    /// Waits until memory for small buffers is available, and admits the connection.
    async fn wait_for_memory(
        &mut self,
        memory: &ConnectionMemory,
        cost: ConnectionCost,
    ) -> Arc<ConnectionActivity> {
        let connections = self.connections.clone();
        // The connection has unread data, so it must not be evicted as idle.
        let _busy = {
            let mut table = connections.table();
            table.waiting += 1;
            table
                .serving
                .get(&self.id)
                .map(|connection| connection.activity.begin())
        };
        let arrived = Instant::now();
        let mut next_reclaim = connections.next_reclaim.lock().await;
        let charge = loop {
            let admitted = connections.table().admitted;
            if let Some(charge) = memory.charge_small(cost, admitted) {
                break charge;
            }
            if timeout_at(*next_reclaim, connections.closed.notified())
                .await
                .is_err()
            {
                connections.memory_warning.call_once(|| {
                    tracing::warn!(
                        connections = admitted,
                        "no memory is available for more connections, so new ones wait; raise \
                         --memory.limit"
                    );
                });
                connections.errors.report(
                    "memory",
                    "is waiting for memory for its connection; raise --memory.limit",
                );
                if cost.can_take_turns {
                    connections.reclaim_memory();
                }
                *next_reclaim = Instant::now() + RECLAIM_INTERVAL;
            }
        };
        connections.table().waiting -= 1;

        let mut activity = ConnectionActivity::new();
        activity.buffers = BufferSize::Small;
        // The shortage may have met an earlier connection in the queue.
        let was_short = *next_reclaim > arrived;
        activity.is_single_use = was_short && connections.table().waiting > 0;
        self.admit(charge, activity)
    }

    /// Replaces the connection's activity, so that the wait does not count towards its timeouts.
    fn admit(
        &mut self,
        charge: ConnectionCharge,
        activity: ConnectionActivity,
    ) -> Arc<ConnectionActivity> {
        let activity = Arc::new(activity);
        self.charge = Some(charge);
        let mut table = self.connections.table();
        table.admitted += 1;
        if let Some(connection) = table.serving.get_mut(&self.id) {
            connection.activity = activity.clone();
            connection.is_admitted = true;
        }
        activity
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.connections.table();
        if table.serving.remove(&self.id).is_none() {
            table.closing -= 1;
        }
        if self.charge.take().is_some() {
            table.admitted -= 1;
            self.connections.closed.notify_one();
        }
        self.connections.metrics.open.dec();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::{
        super::{ListenAddress, connection_metrics::ConnectionFamilies},
        *,
    };
    use crate::{batch::MemoryBudget, states::StateList};

    fn limited(limit: usize) -> Arc<ConnectionTracker> {
        publishing(limit, StateList::default())
    }

    fn publishing(limit: usize, states: StateList) -> Arc<ConnectionTracker> {
        let address = ListenAddress::Tcp(":0".to_owned());
        ConnectionTracker::new(
            limit,
            ConnectionFamilies::default().for_listener(&address),
            ClientErrors::new(states, &address),
        )
    }

    fn open(
        connections: &Arc<ConnectionTracker>,
    ) -> (ConnectionSlot, Arc<ConnectionActivity>, CancellationToken) {
        assert!(connections.make_space());
        let stop = CancellationToken::new();
        let mut slot = connections.insert(stop.clone());
        let charge = ConnectionMemory::default().charge_large(ConnectionCost::GRPC);
        let activity = slot.admit(charge.unwrap(), ConnectionActivity::new());
        (slot, activity, stop)
    }

    #[tokio::test(start_paused = true)]
    async fn longest_idle_connection_is_evicted_at_the_limit() {
        let connections = limited(3);
        let (_busy_slot, busy, busy_stop) = open(&connections);
        let _request = busy.begin();
        let (oldest_slot, _, oldest_stop) = open(&connections);
        advance(IDLE_MIN / 2).await;
        let (_newer_slot, _, newer_stop) = open(&connections);
        assert!(!connections.make_space(), "none has been idle long enough");
        advance(IDLE_MIN).await;
        let _admitted = open(&connections);
        let stops = [&busy_stop, &oldest_stop, &newer_stop];
        assert_eq!(stops.map(|stop| stop.is_cancelled()), [false, true, false]);
        assert!(!connections.make_space(), "the evicted one is still open");
        drop(oldest_slot);
        let metrics = &connections.metrics;
        assert_eq!((metrics.open.get(), metrics.limit.get()), (3, 3));
        assert_eq!((metrics.evicted.get(), metrics.refused.get()), (1, 2));
        assert!(connections.make_space() && newer_stop.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn connection_without_memory_waits_and_replaces_one_idle_connection() {
        let budget = MemoryBudget::new(0);
        budget.set_spare(0);
        let memory = ConnectionMemory::new(budget);
        let connections = limited(1000);
        // These use up the listener's guaranteed memory.
        let mut served: Vec<_> = (0..64).map(|_| open(&connections)).collect();
        let _request = served[0].1.begin();

        let mut slot = connections.insert(CancellationToken::new());
        let mut waiting = Box::pin(slot.wait_for_memory(&memory, ConnectionCost::GRPC));
        assert!(timeout(2 * IDLE_MIN, &mut waiting).await.is_err());
        assert_eq!(
            connections.metrics.evicted.get(),
            0,
            "all are still opening"
        );
        assert!(timeout(HEADER_TIMEOUT, &mut waiting).await.is_err());
        assert!(served[1].2.is_cancelled());
        assert_eq!(connections.metrics.evicted.get(), 1);

        drop(served.remove(1));
        let activity = waiting.await;
        assert_eq!(activity.buffers, BufferSize::Small);
        assert_eq!(activity.opened, Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn sender_that_cannot_retry_is_not_evicted_for_memory() {
        let budget = MemoryBudget::new(0);
        budget.set_spare(0);
        let memory = ConnectionMemory::new(budget.clone());
        let states = StateList::default();
        let connections = publishing(257, states.clone());
        let served: Vec<_> = (0..256).map(|_| open(&connections)).collect();

        let mut slot = connections.insert(CancellationToken::new());
        let mut waiting = Box::pin(slot.wait_for_memory(&memory, ConnectionCost::SOCKET));
        assert!(timeout(2 * HEADER_TIMEOUT, &mut waiting).await.is_err());
        let _requests: Vec<_> = served
            .iter()
            .map(|(_, activity, _)| activity.begin())
            .collect();
        assert!(!connections.make_space(), "the waiting one is not idle");
        assert_eq!(connections.metrics.evicted.get(), 0);
        assert!(states.input_errors()[0].message.contains("--memory.limit"));

        budget.set_spare(1 << 20);
        assert!(timeout(IDLE_MIN, waiting).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_serve_one_request_while_others_are_waiting() {
        let budget = MemoryBudget::new(0);
        budget.set_spare(0);
        let memory = ConnectionMemory::new(budget);
        let connections = limited(1000);
        let served: Vec<_> = (0..64).map(|_| open(&connections)).collect();

        let mut slots = [(); 3].map(|()| connections.insert(CancellationToken::new()));
        let waits = slots
            .iter_mut()
            .map(|slot| slot.wait_for_memory(&memory, ConnectionCost::GRPC));
        let mut waiting = futures::future::join_all(waits);
        assert!(timeout(IDLE_MIN, &mut waiting).await.is_err());
        drop(served);
        let admitted = waiting.await;
        let single_use: Vec<_> = admitted
            .iter()
            .map(|activity| activity.is_single_use)
            .collect();
        assert_eq!(single_use, [true, true, false]);
    }
}
