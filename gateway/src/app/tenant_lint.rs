//! Warns about pipelines that keep tenants apart and then send them without the tenant header.
//!
//! The check reads the source text, so it does not follow data into modules.

use std::collections::{BTreeMap, HashSet};

use syntax::{
    Diagnostic, SourceFile,
    ast::{Block, Body},
};

/// The exporters that send the tenant only if they are configured to.
const OTLP_EXPORTERS: [&str; 3] = [
    "otelcol.exporter.loadbalancing",
    "otelcol.exporter.otlp",
    "otelcol.exporter.otlphttp",
];

/// The receivers that identify tenants under a `tenancy` block and can feed an OTLP exporter.
const TENANT_RECEIVERS: &[&str] = &[
    "faro.receiver",
    "loki.source.api",
    "loki.source.awsfirehose",
    "loki.source.gcplog",
    "loki.source.heroku",
    "otelcol.receiver.datadog",
    "otelcol.receiver.influxdb",
    "otelcol.receiver.jaeger",
    "otelcol.receiver.kafka",
    "otelcol.receiver.otlp",
    "otelcol.receiver.splunkhec",
    "otelcol.receiver.zipkin",
    "prometheus.receive_http",
];

/// Returns a warning for each exporter that receives data with a tenant and does not send one.
pub(super) fn unsent_tenants(files: &[SourceFile]) -> Vec<Diagnostic> {
    let parsed: Vec<_> = files.iter().map(|file| syntax::parse(file).0).collect();
    let mut blocks = BTreeMap::new();
    for file in &parsed {
        blocks.extend(
            file.body
                .blocks()
                .map(|block| (block.id(), (&file.source, block))),
        );
    }
    let has_policy = blocks.contains_key("tenancy");
    let (mut visited, mut warnings) = (HashSet::new(), Vec::new());
    for (origin, (source, block)) in &blocks {
        if !assigns_tenants(source, block, has_policy) {
            continue;
        }
        let mut pending = referenced(block);
        while let Some(id) = pending.pop() {
            let Some((source, block)) = blocks.get(&id).filter(|_| visited.insert(id.clone()))
            else {
                continue;
            };
            let references = referenced(block);
            let handlers = references
                .iter()
                .filter(|id| id.starts_with("otelcol.auth.headers."));
            let sets_header = names_tenant_header(source, block)
                || handlers
                    .filter_map(|id| blocks.get(id))
                    .any(|(source, handler)| names_tenant_header(source, handler));
            if OTLP_EXPORTERS.contains(&block.name.dotted().as_str()) && !sets_header {
                let message = format!(
                    "{origin} keeps tenants apart, but {id} does not send the tenant to its backend"
                );
                let help = "help: set auth to an otelcol.auth.headers component with key = \
                            \"X-Scope-OrgID\" and from_context = \"X-Scope-OrgID\"";
                warnings.push(Diagnostic::warning(source, block.header(), message).with_note(help));
            }
            pending.extend(references);
        }
    }
    warnings
}

/// Whether a block sets the standard tenant header, or any header from the client's request.
fn names_tenant_header(source: &SourceFile, block: &Block) -> bool {
    let text = source.slice(block.span).to_ascii_lowercase();
    ["x-scope-orgid", "from_attribute", "from_context"]
        .iter()
        .any(|word| text.contains(word))
}

fn assigns_tenants(source: &SourceFile, block: &Block, has_policy: bool) -> bool {
    let has_block = |name: &str| block.body.blocks().any(|inner| inner.name.dotted() == name);
    block.name.dotted().ends_with(".tenant")
        || has_block("tenant")
        || includes_metadata(source, &block.body)
        || (has_policy && TENANT_RECEIVERS.contains(&block.name.dotted().as_str()))
}

fn includes_metadata(source: &SourceFile, body: &Body) -> bool {
    let is_set = body.attributes().any(|attribute| {
        attribute.name.text == "include_metadata" && source.slice(attribute.value.span()) == "true"
    });
    is_set
        || body
            .blocks()
            .any(|inner| includes_metadata(source, &inner.body))
}

/// The IDs of the components whose exports a block uses.
fn referenced(block: &Block) -> Vec<String> {
    let references = syntax::references(&block.body).into_iter();
    let ids = references.filter_map(|to| Some(to.dotted().rsplit_once('.')?.0.to_owned()));
    ids.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_only_if_a_tenant_reaches_an_exporter_that_drops_it() {
        for (policy, server, client, expected) in [
            ("", "", "", 0),
            (
                "tenancy { }",
                "",
                "auth = otelcol.auth.headers.key.handler",
                1,
            ),
            ("tenancy { }", "", "", 1),
            ("", "include_metadata = true", "", 1),
            (
                "tenancy { }",
                "",
                "auth = otelcol.auth.headers.h.handler",
                0,
            ),
            (
                "tenancy { }",
                "",
                "headers = {\"X-Scope-OrgID\" = \"all\"}",
                0,
            ),
        ] {
            let text = format!(
                "{policy}
                otelcol.receiver.otlp \"r\" {{
                    grpc {{ {server} }}
                    output {{ logs = [otelcol.processor.batch.b.input] }}
                }}
                otelcol.processor.batch \"b\" {{
                    output {{ logs = [otelcol.exporter.otlp.e.input] }}
                }}
                otelcol.exporter.otlp \"e\" {{ client {{ {client} }} }}
                otelcol.auth.headers \"h\" {{ header {{ from_context = \"X-Team\" }} }}
                otelcol.auth.headers \"key\" {{ header {{ value = \"1\" }} }}
                otelcol.exporter.otlp \"unrelated\" {{ }}"
            );
            let warnings = unsent_tenants(&[SourceFile::new("config.alloy", &*text)]);
            assert_eq!(warnings.len(), expected, "{text}");
        }
    }
}
