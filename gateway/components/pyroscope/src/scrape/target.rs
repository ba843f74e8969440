//! Expands each target into one scrape target per profile type.

use std::{collections::BTreeMap, time::Duration};

use engine::{discovery::Target, graph::ComponentError};
use support::scrape::{
    planner::ResolvedTargets,
    target::{
        ResolvedTarget, build_query, build_url, non_empty_label, owned_labels, target_address,
        target_zone,
    },
};

use super::{
    Arguments,
    kinds::{ProfileKind, cumulative_types},
};
use crate::{
    labels::{DELTA, NAME, SERVICE_NAME},
    service,
};

/// Labels that set the URL path of a profile.
const PATH: &str = "__profile_path__";
const PATH_PREFIX: &str = "__profile_path_prefix__";

/// Returns a scrape target for each enabled profile type.
pub(super) fn expand_target(arguments: &Arguments, target: &Target) -> ResolvedTargets {
    let kinds = arguments.profiling_config.kinds();
    kinds
        .iter()
        .map(|kind| resolve_target(arguments, target, kind))
        .collect()
}

fn resolve_target(
    arguments: &Arguments,
    target: &Target,
    kind: &ProfileKind,
) -> Result<ResolvedTarget, ComponentError> {
    let scheme = non_empty_label(target, "__scheme__").unwrap_or(&arguments.scheme);
    let address = with_port(target_address(target)?, scheme);
    let service = service::infer_name(target, "");

    let mut all: BTreeMap<&str, &str> = target
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .collect();
    let prefix = &arguments.profiling_config.path_prefix;
    for (name, value) in [
        ("__scheme__", scheme),
        (NAME, &kind.name),
        (PATH, &kind.path),
        (PATH_PREFIX, prefix),
        ("instance", &address),
        ("job", &arguments.job_name),
        (SERVICE_NAME, &service),
    ] {
        if !value.is_empty() {
            all.entry(name).or_insert(value);
        }
    }
    all.insert("__address__", &address);
    if cumulative_types(&kind.name).is_some() && (kind.is_new || kind.lasts) {
        all.insert(DELTA, "false");
    }

    let mut params = arguments.params.clone();
    if kind.lasts {
        let seconds = profiling_duration(arguments).as_secs().to_string();
        params.insert("seconds".to_owned(), vec![seconds]);
    }
    // The target responds only after the profiling duration.
    let wait = if params.contains_key("seconds") {
        arguments
            .scrape_interval
            .saturating_sub(Duration::from_secs(1))
    } else {
        Duration::ZERO
    };

    let part = |name| {
        all.get(name)
            .map_or("", |part| part.trim_start_matches('/'))
    };
    let prefix = match part(PATH_PREFIX).trim_end_matches('/') {
        "" => String::new(),
        prefix => format!("/{prefix}"),
    };
    let path = format!("{prefix}/{}{}", part(PATH), build_query(params, target));
    let url = build_url(scheme, &address, &path)?;

    let public = all.iter().filter(|(name, _)| !name.starts_with("__"));
    let labels = owned_labels(public.map(|(name, value)| (*name, *value)).collect());
    Ok(ResolvedTarget {
        job: None,
        zone: target_zone(target),
        url,
        interval: arguments.scrape_interval,
        timeout: arguments.scrape_timeout + wait,
        labels,
        discovered: owned_labels(all),
    })
}

/// Returns the profiling duration to request.
fn profiling_duration(arguments: &Arguments) -> Duration {
    let rest = arguments
        .scrape_interval
        .saturating_sub(Duration::from_secs(1));
    arguments.delta_profiling_duration.unwrap_or(rest)
}

/// Appends the scheme's default port to an address that has none.
fn with_port(address: &str, scheme: &str) -> String {
    let behind = address.rsplit(']').next().unwrap_or_default();
    match (behind.contains(':'), scheme) {
        (true, _) => address.to_owned(),
        (false, "https") => format!("{address}:443"),
        (false, _) => format!("{address}:80"),
    }
}

#[cfg(test)]
mod tests {
    use support::scrape::target::partition_resolved;

    use super::*;

    fn resolve_text(targets: &str, more: &str) -> (Vec<ResolvedTarget>, Vec<String>) {
        let text = format!("targets = [{targets}]\nforward_to = []\n{more}");
        let arguments: Arguments = support::testing::decode(&text).unwrap();
        partition_resolved(
            arguments
                .targets
                .iter()
                .flat_map(|target| expand_target(&arguments, target)),
        )
    }

    fn scrape_urls(targets: &str, more: &str) -> Vec<String> {
        let (targets, faults) = resolve_text(targets, more);
        assert_eq!(faults, [""; 0]);
        targets
            .iter()
            .map(|target| target.url.to_string())
            .collect()
    }

    #[test]
    fn zone_label_overrides_the_discovered_zone_and_survives_deduplication() {
        let plain = r#"__address__ = "a""#;
        let discovered = format!(r#"{plain}, __meta_kubernetes_endpointslice_endpoint_zone = "x""#);
        for (targets, zone) in [
            (format!("{{{plain}}}"), None),
            (format!(r#"{{{discovered}, __zone__ = ""}}"#), Some("x")),
            (format!(r#"{{{discovered}, __zone__ = "y"}}"#), Some("y")),
            (format!("{{{plain}}}, {{{discovered}}}"), Some("x")),
            (format!("{{{discovered}}}, {{{plain}}}"), Some("x")),
        ] {
            let (resolved, _) = resolve_text(&targets, "");
            let expected = zone.map(engine::cluster::ZoneId::from_name);
            assert_eq!(resolved[0].zone, expected, "{targets}");
        }
    }

    #[test]
    fn urls_match_alloy() {
        let local = r#"{"__address__" = "localhost:9090"}"#;
        let expected = [
            "http://localhost:9090/debug/pprof/allocs",
            "http://localhost:9090/debug/pprof/block",
            "http://localhost:9090/debug/pprof/goroutine",
            "http://localhost:9090/debug/pprof/mutex",
            "http://localhost:9090/debug/pprof/profile?seconds=14",
        ];
        assert_eq!(scrape_urls(local, ""), expected);

        let only_cpu = "profile.memory { enabled = false }\nprofile.block { enabled = false }\n\
                        profile.goroutine { enabled = false }\nprofile.mutex { enabled = false }";
        for (target, more, expected) in [
            (
                r#"{"__address__" = "a", "__scheme__" = "https"}"#,
                "",
                "https://a:443/debug/pprof/profile?seconds=14",
            ),
            (
                r#"{"__address__" = "[::1]", "__param_x" = "y z"}"#,
                "",
                "http://[::1]:80/debug/pprof/profile?seconds=14&x=y%20z",
            ),
            (
                r#"{"__address__" = "a:1", "__profile_path_prefix__" = "/mimir-prometheus"}"#,
                "",
                "http://a:1/mimir-prometheus/debug/pprof/profile?seconds=14",
            ),
            (
                r#"{"__address__" = "a:1", "__profile_path__" = "/x"}"#,
                "path_prefix = \"v1/\"",
                "http://a:1/v1/x?seconds=14",
            ),
        ] {
            let more = format!("profiling_config {{\n{only_cpu}\n{more}\n}}");
            assert_eq!(scrape_urls(target, &more), [expected]);
        }

        let slow = "scrape_interval = \"60s\"\ndelta_profiling_duration = \"20s\"";
        assert!(scrape_urls(local, slow)[4].ends_with("seconds=20"));
    }

    #[test]
    fn labels_identify_target_and_profile_type() {
        let (targets, _) =
            resolve_text(r#"{"__address__" = "h:1", "foo" = "bar", "none" = ""}"#, "");
        let labels: Vec<(&str, &str)> = targets[4]
            .discovered
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        let expected = [
            ("__address__", "h:1"),
            ("__name__", "process_cpu"),
            ("__profile_path__", "/debug/pprof/profile"),
            ("__scheme__", "http"),
            ("foo", "bar"),
            ("instance", "h:1"),
            ("service_name", "unspecified"),
        ];
        assert_eq!(labels, expected);
        assert_eq!(targets[4].timeout, Duration::from_secs(24));
        assert_eq!(targets[0].timeout, Duration::from_secs(10));
    }

    #[test]
    fn invalid_target_does_not_affect_others() {
        let bad = r#"{"__address__" = "http://a/b"}, {"a" = "b"}, {"__address__" = "a:1"}"#;
        let (targets, faults) = resolve_text(bad, "");
        assert_eq!((targets.len(), faults.len()), (5, 10));
    }
}
