//! Caches the jobs of each resource. Only changed resources are rebuilt, because a large cluster
//! changes constantly.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::SystemTime,
};

use kubernetes::{
    RejectedResource,
    labels::{name, namespace},
    references::{ObjectReference, ReferenceCache, ReferenceResolver, ReferenceState},
    watch::Objects,
};
use support::scrape::status::format_time;
use syntax::{Object, Value};

use super::{
    job::{JobBuilder, ScrapeJob},
    monitor::{MonitorKind, MonitorResource},
    plan::JobErrors,
};

/// The event action that the Prometheus Operator uses for a rejected resource.
const ACTION: &str = "SelectingConfigurationResources";

/// The jobs and status of each resource, keyed by namespace and name.
pub(super) struct JobCache<M>(BTreeMap<String, CachedResource<M>>);

struct CachedResource<M> {
    resource: Arc<MonitorResource<M>>,
    read: Vec<(ObjectReference, ReferenceState)>,
    jobs: Vec<Arc<ScrapeJob>>,
    report: ResourceReport,
}

/// The status of a resource, for logs, health and debug information.
#[derive(Clone, Debug)]
pub(super) struct ResourceReport {
    namespace: String,
    name: String,
    at: SystemTime,
    problems: Vec<String>,
    /// Whether a referenced Secret or ConfigMap was still loading. Errors are not logged in that
    /// case.
    is_early: bool,
}

impl<M> Default for JobCache<M> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<M: MonitorKind> JobCache<M> {
    /// Updates the cache to match `resources`.
    pub(super) fn update(
        &mut self,
        resources: &Objects<MonitorResource<M>>,
        arguments: &M::Arguments,
        references: &ReferenceCache,
    ) {
        self.0.retain(|key, _| resources.contains_key(key));
        for (key, resource) in resources {
            let last = self.0.get(key);
            let is_same = |(reference, known): &(ObjectReference, ReferenceState)| match (
                references.find(reference),
                known,
            ) {
                (Some(now), Some(then)) => Arc::ptr_eq(&now, then),
                (now, then) => now.is_none() && then.is_none(),
            };
            let is_fresh = |last: &&CachedResource<M>| {
                Arc::ptr_eq(&last.resource, resource) && last.read.iter().all(is_same)
            };
            if last.filter(is_fresh).is_some() {
                continue;
            }

            let built =
                build_resource(resource, arguments, &|reference| references.find(reference));
            let built = match last {
                // Keep the previous jobs while a reference is loading.
                Some(last) if built.is_early() => CachedResource {
                    jobs: last.jobs.clone(),
                    ..built
                },
                _ => built,
            };
            self.0.insert(key.clone(), built);
        }

        let read = self.0.values().flat_map(|one| &one.read);
        let read: HashSet<&ObjectReference> = read.map(|(reference, _)| reference).collect();
        references.retain(|reference| read.contains(reference));
    }

    /// Whether all references have been loaded.
    pub(super) fn is_settled(&self) -> bool {
        !self.0.values().any(CachedResource::is_early)
    }

    /// All jobs, ordered by resource.
    pub(super) fn jobs(&self) -> impl Iterator<Item = &Arc<ScrapeJob>> + Clone {
        self.0.values().flat_map(|one| &one.jobs)
    }

    /// Returns the status of each resource, including the errors of its jobs.
    pub(super) fn reports(&self, faults: &JobErrors) -> Vec<ResourceReport> {
        let report = |one: &CachedResource<M>| {
            let mut report = one.report.clone();
            let faults = one.jobs.iter().filter_map(|job| faults.get(&job.name));
            report.problems.extend(faults.cloned());
            report
        };
        self.0.values().map(report).collect()
    }

    /// Returns a rejection for each resource with errors. `reports` is the result of
    /// [`Self::reports`].
    pub(super) fn refusals(
        &self,
        reports: &[ResourceReport],
    ) -> impl Iterator<Item = RejectedResource> {
        let all = self.0.values().zip(reports);
        let rejected = all.filter(|(_, report)| !report.problems.is_empty() && !report.is_early);
        rejected.map(|(one, report)| {
            RejectedResource::new(&*one.resource, ACTION, &report.problems.join("; "))
        })
    }
}

impl<M> CachedResource<M> {
    /// Whether a reference was still loading when this was built.
    fn is_early(&self) -> bool {
        self.report.is_early
    }
}

fn build_resource<M: MonitorKind>(
    resource: &Arc<MonitorResource<M>>,
    arguments: &M::Arguments,
    find: &dyn Fn(&ObjectReference) -> ReferenceState,
) -> CachedResource<M> {
    let metadata = kube::Resource::meta(&**resource);
    let identity = (namespace(metadata), name(metadata));
    let mut builder = JobBuilder::new::<M>(
        arguments,
        identity,
        ReferenceResolver::new(identity.0, find),
    );
    let (jobs, problems) = builder.jobs::<M>(arguments, &resource.spec);
    let namespace = builder.namespace.to_owned();
    let name = builder.name.to_owned();
    let read = builder.reader.into_read();
    CachedResource {
        resource: resource.clone(),
        jobs: jobs.into_iter().map(Arc::new).collect(),
        report: ResourceReport {
            namespace,
            name,
            at: SystemTime::now(),
            problems,
            is_early: read.iter().any(|(_, known)| known.is_none()),
        },
        read,
    }
}

impl ResourceReport {
    /// Logs the errors that are not in `before`.
    pub(super) fn log(&self, before: &[Self], kind: &str, component: &str) {
        if self.problems.is_empty() || self.is_early {
            return;
        }
        let is_it = |it: &&Self| it.namespace == self.namespace && it.name == self.name;
        let before = before.iter().find(is_it);
        let logged = before.map_or(&[][..], |before| &before.problems);
        for problem in self.problems.iter().filter(|it| !logged.contains(it)) {
            tracing::warn!(
                component,
                "{kind} {}/{}: {problem}",
                self.namespace,
                self.name
            );
        }
    }

    /// The resource's first error, if any.
    pub(super) fn problem(&self, kind: &str) -> Option<String> {
        let problem = self.problems.first()?;
        Some(format!(
            "{kind} {}/{}: {problem}",
            self.namespace, self.name
        ))
    }

    /// Builds a `crds` block of debug information, as in Alloy.
    pub(super) fn debug_info(&self) -> Object {
        let mut shown = Object::default();
        shown.insert("namespace", Value::from(&*self.namespace));
        shown.insert("name", Value::from(&*self.name));
        shown.insert("last_reconcile", Value::from(format_time(Some(self.at))));
        if !self.problems.is_empty() {
            shown.insert("reconcile_error", Value::from(self.problems.join("\n")));
        }
        shown
    }
}
