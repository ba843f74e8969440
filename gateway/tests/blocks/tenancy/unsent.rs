//! The warning about tenants that are kept apart but never sent.

use engine::graph::Stability;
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

/// The exporters that need no setting, because they pass the tenant on or have no backend.
const KEEP_THE_TENANT: [&str; 3] = ["debug", "loki", "prometheus"];

#[test]
fn every_exporter_in_the_registry_keeps_the_tenant_or_warns() {
    for definition in corten::registry::TABLE.iter() {
        let name = definition.name;
        let Some(kind) = name.strip_prefix("otelcol.exporter.") else {
            continue;
        };

        let page = corten::reference::component(definition);
        let example = page
            .split("```")
            .nth(1)
            .unwrap()
            .trim_start_matches("alloy");
        let label = example
            .split_once(&format!("{name} \""))
            .unwrap()
            .1
            .split('"')
            .next()
            .unwrap();
        // Examples read their secrets from variables that are not set here.
        let example = example.replace("sys.env(", "string.to_lower(");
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
