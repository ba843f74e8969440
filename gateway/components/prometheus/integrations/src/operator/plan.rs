//! Resolves jobs and discovered objects to targets, and pairs each target with its scraper.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use discovery::kubernetes::ClusterObjects;
use engine::{
    discovery::{ReservedAddressError, Target},
    graph::{ComponentContext, ComponentError},
    relabel::RelabelScratch,
};
use prometheus_pipeline::scrape::{JobContext, ReloadState, resolve_one};
use protos::prometheus::LabelSet;
use support::{
    blocks::http_client::{HttpClient, HttpClientArguments},
    duration,
    scrape::{schedule::Plan, target::ResolvedTarget},
    shared_fanout::SharedFanout,
};

use super::{
    job::{JobTargets, ObjectSelector, ScrapeJob},
    lists::DiscoveryTasks,
};

/// Substrings that identify meta labels made from Kubernetes labels and annotations.
const MARKS: [&str; 4] = [
    "_annotation_",
    "_annotationpresent_",
    "_label_",
    "_labelpresent_",
];

fn is_meta(name: &str) -> bool {
    name.starts_with("__meta_kubernetes_")
}

/// The scraper of each job, reused while the job is unchanged.
pub(super) struct ScraperCache {
    outputs: SharedFanout,
    known: HashMap<Arc<str>, CachedScraper>,
    /// Clients are shared between jobs, because each has its own CA store and connection pool.
    clients: Vec<(HttpClientArguments, HttpClient)>,
}

struct CachedScraper {
    job: Arc<ScrapeJob>,
    is_over: bool,
    work: Arc<JobContext>,
}

/// Error messages by job name.
pub(super) type JobErrors = BTreeMap<Arc<str>, String>;

/// Returns a job's targets before relabeling.
pub(super) fn discovered_targets(
    world: &mut ClusterObjects,
    job: &ScrapeJob,
    lists: &DiscoveryTasks,
) -> Vec<Target> {
    match &job.source {
        JobTargets::Static(targets) => targets.clone(),
        JobTargets::List(list) => lists.last(list).targets.unwrap_or_default(),
        JobTargets::Objects(objects) => {
            // Attach node metadata only to jobs that request it.
            let hidden = if objects.has_nodes {
                None
            } else {
                world.nodes.take()
            };
            let found = select_targets(world, objects);
            world.nodes = hidden.or(world.nodes.take());
            found
        }
    }
}

fn select_targets(world: &ClusterObjects, objects: &ObjectSelector) -> Vec<Target> {
    let names = &objects.namespaces;
    objects.role.chosen(world, &|namespace, labels| {
        let is_selected_namespace = names.is_empty() || names.iter().any(|name| name == namespace);
        is_selected_namespace && objects.selection.admits(labels)
    })
}

/// Relabels and resolves a target. Returns `None` if the rules drop it.
pub(super) fn resolve_target(
    job: &ScrapeJob,
    target: &Target,
    (set, scratch): (&mut LabelSet, &mut RelabelScratch),
) -> Option<Result<ResolvedTarget, ComponentError>> {
    target.fill(set);
    let scrape = &job.scrape;
    let [interval, timeout] = [scrape.scrape_interval, scrape.scrape_timeout].map(duration::format);
    for (name, value) in [
        ("job", &*job.name),
        ("__scrape_interval__", &*interval),
        ("__scrape_timeout__", &*timeout),
        ("__metrics_path__", &*scrape.metrics_path),
        ("__scheme__", &*scrape.scheme),
    ] {
        if set.get(name).is_empty() {
            set.set(name, value);
        }
    }

    for (name, values) in &scrape.params {
        let name = format!("__param_{name}");
        if let Some(value) = values.first()
            && set.get(&name).is_empty()
        {
            set.set(&name, value);
        }
    }

    if !job.rules.apply(set, scratch) {
        return None;
    }
    // Object labels and annotations are large, change often, and are not needed after relabeling.
    set.retain(|name, _| {
        !MARKS
            .iter()
            .any(|mark| is_meta(name) && name.contains(mark))
    });
    let target = Target::from_set(set);
    // The job's rules come from the resource too, so not even a literal address is trusted.
    if target.is_in_process() {
        return Some(Err(ReservedAddressError.into()));
    }
    let resolved = resolve_one(scrape, None, &target);
    Some(resolved.map(|resolved| ResolvedTarget {
        job: Some(job.name.clone()),
        ..resolved
    }))
}

impl ScraperCache {
    pub(super) fn new(outputs: SharedFanout) -> Self {
        Self {
            outputs,
            known: HashMap::new(),
            clients: Vec::new(),
        }
    }

    /// Builds the plan from jobs and their discovered targets, and collects the errors of each job.
    pub(super) fn plan(
        &mut self,
        jobs: impl Iterator<Item = (Arc<ScrapeJob>, Vec<Target>)>,
        ctx: &ComponentContext,
        state: &ReloadState,
    ) -> (Plan<JobContext>, JobErrors) {
        let mut plan = Vec::new();
        let mut faults = JobErrors::new();
        let mut set = LabelSet::new();
        let mut scratch = RelabelScratch::default();
        let mut seen: HashMap<u64, Vec<Arc<ScrapeJob>>> = HashMap::new();
        let mut names = HashSet::new();

        for (job, discovered) in jobs {
            names.insert(job.name.clone());
            let mut targets = BTreeMap::<u64, ResolvedTarget>::new();
            for target in discovered {
                match resolve_target(&job, &target, (&mut set, &mut scratch)) {
                    None => {}
                    Some(Ok(mut target)) => {
                        let hash = target.hash();
                        if let Some(duplicate) = targets.get(&hash) {
                            target.merge_zone(duplicate);
                        }
                        targets.insert(hash, target);
                    }
                    Some(Err(error)) => drop(faults.insert(job.name.clone(), error.to_string())),
                }
            }

            let limit = job.scrape.target_limit;
            let is_over = limit > 0 && targets.len() as u64 > limit;
            if is_over {
                let why = format!(
                    "{} targets exceed targetLimit {limit}, so none is scraped",
                    targets.len()
                );
                faults.insert(job.name.clone(), why);
            }

            let work = match self.job_context(&job, is_over, ctx, state) {
                Ok(work) => work,
                Err(error) => {
                    faults.insert(job.name.clone(), error.to_string());
                    continue;
                }
            };
            for target in targets.into_values() {
                // Scrape identical targets of two resources only once, to avoid duplicate samples.
                let same = ResolvedTarget {
                    job: None,
                    ..target.clone()
                };
                let others = seen.entry(same.hash()).or_default();
                if !others.iter().any(|other| other.asks_as(&job)) {
                    others.push(job.clone());
                    plan.push((target, work.clone()));
                }
            }
        }

        self.known.retain(|name, _| names.contains(name));
        let used: Vec<_> = self.known.values().map(|it| it.job.clone()).collect();
        let is_used = |arguments: &HttpClientArguments| {
            used.iter().any(|job| job.scrape.client == *arguments)
        };
        self.clients.retain(|(arguments, _)| is_used(arguments));
        (plan, faults)
    }

    fn job_context(
        &mut self,
        job: &Arc<ScrapeJob>,
        is_over: bool,
        ctx: &ComponentContext,
        state: &ReloadState,
    ) -> Result<Arc<JobContext>, ComponentError> {
        if let Some(known) = self.known.get(&job.name)
            && known.is_over == is_over
            && known.job.asks_as(job)
        {
            return Ok(known.work.clone());
        }

        let arguments = &job.scrape.client;
        let known = self.clients.iter().find(|(known, _)| known == arguments);
        let client = match known {
            Some((_, client)) => client.clone(),
            None => {
                let client = HttpClient::new(arguments)?;
                self.clients.push((arguments.clone(), client.clone()));
                client
            }
        };

        let work = JobContext::new(&job.scrape, client, job.series_rules.clone(), ctx, state)
            .with_outputs(self.outputs.clone());
        let work = if is_over { work.with_too_many() } else { work };
        let scraper = CachedScraper {
            job: job.clone(),
            is_over,
            work: Arc::new(work),
        };
        let work = scraper.work.clone();
        self.known.insert(job.name.clone(), scraper);
        Ok(work)
    }
}
