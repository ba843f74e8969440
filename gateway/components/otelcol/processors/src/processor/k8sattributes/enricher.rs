//! Adds pod metadata to each resource of a request.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use engine::relabel::PatternError;
use kubernetes::watch::join;
use prometheus_client::metrics::counter::Counter;
use protos::{AttributeValue, MemoryMeter, Resource, Signal, edit::edit_metered, resources};

use super::{
    Arguments,
    arguments::PodAssociation,
    association::{PodAssociations, PodIdentity},
    metadata::MetadataAttribute,
    metadata_wait::MetadataWait,
    object::{CachedContainer, CachedObject, CachedPod, ObjectKind, RequiredFields},
    rules::{Attribute, ExtractionRules},
    table::{PodEntry, PodTable},
    view::ObjectCache,
};

/// Looks up pods and applies the extraction rules.
pub(super) struct PodEnricher {
    /// Whether only the IP address is added.
    is_passthrough: bool,
    associations: PodAssociations,
    rules: Arc<ExtractionRules>,
    table: Arc<PodTable>,
    metadata_wait: MetadataWait,
    /// Unset until the watches have started.
    view: OnceLock<Arc<ObjectCache>>,
    /// Counts resources without a matching pod.
    misses: Counter,
}

/// The attributes to add to a resource if they are missing, in this order.
#[derive(Default)]
struct PodEnrichment {
    address: Option<Attribute>,
    pod: Option<Arc<PodEntry>>,
    more: Vec<Attribute>,
}

impl PodEnricher {
    /// # Errors
    /// Fails if a regular expression is invalid.
    pub(super) fn new(arguments: &Arguments, misses: Counter) -> Result<Self, PatternError> {
        let associations = PodAssociation::all(&arguments.pod_associations);
        let rules = Arc::new(ExtractionRules::new(&arguments.extract)?);
        let excluded = arguments.exclude.patterns()?;
        let grace = arguments.pod_delete_grace_period;
        Ok(Self {
            is_passthrough: arguments.passthrough,
            table: Arc::new(PodTable::new(
                associations.clone(),
                rules.clone(),
                excluded,
                grace,
            )),
            associations,
            rules,
            metadata_wait: MetadataWait::default(),
            view: OnceLock::new(),
            misses,
        })
    }

    /// The pod lookup table.
    pub(super) fn table(&self) -> &Arc<PodTable> {
        &self.table
    }

    /// The kinds and fields that must be cached.
    pub(super) fn wanted(&self) -> RequiredFields {
        let mut wanted = self.rules.wanted();
        let of_containers = ["container.id", "k8s.container.name"];
        wanted.containers |= of_containers
            .iter()
            .any(|name| self.associations.name(name));
        wanted
    }

    /// Sets the cache in which owners, namespaces and nodes are looked up.
    pub(super) fn set_cache(&self, view: &Arc<ObjectCache>) {
        self.view.get_or_init(|| view.clone());
    }

    /// Returns the enriched request, or `None` if nothing is added.
    pub(super) async fn enrich(
        &self,
        signal: Signal,
        body: &[u8],
        client: Option<IpAddr>,
        meter: &mut dyn MemoryMeter,
    ) -> Option<Vec<u8>> {
        let per_resource = size_of::<(PodIdentity, PodEnrichment)>();
        if !meter.charge(2 * resources(body).count() * per_resource) {
            return None;
        }

        let identify = |resource| self.associations.of_resource(resource, client);
        let identities: Vec<_> = resources(body).map(identify).collect();
        // Waiting for a pod is pointless if pods cannot be listed.
        if self.view.get().is_some_and(|view| view.has_pods()) {
            let keys: Vec<&str> = identities
                .iter()
                .flatten()
                .map(|found| &*found.key)
                .collect();
            self.metadata_wait.wait(&self.table, keys, client).await;
        }

        let found = resources(body).zip(identities);
        let found: Vec<PodEnrichment> = found
            .map(|(resource, identity)| self.find(resource, identity))
            .collect();
        let mut next = found.iter();
        edit_metered(signal, body, meter, |resource| {
            let Some(found) = next.next() else {
                return;
            };
            resource.attributes(|list| {
                for (name, value) in found.all(&self.rules) {
                    let old = list.get(name);
                    let is_empty =
                        |old: &protos::edit::Encoded<'_>| old.view().to_text().is_empty();
                    if old.is_none_or(|old| is_empty(old) && old != value) {
                        list.set(name, value.lend());
                    }
                }
            });
        })
    }

    fn find(&self, resource: Resource<'_>, identity: Option<PodIdentity>) -> PodEnrichment {
        let mut enrichment = PodEnrichment::default();
        if (self.is_passthrough || self.rules.has(MetadataAttribute::PodIp))
            && let Some(address) = identity
                .as_ref()
                .and_then(|identity| identity.address.as_deref())
        {
            enrichment.address = Some((MetadataAttribute::PodIp.as_str().into(), address.into()));
        }
        if self.is_passthrough {
            return enrichment;
        }

        enrichment.pod = identity.and_then(|identity| self.table.get(&identity.key));
        if enrichment.pod.is_none() {
            self.misses.inc();
        }
        let Some(view) = self.view.get() else {
            return enrichment;
        };
        let pod = enrichment.pod.clone();
        let rules = &self.rules;
        let text = |name: &str| {
            let own = resource.attribute(name).and_then(|value| value.as_str());
            let own = own.filter(|text| !text.is_empty());
            own.or_else(|| pod.as_ref()?.text(rules, name))
        };

        let mut more = Vec::new();
        if let Some(pod) = pod.as_ref().map(|entry| &*entry.pod) {
            more.extend(rules.of_owners(pod, view));
            let container = find_container(pod, text("k8s.container.name"), text("container.id"));
            if let Some(container) = container {
                more.extend(rules.of_container(pod, container, restart_count(resource)));
            }
        }

        // A resource without a pod may still name its namespace, node or owner.
        let parent = |kind: ObjectKind| -> Option<Arc<CachedObject>> {
            let known = pod.as_ref().and_then(|entry| view.parent(kind, &entry.pod));
            known.or_else(|| match kind {
                ObjectKind::Pod => None,
                ObjectKind::Namespace | ObjectKind::Node => {
                    let name = text(&format!("k8s.{}.name", kind.as_str()))?;
                    view.object(kind, &join("", name))
                }
                _ => view.object(kind, text(&format!("k8s.{}.uid", kind.as_str()))?),
            })
        };
        if rules.has(MetadataAttribute::ServiceNamespace)
            && let Some(namespace) = text("k8s.namespace.name")
        {
            more.push((
                MetadataAttribute::ServiceNamespace.as_str().into(),
                namespace.into(),
            ));
        }

        for kind in &rules.marked {
            if let Some(object) = parent(*kind) {
                more.extend(rules.of_marks(*kind, &object));
            }
        }
        if rules.has(MetadataAttribute::NodeUid)
            && let Some(node) = parent(ObjectKind::Node)
        {
            more.push((
                MetadataAttribute::NodeUid.as_str().into(),
                (&*node.uid).into(),
            ));
        }
        enrichment.more = more;
        enrichment
    }
}

impl PodEnrichment {
    fn all<'f>(&'f self, rules: &ExtractionRules) -> impl Iterator<Item = &'f Attribute> {
        let pod = self.pod.iter().flat_map(|pod| pod.attributes(rules));
        self.address.iter().chain(pod).chain(&self.more)
    }
}

/// Finds a pod's container by name or ID. Without either, returns the only container.
fn find_container<'p>(
    pod: &'p CachedPod,
    name: Option<&str>,
    id: Option<&str>,
) -> Option<&'p CachedContainer> {
    let mut containers = pod.containers.iter();
    let has_run = |container: &&CachedContainer| container.run.is_some();
    match (name, id) {
        (Some(name), _) => containers.find(|container| *container.name == *name),
        (None, Some(id)) => containers.find(|container| {
            let run = container.run.as_ref();
            run.is_some_and(|run| *run.id == *id)
        }),
        (None, None) if pod.containers.len() == 1 => containers.next(),
        (None, None) if pod.containers.iter().filter(has_run).count() == 1 => {
            containers.find(has_run)
        }
        (None, None) => None,
    }
}

/// Returns the resource's `k8s.container.restart_count`, if it has one.
fn restart_count(resource: Resource<'_>) -> Option<i64> {
    // Matches no container instance.
    const UNCLEAR: i64 = -1;
    Some(match resource.attribute("k8s.container.restart_count")? {
        AttributeValue::Int(count) => count,
        AttributeValue::Text(count) => count.parse().unwrap_or(UNCLEAR),
        _ => UNCLEAR,
    })
}
