//! Converts Fluent Bit filters to stages.

use std::collections::BTreeSet;

use super::{FluentBitPipeline, accessor_to_path, convert_settings, is_line, is_on, records};
use crate::{
    body::{BlockBody, quote},
    events::{self, add_labels_stage, extracted_name},
    report::DiagnosticLevel,
    table::{Converter, FieldMapping, elsewhere, ignored, sorted_object, unsupported},
    timestamp,
    yaml::YamlNode,
};

/// Alternatives for common filters that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("log_to_metrics", "use `stage.metrics`"),
    ("lua", "rewrite it as `loki.process` stages"),
    (
        "multiline",
        "use `stage.multiline` with a `firstline` pattern",
    ),
    (
        "nest",
        "log lines have no nested fields; rewrite the line with `stage.template` if needed",
    ),
    (
        "rewrite_tag",
        "use `stage.match`, or one `loki.process` per route",
    ),
];

/// Whether a filter with this plugin name matches a tag.
pub(super) fn has_matching_filter(
    pipeline: &FluentBitPipeline<'_>,
    plugin: &str,
    tag: &str,
) -> bool {
    let filters = &mut pipeline.filters.iter();
    filters.any(|filter| filter.plugin == plugin && filter.matches(tag))
}

const COPIES: [&str; 4] = ["rename", "hard_rename", "copy", "hard_copy"];

/// Collects the fields that a filter uses.
pub(super) fn collect_used_fields(settings: &YamlNode, read: &mut BTreeSet<String>) {
    let keys = ["regex", "exclude"].into_iter().chain(COPIES);
    let rules = keys.flat_map(|key| setting_values(settings, key));
    read.extend(
        rules
            .map(|rule| accessor_to_path(split_key_and_value(rule).0))
            .filter(|path| !is_line(path)),
    );
}

/// Warns about filters that match no input.
pub(super) fn warn_about_unused(pipeline: &FluentBitPipeline<'_>, converter: &mut Converter) {
    for filter in &pipeline.filters {
        let inputs = &mut pipeline.inputs.iter();
        if !inputs.any(|input| filter.matches(&input.tag())) {
            let message = format!(
                "the `{}` filter is ignored: it matches no input's tag",
                filter.plugin
            );
            converter.report.warn(filter.settings.line, message);
        }
    }
}

/// Adds the stages of all filters that match an input.
pub(super) fn add_stages(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    input: &YamlNode,
    tag: &str,
    stages: &mut BlockBody,
) {
    check_key_reuse(pipeline, converter, input, tag);

    let is_parsed = records::keys_after_filters(pipeline, input, tag).is_none();
    // The key that holds the unmodified line, if there is one.
    let line_key = match input.text_of("name").to_lowercase().as_str() {
        "tail" if !is_parsed => Some("log"),
        "systemd" if !has_matching_filter(pipeline, "parser", tag) => Some("MESSAGE"),
        "syslog" if !has_matching_filter(pipeline, "parser", tag) => Some("message"),
        _ => None,
    };

    for filter in pipeline.filters.iter().filter(|filter| filter.matches(tag)) {
        let settings = filter.settings;
        match filter.plugin.as_str() {
            "grep" => convert_grep(pipeline, converter, settings, line_key, stages),
            "kubernetes" => convert_kubernetes(pipeline, converter, settings, stages),
            "modify" | "record_modifier" => {
                let is_event = input
                    .text_of("name")
                    .eq_ignore_ascii_case("kubernetes_events")
                    && !has_matching_filter(pipeline, "parser", tag);
                convert_modify(pipeline, converter, settings, is_parsed, is_event, stages)
            }
            "parser" => convert_parser(pipeline, converter, settings, stages),
            "throttle" => convert_throttle(converter, settings, stages),
            "stdout" => {
                let message = "the `stdout` filter is ignored: use live debugging or `corten tap`";
                converter
                    .report
                    .add(DiagnosticLevel::Info, settings.line, message);
            }
            plugin => {
                let alternative = ALTERNATIVES.iter().find(|(other, _)| *other == plugin);
                let alternative = alternative
                    .map_or("rewrite it as `loki.process` stages", |(_, alternative)| {
                        alternative
                    });
                let message = format!(
                    "the `{plugin}` filter is not converted, and records pass through \
                     unchanged: {alternative}"
                );
                converter.report.error(settings.line, message);
            }
        }
    }
}

/// Reports rules that depend on whether an earlier filter set or removed their key. Stages always
/// overwrite a value, and keep it after its label is dropped.
fn check_key_reuse(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    input: &YamlNode,
    tag: &str,
) {
    let mut present = BTreeSet::from([accessor_to_path(input.text_of("path_key"))]);
    let mut removed = BTreeSet::new();

    for filter in pipeline.filters.iter().filter(|filter| filter.matches(tag)) {
        for entry in filter.settings.entries() {
            let operation = entry.key.as_str();
            for rule in entry.value.elements() {
                let key = accessor_to_path(split_key_and_value(rule).0);
                let value = accessor_to_path(split_key_and_value(rule).1);
                let (read, written) = match operation {
                    "regex" | "exclude" => (Some(&key), None),
                    "add" | "record" | "set" => (None, Some(&key)),
                    _ if COPIES.contains(&operation) => (Some(&key), Some(&value)),
                    _ => (None, None),
                };

                let keeps_existing = matches!(operation, "add" | "record" | "copy" | "rename");
                if read.is_some_and(|key| removed.contains(key))
                    || written.is_some_and(|key| keeps_existing && present.contains(key))
                {
                    let message = format!(
                        "`{operation}` is not converted exactly: an earlier rule sets or removes its key"
                    );
                    converter.report.inexact(rule.line, message);
                }

                if let Some(key) = written {
                    removed.remove(key);
                    present.insert(key.clone());
                }
                if matches!(
                    operation,
                    "remove" | "remove_key" | "rename" | "hard_rename"
                ) {
                    present.remove(&key);
                    removed.insert(key);
                }
            }
        }
    }
}

/// Splits a setting such as `log ^$` into its key and value.
pub(super) fn split_key_and_value(node: &YamlNode) -> (&str, &str) {
    let text = node.text().unwrap_or_default().trim();
    let (key, value) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (key, value.trim())
}

pub(super) fn setting_values<'a>(settings: &'a YamlNode, key: &str) -> &'a [YamlNode] {
    settings
        .get(key)
        .map(YamlNode::elements)
        .unwrap_or_default()
}

/// Returns a template expression for a field's string value.
fn format_operand(path: &str) -> String {
    if is_line(path) {
        ".Entry".to_owned()
    } else {
        format!("(toString .{})", extracted_name(path))
    }
}

fn convert_grep(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    settings: &YamlNode,
    line_key: Option<&str>,
    stages: &mut BlockBody,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("regex"),
        elsewhere("exclude"),
        elsewhere("logical_op"),
    ];
    convert_settings(converter, FIELDS, settings);

    let keeps = setting_values(settings, "regex");
    let drops = setting_values(settings, "exclude");
    let is_legacy =
        !["and", "or"].contains(&settings.text_of("logical_op").to_lowercase().as_str());
    if is_legacy && !keeps.is_empty() && keeps.len() + drops.len() > 1 {
        let message = "this filter is not converted exactly: without `logical_op`, the outcome depends on the order of its rules; use one `grep` filter per rule";
        converter.report.inexact(settings.line, message);
    }

    for rule in keeps.iter().chain(drops) {
        let (field, pattern) = split_key_and_value(rule);
        let field = accessor_to_path(field);

        let without_flags = pattern.trim_end_matches(['i', 'm', 'x']);
        if without_flags != pattern
            && without_flags
                .strip_prefix('/')
                .is_some_and(|it| it.ends_with('/'))
        {
            let message =
                "flags after a pattern are not converted; write `(?i)text` instead of `/text/i`";
            converter.report.inexact(rule.line, message);
        }

        let problem = if syntax::pattern::translate(pattern).is_err()
            || converter.variables.are_in(pattern)
        {
            "its pattern is not a constant RE2 regular expression"
        } else if is_line(&field) && line_key != Some(field.as_str())
            || records::is_unavailable(pipeline, &field)
        {
            "its key is not available in the generated configuration"
        } else {
            continue;
        };
        let message =
            format!("this rule is not converted: {problem}; rewrite it as a `stage.drop`");
        converter.report.error(rule.line, message);
    }

    let tests = |key| {
        let tests = setting_values(settings, key)
            .iter()
            .map(split_key_and_value);
        tests
            .map(|(field, pattern)| {
                let field = accessor_to_path(field);
                let between_slashes = pattern
                    .strip_prefix('/')
                    .and_then(|it| it.strip_suffix('/'));
                let test = format!(
                    "(regexMatch {} {})",
                    quote(between_slashes.unwrap_or(pattern)),
                    format_operand(&field)
                );
                // A missing key matches nothing.
                if is_line(&field) {
                    test
                } else {
                    format!("(and .{} {test})", extracted_name(&field))
                }
            })
            .collect::<Vec<_>>()
    };

    let matches_any = settings.text_of("logical_op").eq_ignore_ascii_case("or");
    let join_tests = |tests: Vec<String>, operator: &str| match tests.as_slice() {
        [one] => one.clone(),
        several => format!("({operator} {})", several.join(" ")),
    };
    let required = tests("regex");
    let dropped = tests("exclude");

    if !required.is_empty() {
        events::add_filter_stages(
            &join_tests(required, if matches_any { "or" } else { "and" }),
            stages,
        );
    }
    if !dropped.is_empty() {
        let matches_all = settings.text_of("logical_op").eq_ignore_ascii_case("and");
        let test = join_tests(dropped, if matches_all { "and" } else { "or" });
        events::add_filter_stages(&format!("(not {test})"), stages);
    }
}

/// Converts `merge_log`. Pod discovery is handled by the input.
fn convert_kubernetes(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    settings: &YamlNode,
    stages: &mut BlockBody,
) {
    let checked_keys = [
        "merge_log",
        "merge_parser",
        "k8s-logging.exclude",
        "k8s-logging.parser",
    ];
    for entry in settings
        .entries()
        .iter()
        .filter(|entry| checked_keys.contains(&entry.key.as_str()))
    {
        if (is_on(settings, &entry.key) && entry.key != "merge_log") || entry.key == "merge_parser"
        {
            let message = format!(
                "`{}` is not converted: per-pod annotations and merge parsers are not supported",
                entry.key
            );
            converter.report.error(entry.line, message);
        }
    }

    for key in ["labels", "annotations"] {
        let prefix = format!("kubernetes.{key}.");
        let is_used = pipeline.read.iter().any(|path| path.starts_with(&prefix));
        if is_used && settings.get(key).is_some() && !is_on(settings, key) {
            let message =
                format!("`{key}` is off, but the generated configuration uses the pod's {key}");
            converter.report.inexact(settings.line, message);
        }
    }

    if is_on(settings, "merge_log") {
        add_json_stage(pipeline, stages);
    }
}

/// Adds a stage that extracts the used fields from a JSON line.
fn add_json_stage(pipeline: &FluentBitPipeline<'_>, stages: &mut BlockBody) {
    let of_line = |path: &&String| {
        !path.starts_with("kubernetes.") && !matches!(path.as_str(), "stream" | "hostname")
    };
    let paths: Vec<_> = pipeline.read.iter().filter(of_line).collect();
    if paths.is_empty() {
        return;
    }
    let found = paths
        .iter()
        .map(|path| (extracted_name(path), quote(&events::json_path(path))));
    let mut stage = BlockBody::default();
    stage.set("expressions", sorted_object(found.collect()));
    stages.block("stage.json", stage);
    let names: Vec<_> = paths.iter().map(|path| extracted_name(path)).collect();
    add_labels_stage(&names, stages);
}

fn convert_modify(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    settings: &YamlNode,
    is_parsed: bool,
    is_event: bool,
    stages: &mut BlockBody,
) {
    const EVENT_KEYS: &str = "action count involvedObject metadata reason reportingComponent reportingInstance source type";
    const FIELDS: &[FieldMapping] = &[
        elsewhere("record"),
        elsewhere("add"),
        elsewhere("set"),
        elsewhere("rename"),
        elsewhere("hard_rename"),
        elsewhere("copy"),
        elsewhere("hard_copy"),
        unsupported("condition", "wrap the stages in a `stage.match`"),
        unsupported("uuid_key", "generated UUIDs are not supported"),
        elsewhere("remove"),
        elsewhere("remove_key"),
        unsupported("remove_wildcard", IN_LINE),
        unsupported("remove_regex", IN_LINE),
        unsupported("allowlist_key", IN_LINE),
        unsupported("whitelist_key", IN_LINE),
        ignored("move_to_start", "key order does not affect the result"),
        ignored("move_to_end", "key order does not affect the result"),
    ];
    const IN_LINE: &str = "the line keeps all its fields; remove them with `stage.replace`";

    convert_settings(converter, FIELDS, settings);

    let operations = ["record", "add", "set", "remove", "remove_key"];
    let mut touched = BTreeSet::new();

    for operation in operations.into_iter().chain(COPIES) {
        for rule in setting_values(settings, operation) {
            let (key, value) = split_key_and_value(rule);
            if key.starts_with('"') || value.starts_with('"') {
                let message =
                    format!("`{operation}` is not converted exactly: its quotes are kept");
                converter.report.inexact(rule.line, message);
            }

            let field = accessor_to_path(key);
            let is_copy = COPIES.contains(&operation);
            let target = if is_copy {
                accessor_to_path(value)
            } else {
                field.clone()
            };
            let is_used = pipeline.read.contains(&target);

            let mut problem = (is_parsed || !is_used).then_some(
                "the generated configuration sends the line as it was read, without this change",
            );
            if is_line(&field) || is_line(&target) {
                problem = Some("it changes the key that holds the log line");
            } else if is_copy {
                let template = quote(&events::template_if_present(
                    &extracted_name(&field),
                    &format_operand(&field),
                ));
                events::add_field_stages(&extracted_name(&target), template, is_used, stages);
                if operation.ends_with("rename") {
                    events::drop_labels(&[extracted_name(&field)], stages);
                }
            } else if operation.starts_with("remove") {
                if is_used {
                    events::drop_labels(&[extracted_name(&field)], stages);
                }
                if is_parsed {
                    events::add_redaction_stage(&field, stages);
                } else {
                    problem = None;
                }
            } else {
                let text = converter.variables.expression(value);
                events::add_field_stages(&extracted_name(&field), text, is_used, stages);
            }

            // Only a rule that removes or overwrites data of the line can hide a secret.
            let is_in_line = |key: &str| {
                is_line(key)
                    || is_parsed && (!is_event || EVENT_KEYS.split(' ').any(|it| it == key))
            };
            let may_redact =
                !matches!(operation, "add" | "copy" | "record" | "rename") && is_in_line(&target);

            let fields = BTreeSet::from([field, target]);
            if !touched.is_disjoint(&fields) {
                problem = Some(
                    "another rule of this filter uses the same key, and their order is not preserved",
                );
            }
            touched.extend(fields);

            if let Some(problem) = problem {
                let message = format!("`{operation}` is not converted exactly: {problem}");
                if may_redact {
                    converter.report.error(rule.line, message);
                } else {
                    converter.report.inexact(rule.line, message);
                }
            }
        }
    }
}

fn convert_parser(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    settings: &YamlNode,
    stages: &mut BlockBody,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("key_name"),
        elsewhere("parser"),
        ignored("preserve_key", "the line is not modified"),
        ignored("reserve_data", "the line is not modified"),
        ignored("unescape_key", "the line is not modified"),
    ];
    convert_settings(converter, FIELDS, settings);

    let key = accessor_to_path(settings.text_of("key_name"));
    if !is_line(&key) {
        let message = format!(
            "parsing a field other than the line is not converted: add a stage with `source = \
             \"{}\"`",
            extracted_name(&key)
        );
        converter.report.error(settings.line, message);
        return;
    }

    for name in setting_values(settings, "parser")
        .iter()
        .filter_map(YamlNode::text)
    {
        add_parser_stages(pipeline, converter, settings.line, name, stages);
    }
}

pub(super) fn unknown_parser(converter: &mut Converter, line: usize) {
    let message = "the parser is not defined in this file, and `Parsers_File` is not followed; inline \
         its `[PARSER]` section and convert again";
    converter.report.error(line, message);
}

/// Looks up a parser that is defined in the file.
fn find_parser<'a>(pipeline: &FluentBitPipeline<'a>, name: &str) -> Option<&'a YamlNode> {
    let mut parsers = pipeline.parsers.iter();
    parsers.find(|parser| parser.text_of("name").eq_ignore_ascii_case(name))
}

/// Returns a parser's regular expression with Go's syntax for named groups.
pub(super) fn parser_regex(pipeline: &FluentBitPipeline<'_>, name: &str) -> Option<String> {
    go_regex(find_parser(pipeline, name)?)
}

fn go_regex(parser: &YamlNode) -> Option<String> {
    let regex = parser.get("regex")?.text()?;
    let regex = regex.trim_matches('/');
    let named = regex.replace("(?<", "(?P<");
    // Restore lookbehind assertions.
    Some(named.replace("(?P<=", "(?<=").replace("(?P<!", "(?<!"))
}

/// Adds the stages of a parser.
pub(super) fn add_parser_stages(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    line: usize,
    name: &str,
    stages: &mut BlockBody,
) {
    let own = find_parser(pipeline, name);
    let stock = super::stock_parsers::definition(name, line).filter(|_| own.is_none());
    if stock.is_some() {
        let message = "the parser is not defined in this file, so the definition that ships with \
             Fluent Bit applies; inline its `[PARSER]` section if you have changed it";
        converter.report.inexact(line, message);
    }
    let definition = own.or(stock.as_ref());
    let format = definition
        .map_or(name, |parser| parser.text_of("format"))
        .to_lowercase();

    match format.as_str() {
        "cri" => stages.block("stage.cri", BlockBody::default()),
        "docker" => stages.block("stage.docker", BlockBody::default()),
        "json" => add_json_stage(pipeline, stages),
        "logfmt" => {
            let paths = pipeline.read.iter().map(|path| {
                (
                    events::extracted_name(path),
                    quote(&events::display_path(path)),
                )
            });
            let paths: Vec<_> = paths.collect();
            if !paths.is_empty() {
                let names: Vec<_> = paths.iter().map(|(name, _)| name.clone()).collect();
                let mut stage = BlockBody::default();
                stage.set("mapping", sorted_object(paths));
                stages.block("stage.logfmt", stage);
                add_labels_stage(&names, stages);
            }
        }
        "regex" => match definition.and_then(go_regex) {
            Some(pattern) => {
                let mut stage = BlockBody::default();
                stage.set("expression", quote(&pattern));
                stages.block("stage.regex", stage);
                let read = pipeline
                    .read
                    .iter()
                    .map(|path| events::extracted_name(path));
                let names: Vec<_> = read
                    .filter(|name| pattern.contains(&format!("(?P<{name}>")))
                    .collect();
                add_labels_stage(&names, stages);
            }
            None => unknown_parser(converter, line),
        },
        // The syslog source detects the format itself.
        format if format.starts_with("syslog") => {}
        _ => unknown_parser(converter, line),
    }

    if let Some(parser) = definition {
        add_timestamp_stages(converter, parser, &format, stages);
    }
}

/// Adds the stages that set the timestamp from a parsed field.
fn add_timestamp_stages(
    converter: &mut Converter,
    parser: &YamlNode,
    form: &str,
    stages: &mut BlockBody,
) {
    let Some(format) = parser.entry("time_format") else {
        return;
    };

    let key = match parser.text_of("time_key") {
        "" => "time",
        key => key,
    };
    let source = events::extracted_name(key);

    let mut stage = BlockBody::default();
    let mut extraction = BlockBody::default();
    let is_read = parser.get("time_offset").is_none()
        && timestamp::add_stage(&source, format.value.text().unwrap_or_default(), &mut stage);
    if !is_read {
        let message = "`time_format` is not converted, so lines keep the time at which they were read; \
             add a `stage.timestamp`";
        return converter.report.inexact(format.line, message);
    }

    let path = sorted_object(vec![(source, quote(key))]);
    match form {
        "json" => {
            extraction.set("expressions", path);
            stages.block("stage.json", extraction);
        }
        "logfmt" => {
            extraction.set("mapping", path);
            stages.block("stage.logfmt", extraction);
        }
        // A regular expression has already extracted all its groups.
        "regex" => {}
        // The container runtime stages set the timestamp themselves.
        _ => return,
    }

    stages.append(stage);
}

fn convert_throttle(converter: &mut Converter, settings: &YamlNode, stages: &mut BlockBody) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("rate"),
        elsewhere("interval"),
        ignored("window", "set `burst` of `stage.limit`"),
        ignored("print_status", "dropped lines are counted in a metric"),
    ];
    convert_settings(converter, FIELDS, settings);

    let interval = match settings.text_of("interval") {
        "" => Some(1.0),
        text => crate::scalar::normalize_duration(text)
            .and_then(|text| syntax::parse_duration(&text).ok())
            .map(|time| time.as_secs_f64()),
    };

    match (settings.text_of("rate").parse::<f64>(), interval) {
        (Ok(rate), Some(interval)) if interval > 0.0 => {
            let mut stage = BlockBody::default();
            stage.set("rate", format!("{}", (rate / interval * 1e6).round() / 1e6));
            stage.set("burst", format!("{}", rate.ceil()));
            stage.set("drop", "true");
            stages.block("stage.limit", stage);
            let message = "`throttle` is not converted exactly: `stage.limit` uses a token bucket rather than a sliding window; check its `rate` and `burst`";
            converter.report.inexact(settings.line, message);
        }
        _ => {
            let message = "`rate` must be a number and `interval` a duration";
            converter.report.error(settings.line, message);
        }
    }
}
