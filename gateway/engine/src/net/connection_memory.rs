//! Bounds the buffers that the connections of all listeners hold outside the request budget.
//!
//! hyper, h2 and rustls do not report their buffers, so each connection is charged an estimate. The
//! sum must fit the memory that is still spare, because idle connections can all fill their buffers
//! at the same moment.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::batch::MemoryBudget;

/// The additional memory of a TLS session: one encrypted record, and one decrypted.
const TLS_BYTES: u64 = 32 << 10;

/// The additional memory of an HTTP or gRPC connection with [`BufferSize::Large`].
const LARGE_BUFFER_BYTES: u64 = 128 << 10;

/// Connections get large buffers until they use this fraction (1/n) of their allowance.
const LARGE_BUFFERS_DIVISOR: u64 = 8;

/// The memory that every listener may use, so that a flood on one port does not block the others.
const GUARANTEED_BYTES: u64 = 4 << 20;

/// The size of a connection's buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BufferSize {
    /// Needs the least CPU time.
    Large,
    /// Needs the least memory.
    Small,
}

/// The estimated memory of one connection of a listener.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionCost {
    bytes: u64,
    /// Whether the protocol has large buffers.
    is_http: bool,
    /// Whether clients retry what was not acknowledged, so that closing a connection loses no data.
    pub(super) can_take_turns: bool,
}

impl ConnectionCost {
    /// A protocol that Corten reads directly from the socket, such as syslog.
    pub const SOCKET: Self = Self {
        bytes: 16 << 10,
        is_http: false,
        can_take_turns: false,
    };

    /// The same for a protocol that acknowledges every message.
    pub const ACKNOWLEDGED_SOCKET: Self = Self {
        can_take_turns: true,
        ..Self::SOCKET
    };

    pub(super) const HTTP: Self = Self {
        bytes: 32 << 10,
        is_http: true,
        can_take_turns: true,
    };

    pub(super) const GRPC: Self = Self {
        bytes: 64 << 10,
        is_http: true,
        can_take_turns: true,
    };

    /// Adds a TLS session if the listener uses TLS.
    #[must_use]
    pub fn with_tls(mut self, has_tls: bool) -> Self {
        self.bytes += u64::from(has_tls) * TLS_BYTES;
        self
    }
}

/// The memory of all connections of the process. The default is unlimited. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct ConnectionMemory {
    budget: MemoryBudget,
    used: Arc<AtomicU64>,
}

/// The memory of one connection, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionCharge {
    used: Arc<AtomicU64>,
    bytes: u64,
}

impl Default for ConnectionMemory {
    fn default() -> Self {
        Self::new(MemoryBudget::new(u64::MAX))
    }
}

impl ConnectionMemory {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self {
            budget,
            used: Arc::default(),
        }
    }

    /// The memory for the large HTTP/2 frames of one server.
    pub(super) fn large_frame_bytes(&self) -> u64 {
        self.budget.plan().large_frames
    }

    /// Charges a connection with large buffers, if memory is plentiful.
    pub(super) fn charge_large(&self, cost: ConnectionCost) -> Option<ConnectionCharge> {
        let limit = self.allowance() / LARGE_BUFFERS_DIVISOR;
        self.charge(
            cost.bytes + u64::from(cost.is_http) * LARGE_BUFFER_BYTES,
            limit,
        )
    }

    /// Charges a connection with small buffers, for a listener that already serves `served` others.
    pub(super) fn charge_small(
        &self,
        cost: ConnectionCost,
        served: usize,
    ) -> Option<ConnectionCharge> {
        let is_guaranteed = served as u64 * cost.bytes < GUARANTEED_BYTES;
        let limit = if is_guaranteed {
            u64::MAX
        } else if cost.can_take_turns {
            self.allowance()
        } else {
            // The wait can last until another sender disconnects, so it is the last resort.
            self.allowance()
                .saturating_add(self.budget.plan().lasting_connections)
        };
        self.charge(cost.bytes, limit)
    }

    fn allowance(&self) -> u64 {
        self.budget.spare().max(self.budget.plan().connections_min)
    }

    fn charge(&self, bytes: u64, limit: u64) -> Option<ConnectionCharge> {
        let fits = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= limit);
        self.used
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .ok()?;
        Some(ConnectionCharge {
            used: self.used.clone(),
            bytes,
        })
    }
}

impl Drop for ConnectionCharge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    #[test]
    fn connections_fill_the_spare_memory_and_leave_some_for_other_listeners() {
        let budget = MemoryBudget::new(0);
        budget.set_spare(10 << 20);
        let memory = ConnectionMemory::new(budget);
        let cost = ConnectionCost::HTTP;
        let large: Vec<_> = from_fn(|| memory.charge_large(cost)).collect();
        let small: Vec<_> = from_fn(|| memory.charge_small(cost, 1000)).collect();
        assert_eq!((large.len(), small.len()), (8, 280));
        assert!(memory.charge_small(cost, 0).is_some());
        drop((large, small));
        assert_eq!(memory.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn sockets_are_admitted_while_http_clients_take_turns() {
        let budget = MemoryBudget::with_request_max(16 << 20, 64 << 20);
        budget.set_spare(0);
        let memory = ConnectionMemory::new(budget);
        let fill = |cost| from_fn(|| memory.charge_small(cost, 1000)).collect::<Vec<_>>();
        let (http, sockets) = (fill(ConnectionCost::HTTP), fill(ConnectionCost::SOCKET));
        assert_eq!((http.len(), sockets.len()), (128, 2048));
    }
}
