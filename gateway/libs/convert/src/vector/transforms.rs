//! Converts Vector transforms.

use super::{VectorTopology, approximations, condition, labeled_block, remap, vrl};
use crate::{
    body::{BlockBody, block_label, list, quote},
    events::{add_filter_stages, extracted_name, label_name},
    table::{Converter, FieldMapping, elsewhere, ignored, unsupported},
    wiring::{DataConsumer, DataModel},
    yaml::{MapEntry, YamlNode},
};

const LINES: &str = "loki.process";
const SERIES: &str = "prometheus.relabel";

/// The transform types that are converted for logs.
const FOR_LINES: [&str; 6] = [
    "exclusive_route",
    "filter",
    "remap",
    "route",
    "sample",
    "throttle",
];

/// Alternatives for common transforms that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("dedupe", "deduplicate in the backend"),
    ("log_to_metric", "use `stage.metrics` in a `loki.process`"),
    ("lua", "rewrite it as `loki.process` stages"),
    ("reduce", "use `stage.multiline` in a `loki.process`"),
    (
        "tag_cardinality_limit",
        "drop labels with a `prometheus.relabel` rule",
    ),
];

const COMMON: &[FieldMapping] = &[elsewhere("type"), elsewhere("inputs")];

/// Returns a transform's consumers, or `None` if it is not converted.
pub(super) fn find_consumers(transform: &MapEntry, form: DataModel) -> Option<Vec<DataConsumer>> {
    let kind = transform.value.text_of("type");
    let key = block_label(&transform.key);
    match form.describe() {
        "logs" if kind.ends_with("route") => {
            let names = list_routes(transform).into_iter();
            let consumer = |(route, _)| {
                DataConsumer::new(
                    DataModel::Lines,
                    LINES,
                    &block_label(&format!("{}_{route}", transform.key)),
                )
            };
            Some(names.map(consumer).collect())
        }
        "logs" if FOR_LINES.contains(&kind) => {
            Some(vec![DataConsumer::new(DataModel::Lines, LINES, &key)])
        }
        "metrics" if kind == "remap" => {
            Some(vec![DataConsumer::new(DataModel::Series, SERIES, &key)])
        }
        _ => None,
    }
}

/// Calls `found` with each field that a transform reads.
pub(super) fn visit_used_fields(transform: &YamlNode, found: &mut dyn FnMut(&str)) {
    if transform.text_of("type") == "throttle" {
        super::template_fields(transform.text_of("key_field")).for_each(|path| found(&path));
    }
    let mut fields = |expression: &vrl::VrlExpr| expression.paths(&mut *found);
    for (_, statement) in vrl::parse_program(transform.text_of("source")) {
        if let vrl::VrlStatement::Set(_, value) | vrl::VrlStatement::Merge(_, value) = statement {
            fields(&value);
        }
    }
    let routes = transform
        .get("route")
        .map(YamlNode::entries)
        .unwrap_or_default();
    let routes = routes.iter().map(|entry| &entry.value);
    let listed = transform
        .get("routes")
        .map(YamlNode::elements)
        .unwrap_or_default();
    let listed = listed.iter().filter_map(|route| route.get("condition"));
    for condition in routes.chain(listed).chain(transform.get("condition")) {
        if let Some(condition) = condition::parse(text_of_condition(condition)) {
            fields(&condition);
        }
    }
}

/// Returns the source of a condition, which is a string or a map.
fn text_of_condition(condition: &YamlNode) -> &str {
    condition
        .text()
        .unwrap_or_else(|| condition.text_of("source"))
}

/// Returns a route transform's outputs with their conditions.
pub(super) fn list_routes(transform: &MapEntry) -> Vec<(&str, &YamlNode)> {
    let named = transform
        .value
        .get("route")
        .map(YamlNode::entries)
        .unwrap_or_default();
    let named = named.iter().map(|entry| (entry.key.as_str(), &entry.value));
    let listed = transform
        .value
        .get("routes")
        .map(YamlNode::elements)
        .unwrap_or_default();
    let listed = listed
        .iter()
        .filter_map(|route| Some((route.text_of("name"), route.get("condition")?)));
    named.chain(listed).collect()
}

pub(super) fn convert<'a>(
    vector: &mut VectorTopology<'a>,
    converter: &mut Converter,
    transform: &'a MapEntry,
) {
    let kind = converter.constant(&transform.value, "type");
    let form = vector.input_form(transform);
    if find_consumers(transform, form).is_none() {
        let alternative = ALTERNATIVES.iter().find(|(other, _)| *other == kind);
        let alternative = alternative
            .map_or("rewrite the transform manually", |(_, alternative)| {
                alternative
            });
        let message = format!(
            "the transform `{}` is not converted, and events pass through unchanged: {alternative}",
            transform.key
        );
        converter.report.error(transform.line, message);
        return;
    }
    let is_otlp = |kind| matches!(super::sources::data_model(kind), Some(DataModel::Signal(_)));
    if (kind == "filter" || kind.ends_with("route"))
        && vector.source_kinds(transform).into_iter().any(is_otlp)
    {
        let message = "conditions are not converted after a `fluent` or `opentelemetry` source, whose records have another layout; use an `otelcol.processor.filter`";
        converter.report.error(transform.line, message);
    }
    match (kind, form.describe()) {
        ("remap", "metrics") => convert_metric_tags(vector, converter, transform),
        ("remap", _) => convert_remap(vector, converter, transform),
        ("filter", _) => convert_filter(vector, converter, transform),
        ("sample", _) => convert_sample(vector, converter, transform),
        ("throttle", _) => convert_throttle(vector, converter, transform),
        _ => convert_route(vector, converter, transform),
    }
}

fn convert_settings(
    converter: &mut Converter,
    fields: &'static [FieldMapping],
    transform: &MapEntry,
) {
    let fields = [crate::table::also(COMMON), crate::table::also(fields)];
    converter.convert(&fields, &transform.value);
}

/// Adds a `loki.process` that forwards to the consumers of one output.
fn add_loki_process(
    vector: &mut VectorTopology<'_>,
    transform: &MapEntry,
    output: &str,
    mut stages: BlockBody,
) {
    let receivers = vector.receivers(&transform.key, output, DataModel::Lines);
    stages.set("forward_to", list(&receivers));
    let name = match output {
        "" => transform.key.clone(),
        output => format!("{}_{output}", transform.key),
    };
    vector
        .wiring
        .transforms
        .push(labeled_block(LINES, &name, stages));
}

const REMAP: &[FieldMapping] = &[
    elsewhere("source"),
    unsupported("file", "inline the program in `source` and convert again"),
    unsupported("files", "inline the programs in `source` and convert again"),
    unsupported(
        "drop_on_error",
        "stages forward the lines that they cannot parse; drop them with a `stage.drop`",
    ),
    ignored(
        "drop_on_abort",
        "stages forward the lines that they cannot parse; drop them with a `stage.drop`",
    ),
    unsupported(
        "reroute_dropped",
        "stages forward the lines that they cannot parse; drop them with a `stage.drop`",
    ),
    ignored("metric_tag_values", "labels have a single value"),
    ignored("timezone", "set `location` in a `stage.timestamp`"),
    ignored("runtime", "stages have only one runtime"),
];

fn convert_remap(vector: &mut VectorTopology<'_>, converter: &mut Converter, transform: &MapEntry) {
    convert_settings(converter, REMAP, transform);
    let mut stages = BlockBody::default();
    if let Some(program) = transform.value.get("source") {
        remap::add_stages(
            vector,
            converter,
            &block_label(&transform.key),
            program,
            &mut stages,
        );
    }
    add_loki_process(vector, transform, "", stages);
}

/// Converts assignments and deletions of metric tags to relabel rules.
fn convert_metric_tags(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    transform: &MapEntry,
) {
    convert_settings(converter, REMAP, transform);

    let tag = |expression: &vrl::VrlExpr| match expression {
        vrl::VrlExpr::Field(path) => path.strip_prefix("tags.").map(label_name),
        _ => None,
    };
    let mut relabel = BlockBody::default();
    let program = transform.value.get("source").cloned().unwrap_or_default();

    for (line, statement) in remap::parse_statements(&program) {
        let mut rule = BlockBody::default();
        match &statement {
            vrl::VrlStatement::Set(target, vrl::VrlExpr::Literal(value, _))
                if tag(target).is_some() =>
            {
                rule.set("target_label", quote(&tag(target).unwrap_or_default()));
                // In a replacement, `$` starts a capture group reference.
                let value = converter.variables.expression(value);
                rule.set("replacement", value.replace('$', "$$"));
            }
            vrl::VrlStatement::Do(vrl::VrlExpr::Call(call, tags))
                if call == "del" && tags.iter().all(|path| tag(path).is_some()) =>
            {
                let names: Vec<_> = tags.iter().filter_map(tag).collect();
                rule.set("regex", quote(&names.join("|")));
                rule.set("action", quote("labeldrop"));
            }
            _ => {
                let message = format!(
                    "this statement is not converted: rewrite it as a rule in `{SERIES}.{}`",
                    block_label(&transform.key)
                );
                converter.report.error(line, message);
                continue;
            }
        }
        relabel.block("rule", rule);
    }

    let receivers = vector.receivers(&transform.key, "", DataModel::Series);
    relabel.set("forward_to", list(&receivers));
    vector
        .wiring
        .transforms
        .push(labeled_block(SERIES, &transform.key, relabel));
}

fn convert_filter(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    transform: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[elsewhere("condition")];
    convert_settings(converter, FIELDS, transform);
    let mut stages = BlockBody::default();
    if let Some(condition) = transform.value.get("condition") {
        match template_of(converter, condition) {
            Some(test) => add_filter_stages(&test, &mut stages),
            None => report_unreadable(converter, condition, &block_label(&transform.key)),
        }
    }
    add_loki_process(vector, transform, "", stages);
}

/// Converts a condition to a template, if it is VRL and has an exact equivalent.
fn template_of(converter: &mut Converter, node: &YamlNode) -> Option<String> {
    let text = text_of_condition(node);
    if !matches!(node.text_of("type"), "" | "vrl") || converter.variables.affect(text) {
        return None;
    }
    let parsed = condition::parse(text)?;
    let template = condition::to_template(&parsed)?;
    if let Some(reason) = approximations::dialect_difference(&parsed) {
        let message = format!("this condition is not converted exactly: {reason}");
        converter.report.error(node.line, message);
    }
    Some(template)
}

fn report_unreadable(converter: &mut Converter, condition: &YamlNode, label: &str) {
    let message = format!(
        "this condition has no exact equivalent: rewrite it as a `stage.drop` or `stage.match` \
         in `{LINES}.{label}`"
    );
    converter.report.error(condition.line, message);
}

/// Adds one component per route.
fn convert_route(vector: &mut VectorTopology<'_>, converter: &mut Converter, transform: &MapEntry) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("route"),
        elsewhere("routes"),
        elsewhere("reroute_unmatched"),
    ];

    convert_settings(converter, FIELDS, transform);

    let exclusive = transform.value.text_of("type") == "exclusive_route";
    let mut before: Vec<String> = Vec::new();
    for (output, condition) in list_routes(transform) {
        let mut stages = BlockBody::default();
        match template_of(converter, condition) {
            Some(test) => {
                let others = before.iter().filter(|_| exclusive);
                let others: String = others.map(|other| format!(" (not {other})")).collect();
                if others.is_empty() {
                    add_filter_stages(&test, &mut stages)
                } else {
                    add_filter_stages(&format!("(and {test}{others})"), &mut stages)
                }
                before.push(test);
            }
            None => report_unreadable(
                converter,
                condition,
                &block_label(&format!("{}_{output}", transform.key)),
            ),
        }
        add_loki_process(vector, transform, output, stages);
    }

    let rest = vector.consumers(&transform.key, "_unmatched", DataModel::Lines);
    if !rest.is_empty() {
        let message = format!(
            "the `_unmatched` output of `{}` is not converted: add a `loki.process` that drops \
             the lines that the routes match",
            transform.key
        );
        converter.report.error(transform.line, message);
    }
}

fn convert_sample(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    transform: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("rate"),
        elsewhere("ratio"),
        unsupported("exclude", "wrap the `stage.sampling` in a `stage.match`"),
        unsupported(
            "key_field",
            "`stage.sampling` samples each line independently at random",
        ),
        unsupported(
            "group_by",
            "`stage.sampling` samples each line independently at random",
        ),
        ignored(
            "sample_rate_key",
            "the sample rate is not recorded in the lines",
        ),
    ];

    convert_settings(converter, FIELDS, transform);

    let number = |key| transform.value.text_of(key).parse::<f64>().ok();
    let rate = number("rate")
        .filter(|rate| *rate > 0.0)
        .map(|rate| 1.0 / rate);

    let mut stages = BlockBody::default();
    match number("ratio").or(rate) {
        Some(rate) => {
            let message = "lines are sampled at random, so the rate holds only on average";
            converter.report.inexact(transform.line, message);
            let mut stage = BlockBody::default();
            stage.set("rate", rate.to_string());
            stages.block("stage.sampling", stage);
        }
        None => {
            let message = "`rate` must be a number above 0";
            converter.report.error(transform.line, message);
        }
    }
    add_loki_process(vector, transform, "", stages);
}

fn convert_throttle(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    transform: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("threshold"),
        elsewhere("window_secs"),
        elsewhere("key_field"),
        unsupported("exclude", "wrap the `stage.limit` in a `stage.match`"),
        ignored("internal_metrics", "dropped lines are counted in a metric"),
    ];

    convert_settings(converter, FIELDS, transform);

    let number = |key| transform.value.text_of(key).parse::<f64>().ok();
    let window = number("window_secs").filter(|window| *window > 0.0);

    let mut stages = BlockBody::default();
    match (number("threshold"), window) {
        (Some(threshold), Some(window)) => {
            let mut stage = BlockBody::default();
            stage.set("rate", (threshold / window).to_string());
            stage.set("burst", format!("{}", threshold.round()));
            stage.set("drop", "true");

            let key = super::split_template(transform.value.text_of("key_field"));
            match key.as_slice() {
                [(true, path)] if path != "message" => {
                    let message = "`key_field` is not converted exactly: lines without the field are not limited";
                    converter.report.inexact(transform.line, message);
                    stage.set("by_label_name", quote(&extracted_name(path)))
                }
                [] | [(false, _)] => {}
                _ => {
                    let message = "`key_field` is converted only if it is a single field other than `message`; set `by_label_name` in `stage.limit`";
                    converter.report.error(transform.line, message);
                }
            }
            stages.block("stage.limit", stage);
        }
        _ => {
            let message = "`threshold` and `window_secs` must be numbers above 0";
            converter.report.error(transform.line, message);
        }
    }

    add_loki_process(vector, transform, "", stages);
}
