//! Finds targets in a cluster, for whoever wants to know them.

use std::{convert::Infallible, sync::Arc, time::Duration};

use engine::boxed;
use k8s_openapi::api::{
    core::v1::{Endpoints, Namespace, Node, Service},
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
};
use prometheus_client::metrics::counter::Counter;
use tokio::{task::JoinSet, time::Instant};

use super::{Arguments, Role, World, role::Memory};
use crate::{
    discovery::Taker,
    kubernetes::{
        Access, Connection, own_namespace,
        pod::Pod,
        watch::{Events, Kept, Objects, Seen, Selector, WatchStatus, Watches},
    },
};

/// The shortest and the longest pause after targets were made. Each change costs everybody who uses
/// them; in between, the pause grows with what it costs here.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// A pause is this many times as long as what was done before it.
const PAUSE_FACTOR: u32 = 100;

/// The same for each target: whoever uses them does something with all of them after each change.
const PAUSE_BY_TARGET: Duration = Duration::from_micros(500);

/// A search for what the arguments say.
#[derive(Debug)]
pub struct Search {
    arguments: Arguments,
    access: Access,
}

/// What is counted.
pub struct Meters<'a> {
    /// Lists and watches that failed.
    pub failures: Counter,
    pub events: &'a Of<'a>,
}

/// The counters of a kind of objects.
type Of<'a> = dyn Fn(Role) -> Events + Send + Sync + 'a;

/// The objects that are watched: only those that the role needs.
struct Cluster {
    role: Role,
    nodes: Option<Seen<Node>>,
    namespaces: Option<Seen<Namespace>>,
    pods: Option<Seen<Pod>>,
    services: Option<Seen<Service>>,
    endpoints: Option<Seen<Endpoints>>,
    slices: Option<Seen<EndpointSlice>>,
    ingresses: Option<Seen<Ingress>>,
}

impl Cluster {
    /// What is known now, once all has been listed.
    async fn world(&self) -> World {
        async fn of<K: Kept>(seen: &Option<Seen<K>>) -> Option<Objects<K>> {
            match seen {
                Some(seen) => Some(seen.objects().await),
                None => None,
            }
        }
        World {
            nodes: of(&self.nodes).await,
            namespaces: of(&self.namespaces).await,
            pods: of(&self.pods).await.unwrap_or_default(),
            services: of(&self.services).await.unwrap_or_default(),
            endpoints: of(&self.endpoints).await.unwrap_or_default(),
            slices: of(&self.slices).await.unwrap_or_default(),
            ingresses: of(&self.ingresses).await.unwrap_or_default(),
        }
    }
}

impl Search {
    /// A search that has not begun.
    ///
    /// # Errors
    /// If the API server cannot be asked like that.
    pub fn new(arguments: Arguments) -> Result<Self, String> {
        Ok(Self {
            access: arguments.server.access()?,
            arguments,
        })
    }

    /// Tells of all targets after each change, until that cannot go on. Why.
    pub async fn follow(&self, taker: &impl Taker, meters: Meters<'_>) -> String {
        let board = Arc::new(WatchStatus::new(meters.failures));
        let mut tasks = JoinSet::new();
        let cluster = match self.watch(&board, &mut tasks, meters.events).await {
            Ok(cluster) => cluster,
            Err(why) => return why,
        };
        tokio::select! {
            never = self.tell(&cluster, &board, taker) => match never {},
            Some(ended) = tasks.join_next() => match ended {
                Ok(()) => "a watch of the cluster has ended".to_owned(),
                Err(error) => format!("a watch of the cluster failed: {error}"),
            },
        }
    }

    /// Starts to watch what the role needs.
    #[boxed]
    async fn watch(
        &self,
        board: &Arc<WatchStatus>,
        tasks: &mut JoinSet<()>,
        events: &Of<'_>,
    ) -> Result<Cluster, String> {
        let arguments = &self.arguments;
        let mut namespaces = arguments.namespaces.names.clone();
        if arguments.namespaces.own_namespace {
            match own_namespace() {
                Ok(own) => namespaces.push(own),
                Err(why) if namespaces.is_empty() => return Err(why),
                Err(why) => tracing::warn!("{why}"),
            }
        }
        // No name stands for all of them.
        if namespaces.iter().any(String::is_empty) {
            namespaces.clear();
        }
        namespaces.sort();
        namespaces.dedup();
        let connection = &Connection::to(&self.access).await?;
        let mut watches = Watches {
            connection,
            board,
            tasks,
        };
        let kind = |kind: Role| {
            let is_wanted = arguments.looks_at(kind);
            is_wanted.then(|| (arguments.selector(kind), events(kind)))
        };
        let is_attached = arguments.attach_metadata.namespace;
        let all = &namespaces;
        Ok(Cluster {
            role: arguments.role,
            nodes: kind(Role::Node).map(|(which, events)| watches.everywhere(&which, &events)),
            namespaces: is_attached
                .then(|| watches.everywhere(&Selector::default(), &Events::default())),
            pods: kind(Role::Pod).map(|(which, events)| watches.namespaced(all, &which, &events)),
            services: kind(Role::Service)
                .map(|(which, events)| watches.namespaced(all, &which, &events)),
            endpoints: kind(Role::Endpoints)
                .map(|(which, events)| watches.namespaced(all, &which, &events)),
            slices: kind(Role::EndpointSlice)
                .map(|(which, events)| watches.namespaced(all, &which, &events)),
            ingresses: kind(Role::Ingress)
                .map(|(which, events)| watches.namespaced(all, &which, &events)),
        })
    }

    /// Makes targets of what is seen, again after each change, for ever.
    async fn tell(&self, cluster: &Cluster, board: &WatchStatus, taker: &impl Taker) -> Infallible {
        let mut memory = Memory::default();
        loop {
            let world = tokio::select! {
                biased;
                world = cluster.world() => world,
                () = board.changed() => {
                    // Something that is watched has failed, and nothing can be said yet.
                    if let Some(message) = board.problem() {
                        taker.failed(message);
                    }
                    continue;
                }
            };
            let began = Instant::now();
            let targets = match cluster.role {
                Role::Pod => memory.targets(&world),
                role => role.targets(&world),
            };
            let count = u32::try_from(targets.len()).unwrap_or(u32::MAX);
            taker.take(targets, board.problem());
            drop(world);
            let pause = began.elapsed() * PAUSE_FACTOR;
            let pause = pause.max(PAUSE_BY_TARGET.saturating_mul(count));
            tokio::time::sleep(pause.clamp(PAUSES.0, PAUSES.1)).await;
            board.changed().await;
        }
    }
}
