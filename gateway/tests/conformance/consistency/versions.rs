//! Checks the files that repeat Corten's version.

use std::{path::Path, process::Command};

use corten::telemetry::build_info::VERSION;

#[test]
fn chart_has_the_version_of_the_binary() {
    let chart = include_str!("../../../../examples/kubernetes/corten/Chart.yaml");
    let chart: serde_json::Value = serde_saphyr::from_str(chart).unwrap();
    assert_eq!(chart["version"], VERSION);
    assert_eq!(chart["appVersion"], VERSION);
}

/// Helm repositories and Flux select the highest version, so a lower one never reaches users.
#[test]
fn chart_version_never_decreases() {
    const CHART: &str = "examples/kubernetes/corten/Chart.yaml";
    // A source archive or a shallow clone has no history, so it is compared only with this.
    const KNOWN_VERSION: &str = "0.3.0";

    // The order of Semantic Versioning, except among the prereleases of one version.
    let precedence = |version: &str| {
        let numbers = version.split(['.', '-', '+']).take(3);
        let numbers: Vec<u64> = numbers.map(|number| number.parse().unwrap()).collect();
        (numbers, !version.contains('-'))
    };

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut history = String::new();
    if root.join(".git").exists() {
        let arguments = ["log", "--patch", "--no-color", "--format=", "--", CHART];
        let mut git = Command::new("git");
        let output = git.current_dir(&root).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        history = String::from_utf8(output.stdout).unwrap();
    }

    let chart = std::fs::read_to_string(root.join(CHART)).unwrap();
    let chart: serde_json::Value = serde_saphyr::from_str(&chart).unwrap();
    let current = chart["version"].as_str().unwrap();
    let committed = history
        .lines()
        .filter_map(|line| line.strip_prefix("+version: "));
    for earlier in committed.chain([KNOWN_VERSION]) {
        assert!(
            precedence(current) >= precedence(earlier.trim_matches('"')),
            "the chart's version {current} is below the earlier {earlier}"
        );
    }
}

#[test]
fn guides_name_the_current_version() {
    let changelog = include_str!("../../../../CHANGELOG.md");
    assert!(changelog.contains(&format!("\n## {VERSION}\n")));

    let kubernetes = include_str!("../../../../docs/install/kubernetes.md");
    for tag in kubernetes
        .lines()
        .filter_map(|line| line.strip_prefix("  tag: "))
    {
        assert_eq!(tag, VERSION);
    }
}
