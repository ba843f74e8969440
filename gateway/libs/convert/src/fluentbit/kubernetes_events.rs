//! Converts the `kubernetes_events` input, whose records have the layout of the API's `Event`.

use crate::{
    body::{BlockBody, list, quote},
    fluentd::{
        directive::Directive,
        statements::{StatementGroup, member_path},
        strings::alloy_expression,
    },
    report::DiagnosticLevel,
};

/// The paths in the record, and the keys in the JSON line of `loki.source.kubernetes_events`.
const FIELDS: [(&str, &str); 14] = [
    ("metadata.resourceVersion", "eventRV"),
    ("involvedObject.kind", "kind"),
    ("involvedObject.name", "name"),
    ("involvedObject.apiVersion", "objectAPIversion"),
    ("involvedObject.resourceVersion", "objectRV"),
    ("reason", "reason"),
    ("message", "msg"),
    ("source.component", "sourcecomponent"),
    ("source.host", "sourcehost"),
    ("count", "count"),
    ("type", "type"),
    ("action", "action"),
    ("reportingComponent", "reportingcontroller"),
    ("reportingInstance", "reportinginstance"),
];

pub(super) fn convert(input: &Directive, group: &mut StatementGroup) -> BlockBody {
    input.ignore(
        "kube_url kube_ca_* kube_token_* tls.*",
        "Corten watches its own cluster with its service account",
    );
    input.ignore(
        "kube_request_limit kube_retention_time kube_watch_timeout interval_*",
        "Corten watches events instead of polling for them",
    );
    input.report(
        DiagnosticLevel::Inexact,
        "records lack the event's timestamps and UIDs, and `metadata` has only `resourceVersion`",
    );

    let line = group.variable(&["ParseJSON(body, parse_ints=true)"]);
    group.set(
        "body",
        r#"{"metadata": {}, "involvedObject": {}, "source": {}}"#,
    );
    for (path, key) in FIELDS {
        let field = path
            .split('.')
            .fold("body".to_owned(), |parent, name| member_path(&parent, name));
        group.set(&field, &member_path(&line, key));
    }
    group.set(
        r#"body["involvedObject"]["namespace"]"#,
        r#"attributes["namespace"]"#,
    );

    let mut body = BlockBody::default();
    if let Some(namespace) = input.text("kube_namespace").filter(|it| !it.is_empty()) {
        body.set("namespaces", list(&[alloy_expression(namespace)]));
    }
    body.set("log_format", quote("json"));
    body
}
