//! Converts the `tail` input.

use std::{path::Path, time::Duration};

use serde_json::{Value, json};

use super::settings::{delimit_regex, duration, go_regex, is_on, plugin_name, split_words};
use super::{modify::prepend_field, parsers, settings::split_list};
use crate::{
    body::{BlockBody, list, quote},
    fluentd::{
        directive::Directive,
        patterns::{compile_regex, ruby_regex},
        statements::{StatementGroup, TAG, concat_strings, member_path},
        strings::{alloy_expression, ottl_literal},
    },
    report::DiagnosticLevel,
};

pub(super) const FILE_PATH: &str = r#"attributes["log.file.path"]"#;

/// The fields of a container runtime's line.
const CONTAINER: &str = r#"attributes["container"]"#;

/// The end of a path in `/var/log/pods`, with groups for the namespace, pod and container.
const POD_LOG: &str = "/pods/([^_/]+)_([^_/]+)_[^/]*/([^/]+)/[0-9]+[.]log";

const CRI_LINE: &str = r"^(?P<time>\S+) (?P<stream>std(?:out|err)) (?P<_p>[FP]) (?P<log>.*)";

pub(super) fn convert(
    root: &Directive,
    input: &Directive,
    group: &mut StatementGroup,
) -> BlockBody {
    input.ignore("refresh_interval rotate_wait inotify_watcher watcher_interval static_batch_size event_batch_size file_cache_advise docker_mode_flush db.*", "Corten polls files and follows their rotation");
    if input.text("db").is_some() {
        input.report(DiagnosticLevel::Warning, "the offsets in `db` are not imported; `read_from_head` decides where existing files start");
    }
    if is_on(input, "skip_long_lines", false) {
        input.report(
            DiagnosticLevel::Warning,
            "long lines are sent instead of skipped, and split above 1 MiB",
        );
    }
    if is_on(input, "truncate_long_lines", false) {
        input.approximate("truncate_long_lines", "lines are split above 1 MiB");
    }
    if is_on(input, "exit_on_eof", false) {
        input.reject("exit_on_eof", "only `off` is supported");
    }

    let mut body = select_files(input);
    body.set(
        "preserve_empty_lines",
        (!is_on(input, "skip_empty_lines", false)).to_string(),
    );
    match input.constant("tag_regex") {
        Some(pattern) => capture_tag(input, pattern, group),
        None => expand_tag(input, group),
    }

    let mut operators = join_lines(root, input);
    let record = if !operators.is_empty() {
        input.ignore("parser", "the multiline parser replaces it");
        input.ignore(
            "multiline_flush parser_firstline",
            "it applies only to `multiline`",
        );
        if is_on(input, "multiline", false) {
            input.approximate(
                "multiline",
                "`multiline.parser` or `docker_mode` replaces it",
            );
        }
        group.set(
            "time_unix_nano",
            &format!(r#"FluentTime({CONTAINER}["time"], "%FT%T.%L%z", "UTC")"#),
        );
        group.variable(&[CONTAINER])
    } else if let Some(regex) = first_line_regex(root, input) {
        input.ignore("parser", "`parser_firstline` replaces it");
        let timeout = duration(input, "multiline_flush").unwrap_or(Duration::from_secs(4));
        operators.push(json!({
            "type": "recombine",
            "is_first_entry": format!("body matches {}", quote(&regex)),
            "combine_field": "body",
            "force_flush_period": syntax::format_duration(timeout),
        }));
        parse_first_line(root, input, &regex, group)
    } else {
        input.ignore("multiline_flush parser_firstline", "`multiline` is off");
        parsers::add_parse_statements(root, input, "body", group)
    };
    if !operators.is_empty() {
        body.set(
            "operators",
            crate::filebeat::operators::json_to_expression(&operators.into()),
        );
    }
    group.set(
        "body",
        &format!(
            "{{{}: body}}",
            ottl_literal(input.text("key").unwrap_or("log"))
        ),
    );
    group.set_if("body", &record, &format!("IsMap({record})"));

    if let Some(key) = input.text("offset_key") {
        body.set("include_file_record_offset", "true");
        prepend_field(key, r#"attributes["log.file.record_offset"]"#, group);
    }
    if let Some(key) = input.text("path_key") {
        prepend_field(key, FILE_PATH, group);
    }
    body
}

/// The regular expression of `parser_firstline`, if `multiline` is on.
fn first_line_regex(root: &Directive, input: &Directive) -> Option<String> {
    if !is_on(input, "multiline", false) {
        return None;
    }
    let Some(parser) = parsers::find_definition(root, input.required("parser_firstline")) else {
        input.reject("parser_firstline", "no readable file defines this parser");
        return None;
    };
    go_regex(parser, "regex", &delimit_regex(parser.required("regex")))
}

/// Parses the first line of an entry, and appends the other lines to its last field.
fn parse_first_line(
    root: &Directive,
    input: &Directive,
    regex: &str,
    group: &mut StatementGroup,
) -> String {
    let name = input.required("parser_firstline");
    let last_key = compile_regex(regex)
        .and_then(|regex| regex.capture_names().flatten().last().map(str::to_owned));
    let Some(last_key) = last_key else {
        if let Some(parser) = parsers::find_definition(root, name) {
            parser.ignore_unread_except("", "the regular expression has no named group");
        }
        return group.variable(&[]);
    };

    let first = group.variable(&[r#"Split(body, "\n")[0]"#]);
    let rest = group.variable(&[&format!("TrimPrefix(body, {first})")]);
    let record =
        parsers::add_named_parsers(root, input, &[("parser_firstline", name)], &first, group);
    let field = member_path(&record, &last_key);
    let start = group.stringify(&field);
    group.set_if(
        &field,
        &concat_strings(vec![start, rest.clone()]),
        &format!(r#"IsMap({record}) and {rest} != """#),
    );
    record
}

/// Returns the stages of a `loki.process` with the input's label, if the WAL can hold a queue of raw
/// lines under that ID. Stored data of 0.3.0 has one for an input whose lines were joined. The
/// component receives no new lines, and forwards the queued ones through the input's filters.
pub(super) fn queued_line_stages(root: &Directive, input: &Directive) -> Option<BlockBody> {
    let mut stages = BlockBody::default();
    let names = list_multiline_parsers(input);
    if let Some(runtime) = ["cri", "docker"].into_iter().find(|it| names.contains(it)) {
        stages.block(&format!("stage.{runtime}"), BlockBody::default());
        return Some(stages);
    }
    if names.is_empty()
        && let Some(regex) = first_line_regex(root, input)
    {
        let mut stage = BlockBody::default();
        stage.set("firstline", quote(&regex));
        stages.block("stage.multiline", stage);
        return Some(stages);
    }

    let decodes_containers = |plugin: &&Directive| {
        let is_runtime = |name: &str| matches!(name.to_lowercase().as_str(), "cri" | "docker");
        let parsers = plugin.rules(&["parser"]);
        plugin_name(plugin) == "kubernetes" || parsers.iter().any(|(_, name)| is_runtime(name))
    };
    let mut plugins = root.sections(&["filter"]);
    plugins.push(input);
    plugins.iter().any(decodes_containers).then_some(stages)
}

/// The directory that contains `var/log`, if the input reads the logs of all containers.
fn container_logs_root(input: &Directive) -> Option<&str> {
    if plugin_name(input) != "tail" || input.text("exclude_path").is_some() {
        return None;
    }
    let root = input
        .text("path")?
        .strip_suffix("/var/log/containers/*.log")?;
    (!root.contains([',', '*', '\0'])).then_some(root)
}

/// The files that the links in `/var/log/containers` point to, if only those files are mounted.
fn unlinked_pod_logs(input: &Directive) -> Option<String> {
    let logs = format!("{}/var/log", container_logs_root(input)?);
    let exists = |name: &str| Path::new(&logs).join(name).is_dir();
    (input.text("tag_regex").is_none() && !exists("containers") && exists("pods"))
        .then(|| format!("{logs}/pods/*/*/*.log"))
}

/// Whether the input reads the logs of all containers, but its tags lack their full file names.
pub(super) fn tag_lacks_container(input: &Directive) -> bool {
    let has_path = input.text("tag").is_some_and(|tag| tag.contains('*'));
    container_logs_root(input).is_some() && (!has_path || unlinked_pod_logs(input).is_some())
}

fn select_files(input: &Directive) -> BlockBody {
    let mut body = BlockBody::default();
    let pod_logs = unlinked_pod_logs(input);
    if pod_logs.is_some() {
        input.approximate(
            "path",
            "its directory does not exist, so the same files are read in `/var/log/pods`, and tags and records lack the container's ID; mount `/var/log/containers` too",
        );
    }
    let paths = split_list(pod_logs.as_deref().unwrap_or(input.required_text("path")));
    // glob(3) has no recursive wildcard.
    let include: Vec<_> = paths
        .iter()
        .map(|path| alloy_expression(&path.replace("**", "*")))
        .collect();
    body.set("include", list(&include));

    // In an exclusion, a wildcard also matches slashes.
    let mut exclude: Vec<_> = split_list(input.text("exclude_path").unwrap_or_default())
        .into_iter()
        .map(|pattern| alloy_expression(&pattern.replace("**", "*").replace('*', "{*,*/**/*}")))
        .collect();
    if !paths
        .iter()
        .any(|path| path.starts_with('.') || path.contains("/."))
    {
        exclude.push(quote("**/.*"));
    }
    body.set("exclude", list(&exclude));

    if let Some(age) = duration(input, "ignore_older") {
        body.set("exclude_older_than", quote(&syntax::format_duration(age)));
    }
    // `auto` selects UTF-16 by the byte order mark, which always takes precedence.
    let unicode = input
        .text("unicode.encoding")
        .filter(|name| !name.eq_ignore_ascii_case("auto"));
    if let Some(encoding) = input.text("generic.encoding").or(unicode) {
        body.set("encoding", alloy_expression(encoding));
    }
    if is_on(input, "read_from_head", false) {
        body.set("start_at", quote("beginning"));
    }
    body.set("force_flush_period", quote("0s"));
    for name in [
        "use_loki_positions",
        "include_file_path",
        "preserve_leading_whitespaces",
        "preserve_trailing_whitespaces",
    ] {
        body.set(name, "true");
    }
    body
}

/// Replaces each `<NAME>` in the tag with that group of the path, or with `_` if it is empty.
/// Fluent Bit does not read a file whose path does not match.
fn capture_tag(input: &Directive, pattern: &str, group: &mut StatementGroup) {
    let regex = quote(&ruby_regex(input, "tag_regex", &delimit_regex(pattern)).unwrap_or_default());
    let captures = group.variable(&[&format!("ExtractPatterns({FILE_PATH}, {regex})")]);
    group.drop_if(&format!("not IsMatch({FILE_PATH}, {regex})"));

    let mut pieces = input.required("tag").split('<');
    let mut parts = vec![quote(pieces.next().unwrap_or_default())];
    for piece in pieces {
        let Some((name, text)) = piece.split_once('>') else {
            return input.reject("tag", "a `<` is not closed");
        };
        let capture = member_path(&captures, name);
        let value = group.variable(&[r#""_""#]);
        group.set_if(&value, &capture, &format!(r#"{capture} != """#));
        parts.extend([value, quote(text)]);
    }
    group.set(TAG, &concat_strings(parts));
}

/// A `*` in the tag stands for the file's path, with dots for slashes.
fn expand_tag(input: &Directive, group: &mut StatementGroup) {
    if let Some((prefix, suffix)) = input.text("tag").and_then(|tag| tag.split_once('*')) {
        group.set(
            TAG,
            &concat_strings(vec![
                ottl_literal(prefix),
                FILE_PATH.to_owned(),
                ottl_literal(&suffix.replace('*', "")),
            ]),
        );
        if unlinked_pod_logs(input).is_some() {
            // A `match` is written for the name of the link.
            group.push(format!(
                r#"replace_pattern({TAG}, "{POD_LOG}", "/containers/${{2}}_${{1}}_${{3}}-.log")"#
            ));
        }
        group.push(format!(r#"replace_pattern({TAG}, "[/:.]+", ".")"#));
        group.set(TAG, &format!(r#"Trim({TAG}, ".")"#));
    }
}

/// The names in `multiline.parser`, and `docker` for `docker_mode`.
fn list_multiline_parsers(input: &Directive) -> Vec<&str> {
    let rules = input.rules(&["multiline.parser"]).into_iter();
    let mut names: Vec<_> = rules.flat_map(|(_, names)| split_list(names)).collect();
    if is_on(input, "docker_mode", false) {
        if input.text("parser").is_some_and(|name| name != "docker") {
            input.approximate(
                "parser",
                "with `docker_mode`, lines are parsed as Docker's JSON",
            );
        }
        names.push("docker");
    }
    names
}

/// Returns the operators for `multiline.parser` and `docker_mode`.
fn join_lines(root: &Directive, input: &Directive) -> Vec<Value> {
    let names = list_multiline_parsers(input);
    let mut operators = Vec::new();
    for name in &names {
        let mut operator = match *name {
            "docker" => json!({ "type": "json_parser", "if": r#"body startsWith "{\"log\":""# }),
            "cri" => {
                json!({ "type": "regex_parser", "regex": CRI_LINE, "if": format!("body matches {}", quote(CRI_LINE)) })
            }
            _ => {
                let operator = join_custom(root, name).filter(|_| names.len() == 1);
                if operator.is_none() {
                    input.reject("multiline.parser", "expected `docker` and `cri`, or one parser with a `start_state` rule in a readable `parsers_file`");
                }
                return Vec::from_iter(operator);
            }
        };
        operator["parse_to"] = "attributes.container".into();
        operators.push(operator);
    }

    for stream in ["stdout", "stderr"]
        .into_iter()
        .filter(|_| !names.is_empty())
    {
        operators.push(json!({
            "type": "recombine",
            "if": format!(r#"attributes.container != nil and attributes.container.stream == "{stream}""#),
            "is_last_entry": r#"attributes.container["_p"] == "F" or attributes.container.log endsWith "\n""#,
            "combine_field": "attributes.container.log",
            "combine_with": "",
            "max_unmatched_batch_size": 0,
        }));
    }
    operators
}

fn join_custom(root: &Directive, name: &str) -> Option<Value> {
    let parser = root.definition("multiline_parser", name)?;
    parser.require("type", "regex");
    parser.report(DiagnosticLevel::Inexact, "an entry continues until the next line that matches `start_state`, and has no final line break; the other rules are not applied");

    let [_, start, _] = split_words(parser.rules(&["rule"]).first()?.1);
    Some(json!({
        "type": "recombine",
        "is_first_entry": format!("body matches {}", quote(&ruby_regex(parser, "rule", start)?)),
        "combine_field": "body",
        "force_flush_period": format!("{}ms", parser.constant("flush_timeout").unwrap_or("4000")),
    }))
}
