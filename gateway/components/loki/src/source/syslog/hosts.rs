//! Reverse DNS lookups of senders, with an LRU cache.

use std::{net::IpAddr, sync::Arc, time::Duration};

use engine::net::names_of;
use indexmap::IndexMap;
use tokio::time::timeout;

use super::reader::SyslogPeer;

/// Timeout for a lookup, during which the sender's messages wait.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// An LRU cache. The most recently used sender is last.
#[derive(Debug, Default)]
pub(super) struct HostCache {
    known: IndexMap<IpAddr, Arc<SyslogPeer>>,
}

impl HostCache {
    /// Looks up a sender, keeping at most `hosts_max` in the cache.
    pub(super) async fn resolve_cached(
        &mut self,
        address: IpAddr,
        hosts_max: usize,
    ) -> Arc<SyslogPeer> {
        if let Some(at) = self.known.get_index_of(&address) {
            self.known.move_index(at, self.known.len() - 1);
            return self.known[self.known.len() - 1].clone();
        }
        let peer = Arc::new(resolve_peer(address).await);
        if self.known.len() >= hosts_max {
            self.known.shift_remove_index(0);
        }
        self.known.insert(address, peer.clone());
        peer
    }
}

/// Resolves an address to its host names.
pub(super) async fn resolve_peer(address: IpAddr) -> SyslogPeer {
    // Unmap IPv4 addresses that arrived on an IPv6 socket.
    let address = address.to_canonical();
    let names = timeout(LOOKUP_TIMEOUT, names_of(address)).await;
    SyslogPeer {
        address: address.to_string(),
        hostname: names.unwrap_or_default().join(","),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cache_evicts_least_recently_used_sender() {
        let mut hosts = HostCache::default();
        let address = |last| IpAddr::from([127, 0, 0, last]);
        let first = hosts.resolve_cached(address(1), 2).await;
        assert_eq!(first.address, "127.0.0.1");
        hosts.resolve_cached(address(2), 2).await;
        assert!(Arc::ptr_eq(
            &first,
            &hosts.resolve_cached(address(1), 2).await
        ));
        hosts.resolve_cached(address(3), 2).await;
        let known: Vec<&IpAddr> = hosts.known.keys().collect();
        assert_eq!(known, [&address(1), &address(3)]);
    }
}
