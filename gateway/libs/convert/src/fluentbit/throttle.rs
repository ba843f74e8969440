//! Converts the `throttle` filter. Each record passes through `stage.limit` as one line of JSON.

use std::time::Duration;

use super::settings::{duration, match_condition};
use crate::{
    body::{BlockBody, list, quote},
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        loki::forward_to,
        statements::{StatementGroup, TAG},
        strings::alloy_expression,
    },
    report::DiagnosticLevel,
};

pub(super) fn convert(
    filter: &Directive,
    label: &str,
    next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    filter.ignore("print_status", "dropped records are counted in a metric");
    filter.report(
        DiagnosticLevel::Inexact,
        "`stage.limit` uses a token bucket instead of a sliding window",
    );

    let mut decoder = StatementGroup::default();
    let line = decoder.variable(&["ParseJSON(body, parse_ints=true)"]);
    decoder.set("attributes", &format!(r#"{line}["attributes"]"#));
    decoder.set("body", &format!(r#"{line}["record"]"#));
    let decoder = components.add_statements(&format!("{label}_kept"), &[decoder], next.clone());
    components.add_before(
        "otelcol.receiver.loki",
        label,
        BlockBody::default(),
        &decoder,
    );

    let mut process = forward_to(&[format!("otelcol.receiver.loki.{label}.receiver")]);
    process.block("stage.limit", build_limit(filter));
    let limiter = components.add("loki.process", label, process);
    let exporter = components.add("otelcol.exporter.loki", label, forward_to(&limiter));

    let mut encoder = StatementGroup::default();
    encoder.set(
        "body",
        r#"RubyJSON({"attributes": attributes, "record": body})"#,
    );
    encoder.set(r#"attributes["loki.format"]"#, &quote("raw"));
    let encoder = components.add_statements(&format!("{label}_encoded"), &[encoder], exporter);

    let condition = match_condition(filter).unwrap_or_else(|| format!("{TAG} != nil"));
    let mut output = BlockBody::default();
    output.set("logs", list(&encoder));
    let mut route = BlockBody::default();
    route.set("context", quote("log"));
    route.set("condition", alloy_expression(&condition));
    route.block("output", output);
    let mut routes = BlockBody::default();
    routes.block("route", route);
    components.add_before("otelcol.connector.routing", label, routes, &next)
}

/// Fluent Bit keeps `rate` records per interval, on average over `window` intervals.
fn build_limit(filter: &Directive) -> BlockBody {
    let number = |key: &str, default: f64| match filter.constant(key).map(str::parse::<f64>) {
        Some(Ok(number)) if number > 1.0 && number.is_finite() => number,
        None | Some(Ok(_)) => default,
        Some(Err(_)) => {
            filter.reject(key, "expected a number");
            default
        }
    };
    let rate = number("rate", 1.0);
    let interval = duration(filter, "interval").unwrap_or(Duration::from_secs(1));

    let mut stage = BlockBody::default();
    stage.set("rate", (rate / interval.as_secs_f64()).to_string());
    stage.set("burst", (rate * number("window", 5.0)).ceil().to_string());
    stage.set("drop", "true");
    stage
}
