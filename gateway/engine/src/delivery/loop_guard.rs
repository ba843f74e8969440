//! Stops an exporter from sending to the receiver that feeds it. The data would circulate
//! indefinitely, and count as delivered each time.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use http::Uri;
use parking_lot::Mutex;
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

use super::{BackendAddress, DeliveryVerdict, Destination, ExportRequest, SendFuture, Uplink};
use crate::{
    batch::{Signal, Tenant},
    graph::{ComponentContext, ComponentError},
};

/// How long the absence of a loop is cached while requests succeed.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The names of this host resolve at once, so a slow lookup must not delay delivery.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Wraps a destination, and fails the requests that would return to it.
pub(super) struct LoopGuard {
    inner: Arc<dyn Destination>,
    ctx: ComponentContext,
    /// When each signal was last found to have no loop.
    verified_at: Mutex<[Option<Instant>; Signal::ALL.len()]>,
}

impl LoopGuard {
    pub(super) fn wrap(
        inner: Arc<dyn Destination>,
        ctx: &ComponentContext,
    ) -> Arc<dyn Destination> {
        Arc::new(Self {
            inner,
            ctx: ctx.clone(),
            verified_at: Mutex::default(),
        })
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a wrapper must forward every method"
)]
impl Destination for LoopGuard {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        let signal = request.signal;
        // After a failure, the receiver may have started in the meantime.
        let is_verified = request.attempt == 0
            && self.verified_at.lock()[signal as usize]
                .is_some_and(|at| at.elapsed() < CHECK_INTERVAL);
        let Some(url) = self.url(signal).filter(|_| !is_verified) else {
            return self.inner.send(request);
        };

        Box::pin(async move {
            let search = find_loop(url, self.ctx.upstream_listeners(signal));
            let error = timeout(LOOKUP_TIMEOUT, search).await.unwrap_or_default();
            self.verified_at.lock()[signal as usize] = error.is_none().then(Instant::now);
            match error {
                Some(error) => DeliveryVerdict::unready(error),
                None => self.inner.send(request).await,
            }
        })
    }

    fn url(&self, signal: Signal) -> Option<&Uri> {
        self.inner.url(signal)
    }

    fn address(&self) -> BackendAddress {
        self.inner.address()
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.inner.ready()
    }

    fn takes_parts(&self) -> bool {
        self.inner.takes_parts()
    }

    fn may_be_loki(&self) -> bool {
        self.inner.may_be_loki()
    }

    fn timeout(&self) -> Option<Duration> {
        self.inner.timeout()
    }

    fn uplink(&self) -> Option<&Uplink> {
        self.inner.uplink()
    }

    fn lost(&self, tenant: &Tenant, reason: &str, items: u64, bytes: u64) {
        self.inner.lost(tenant, reason, items, bytes);
    }
}

/// Returns an error message if `url` leads to one of the listeners.
async fn find_loop(url: &Uri, listeners: Vec<(Arc<str>, SocketAddr)>) -> Option<String> {
    let default_port = if url.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    let port = url.port_u16().unwrap_or(default_port);
    let endpoint = format!("{}:{port}", url.host()?);
    for (receiver, bound) in listeners {
        if bound.port() != port {
            continue;
        }
        for address in lookup_host(endpoint.clone()).await.ok()? {
            if reaches_listener(address.ip(), bound.ip()).await {
                return Some(format!(
                    "{endpoint} is this node's own receiver {receiver}, which would form a loop; \
                     set the endpoint to the backend's address"
                ));
            }
        }
    }
    None
}

async fn reaches_listener(address: IpAddr, bound: IpAddr) -> bool {
    if !bound.is_unspecified() {
        return address == bound || address.is_unspecified() && bound.is_loopback();
    }
    let is_same_family = bound.is_ipv6() || address.is_ipv4();
    is_same_family
        && (address.is_loopback() || address.is_unspecified() || is_host_address(address).await)
}

/// Whether the host name resolves to `address`. The interfaces are no proof: with IPVS, each
/// Kubernetes node has the addresses of all Services.
async fn is_host_address(address: IpAddr) -> bool {
    let Ok(name) = std::fs::read_to_string("/proc/sys/kernel/hostname") else {
        return false;
    };
    let own = lookup_host(format!("{}:0", name.trim())).await;
    own.is_ok_and(|mut own| own.any(|own| own.ip() == address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_address_of_a_listener_is_a_loop() {
        for (url, bound, is_loop) in [
            ("http://localhost:4318", "127.0.0.1:4318", true),
            ("http://0.0.0.0:4318", "[::]:4318", true),
            ("https://[::1]", "[::]:443", true),
            ("http://[::1]:4318", "0.0.0.0:4318", false),
            ("http://127.0.0.2:4318", "127.0.0.1:4318", false),
            ("http://127.0.0.1:4317", "[::]:4318", false),
        ] {
            let listeners = vec![("a.b".into(), bound.parse().unwrap())];
            let error = find_loop(&Uri::from_static(url), listeners).await;
            assert_eq!(error.is_some(), is_loop, "{url} {bound}");
        }
    }
}
