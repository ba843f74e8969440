//! Resolves target labels to scrape URLs and settings.

use std::{collections::BTreeMap, time::Duration};

use engine::{discovery::Target, graph::ComponentError};
use support::{
    duration,
    scrape::target::{ResolvedTarget, address, given, owned, query, sort, url},
};

use super::Arguments;

/// Target labels that override the histogram arguments.
pub(super) const SCRAPE_NATIVE: &str = "__scrape_native_histograms__";
pub(super) const SCRAPE_CLASSIC: &str = "__always_scrape_classic_histograms__";
pub(super) const CONVERT_CLASSIC: &str = "__convert_classic_histograms_to_nhcb__";

/// Returns the value of a boolean target label, if it is set.
pub(super) fn read_override(target: &ResolvedTarget, label: &str) -> Option<bool> {
    let (_, value) = target.discovered.iter().find(|(name, _)| name == label)?;
    parse_boolean(value)
}

fn parse_boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Returns the deduplicated valid targets, and an error message for each invalid one.
pub(super) fn resolve(
    arguments: &Arguments,
    component: &str,
) -> (Vec<ResolvedTarget>, Vec<String>) {
    let job = match arguments.job_name.as_str() {
        "" => component,
        name => name,
    };
    let targets = arguments.targets.iter();
    sort(targets.map(|target| one(arguments, Some(job), target)))
}

/// Resolves one target. `job` is the default for its `job` label.
///
/// # Errors
/// Fails if the target's labels are invalid.
pub fn one(
    arguments: &Arguments,
    job: Option<&str>,
    target: &Target,
) -> Result<ResolvedTarget, ComponentError> {
    let address = address(target)?;
    let wrong = |why: &str| format!("{address}: {why}");
    let time = |name, default| match given(target, name) {
        None => Ok(default),
        Some(text) => syntax::parse_duration(text)
            .ok()
            .or_else(|| duration::parse(text).ok())
            .filter(|time: &Duration| !time.is_zero())
            .ok_or_else(|| wrong(&format!("{name} must be a duration greater than 0"))),
    };
    let interval = time("__scrape_interval__", arguments.scrape_interval)?;
    let timeout = time("__scrape_timeout__", arguments.scrape_timeout)?;
    if timeout > interval {
        return Err(wrong("the scrape timeout is longer than the interval").into());
    }
    for name in [SCRAPE_NATIVE, SCRAPE_CLASSIC, CONVERT_CLASSIC] {
        if given(target, name).is_some_and(|value| parse_boolean(value).is_none()) {
            return Err(wrong(&format!("{name} must be true or false")).into());
        }
    }
    let mut labels: BTreeMap<&str, &str> = target
        .iter()
        .filter(|(name, value)| !name.starts_with("__") && !value.is_empty())
        .collect();
    if let Some(job) = job {
        labels.entry("job").or_insert(job);
    }
    labels.entry("instance").or_insert(address);
    let scheme = given(target, "__scheme__").unwrap_or(&arguments.scheme);
    let path = given(target, "__metrics_path__").unwrap_or(&arguments.metrics_path);
    let query = query(arguments.params.clone(), target);
    let url = url(scheme, address, &format!("{path}{query}"))?;
    let mut discovered: BTreeMap<&str, &str> = target.iter().collect();
    discovered.extend(labels.iter());
    discovered.insert("__scheme__", scheme);
    discovered.insert("__metrics_path__", path);
    Ok(ResolvedTarget {
        job: None,
        interval,
        timeout,
        labels: owned(labels),
        discovered: owned(discovered),
        url,
    })
}
