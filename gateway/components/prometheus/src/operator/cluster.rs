//! The objects of a cluster that can be targets, as far as some job looks for them.
//!
//! All jobs share the watches: in a large cluster each is many connections and much memory, and hundreds of
//! resources look at the same namespaces.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use common::{
    discovery::kubernetes::{Role, World},
    kubernetes::{
        Connection,
        pod::Pod,
        watch::{self, Events, Kept, Seen, Selector, StatusListener, WatchStatus, Watches},
    },
};
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        core::v1::{Endpoints, Node, Service},
        discovery::v1::EndpointSlice,
        networking::v1::Ingress,
    },
};
use kube::Resource;
use tokio::task::JoinSet;

use super::job::Objects;

/// Stands for all namespaces.
const EVERYWHERE: &str = "";

/// Where targets are looked for in more namespaces than these, all are watched at once, if that is allowed: hundreds of
/// watches cost the server and us more than what else one of them tells.
const NAMESPACES_MAX: usize = 30;

/// How the cluster is watched.
#[derive(Clone)]
pub(super) struct Eyes {
    pub(super) connection: Arc<Connection>,
    pub(super) board: Arc<WatchStatus>,
}

/// The objects of one kind, in the namespaces where somebody wants them.
pub(super) struct Hub<K: Kept> {
    selector: Selector,
    places: BTreeMap<String, Place<K>>,
    /// Whether not all namespaces may be seen.
    is_confined: bool,
}

struct Place<K: Kept> {
    seen: Seen<K>,
    /// Ends with it.
    _tasks: JoinSet<()>,
}

impl<K: Kept> Place<K> {
    /// Whether its objects have been listed.
    fn is_known(&self) -> bool {
        self.seen.is_settled() && !self.seen.is_refused()
    }
}

impl<K: Kept> Default for Hub<K> {
    fn default() -> Self {
        Self::new(Selector::default())
    }
}

impl<K: Kept> Hub<K> {
    pub(super) fn new(selector: Selector) -> Self {
        Self {
            selector,
            places: BTreeMap::new(),
            is_confined: false,
        }
    }

    /// Whether everything has been listed, as far as it may be seen.
    pub(super) fn is_settled(&self) -> bool {
        self.places.values().all(|place| place.seen.is_settled())
    }

    /// What is known now.
    pub(super) fn objects(&self) -> watch::Objects<K> {
        let mut objects = watch::Objects::new();
        for place in self.places.values() {
            place.seen.listed(&mut objects);
        }
        objects
    }

    fn start(&self, eyes: &Eyes, watch: impl FnOnce(&mut Watches<'_>) -> Seen<K>) -> Place<K> {
        let mut tasks = JoinSet::new();
        let seen = watch(&mut Watches {
            connection: &eyes.connection,
            board: &eyes.board,
            tasks: &mut tasks,
        });
        Place {
            seen,
            _tasks: tasks,
        }
    }

    /// Lets go of places. What was wrong there does not matter any more.
    fn retain(&mut self, eyes: &Eyes, is_wanted: impl Fn(&str) -> bool) {
        self.places.retain(|namespace, _| {
            let stays = is_wanted(namespace);
            if !stays {
                let namespace = Some(&**namespace).filter(|name| *name != EVERYWHERE);
                eyes.board.is_well(&K::Object::url_path(&(), namespace));
            }
            stays
        });
    }
}

impl<K> Hub<K>
where
    K: Kept,
    K::Object: Resource<Scope = NamespaceResourceScope>,
{
    /// Watches these namespaces from now on. One that is no longer wanted stays until the others are known: it
    /// may have become a part of them.
    pub(super) fn want(&mut self, eyes: &Eyes, namespaces: &BTreeSet<&str>) {
        let all = self.places.get(EVERYWHERE);
        let knows_all = all.is_some_and(Place::is_known) && namespaces.contains(EVERYWHERE);
        let is_wanted = |namespace: &str| match knows_all {
            true => namespace == EVERYWHERE,
            false => namespaces.contains(namespace),
        };
        for namespace in namespaces.iter().filter(|namespace| is_wanted(namespace)) {
            if !self.places.contains_key(*namespace) {
                let names = Some((*namespace).to_owned()).filter(|name| name != EVERYWHERE);
                let names: Vec<String> = names.into_iter().collect();
                let events = Events::default();
                let place = self.start(eyes, |watches| {
                    watches.namespaced(&names, &self.selector, &events)
                });
                self.places.insert((*namespace).to_owned(), place);
            }
        }
        if self.is_settled() {
            self.retain(eyes, is_wanted);
        }
    }

    /// The same, but others may be watched with them: who asks looks only at what is in these.
    fn want_at_least(&mut self, eyes: &Eyes, namespaces: &BTreeSet<&str>) {
        let all = self.places.get(EVERYWHERE);
        self.is_confined |= all.is_some_and(|all| all.seen.is_refused());
        match namespaces.len() > NAMESPACES_MAX && !self.is_confined {
            true => self.want(eyes, &BTreeSet::from([EVERYWHERE])),
            false => self.want(eyes, namespaces),
        }
    }
}

/// The objects that jobs look for.
#[derive(Default)]
pub(super) struct Cluster {
    nodes: Hub<Node>,
    pods: Hub<Pod>,
    services: Hub<Service>,
    endpoints: Hub<Endpoints>,
    slices: Hub<EndpointSlice>,
    ingresses: Hub<Ingress>,
}

impl Cluster {
    /// Watches what these sources need from now on.
    pub(super) fn want<'a>(
        &mut self,
        eyes: &Eyes,
        sources: impl Iterator<Item = &'a Objects> + Clone,
    ) {
        let of = |kind: Role| -> BTreeSet<&str> {
            let sources = sources.clone();
            let needing = sources.filter(|source| source.role.needs().contains(&kind));
            let names = needing.flat_map(|source| match source.namespaces.as_slice() {
                [] => vec![EVERYWHERE],
                names => names.iter().map(String::as_str).collect(),
            });
            names.collect()
        };
        self.pods.want_at_least(eyes, &of(Role::Pod));
        self.services.want_at_least(eyes, &of(Role::Service));
        self.endpoints.want_at_least(eyes, &of(Role::Endpoints));
        self.slices.want_at_least(eyes, &of(Role::EndpointSlice));
        self.ingresses.want_at_least(eyes, &of(Role::Ingress));
        match sources.clone().any(|source| source.has_nodes) {
            true if self.nodes.places.is_empty() => {
                let (which, events) = (Selector::default(), Events::default());
                let nodes = self
                    .nodes
                    .start(eyes, |watches| watches.everywhere(&which, &events));
                self.nodes.places.insert(EVERYWHERE.to_owned(), nodes);
            }
            true => {}
            false => self.nodes.retain(eyes, |_| false),
        }
    }

    /// Whether everything has been listed, as far as it may be seen.
    pub(super) fn is_settled(&self) -> bool {
        self.nodes.is_settled()
            && self.pods.is_settled()
            && self.services.is_settled()
            && self.endpoints.is_settled()
            && self.slices.is_settled()
            && self.ingresses.is_settled()
    }

    /// What is known now.
    pub(super) fn world(&self) -> World {
        // Without them targets are as if nobody had asked for nodes.
        let knows_nodes = self.nodes.places.values().any(Place::is_known);
        World {
            nodes: knows_nodes.then(|| self.nodes.objects()),
            namespaces: None,
            pods: self.pods.objects(),
            services: self.services.objects(),
            endpoints: self.endpoints.objects(),
            slices: self.slices.objects(),
            ingresses: self.ingresses.objects(),
        }
    }
}
