//! Checks the files that repeat Corten's version.

use corten::telemetry::build_info::VERSION;

#[test]
fn chart_has_the_version_of_the_binary() {
    let chart = include_str!("../../../../examples/kubernetes/corten/Chart.yaml");
    let chart: serde_json::Value = serde_saphyr::from_str(chart).unwrap();
    assert_eq!(chart["version"], VERSION);
    assert_eq!(chart["appVersion"], VERSION);
}

#[test]
fn guides_name_the_current_version() {
    let upgrade = include_str!("../../../../docs/operate/upgrade.md");
    assert!(upgrade.contains(&format!(" to {VERSION}\n")));

    let kubernetes = include_str!("../../../../docs/install/kubernetes.md");
    for tag in kubernetes
        .lines()
        .filter_map(|line| line.strip_prefix("  tag: "))
    {
        assert_eq!(tag, VERSION);
    }
}

#[test]
fn public_libraries_satisfy_a_requirement_of_0_1() {
    for manifest in [
        include_str!("../../../../protos/Cargo.toml"),
        include_str!("../../../../ring/Cargo.toml"),
        include_str!("../../../../syntax/Cargo.toml"),
        include_str!("../../../../wal/Cargo.toml"),
    ] {
        assert!(manifest.contains("\nversion = \"0.1."), "{manifest}");
    }
}
