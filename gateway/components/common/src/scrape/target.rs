//! A target that can be asked: its URL, its times, and its labels.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{cluster::RingKey, discovery::Target, telemetry::IN_PROCESS_ADDRESS};
use http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use xxhash_rust::xxh64::xxh64;

/// What stands in a query as it is.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A target, ready to be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// Its scrape job, where a component has several: two of them may want different series of one place.
    pub job: Option<Arc<str>>,
    pub url: Uri,
    pub interval: Duration,
    pub timeout: Duration,
    /// Without those that begin with two underscores, sorted.
    pub labels: Arc<[(String, String)]>,
    /// All labels, with what the arguments give to those that are not there, sorted.
    pub discovered: Arc<[(String, String)]>,
}

impl Resolved {
    /// Whether it is a component of this process, which needs no connection.
    pub fn is_in_process(&self) -> bool {
        let authority = self.url.authority();
        authority.is_some_and(|authority| authority.as_str() == IN_PROCESS_ADDRESS)
    }

    /// A number that is the same on every node as long as labels and URL are.
    pub fn hash(&self) -> u64 {
        let mut bytes = Vec::new();
        for (name, value) in self.labels.iter() {
            for part in [name, value] {
                bytes.extend_from_slice(part.as_bytes());
                bytes.push(0xff);
            }
        }
        bytes.extend_from_slice(self.url.to_string().as_bytes());
        if let Some(job) = &self.job {
            bytes.push(0xff);
            bytes.extend_from_slice(job.as_bytes());
        }
        xxh64(&bytes, 0)
    }

    /// Who asks it in a cluster: by where it is, which stays the same when labels change. A component
    /// is shared out by itself.
    pub(super) fn key(&self, component: &str) -> RingKey {
        RingKey::of(format!("{component}\n{}", self.url).as_bytes())
    }
}

/// Targets, each once, and what is wrong with others.
pub fn sort(
    resolved: impl Iterator<Item = Result<Resolved, String>>,
) -> (Vec<Resolved>, Vec<String>) {
    let (mut targets, mut faults) = (Vec::new(), Vec::new());
    let mut seen = HashSet::new();
    for target in resolved {
        match target {
            Ok(target) if seen.insert(target.hash()) => targets.push(target),
            Ok(_) => {}
            Err(fault) => faults.push(fault),
        }
    }
    (targets, faults)
}

/// The value of a label that is there and not empty.
pub fn given<'t>(target: &'t Target, name: &str) -> Option<&'t str> {
    target.get(name).filter(|value| !value.is_empty())
}

/// Where a target is.
///
/// # Errors
/// If it does not say so, or with more than a host and a port.
pub fn address(target: &Target) -> Result<&str, String> {
    let address =
        given(target, "__address__").ok_or_else(|| format!("it has no __address__: {target:?}"))?;
    match address.contains('/') {
        true => Err(format!(
            "{address}: __address__ must be host:port, without scheme and path"
        )),
        false => Ok(address),
    }
}

/// The URL of a path, which has its query.
///
/// # Errors
/// If that is none.
pub fn url(scheme: &str, address: &str, path: &str) -> Result<Uri, String> {
    let slash = if path.starts_with('/') { "" } else { "/" };
    let url = format!("{scheme}://{address}{slash}{path}");
    let url: Uri = url.parse().map_err(|_| format!("{address}: invalid URL"))?;
    let is_web = matches!(url.scheme_str(), Some("http" | "https"));
    match is_web && url.host().is_some_and(|host| !host.is_empty()) {
        true => Ok(url),
        false => Err(format!(
            "{address}: invalid URL: the scheme is neither http nor https"
        )),
    }
}

/// Labels as a target keeps them.
pub fn owned(labels: BTreeMap<&str, &str>) -> Arc<[(String, String)]> {
    let labels = labels.into_iter();
    labels
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Parameters as a query, with its question mark; a label `__param_...` takes the place of the first
/// value.
pub fn query(mut params: BTreeMap<String, Vec<String>>, target: &Target) -> String {
    for (name, value) in target.iter() {
        if let Some(name) = name.strip_prefix("__param_") {
            let values = params.entry(name.to_owned()).or_default();
            match values.first_mut() {
                Some(first) => *first = value.to_owned(),
                None => values.push(value.to_owned()),
            }
        }
    }
    let encode = |text: &str| utf8_percent_encode(text, QUERY).to_string();
    let pairs: Vec<String> = params
        .iter()
        .flat_map(|(name, values)| values.iter().map(move |value| (name, value)))
        .map(|(name, value)| format!("{}={}", encode(name), encode(value)))
        .collect();
    match pairs.is_empty() {
        true => String::new(),
        false => format!("?{}", pairs.join("&")),
    }
}
