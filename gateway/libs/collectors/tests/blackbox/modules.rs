//! Parsing and validation of module files.

use collectors::blackbox::{ProbeModules, ProbeRequest};
use protos::prometheus::exposition::Exposition;

#[test]
fn accepts_every_blackbox_exporter_setting() {
    let text = include_str!("modules.yml");
    let modules = ProbeModules::read(text).unwrap();
    let names: Vec<&str> = modules.names().collect();
    assert_eq!(names, ["dns", "grpc", "http", "icmp", "tcp"]);
}

#[test]
fn errors_report_their_line() {
    let table = [
        ("module:\n  a: {}", 1, "unknown field `module`"),
        (
            "modules:\n  a:\n    probe: http",
            3,
            "unknown field `probe`",
        ),
        (
            "modules:\n  a:\n    timeout: soon",
            3,
            "unknown unit \"soon\"",
        ),
        ("modules:\n  a: { prober: http, timeout: 5s", 2, ""),
        (
            "modules:\n  a:\n    http:\n      fail_if_body_matches_regexp: ['(']",
            4,
            "Could not compile regular expression",
        ),
        (
            "modules:\n  a:\n    http:\n      body: a\n      body_file: b",
            4,
            "setting body and body_file both are not allowed",
        ),
        (
            "modules:\n  a:\n    dns: { query_type: A }",
            3,
            "query name must be set",
        ),
        (
            "modules:\n  a:\n    dns: { query_name: a, query_type: B }",
            3,
            "query type 'B' is not valid",
        ),
        (
            "modules:\n  a:\n    icmp: { ttl: 256 }",
            3,
            "\"ttl\" cannot exceed 255",
        ),
    ];
    for (text, line, reason) in table {
        let error = ProbeModules::read(text).unwrap_err();
        assert!(error.message.contains(reason), "{text}: {error}");
        assert_eq!(error.line, Some(line), "{text}: {error}");
        assert!(!error.message.contains('\n'), "{error}");
    }
}

#[tokio::test]
async fn rejects_invalid_requests() {
    let modules =
        "modules: { http: { prober: http, http: { headers: { Host: a } } }, odd: { prober: x } }";
    let modules = ProbeModules::read(modules).unwrap();
    let table = [
        ("", "a", "", "Unknown module \"http_2xx\""),
        ("none", "a", "", "Unknown module \"none\""),
        ("http", "", "", "Target parameter is missing"),
        ("odd", "a", "", "Unknown prober \"x\""),
        (
            "http",
            "a",
            "b",
            "host header defined both in module configuration (a) and",
        ),
    ];
    for (module, target, hostname, reason) in table {
        let request = ProbeRequest {
            module,
            target,
            hostname,
            scrape_timeout: None,
        };
        let mut page = Exposition::new();
        let probing = modules.probe(request, Default::default(), &mut page);
        let error = probing.await.unwrap_err().to_string();
        assert!(error.starts_with(reason), "{error}");
    }
}

#[test]
fn keys_may_be_left_empty() {
    let text = "modules:\n  a:\n    prober: http\n    http:\n  b:\n    dns:\n  c:\n    http:\n      \
                headers:\n      method:\n      fail_if_body_matches_regexp:\n      tls_config:\n";
    let modules = ProbeModules::read(text).unwrap();
    assert_eq!(modules.names().count(), 3);
    for text in ["", "# nothing\n", "modules:\n"] {
        assert_eq!(
            ProbeModules::read(text).unwrap().names().count(),
            0,
            "{text:?}"
        );
    }
}
