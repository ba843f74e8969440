//! The accept loop, with a limit on the number of open connections.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    activity::ConnectionActivity,
    connection_metrics::ConnectionMetrics,
    listener::{AcceptedStream, Listener},
};

/// Backoff after `accept` fails because the process is out of file descriptors or memory.
const BACKOFF: Duration = Duration::from_millis(100);

/// How long a connection must be idle before it can be evicted. Without it, busy clients would
/// evict each other between two requests.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// Serves connections until `stop` is cancelled, then cancels their tokens and waits for them to
/// close.
///
/// At `connections_max`, a new connection evicts the one that has been idle the longest, or is
/// refused if none is idle. `serve` must record its work in the [`ConnectionActivity`].
pub async fn accept_evicting<F>(
    listener: Listener,
    connections_max: usize,
    stop: CancellationToken,
    serve: impl Fn(AcceptedStream, Arc<ConnectionActivity>, CancellationToken) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let tasks = TaskTracker::new();
    let connections = ConnectionTracker::new(connections_max, listener.metrics());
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
        let activity = Arc::new(ConnectionActivity::new());
        let connection = serve(stream, activity.clone(), stop.clone());
        let slot = connections.insert(TrackedConnection { activity, stop });
        tasks.spawn(async move {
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
    table: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    serving: HashMap<u64, TrackedConnection>,
    /// The number of evicted connections that have not closed yet.
    closing: usize,
    next_id: u64,
}

struct TrackedConnection {
    activity: Arc<ConnectionActivity>,
    stop: CancellationToken,
}

/// Counts a connection as open until it is dropped.
struct ConnectionSlot {
    connections: Arc<ConnectionTracker>,
    id: u64,
}

impl ConnectionTracker {
    fn new(limit: usize, metrics: ConnectionMetrics) -> Arc<Self> {
        metrics.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
        Arc::new(Self {
            limit,
            metrics,
            table: Mutex::default(),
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

    fn insert(self: &Arc<Self>, connection: TrackedConnection) -> ConnectionSlot {
        let mut table = self.table();
        let id = table.next_id;
        table.next_id += 1;
        table.serving.insert(id, connection);
        self.metrics.open.inc();
        ConnectionSlot {
            connections: self.clone(),
            id,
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

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.connections.table();
        if table.serving.remove(&self.id).is_none() {
            table.closing -= 1;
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

    fn limited(limit: usize) -> Arc<ConnectionTracker> {
        let address = ListenAddress::Tcp(":0".to_owned());
        ConnectionTracker::new(limit, ConnectionFamilies::default().for_listener(&address))
    }

    fn open(
        connections: &Arc<ConnectionTracker>,
    ) -> (ConnectionSlot, Arc<ConnectionActivity>, CancellationToken) {
        assert!(connections.make_space());
        let activity = Arc::new(ConnectionActivity::new());
        let stop = CancellationToken::new();
        let slot = connections.insert(TrackedConnection {
            activity: activity.clone(),
            stop: stop.clone(),
        });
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
}
