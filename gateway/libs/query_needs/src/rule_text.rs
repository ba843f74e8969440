//! Writes rules in the configuration language.

use std::collections::BTreeMap;

use aggregate::Aggregation;
use syntax::pattern;

use crate::QueryConflict;

/// Quotes a string in a way that is valid in the configuration language, PromQL and OTTL.
pub fn string_literal(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// A comment line for each reason among the warnings, with one of its queries.
pub fn format_warnings(warnings: &[QueryConflict<'_>]) -> String {
    let mut by_reason = BTreeMap::<&str, Vec<&str>>::new();
    for QueryConflict { query, reason, .. } in warnings {
        by_reason.entry(reason).or_default().push(&query.origin);
    }
    let lines = by_reason.into_iter().map(|(reason, origins)| {
        let others = match origins.len() - 1 {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        format!("// Warning: {}{others}: the query {reason}.\n", origins[0])
    });
    lines.collect()
}

/// A `write_relabel_config` block that drops these metrics. Each has a line with its series.
pub fn format_drop_rule(metrics: &[(String, usize)]) -> String {
    let items = metrics
        .iter()
        .map(|(name, _)| string_literal(&pattern::quote(name)) + ",");
    let items = Vec::from_iter(items);
    let width = items.iter().map(|item| item.chars().count()).max();
    let width = width.unwrap_or_default();
    let lines = (items.iter().zip(metrics))
        .map(|(item, (_, series))| format!("\t\t{item:width$} // {series}\n"));
    format!(
        "write_relabel_config {{\n\taction        = \"drop\"\n\tsource_labels = [\"__name__\"]\n\t\
         regex         = string.join([\n{}\t], \"|\")\n}}",
        String::from_iter(lines)
    )
}

/// A `rule` block of `prometheus.aggregate` that removes `labels` from the metrics with these
/// `names`. Without `tenants`, it applies to all.
pub fn format_aggregation_rule(
    names: &[String],
    aggregation: Aggregation,
    labels: &[String],
    tenants: &[String],
) -> String {
    let selector = match names {
        [name] => format!("{{__name__={}}}", string_literal(name)),
        _ => {
            let first = &names[0];
            let ends = (0..=first.len()).rev().filter_map(|end| first.get(..end));
            let mut stems = ends.filter(|stem| names.iter().all(|name| name.starts_with(stem)));
            let stem = stems.next().unwrap_or_default();
            let suffixes = names.iter().map(|name| pattern::quote(&name[stem.len()..]));
            let suffixes = Vec::from_iter(suffixes.filter(|suffix| !suffix.is_empty()));
            let optional = if suffixes.len() < names.len() {
                "?"
            } else {
                ""
            };
            let pattern = format!("{}({}){optional}", pattern::quote(stem), suffixes.join("|"));
            format!("{{__name__=~{}}}", string_literal(&pattern))
        }
    };
    let list = |values: &[String]| {
        let values = Vec::from_iter(values.iter().map(|value| string_literal(value)));
        format!("[{}]", values.join(", "))
    };
    let metric_type = match aggregation {
        Aggregation::Counter => "counter",
        Aggregation::Histogram => "histogram",
        _ => "gauge",
    };

    let mut arguments = vec![
        ("match", format!("`{}`", selector.replace('`', "\\x60"))),
        ("type", string_literal(metric_type)),
    ];
    if aggregation.function_name() != "sum" {
        arguments.push(("function", string_literal(aggregation.function_name())));
    }
    arguments.push(("without", list(labels)));
    if !tenants.is_empty() {
        arguments.push(("tenants", list(tenants)));
    }

    let width = arguments.iter().map(|(name, _)| name.len()).max();
    let width = width.unwrap_or_default();
    let lines = (arguments.iter()).map(|(name, value)| format!("\t{name:width$} = {value}\n"));
    format!("rule {{\n{}}}", String::from_iter(lines))
}
