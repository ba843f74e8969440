//! A resolved scrape target: its URL, timing and labels.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use engine::{
    cluster::{RingKey, ZoneId},
    discovery::Target,
    graph::ComponentError,
    telemetry::IN_PROCESS_ADDRESS,
};
use http::{Uri, uri::InvalidUri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use xxhash_rust::xxh64::xxh64;

use crate::sharding::ItemKeys;

/// Why a target has no URL to scrape.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The address label is missing or empty.
    #[error("target has no __address__: {0:?}")]
    NoAddress(Target),
    /// The address is a URL or has a path.
    #[error("{0}: __address__ must be host:port, without scheme and path")]
    AddressHasPath(String),
    /// The scheme, address and path do not form a URL.
    #[error("{address}: invalid URL")]
    InvalidUrl { address: String, source: InvalidUri },
    /// The URL of this address is not an HTTP or HTTPS URL with a host.
    #[error("{0}: invalid URL: the scheme must be http or https")]
    Scheme(String),
}

/// Characters to percent-encode in a query string.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The exporters whose metrics differ from node to node. The others query a shared service.
const HOST_EXPORTERS: [&str; 5] = ["cadvisor", "process", "self", "statsd", "unix"];

/// A target that is ready to scrape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedTarget {
    /// The scrape job, if the component has several. Two jobs may scrape the same URL for different
    /// series.
    pub job: Option<Arc<str>>,
    pub url: Uri,
    /// The availability zone.
    pub zone: Option<ZoneId>,
    pub interval: Duration,
    pub timeout: Duration,
    /// Sorted labels, excluding those that start with `__`.
    pub labels: Arc<[(String, String)]>,
    /// The sorted labels that the scraper reads, including internal ones and defaults from the
    /// arguments.
    pub discovered: Arc<[(String, String)]>,
}

impl ResolvedTarget {
    /// Whether the target is a component in this process, which needs no connection.
    pub fn is_in_process(&self) -> bool {
        let authority = self.url.authority();
        authority.is_some_and(|authority| authority.as_str() == IN_PROCESS_ADDRESS)
    }

    /// Whether the target describes this process or host, so that no other node can scrape it.
    pub fn is_host_local(&self) -> bool {
        let segments = self.url.path().split('/');
        let mut exporters =
            segments.filter_map(|id| id.strip_prefix("prometheus.exporter.")?.split('.').next());
        self.is_in_process() && exporters.any(|exporter| HOST_EXPORTERS.contains(&exporter))
    }

    /// A hash of the labels, URL and job that is the same on every node.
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

    /// Chooses between this target's zone and a duplicate's, regardless of their order. Kubernetes
    /// discovery gives a zone to only some ports of a pod.
    pub fn merge_zone(&mut self, duplicate: &Self) {
        self.zone = self.zone.max(duplicate.zone);
    }

    /// The cluster ring keys. They use the URL, so that a change of labels does not move the target,
    /// and targets that share an `instance` are spread.
    pub fn keys(&self, component: &str) -> ItemKeys {
        let url = self.url.to_string();
        ItemKeys {
            key: RingKey::from_identity(url.as_bytes()),
            fallback: RingKey::from_identity(format!("{component}\n{url}").as_bytes()),
            zone: self.zone,
        }
    }

    /// A hash of the `instance` label, if there is one.
    pub(super) fn instance_hash(&self) -> Option<u64> {
        let (_, instance) = self.labels.iter().find(|(name, _)| name == "instance")?;
        Some(xxh64(instance.as_bytes(), 0))
    }
}

/// Splits results into deduplicated targets and errors.
pub fn partition_resolved(
    resolved: impl Iterator<Item = Result<ResolvedTarget, ComponentError>>,
) -> (Vec<ResolvedTarget>, Vec<String>) {
    let mut targets: Vec<ResolvedTarget> = Vec::new();
    let mut faults = Vec::new();
    let mut seen = HashMap::new();
    for target in resolved {
        match target {
            Ok(target) => {
                let index: usize = *seen.entry(target.hash()).or_insert(targets.len());
                match targets.get_mut(index) {
                    Some(first) => first.merge_zone(&target),
                    None => targets.push(target),
                }
            }
            Err(fault) => faults.push(fault.to_string()),
        }
    }
    (targets, faults)
}

/// Returns a label's value unless it is missing or empty.
pub fn non_empty_label<'t>(target: &'t Target, name: &str) -> Option<&'t str> {
    target.get(name).filter(|value| !value.is_empty())
}

/// Returns the target's availability zone.
pub fn target_zone(target: &Target) -> Option<ZoneId> {
    non_empty_label(target, "__zone__")
        .or_else(|| non_empty_label(target, "__meta_kubernetes_endpointslice_endpoint_zone"))
        .map(ZoneId::from_name)
}

/// Returns the target's `__address__`.
///
/// # Errors
/// Fails if it is missing or contains a scheme or path.
pub fn target_address(target: &Target) -> Result<&str, TargetError> {
    let address = non_empty_label(target, "__address__")
        .ok_or_else(|| TargetError::NoAddress(target.clone()))?;
    if address.contains(['/', '?', '#']) {
        Err(TargetError::AddressHasPath(address.to_owned()))
    } else {
        Ok(address)
    }
}

/// Builds a URL. `path` includes the query string.
///
/// # Errors
/// Fails unless the result is a valid HTTP or HTTPS URL.
pub fn build_url(scheme: &str, address: &str, path: &str) -> Result<Uri, TargetError> {
    let slash = if path.starts_with('/') { "" } else { "/" };
    // A scheme such as `http://other/path#` would replace the address.
    if !scheme.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Err(TargetError::Scheme(address.to_owned()));
    }
    let url = format!("{scheme}://{address}{slash}{path}");
    let url: Uri = url.parse().map_err(|source| TargetError::InvalidUrl {
        address: address.to_owned(),
        source,
    })?;
    let is_web = matches!(url.scheme_str(), Some("http" | "https"));
    if is_web && url.host().is_some_and(|host| !host.is_empty()) {
        Ok(url)
    } else {
        Err(TargetError::Scheme(address.to_owned()))
    }
}

/// Converts labels to their owned form.
pub fn owned_labels(labels: BTreeMap<&str, &str>) -> Arc<[(String, String)]> {
    let labels = labels.into_iter();
    labels
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Builds a query string, including the `?`. A `__param_<name>` label replaces that parameter's
/// first value.
pub fn build_query(mut params: BTreeMap<String, Vec<String>>, target: &Target) -> String {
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
    if pairs.is_empty() {
        String::new()
    } else {
        format!("?{}", pairs.join("&"))
    }
}
