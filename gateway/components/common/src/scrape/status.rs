//! How the last scrape of each target went, for people who look at the component.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use engine::graph::TargetsDown;
use syntax::{Object, Value, format_duration};

use super::target::Resolved;

/// What Alloy shows as the time of what has not been yet.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// The targets of an instance, in their order, and what is known of them.
#[derive(Debug, Default)]
pub struct Statuses(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    targets: Arc<[Resolved]>,
    last: HashMap<u64, Last>,
    /// Other nodes of the cluster, by the targets that they ask.
    elsewhere: HashMap<u64, String>,
}

/// The last scrape of a target.
#[derive(Clone, Debug)]
pub(super) struct Last {
    pub(super) at: SystemTime,
    pub(super) took: Duration,
    /// Why it failed, if it did.
    pub(super) error: Option<String>,
}

impl Statuses {
    /// Targets that have not been asked yet.
    pub fn new(targets: Vec<Resolved>) -> Self {
        let targets = targets.into();
        Self(Mutex::new(Known {
            targets,
            ..Known::default()
        }))
    }

    /// The targets.
    pub fn targets(&self) -> Arc<[Resolved]> {
        self.lock().targets.clone()
    }

    /// There are these targets from now on.
    pub(super) fn set(&self, targets: Arc<[Resolved]>) {
        let hashes: HashSet<u64> = targets.iter().map(Resolved::hash).collect();
        let mut known = self.lock();
        known.targets = targets;
        known.last.retain(|hash, _| hashes.contains(hash));
    }

    /// Other nodes ask these targets, by their hashes.
    pub(super) fn set_elsewhere(&self, elsewhere: HashMap<u64, String>) {
        self.lock().elsewhere = elsewhere;
    }

    /// Notes how a scrape went.
    pub(super) fn note(&self, hash: u64, last: Last) {
        self.lock().last.insert(hash, last);
    }

    /// Those of this node whose last scrape failed, if there are any.
    pub fn down(&self) -> Option<TargetsDown> {
        let known = self.lock();
        let is_here = |target: &&Resolved| !known.elsewhere.contains_key(&target.hash());
        let here = known.targets.iter().filter(is_here);
        let mut down = here.clone().filter_map(|target| {
            let error = known.last.get(&target.hash())?.error.as_ref()?;
            Some((target, error))
        });
        let (target, error) = down.next()?;
        Some(TargetsDown {
            first: format!("{}: {error}", target.url),
            count: 1 + down.count(),
            all: here.count(),
        })
    }

    /// A `target` block for each target.
    pub fn show(&self, job: &str) -> Vec<(&'static str, Object)> {
        let known = self.lock();
        let shown = known.targets.iter();
        let shown = shown.map(|target| {
            let job = target.job.as_deref().unwrap_or(job);
            let hash = target.hash();
            match known.elsewhere.get(&hash) {
                Some(node) => {
                    let mut shown = describe(target, job, None);
                    shown.insert("node", Value::from(&**node));
                    shown
                }
                None => describe(target, job, known.last.get(&hash)),
            }
        });
        shown.map(|target| ("target", target)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// When something was last, for people.
pub fn moment(at: Option<SystemTime>) -> String {
    let at = at.map(|at| humantime::format_rfc3339_nanos(at).to_string());
    at.unwrap_or_else(|| NEVER.to_owned())
}

fn describe(target: &Resolved, job: &str, last: Option<&Last>) -> Object {
    let labels = target.labels.iter();
    let labels = labels.map(|(name, value)| (name.clone(), Value::from(&**value)));
    let health = match last {
        None => "unknown",
        Some(Last { error: None, .. }) => "up",
        Some(_) => "down",
    };
    let mut shown = Object::default();
    shown.insert("job", Value::from(job));
    shown.insert("url", Value::from(target.url.to_string()));
    shown.insert("health", Value::from(health));
    shown.insert("labels", Value::object(labels));
    if let Some(error) = last.and_then(|last| last.error.as_deref()) {
        shown.insert("last_error", Value::from(error));
    }
    let at = moment(last.map(|last| last.at));
    shown.insert("last_scrape", Value::from(at));
    if let Some(last) = last {
        let took = Value::from(format_duration(last.took));
        shown.insert("last_scrape_duration", took);
    }
    shown
}
