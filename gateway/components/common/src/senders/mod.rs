//! Lines of senders that hear no answer, or a late one, over connections and as datagrams.
//!
//! What can be done for these is done: lines are on disk before more is read from a connection, so that a
//! sender has to wait where they cannot be taken.

pub mod available;
mod connections;
mod datagrams;

use std::{future::Future, net::SocketAddr, sync::Arc, time::Duration};

use engine::{
    batch::{MemoryBudget, Payload, Reservation},
    net::{Listener, tls::Encryption},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::outlet::{Attached, Drops, Outlet};

/// How long lines may take to be on disk when a listener stops.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A listener for senders that hear no answer.
pub trait Service: Send + Sync + 'static {
    /// What reads the bytes of senders.
    type Reader: Reader;

    /// What all its senders have in common.
    fn way(&self) -> &Way;

    /// Reads the bytes of a connection. The addresses are those of the other side and of this one.
    fn connection(
        self: &Arc<Self>,
        ends: [Option<SocketAddr>; 2],
    ) -> impl Future<Output = Self::Reader> + Send;

    /// How long a connection may be silent before it is closed.
    fn idle_timeout(&self) -> Duration;

    /// So many lines were taken.
    fn taken(&self, _lines: u64) {}
}

/// From the bytes of a connection to lines.
pub trait Reader: Send {
    /// Where bytes are to be added.
    fn buffer(&mut self) -> &mut Vec<u8>;

    /// Whether what is there may go on with what comes at once.
    fn may_go_on(&self) -> bool {
        false
    }

    /// Reads what there is. `has_more` is whether more may come at once; nothing more ever comes if `is_over`.
    fn read(&mut self, has_more: bool, is_over: bool);

    /// Takes the lines out, and how many were dropped for which reason.
    fn take(&mut self) -> (Payload, Drops);

    /// What the sender is to hear when everything that was taken out is on disk.
    fn answer(&mut self) -> Vec<u8> {
        Vec::new()
    }

    /// Whether nothing can be made of what the sender writes.
    fn is_lost(&self) -> bool {
        false
    }
}

/// From datagrams to lines.
pub trait Datagrams: Send {
    /// Bytes that a datagram may have; the rest is cut off.
    fn bytes_max(&self) -> usize;

    /// Datagrams that are taken in while those before them are written to disk.
    fn waiting_max(&self) -> usize;

    /// Reads one.
    fn read(&mut self, bytes: &[u8], from: SocketAddr) -> impl Future<Output = ()> + Send;

    /// Lines that wait.
    fn len(&self) -> usize;

    /// Whether none waits.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Takes the lines out, and how many were dropped for which reason.
    fn take(&mut self) -> (Payload, Drops);
}

/// What all senders of a listener have in common.
pub struct Way {
    pub encryption: Encryption,
    pub memory: MemoryBudget,
    pub outlet: Outlet,
}

/// Serves connections until told to stop.
pub async fn serve<S: Service>(service: Arc<S>, socket: Listener, stop: CancellationToken) {
    connections::listen(service, socket, stop).await;
}

/// Takes datagrams until told to stop.
pub async fn receive<S: Service>(
    service: &S,
    datagrams: impl Datagrams,
    socket: &Listener,
    stop: &CancellationToken,
) {
    datagrams::listen(service, datagrams, socket, stop).await;
}

/// Forwards lines until they are durable, or the listener stopped a while ago. Returns whether they
/// are durable, which is the condition for acknowledging them.
async fn forward<S: Service>(
    service: &S,
    outlet: &Outlet,
    (payload, drops): (Payload, Drops),
    reservation: Option<Reservation>,
    stop: &CancellationToken,
) -> bool {
    let lines = payload.items();
    if lines == 0 && drops.is_empty() {
        return true;
    }
    let attached = Attached {
        drops,
        reservation: reservation.map(Arc::new),
        ..Attached::default()
    };
    let late = async {
        stop.cancelled().await;
        sleep(STOP_GRACE).await;
    };
    tokio::select! {
        forwarded = outlet.forward(payload, attached) => {
            forwarded.inspect(|()| service.taken(lines)).is_ok()
        }
        () = late => {
            outlet.refused("stopped", lines);
            false
        }
    }
}
