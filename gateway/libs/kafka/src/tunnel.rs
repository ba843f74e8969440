//! Carries librdkafka's connections over streams that the caller opens.
//!
//! librdkafka verifies a certificate only against the broker's host, and `rdkafka` exposes no
//! callback to change that. For any other server name, librdkafka connects to one loopback port per
//! broker, and the tunnel adds TLS. Responses that name brokers are rewritten to name those ports.

mod peer;
mod protocol;

use std::{collections::HashMap, fmt, io, net::Ipv4Addr, sync::Arc, time::Duration};

use decoders::kafka::LOOPBACK;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    runtime::Handle,
};
use tokio_util::sync::CancellationToken;

use crate::BoxError;

/// Bounds the listeners that a cluster's metadata can open.
const BROKERS_MAX: usize = 4096;

/// The delay after a failure to accept, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A connection to a broker.
pub trait BrokerStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> BrokerStream for S {}

/// Opens the connections of a [`BrokerTunnel`].
pub trait BrokerDialer: fmt::Debug + Send + Sync {
    /// Connects to `host:port`.
    fn dial<'a>(
        &'a self,
        broker: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn BrokerStream>, BoxError>>;

    /// Whether a connection grants access by itself. Other users of the host are then refused.
    fn has_credentials(&self) -> bool;
}

/// The loopback ports of a cluster. They open on first use, and close when the tunnel is dropped.
#[derive(Debug)]
pub struct BrokerTunnel(Arc<TunnelState>);

#[derive(Debug)]
struct TunnelState {
    dialer: Box<dyn BrokerDialer>,
    ports: Mutex<HashMap<String, u16>>,
    /// Why the last connection to each broker failed.
    failures: Mutex<HashMap<String, String>>,
    stop: CancellationToken,
}

impl BrokerTunnel {
    /// Creates a tunnel without any ports.
    pub fn new(dialer: impl BrokerDialer + 'static) -> Self {
        Self(Arc::new(TunnelState {
            dialer: Box::new(dialer),
            ports: Mutex::default(),
            failures: Mutex::default(),
            stop: CancellationToken::new(),
        }))
    }

    /// Opens the ports that these brokers lack, which must happen on the runtime.
    pub(crate) fn open_ports(&self, brokers: &[String]) -> io::Result<()> {
        brokers
            .iter()
            .try_for_each(|broker| self.0.open_port(broker).map(drop))
    }

    /// The addresses of the open ports of these brokers.
    pub(crate) fn local_addresses(&self, brokers: &[String]) -> Vec<String> {
        let ports = self.0.ports.lock();
        let open = brokers.iter().filter_map(|broker| ports.get(broker));
        open.map(|port| format!("{LOOPBACK}:{port}")).collect()
    }

    /// The broker behind a loopback port.
    pub(crate) fn find_broker(&self, local_port: i32) -> Option<String> {
        let ports = self.0.ports.lock();
        let (broker, _) = ports
            .iter()
            .find(|(_, port)| i32::from(**port) == local_port)?;
        Some(broker.clone())
    }

    /// Adds what librdkafka cannot know to its error message: the broker, and why it is unreachable.
    pub(crate) fn explain_error(&self, message: &str) -> String {
        let mut explained = message.to_owned();
        for (broker, port) in &*self.0.ports.lock() {
            explained = explained.replace(&format!("{LOOPBACK}:{port}/"), &format!("{broker}/"));
        }

        match self.0.failures.lock().values().min() {
            Some(failure) => format!("{failure}; {explained}"),
            None => explained,
        }
    }
}

impl Drop for BrokerTunnel {
    fn drop(&mut self) {
        self.0.stop.cancel();
    }
}

impl TunnelState {
    fn open_port(self: &Arc<Self>, broker: &str) -> io::Result<u16> {
        let mut ports = self.ports.lock();
        if let Some(port) = ports.get(broker) {
            return Ok(*port);
        }
        if ports.len() >= BROKERS_MAX {
            return Err(io::Error::other(format!(
                "the cluster has advertised more than {BROKERS_MAX} addresses"
            )));
        }

        let runtime = Handle::try_current().map_err(io::Error::other)?;
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        let serve = self
            .clone()
            .accept_clients(TcpListener::from_std(listener)?, broker.to_owned());
        runtime.spawn(self.stop.clone().run_until_cancelled_owned(serve));

        ports.insert(broker.to_owned(), port);
        Ok(port)
    }

    async fn accept_clients(self: Arc<Self>, listener: TcpListener, broker: String) {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let serve = self.clone().serve_client(client, broker.clone());
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(serve));
        }
    }

    /// Records a failure before the connection closes, so that librdkafka's error can include it.
    async fn serve_client(self: Arc<Self>, mut client: TcpStream, broker: String) {
        if let Err(error) = self.relay_connection(&mut client, &broker).await {
            self.failures.lock().insert(broker, error.to_string());
        }
    }

    async fn relay_connection(
        self: &Arc<Self>,
        client: &mut TcpStream,
        broker: &str,
    ) -> Result<(), BoxError> {
        if self.dialer.has_credentials() {
            peer::require_same_user(client).await?;
        }
        client.set_nodelay(true)?;
        let stream = self.dialer.dial(broker).await?;
        self.failures.lock().remove(broker);

        match protocol::relay_frames(client, stream, &|broker| self.open_port(broker)).await {
            // Either side may close the connection at any time.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::Other
                ) =>
            {
                Err(format!("connection to {broker} failed: {error}").into())
            }
            _ => Ok(()),
        }
    }
}
