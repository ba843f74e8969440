//! Watches trees of ZooKeeper nodes for `discovery.nerve` and `discovery.serverset`.

mod session;

use std::{
    collections::BTreeSet,
    marker::PhantomData,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use engine::{
    discovery::{TARGETS_MAX, Target},
    graph::{ComponentError, ErrorContext},
};
use serde_json::Value;
use support::ArgumentError;
use tokio::sync::Mutex;

use self::session::{ZooKeeperError, ZooKeeperSession};
use super::{require, source::TargetSource};

/// How often to ping the server and check for watch events.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Nodes that are requested in one round trip. Their requests fit in a socket buffer.
const NODES_IN_FLIGHT: usize = 128;

/// Allows one parent node for each target.
const NODES_MAX: usize = 2 * TARGETS_MAX;

/// Arguments of `discovery.nerve` and `discovery.serverset`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// ZooKeeper servers, as `host:port`. The default port is 2181.
    #[attr]
    servers: Vec<String>,
    /// Paths to watch, including all nodes below them.
    #[attr]
    paths: Vec<String>,
    /// Timeout of the ZooKeeper session, and of each request.
    #[attr(default = "10s")]
    timeout: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        for (name, values) in [("servers", &self.servers), ("paths", &self.paths)] {
            if values.is_empty() {
                return Err(ArgumentError::new(name, "must not be empty"));
            }
        }
        if let Some(path) = self.paths.iter().find(|path| !path.starts_with('/')) {
            let message = format!("contains {path:?}, which does not start with /");
            return Err(ArgumentError::new("paths", message));
        }
        require::positive("timeout", self.timeout)
    }
}

/// How a service registry describes a member in a node.
pub trait MemberFormat: Send + Sync + 'static {
    /// The name of the failure counter, without `_total`.
    const FAILURES: &'static str;

    /// Returns `None` if the node does not describe a member.
    fn target(path: &str, member: &Value) -> Option<Target>;
}

/// Returns a field of a member. As in Prometheus, names are case-insensitive.
pub(super) fn member_field<'a>(member: &'a Value, name: &str) -> &'a Value {
    let mut fields = member.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

/// Keeps a session open, and reads the trees again after a watch event.
#[derive(Debug)]
pub struct ZooKeeperDiscovery<F> {
    arguments: Arguments,
    next_server: AtomicUsize,
    watched: Mutex<Option<(ZooKeeperSession, Vec<Target>)>>,
    format: PhantomData<F>,
}

impl<F: MemberFormat> TargetSource for ZooKeeperDiscovery<F> {
    type Arguments = Arguments;
    const FAILURES: &'static str = F::FAILURES;

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            arguments,
            // Spreads the nodes of a cluster across the servers.
            next_server: AtomicUsize::new(rand::random::<u16>().into()),
            watched: Mutex::default(),
            format: PhantomData,
        })
    }

    fn refresh_interval(&self) -> Duration {
        PING_INTERVAL
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let mut watched = self.watched.lock().await;
        let (mut session, mut targets) = match watched.take() {
            Some(watched) => watched,
            None => (self.connect().await?, Vec::new()),
        };
        if session
            .take_changed()
            .await
            .context("failed to ping ZooKeeper")?
        {
            targets = self
                .read_trees(&mut session)
                .await
                .context("failed to read from ZooKeeper")?;
        }
        *watched = Some((session, targets.clone()));
        Ok(targets)
    }

    /// The `timeout` argument applies to each request instead.
    async fn list_targets(&self) -> Result<Vec<Target>, ComponentError> {
        self.targets().await
    }
}

impl<F: MemberFormat> ZooKeeperDiscovery<F> {
    async fn connect(&self) -> Result<ZooKeeperSession, ComponentError> {
        let servers = &self.arguments.servers;
        let mut errors = Vec::new();
        for _ in servers {
            let server = &servers[self.next_server.fetch_add(1, Ordering::Relaxed) % servers.len()];
            match ZooKeeperSession::connect(server, self.arguments.timeout).await {
                Ok(session) => return Ok(session),
                Err(error) => errors.push(format!("{server}: {error}")),
            }
        }
        Err(format!("failed to connect to ZooKeeper: {}", errors.join("; ")).into())
    }

    async fn read_trees(
        &self,
        session: &mut ZooKeeperSession,
    ) -> Result<Vec<Target>, ZooKeeperError> {
        // The configured paths can overlap.
        let mut seen: BTreeSet<String> = self
            .arguments
            .paths
            .iter()
            .map(|path| format!("/{}", path.trim_matches('/')))
            .collect();
        let mut pending: Vec<String> = seen.iter().cloned().collect();
        for path in &pending {
            session.watch_creation(path).await?;
        }

        let mut targets = Vec::new();
        while !pending.is_empty() {
            let paths = pending.split_off(pending.len().saturating_sub(NODES_IN_FLIGHT));
            session.request_nodes(&paths).await?;
            for path in &paths {
                let (data, children) = session.receive_node(path).await?;
                if let Ok(member) = serde_json::from_slice::<Value>(&data) {
                    targets.extend(F::target(path, &member));
                }
                for child in children {
                    let child = format!("{}/{child}", path.trim_end_matches('/'));
                    if seen.insert(child.clone()) {
                        pending.push(child);
                    }
                }
                if seen.len() > NODES_MAX {
                    return Err(ZooKeeperError::TooManyNodes);
                }
            }
        }
        Ok(targets)
    }
}
