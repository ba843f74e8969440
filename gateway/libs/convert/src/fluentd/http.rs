//! Converts the `http` input.

use super::{
    directive::Directive,
    inputs::{listen_address, server_tls},
    parse_call::{IS_PARSED, PARSED},
    parsers::ParserSettings,
    statements::StatementGroup,
};
use crate::{
    body::{BlockBody, list, quote},
    report::DiagnosticLevel,
};

pub(super) fn convert(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    source.ignore(
        "keepalive_timeout backlog blocking_timeout dump_error_log",
        "it only tunes Fluentd's server",
    );
    source.report(DiagnosticLevel::Warning, "multipart requests are refused");
    group.refuses_unparsed = true;

    let mut body = BlockBody::default();
    body.set("endpoint", listen_address(source, "9880"));
    body.set("max_request_body_size", quote(&size_limit(source)));

    // The parameter `time` takes precedence over the record.
    let requested = group.variable(&["time_unix_nano"]);
    let parser = ParserSettings::from_plugin(source, "in_http");
    let decoded = ParserSettings {
        kind: "in_http",
        section: parser.section,
    };
    match parser.kind {
        "in_http" | "default" => {
            group.condition = Some("time_unix_nano == 0".to_owned());
            if source.section("parse").is_none() && source.text("time_format").is_none() {
                body.set("refuse_string_time", "true");
            }
            decoded.convert("body", true, group);
        }
        "json" => {
            body.set("format", quote("json"));
            decoded.convert("body", true, group);
        }
        _ => {
            body.set("format", quote("text"));
            parser.convert(r#"body["message"]"#, true, group);
            group.fail_if(&format!("not {IS_PARSED}"));
        }
    }

    group.set("body", PARSED);
    group.set_if("time_unix_nano", &requested, &format!("{requested} != 0"));

    let origins = source.array("cors_allow_origins");
    if !origins.is_empty() {
        if !origins.iter().any(|it| it == "*") {
            source.report(DiagnosticLevel::Error, "`cors_allow_origins` only sets the CORS headers, whereas Fluentd also refuses other origins; allow `*`, and restrict clients with `auth` or a proxy");
        }
        let mut cors = BlockBody::default();
        cors.set(
            "allowed_origins",
            list(&origins.iter().map(|it| quote(it)).collect::<Vec<_>>()),
        );
        cors.set("allowed_headers", r#"["*"]"#);
        body.block("cors", cors);
    }

    server_tls(source, &mut body);
    body
}

fn size_limit(source: &Directive) -> String {
    let text = source
        .constant("body_size_limit")
        .unwrap_or("32m")
        .to_uppercase();
    let text = text.trim_end_matches(['B', 'I']);
    match text.trim_end_matches(['K', 'M', 'G']) {
        number if number.parse::<u64>().is_err() => {
            source.reject("body_size_limit", "expected a size such as `32m`");
            "32MiB".to_owned()
        }
        number if number == text => format!("{text}B"),
        _ => format!("{text}iB"),
    }
}
