//! Rules of `prometheus.aggregate` and totals of counts, in `corten validate` and `corten test`.

use test_support::{capture, corten};

fn run(command: &str, file_name: &str, text: &str) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(file_name);
    std::fs::write(&path, text).unwrap();

    let (status, output) = capture(corten().args(command.split(' ')).arg(path));
    (status.success(), output)
}

#[test]
fn invalid_aggregation_rule_is_reported_with_its_line() {
    let grouping = "by = []";
    let selector = "match = `m`";
    let both = "by = []\nmatch = `m`";
    for (invalid, rest, expected) in [
        ("match = `sum(m)`", grouping, "unexpected \"(m)\""),
        ("match = `m{a=1}`", grouping, "expected a quoted value"),
        ("match = `m{a=~'('}`", grouping, "missing closing )"),
        ("match = `{a=~'.*'}`", grouping, "needs a metric name"),
        ("without = [`le`]", selector, "cannot remove \"le\""),
        (grouping, "match = `m`\nwithout = []", "mutually exclusive"),
        ("keep_input = true", both, "requires suffix"),
        ("function = `max`", both, "unless type is"),
        ("tenants = [`*-eu`]", both, "only at the end"),
    ] {
        let config = format!(
            "prometheus.aggregate \"a\" {{\nrule {{\n{invalid}\n{rest}\ntype = `counter`\n}}\nforward_to = []\n}}"
        );
        let (is_valid, output) = run("validate", "config.alloy", &config);
        assert!(
            !is_valid && output.contains(expected) && output.contains("config.alloy:3:"),
            "{output}"
        );
    }
}

#[test]
fn aggregation_separates_tenants_and_uses_otlp_start_times() {
    let (has_passed, output) = run("test", "a.test", include_str!("aggregation.test"));
    assert!(has_passed, "{output}");
}

#[test]
fn aggregation_rules_with_the_same_outputs_are_invalid() {
    let rule = "rule {\nmatch = `m`\ntype = `gauge`\nby = []\nsuffix = `:a`\nkeep_input = true";
    let config = format!(
        "prometheus.aggregate \"a\" {{\n{rule}\n}}\n{rule}\nfunction = `max`\n}}\nforward_to = []\n}}"
    );

    let (is_valid, output) = run("validate", "config.alloy", &config);
    assert!(!is_valid && output.contains("another suffix"), "{output}");
}

#[test]
fn equal_counts_of_different_requests_are_added() {
    let (has_passed, output) = run(
        "test --stability.level=experimental",
        "a.test",
        include_str!("count.test"),
    );
    assert!(has_passed, "{output}");
}

#[test]
fn clustered_temporality_processor_after_interval_is_a_warning() {
    for (is_clustered, processors, warns) in [
        (true, "interval cumulativetodelta", true),
        (true, "interval batch deltatocumulative", true),
        (true, "deltatocumulative interval", false),
        (false, "interval cumulativetodelta", false),
    ] {
        let mut config = format!(
            "otelcol.receiver.otlp \"a\" {{\nhttp {{ }}\nclustering {{ enabled = {is_clustered} }}\n"
        );
        for processor in processors.split(' ') {
            let name = format!("otelcol.processor.{processor}");
            config += &format!("output {{ metrics = [{name}.a.input] }}\n}}\n{name} \"a\" {{\n");
        }
        config += "output { }\n}\n";

        let (is_valid, output) = run(
            "validate --stability.level=experimental",
            "config.alloy",
            &config,
        );
        assert!(is_valid, "{output}");
        assert_eq!(
            output.contains("count an increase twice"),
            warns,
            "{config}{output}"
        );
    }
}
