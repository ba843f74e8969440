//! The warning about tenants that are kept apart but never sent.

use engine::graph::{Definition, Stability};
use syntax::SourceFile;

/// Data enters one module through an export and leaves it through an argument. A second pipeline
/// passes through the same module without a tenant.
const CONFIGURATION: &str = r#"
POLICY
otelcol.receiver.otlp "in" {
	grpc { SERVER }
	output { logs = [relay.both.first] }
}
declare "relay" {
	argument "first" { }
	argument "second" { }
	export "first" { value = argument.first.value }
	export "second" { value = argument.second.value }
}
relay "both" {
	first  = backend.used.input
	second = backend.unrelated.input
}
declare "backend" {
	argument "auth" { }
	otelcol.exporter.otlp "out" {
		client {
			// A comment about X-Scope-OrgID sends nothing.
			endpoint = "127.0.0.1:1"
			auth     = argument.auth.value
			CLIENT
		}
	}
	export "input" { value = otelcol.exporter.otlp.out.input }
}
backend "used" { auth = otelcol.auth.headers.team.handler }
backend "unrelated" { auth = otelcol.auth.headers.team.handler }
otelcol.auth.headers "team" {
	header {
		key    = "X-Team"
		SOURCE = "X-Scope-OrgID"
	}
}
"#;

#[test]
fn warning_follows_evaluated_arguments_through_modules() {
    for (policy, server, client, source, expected) in [
        ("", "", "", "value", 0),
        ("tenancy { }", "", "", "value", 1),
        ("", "include_metadata = 1 < 2", "", "value", 1),
        ("tenancy { }", "", "", "from_context", 0),
        (
            "tenancy { }",
            "",
            r#"headers = {"X-Scope-OrgID" = "all"}"#,
            "value",
            0,
        ),
    ] {
        let text = CONFIGURATION
            .replace("POLICY", policy)
            .replace("SERVER", server)
            .replace("CLIENT", client)
            .replace("SOURCE", source);
        let files = [SourceFile::new("config.alloy", &*text)];
        let diagnostics = corten::app::check(Stability::Experimental, &files);
        let printed = format!("{diagnostics:?}");
        assert!(!diagnostics.has_errors(), "{printed}");
        for part in ["keeps tenants apart", "but backend.used/otelcol.exporter"] {
            assert_eq!(printed.matches(part).count(), expected, "{text}");
        }
    }
}

/// The exporters that need no setting, because they record the tenant, pass it on or have no backend.
const KEEP_THE_TENANT: [&str; 4] = ["awss3", "debug", "loki", "prometheus"];

#[test]
fn every_exporter_in_the_registry_keeps_the_tenant_or_warns() {
    for definition in corten::registry::TABLE.iter() {
        let name = definition.name;
        let Some(kind) = name.strip_prefix("otelcol.exporter.") else {
            continue;
        };

        let example = read_example(definition);
        let label = example
            .split_once(&format!("{name} \""))
            .unwrap()
            .1
            .split('"')
            .next()
            .unwrap();
        let text = format!(
            r#"{example}
            tenancy {{ }}
            otelcol.receiver.otlp "tenants" {{
                http {{ }}
                output {{ logs = [{name}.{label}.input] }}
            }}"#
        );

        let files = [SourceFile::new("config.alloy", &*text)];
        let report = corten::app::check(Stability::Experimental, &files).render();
        assert_eq!(
            report.contains("does not send the tenant"),
            !KEEP_THE_TENANT.contains(&kind),
            "{name}: {report}"
        );
    }
}

/// The sources that read local data or poll a service, and so have no clients to identify.
const WITHOUT_CLIENTS: &str = "awsecscontainermetrics cloudflare docker docker_stats file filelog \
    hostmetrics httpcheck journal journald k8s_cluster k8s_events k8sobjects kafkametrics kubeletstats \
    kubernetes kubernetes_events loki nginx podlogs postgresql profiling prometheus \
    receiver_creator redis";

#[test]
fn every_receiver_in_the_registry_declares_a_tenant_role() {
    let probe = r#"
        tenancy { allowed_tenants = ["a"] }
        otelcol.receiver.loki "probe" {
            output { logs = [otelcol.exporter.otlp.probe.input] }
        }
        otelcol.exporter.otlp "probe" {
            client { endpoint = "127.0.0.1:4317" }
        }"#;

    for definition in corten::registry::TABLE.iter() {
        let name = definition.name;
        let kind = name
            .strip_prefix("otelcol.receiver.")
            .or(name.strip_prefix("loki.source."));
        if kind.is_none_or(|kind| WITHOUT_CLIENTS.split(' ').any(|listed| listed == kind)) {
            continue;
        }

        let example = read_example(definition)
            .replace(
                "[otelcol.exporter.",
                "[otelcol.exporter.otlp.probe.input, otelcol.exporter.",
            )
            .replace(
                "[loki.write.",
                "[otelcol.receiver.loki.probe.receiver, loki.write.",
            );
        let files = [SourceFile::new("config.alloy", &*(example + probe))];
        let report = corten::app::check(Stability::Experimental, &files).render();
        assert!(
            report.contains("keeps tenants apart")
                || report.contains("cannot identify its clients"),
            "{name} must implement tenant_role: {report}"
        );
    }
}

fn read_example(definition: &Definition) -> String {
    let page = corten::reference::component(definition);
    let example = page
        .split("```")
        .nth(1)
        .unwrap()
        .trim_start_matches("alloy");

    // Examples read their secrets from variables that are not set here.
    example.replace("sys.env(", "string.to_lower(")
}
