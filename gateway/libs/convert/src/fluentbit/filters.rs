//! Converts Fluent Bit filters to stages.

use super::{Pipeline, is_line, is_on, known, path};
use crate::{
    body::{Body, quote},
    events::{self, labels, name},
    report::Level,
    table::{Converter, Field, elsewhere, ignored, refused, sorted_object},
    times,
    yaml::Node,
};

/// Alternatives for common filters that have no equivalent.
const INSTEAD: &[(&str, &str)] = &[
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
pub(super) fn has(pipeline: &Pipeline<'_>, plugin: &str, tag: &str) -> bool {
    let filters = &mut pipeline.filters.iter();
    filters.any(|filter| filter.plugin == plugin && filter.takes(tag))
}

/// Warns about filters that match no input.
pub(super) fn unused(pipeline: &Pipeline<'_>, converter: &mut Converter) {
    for filter in &pipeline.filters {
        let inputs = &mut pipeline.inputs.iter();
        if !inputs.any(|input| filter.takes(&input.tag())) {
            let message = format!(
                "the `{}` filter is ignored: it matches no input's tag",
                filter.plugin
            );
            converter.report.warn(filter.settings.line, message);
        }
    }
}

/// Adds the stages of all filters that match an input.
pub(super) fn stages(
    pipeline: &Pipeline<'_>,
    converter: &mut Converter,
    tag: &str,
    stages: &mut Body,
) {
    for filter in pipeline.filters.iter().filter(|filter| filter.takes(tag)) {
        let settings = filter.settings;
        match filter.plugin.as_str() {
            "grep" => grep(converter, settings, stages),
            "kubernetes" => kubernetes(pipeline, converter, settings, stages),
            "modify" | "record_modifier" => modify(pipeline, converter, settings, stages),
            "parser" => parser(pipeline, converter, settings, stages),
            "throttle" => throttle(converter, settings, stages),
            "stdout" => {
                let message = "the `stdout` filter is ignored: use live debugging or `corten tap`";
                converter.report.add(Level::Info, settings.line, message);
            }
            plugin => {
                let instead = INSTEAD.iter().find(|(other, _)| *other == plugin);
                let instead = instead
                    .map_or("rewrite it as `loki.process` stages", |(_, instead)| {
                        instead
                    });
                let message = format!(
                    "the `{plugin}` filter is not converted, and records pass through \
                     unchanged: {instead}"
                );
                converter.report.error(settings.line, message);
            }
        }
    }
}

/// Splits a setting such as `log ^$` into its key and value.
fn pair(node: &Node) -> (&str, &str) {
    let text = node.text().unwrap_or_default().trim();
    let (key, value) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (key, value.trim())
}

fn elements<'a>(settings: &'a Node, key: &str) -> &'a [Node] {
    settings.get(key).map(Node::elements).unwrap_or_default()
}

/// Returns a template expression for a field's string value.
fn operand(path: &str) -> String {
    match is_line(path) {
        true => ".Entry".to_owned(),
        false => format!("(toString .{})", name(path)),
    }
}

fn grep(converter: &mut Converter, settings: &Node, stages: &mut Body) {
    const FIELDS: &[Field] = &[
        elsewhere("regex"),
        elsewhere("exclude"),
        elsewhere("logical_op"),
    ];
    known(converter, FIELDS, settings);
    let tests = |key| {
        let tests = elements(settings, key).iter().map(pair);
        tests
            .map(|(field, pattern)| {
                format!("(regexMatch {} {})", quote(pattern), operand(&path(field)))
            })
            .collect::<Vec<_>>()
    };
    let any = settings.text_of("logical_op").eq_ignore_ascii_case("or");
    let all = |tests: Vec<String>, together: &str| match tests.as_slice() {
        [one] => one.clone(),
        several => format!("({together} {})", several.join(" ")),
    };
    let (kept, dropped) = (tests("regex"), tests("exclude"));
    if !kept.is_empty() {
        events::keep(&all(kept, if any { "or" } else { "and" }), stages);
    }
    if !dropped.is_empty() {
        let both = settings.text_of("logical_op").eq_ignore_ascii_case("and");
        let test = all(dropped, if both { "and" } else { "or" });
        events::keep(&format!("(not {test})"), stages);
    }
}

/// Converts `merge_log`. Pod discovery is handled by the input.
fn kubernetes(
    pipeline: &Pipeline<'_>,
    converter: &mut Converter,
    settings: &Node,
    stages: &mut Body,
) {
    let own = [
        "merge_log",
        "merge_parser",
        "k8s-logging.exclude",
        "k8s-logging.parser",
    ];
    for entry in settings
        .entries()
        .iter()
        .filter(|entry| own.contains(&entry.key.as_str()))
    {
        if is_on(settings, &entry.key) && entry.key != "merge_log" {
            let message = format!(
                "`{}` is not converted: per-pod annotations and merge parsers are not supported",
                entry.key
            );
            converter.report.warn(entry.line, message);
        }
    }
    if is_on(settings, "merge_log") {
        json(pipeline, stages);
    }
}

/// Adds a stage that extracts the used fields from a JSON line.
fn json(pipeline: &Pipeline<'_>, stages: &mut Body) {
    let of_line = |path: &&String| {
        !path.starts_with("kubernetes.") && !matches!(path.as_str(), "stream" | "hostname")
    };
    let paths: Vec<_> = pipeline.read.iter().filter(of_line).collect();
    if paths.is_empty() {
        return;
    }
    let found = paths.iter().map(|path| (name(path), quote(path)));
    let mut stage = Body::default();
    stage.set("expressions", sorted_object(found.collect()));
    stages.block("stage.json", stage);
    let names: Vec<_> = paths.iter().map(|path| name(path)).collect();
    labels(&names, stages);
}

fn modify(pipeline: &Pipeline<'_>, converter: &mut Converter, settings: &Node, stages: &mut Body) {
    const FIELDS: &[Field] = &[
        elsewhere("record"),
        elsewhere("add"),
        elsewhere("set"),
        elsewhere("rename"),
        elsewhere("hard_rename"),
        elsewhere("copy"),
        elsewhere("hard_copy"),
        refused("condition", "wrap the stages in a `stage.match`"),
        refused("uuid_key", "generated UUIDs are not supported"),
        elsewhere("remove"),
        elsewhere("remove_key"),
        refused("remove_wildcard", IN_LINE),
        refused("remove_regex", IN_LINE),
        refused("allowlist_key", IN_LINE),
        refused("whitelist_key", IN_LINE),
        ignored("move_to_start", "key order does not affect the result"),
        ignored("move_to_end", "key order does not affect the result"),
    ];
    const IN_LINE: &str = "the line keeps all its fields; remove them with `stage.replace`";
    known(converter, FIELDS, settings);
    for key in ["record", "add", "set"] {
        for (field, value) in elements(settings, key).iter().map(pair) {
            let text = converter.variables.expression(value);
            match pipeline.read.contains(field) {
                true => events::values("stage.static_labels", vec![(name(field), text)], stages),
                false => events::set(&name(field), text, false, stages),
            }
        }
    }
    for key in ["remove", "remove_key"] {
        for field in elements(settings, key) {
            let path = path(field.text().unwrap_or_default());
            events::remove(converter, field.line, &path, stages);
        }
    }
    for key in ["rename", "hard_rename", "copy", "hard_copy"] {
        for (from, to) in elements(settings, key).iter().map(pair) {
            let template = quote(&events::copy(&name(from), &operand(from)));
            // The line keeps its place, whatever it is called.
            if !is_line(to) && !is_line(from) {
                events::set(&name(to), template, pipeline.read.contains(to), stages);
            }
        }
    }
}

fn parser(pipeline: &Pipeline<'_>, converter: &mut Converter, settings: &Node, stages: &mut Body) {
    const FIELDS: &[Field] = &[
        elsewhere("key_name"),
        elsewhere("parser"),
        ignored("preserve_key", "the line is not modified"),
        ignored("reserve_data", "the line is not modified"),
        ignored("unescape_key", "the line is not modified"),
    ];
    known(converter, FIELDS, settings);
    let key = path(settings.text_of("key_name"));
    if !is_line(&key) {
        let message = format!(
            "parsing a field other than the line is not converted: add a stage with `source = \
             \"{}\"`",
            name(&key)
        );
        converter.report.error(settings.line, message);
        return;
    }
    for name in elements(settings, "parser").iter().filter_map(Node::text) {
        parse(pipeline, converter, settings.line, name, stages);
    }
}

pub(super) fn unknown_parser(converter: &mut Converter, line: usize) {
    let message = "the parser is not defined in this file, and `Parsers_File` is not followed; inline \
         its `[PARSER]` section and convert again";
    converter.report.error(line, message);
}

/// Looks up a parser that is defined in the file.
fn find<'a>(pipeline: &Pipeline<'a>, name: &str) -> Option<&'a Node> {
    let mut parsers = pipeline.parsers.iter();
    parsers.find(|parser| parser.text_of("name").eq_ignore_ascii_case(name))
}

/// Returns a parser's regular expression with Go's syntax for named groups.
pub(super) fn pattern(pipeline: &Pipeline<'_>, name: &str) -> Option<String> {
    let regex = find(pipeline, name)?.get("regex")?.text()?;
    let regex = regex.trim_matches('/');
    let named = regex.replace("(?<", "(?P<");
    // Restore lookbehind assertions.
    Some(named.replace("(?P<=", "(?<=").replace("(?P<!", "(?<!"))
}

/// Adds the stages of a parser.
pub(super) fn parse(
    pipeline: &Pipeline<'_>,
    converter: &mut Converter,
    line: usize,
    name: &str,
    stages: &mut Body,
) {
    let own = find(pipeline, name);
    let format = own
        .map_or(name, |parser| parser.text_of("format"))
        .to_lowercase();
    match format.as_str() {
        "cri" => stages.block("stage.cri", Body::default()),
        "docker" => stages.block("stage.docker", Body::default()),
        "json" => json(pipeline, stages),
        "logfmt" => {
            let paths = pipeline
                .read
                .iter()
                .map(|path| (events::name(path), quote(path)));
            let paths: Vec<_> = paths.collect();
            if !paths.is_empty() {
                let names: Vec<_> = paths.iter().map(|(name, _)| name.clone()).collect();
                let mut stage = Body::default();
                stage.set("mapping", sorted_object(paths));
                stages.block("stage.logfmt", stage);
                labels(&names, stages);
            }
        }
        "regex" => match pattern(pipeline, name) {
            Some(pattern) => {
                let mut stage = Body::default();
                stage.set("expression", quote(&pattern));
                stages.block("stage.regex", stage);
                let read = pipeline.read.iter().map(|path| events::name(path));
                let names: Vec<_> = read
                    .filter(|name| pattern.contains(&format!("(?P<{name}>")))
                    .collect();
                labels(&names, stages);
            }
            None => unknown_parser(converter, line),
        },
        // The syslog source detects the format itself.
        format if format.starts_with("syslog") => {}
        _ => unknown_parser(converter, line),
    }
    if let Some(parser) = own {
        time(converter, parser, &format, stages);
    }
}

/// Adds the stages that set the timestamp from a parsed field.
fn time(converter: &mut Converter, parser: &Node, form: &str, stages: &mut Body) {
    let Some(format) = parser.entry("time_format") else {
        return;
    };
    let key = match parser.text_of("time_key") {
        "" => "time",
        key => key,
    };
    let (source, mut stage, mut found) = (events::name(key), Body::default(), Body::default());
    let is_read = parser.get("time_offset").is_none()
        && times::stage(&source, format.value.text().unwrap_or_default(), &mut stage);
    if !is_read {
        let message = "`time_format` is not converted, so lines keep the time at which they were read; \
             add a `stage.timestamp`";
        return converter.report.warn(format.line, message);
    }
    let path = sorted_object(vec![(source, quote(key))]);
    match form {
        "json" => {
            found.set("expressions", path);
            stages.block("stage.json", found);
        }
        "logfmt" => {
            found.set("mapping", path);
            stages.block("stage.logfmt", found);
        }
        // A regular expression has already extracted all its groups.
        "regex" => {}
        // The container runtime stages set the timestamp themselves.
        _ => return,
    }
    stages.append(stage);
}

fn throttle(converter: &mut Converter, settings: &Node, stages: &mut Body) {
    const FIELDS: &[Field] = &[
        elsewhere("rate"),
        elsewhere("interval"),
        ignored("window", "set `burst` of `stage.limit`"),
        ignored("print_status", "dropped lines are counted in a metric"),
    ];
    known(converter, FIELDS, settings);
    let interval = match settings.text_of("interval") {
        "" => Some(1.0),
        text => crate::scalar::duration(text)
            .and_then(|text| syntax::parse_duration(&text).ok())
            .map(|time| time.as_secs_f64()),
    };
    match (settings.text_of("rate").parse::<f64>(), interval) {
        (Ok(rate), Some(interval)) if interval > 0.0 => {
            let mut stage = Body::default();
            stage.set("rate", format!("{}", (rate / interval * 1e6).round() / 1e6));
            stage.set("burst", format!("{}", rate.ceil()));
            stage.set("drop", "true");
            stages.block("stage.limit", stage);
        }
        _ => {
            let message = "`rate` must be a number and `interval` a duration";
            converter.report.error(settings.line, message);
        }
    }
}
