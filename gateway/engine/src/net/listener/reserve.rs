//! Binds the sockets of a configuration before it replaces the running one.

use std::{io, net::SocketAddr};

use super::{BoundSocket, ListenAddress, ListenError, Listener, ListenerRegistry};

/// Sockets that are bound for servers that have not started. Dropping this closes them.
#[derive(Debug, Default)]
pub struct ReservedSockets(Vec<Listener>);

impl ReservedSockets {
    /// Leaves the sockets open in the registry, where their servers find them.
    pub fn commit(mut self) {
        self.0.clear();
    }
}

impl Drop for ReservedSockets {
    fn drop(&mut self) {
        for listener in &mut self.0 {
            listener.socket = None;
        }
    }
}

impl ListenerRegistry {
    /// The addresses of all open sockets.
    pub fn addresses(&self) -> Vec<ListenAddress> {
        self.slots.lock().keys().cloned().collect()
    }

    /// Ensures that a server of the next configuration can listen on `address`. `others` are that
    /// configuration's other addresses, and `released` those of the servers that it stops.
    pub(crate) async fn reserve(
        &self,
        address: &ListenAddress,
        others: &[ListenAddress],
        released: &[ListenAddress],
        reserved: &mut ReservedSockets,
    ) -> Result<(), ListenError> {
        let taken = || ListenError::Taken(address.clone());
        if others.contains(address) {
            return Err(taken());
        }

        let mut blocking = self.addresses();
        blocking.retain(|open| released.contains(open) && open.may_overlap(address));
        if blocking.is_empty() {
            reserved.0.push(self.open(address).await?);
            return Ok(());
        }
        if blocking.contains(address) {
            return Ok(());
        }

        // The port moves to another host address, which cannot be bound until the old server stops.
        match BoundSocket::bind(address).await {
            Err(ListenError::Bind { source, .. }) if source.kind() == io::ErrorKind::AddrInUse => {
                if others.iter().any(|other| other.may_overlap(address)) {
                    return Err(taken());
                }
                Ok(())
            }
            bound => bound.map(drop),
        }
    }
}

impl ListenAddress {
    /// Whether a socket on this address can prevent one on `other`.
    fn may_overlap(&self, other: &Self) -> bool {
        let specific_ip = |address: &Self| {
            let ip = address.to_string().parse::<SocketAddr>().ok()?.ip();
            (!ip.is_unspecified()).then_some(ip)
        };
        let ips = specific_ip(self).zip(specific_ip(other));
        self == other || (self.shares_port(other) && ips.is_none_or(|(one, other)| one == other))
    }
}
