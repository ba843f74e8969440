//! Converts `<parse>` sections.

use super::{
    directive::Directive,
    patterns::ruby_regex,
    statements::{StatementGroup, member},
    strings::literal,
    time::{self, DefaultTime},
};
use crate::{body::quote, report::DiagnosticLevel};

/// The parsed record, which is a map if the text matched.
pub(super) const PARSED: &str = r#"cache["record"]"#;
pub(super) const IS_PARSED: &str = r#"IsMap(cache["record"])"#;

const ACCESS_TIME: DefaultTime = DefaultTime::Format("%d/%b/%Y:%H:%M:%S %z");

/// A `<parse>` section, or a directive with the older `format` parameter.
pub(super) struct ParserSettings<'a> {
    pub(super) section: &'a Directive,
    pub(super) kind: &'a str,
}

impl<'a> ParserSettings<'a> {
    /// `default` is empty if the plugin requires a parser.
    pub(super) fn of(plugin: &'a Directive, default: &'a str) -> Self {
        let (section, kind) = match plugin.sections(&["parse"]).first().copied() {
            Some(section) => (section, section.plugin()),
            None => (plugin, plugin.constant("format").unwrap_or_default()),
        };
        Self {
            section,
            kind: if kind.is_empty() { default } else { kind },
        }
    }

    /// Parses `source` into [`PARSED`], and sets the event's time if `sets_time` is true.
    pub(super) fn convert(&self, source: &str, sets_time: bool, group: &mut StatementGroup) {
        let section = self.section;
        let time_key = section.constant("time_key").unwrap_or("time");
        let default_time = match self.kind {
            "none" => {
                let key = literal(section.text("message_key").unwrap_or("message"));
                group.set_if(
                    PARSED,
                    &format!("{{{key}: {source}}}"),
                    &format!("{source} != nil"),
                );
                None
            }
            "json" => {
                section.ignore("json_parser stream_buffer_size", "there is one JSON parser");
                group.set(PARSED, &format!("ParseJSON({source}, parse_ints=true)"));
                Some(DefaultTime::Number)
            }
            _ => self.regex().and_then(|(regex, default_time)| {
                let arguments = format!("{source}, {}", quote(&regex));
                group.set_if(
                    PARSED,
                    &format!("ExtractPatterns({arguments}, omit_unmatched=true)"),
                    &format!("IsMatch({arguments})"),
                );
                regex
                    .contains(&format!("(?<{time_key}>"))
                    .then_some(default_time)
            }),
        };
        if sets_time {
            group.set_if("time_unix_nano", "observed_time_unix_nano", IS_PARSED);
        }
        if let Some(default) = default_time {
            let field = member(PARSED, time_key);
            let time = time::parse(section, default, &field, group);
            group.drop_if(&format!("{field} != nil and {time} == nil"));
            if sets_time {
                group.set("time_unix_nano", &time);
            }
            if !section.flag("keep_time_key", false) {
                group.push(format!("delete_key({PARSED}, {})", quote(time_key)));
            }
        } else {
            section.ignore(
                "time_format time_type keep_time_key utc localtime timezone",
                "the parser produces no time field",
            );
        }
        match self.kind {
            "apache2" => apache_values(group),
            "none" | "syslog" => {}
            _ => {
                for (key, kind) in section.hash("types") {
                    if cast(&key, &kind, group).is_none() {
                        section.reject("types", "expected `string`, `integer`, `float` or `bool`");
                    }
                }
            }
        }
    }

    fn regex(&self) -> Option<(String, DefaultTime)> {
        let section = self.section;
        let custom = |key: &str, text: &str| {
            let regex = ruby_regex(section, key, text)?;
            if !regex.contains("(?<") {
                section.reject(key, "the regular expression has no named group");
                return None;
            }
            Some((regex, DefaultTime::Guessed))
        };
        match self.kind {
            "regexp" => custom("expression", section.required("expression")),
            regex if regex.starts_with('/') => custom("format", regex),
            "multiline" => custom("format1", &self.multiline_regex()),
            "apache2" => Some((
                access_log(&format!("{} [^ ]*", word("host")), r#"(?:[^"]|\\")"#, ""),
                ACCESS_TIME,
            )),
            "nginx" => {
                let forwarded = r#"(?:\s+"?(?<http_x_forwarded_for>[^"]*)"?)?"#;
                Some((
                    access_log(
                        &["remote", "host"].map(word).join(" "),
                        r#"[^"]"#,
                        forwarded,
                    ),
                    ACCESS_TIME,
                ))
            }
            "syslog" => {
                section.require("message_format", "rfc3164");
                let process = r"(?<ident>[^ :\[]*)(?:\[(?<pid>\d+)\])?(?:[^:]*:)?";
                let regex = format!(
                    "(?m)^(?<time>[^ ]*  ?[^ ]* [^ ]*) {} {process} *(?<message>.*)$",
                    word("host")
                );
                Some((regex, DefaultTime::Format("%b %d %H:%M:%S")))
            }
            _ => {
                section.skip(DiagnosticLevel::Error, "expected a `<parse>` section of the type `none`, `json`, `regexp`, `multiline`, `nginx`, `apache2` or `syslog`");
                None
            }
        }
    }

    fn multiline_regex(&self) -> String {
        let parts = (1..=20).map_while(|number| self.section.constant(&format!("format{number}")));
        let source: String = parts
            .map(|it| {
                it.strip_prefix('/')
                    .and_then(|it| it.strip_suffix('/'))
                    .unwrap_or(it)
            })
            .collect();
        let end = source.trim_end_matches(['$', ')']);
        if !end.ends_with(".*") && !end.ends_with(".+") {
            self.section.report(DiagnosticLevel::Inexact, "the formats are matched once for each entry, whereas Fluentd repeats them on the remaining text; end the last one with `.*`");
        }
        format!("/{source}/m")
    }
}

fn word(name: &str) -> String {
    format!("(?<{name}>[^ ]*)")
}

/// The combined log format. `quoted` matches a character between quotes.
fn access_log(client: &str, quoted: &str, suffix: &str) -> String {
    let [user, code, size] = ["user", "code", "size"].map(word);
    let request = format!(r#""(?<method>\S+)(?: +(?<path>{quoted}*?)(?: +\S*)?)?""#);
    let headers = format!(r#"(?: "(?<referer>{quoted}*)" "(?<agent>{quoted}*)"{suffix})?"#);
    format!(r"(?m)^{client} {user} \[(?<time>[^\]]*)\] {request} {code} {size}{headers}$")
}

/// `apache2` has numbers, and null for a missing value. `set` cannot assign null.
fn apache_values(group: &mut StatementGroup) {
    cast("code", "integer", group);
    for key in ["host", "user", "path", "code", "size", "referer", "agent"] {
        let field = member(PARSED, key);
        let missing = match key {
            "code" => format!("{field} == 0"),
            "path" => format!("{field} == nil"),
            _ => format!("{field} == nil or {field} == \"-\""),
        };
        group.push(format!(
            r#"merge_maps({PARSED}, {{"{key}": nil}}, "upsert") where {missing}"#
        ));
    }
    cast("size", "integer", group);
}

/// Like Ruby, reads a number from the start of a string, and uses zero if there is none.
fn cast(key: &str, kind: &str, group: &mut StatementGroup) -> Option<()> {
    let field = member(PARSED, key);
    let leading = |function: &str, digits: &str| {
        format!(r#"{function}(ExtractPatterns(String({field}), "^ *(?P<n>[-+]?{digits})")["n"])"#)
    };
    let value = match kind {
        "string" => format!("String({field})"),
        "bool" => format!(r#"IsMatch({field}, "(?i)^(true|yes|1)$")"#),
        "integer" => group.variable(&["0", &leading("Int", "[0-9]+")]),
        "float" => group.variable(&[
            "0.0",
            &leading("Double", "[0-9]*[.]?[0-9]+([eE][-+]?[0-9]+)?"),
        ]),
        _ => return None,
    };
    group.set_if(
        &field,
        &value,
        &format!("{field} != nil and {field} != false"),
    );
    Some(())
}
