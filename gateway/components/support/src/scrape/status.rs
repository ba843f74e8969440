//! The last scrape result of each target, for debug info.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use engine::discovery::Target;
use parking_lot::Mutex;
use syntax::{Object, Value, format_duration};

use super::target::ResolvedTarget;

/// Go's zero time, which Alloy shows for a target that was never scraped.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// A component's targets, in order, with their status.
#[derive(Debug, Default)]
pub struct TargetStatuses(Mutex<StatusTable>);

#[derive(Debug, Default)]
struct StatusTable {
    targets: Arc<[ResolvedTarget]>,
    last: HashMap<u64, LastScrape>,
    /// The owning node of each target that this node does not scrape.
    elsewhere: HashMap<u64, String>,
}

/// The last scrape of a target.
#[derive(Clone, Debug)]
pub(super) struct LastScrape {
    pub(super) at: SystemTime,
    pub(super) took: Duration,
    /// The error, if the scrape failed.
    pub(super) error: Option<String>,
}

impl TargetStatuses {
    /// Replaces the targets. `has_hash` returns whether one of them has a hash.
    pub(super) fn set(&self, targets: Arc<[ResolvedTarget]>, has_hash: impl Fn(&u64) -> bool) {
        let mut known = self.0.lock();
        known.targets = targets;
        known.last.retain(|hash, _| has_hash(hash));
    }

    /// Sets the targets that other nodes own, by hash.
    pub(super) fn set_elsewhere(&self, elsewhere: HashMap<u64, String>) {
        self.0.lock().elsewhere = elsewhere;
    }

    /// Records a scrape result.
    pub(super) fn record(&self, hash: u64, last: LastScrape) {
        self.0.lock().last.insert(hash, last);
    }

    /// Returns a `target` block for each target.
    pub fn debug_info(&self, job: &str) -> Vec<(&'static str, Object)> {
        let known = self.0.lock();
        let shown = known.targets.iter();
        let shown = shown.map(|target| {
            let job = target.job.as_deref().unwrap_or(job);
            let hash = target.hash();
            match known.elsewhere.get(&hash) {
                Some(node) => {
                    let mut shown = describe_target(target, job, None);
                    shown.insert("node", Value::from(&**node));
                    shown
                }
                None => describe_target(target, job, known.last.get(&hash)),
            }
        });
        shown.map(|target| ("target", target)).collect()
    }
}

/// Formats an optional time as RFC 3339.
pub fn format_time(at: Option<SystemTime>) -> String {
    let at = at.map(|at| humantime::format_rfc3339_nanos(at).to_string());
    at.unwrap_or_else(|| NEVER.to_owned())
}

fn describe_target(target: &ResolvedTarget, job: &str, last: Option<&LastScrape>) -> Object {
    let labels = Target::new(
        target
            .labels
            .iter()
            .map(|(name, value)| (&**name, &**value)),
    );
    let health = match last {
        None => "unknown",
        Some(LastScrape { error: None, .. }) => "up",
        Some(_) => "down",
    };
    let mut shown = Object::default();
    shown.insert("job", Value::from(job));
    shown.insert("url", Value::from(target.url.to_string()));
    shown.insert("health", Value::from(health));
    shown.insert("labels", Value::capsule(labels));
    if let Some(error) = last.and_then(|last| last.error.as_deref()) {
        shown.insert("last_error", Value::from(error));
    }
    let at = format_time(last.map(|last| last.at));
    shown.insert("last_scrape", Value::from(at));
    if let Some(last) = last {
        let took = Value::from(format_duration(last.took));
        shown.insert("last_scrape_duration", took);
    }
    shown
}
