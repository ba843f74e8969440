//! Converts `<parse>` sections.

use super::{
    directive::Directive,
    patterns::ruby_regex,
    statements::{StatementGroup, member},
    strings::literal,
    time::{self, DefaultTime},
};
use crate::{body::quote, events::escape, report::DiagnosticLevel};

/// The parsed record, which is a map if the text matched.
pub(crate) const PARSED: &str = r#"cache["record"]"#;
pub(crate) const IS_PARSED: &str = r#"IsMap(cache["record"])"#;

/// A message of the `syslog` input, without its priority.
pub(super) const SYSLOG_MESSAGE: &str = r#"cache["syslog"]"#;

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
            Some(section) => {
                plugin.ignore(
                    "format time_format time_key keep_time_key",
                    "Fluentd reads only the `<parse>` section",
                );
                (section, section.plugin())
            }
            None => (plugin, plugin.constant("format").unwrap_or_default()),
        };
        Self {
            section,
            kind: if kind.is_empty() { default } else { kind },
        }
    }

    /// Parses `source` into [`PARSED`], and sets the event's time if `sets_time` is true.
    pub(super) fn convert(&self, source: &str, sets_time: bool, group: &mut StatementGroup) {
        let time = self.parse(source, group);
        if sets_time {
            group.set_if("time_unix_nano", "observed_time_unix_nano", IS_PARSED);
        }
        if let Some(time) = time {
            group.fail_if(&format!("{time} == false"));
            if sets_time {
                group.set_if("time_unix_nano", &time, &format!("IsInt({time})"));
            }
        }
    }

    /// Returns a variable with the time, which is nil if it is missing and false if it is invalid.
    fn parse(&self, source: &str, group: &mut StatementGroup) -> Option<String> {
        let section = self.section;
        let of_kind = |kind| Self { section, kind };
        match self.kind {
            "multi_format" => {
                let patterns: Vec<_> = section
                    .sections(&["pattern"])
                    .into_iter()
                    .map(|it| Self::of(it, ""))
                    .collect();
                return Some(first_match(&patterns, source, group));
            }
            "syslog" => {
                return match section.constant("message_format") {
                    Some("rfc5424") => of_kind("rfc5424").parse(source, group),
                    // Fluentd detects the format by the priority, which only the `syslog` input has.
                    Some("auto") if source == SYSLOG_MESSAGE => Some(first_match(
                        &["rfc5424", "rfc3164"].map(of_kind),
                        source,
                        group,
                    )),
                    _ => {
                        section.require("message_format", "rfc3164");
                        of_kind("rfc3164").parse(source, group)
                    }
                };
            }
            _ => {}
        }
        let default_key = if self.kind == "tsv" { "" } else { "time" };
        let time_key = section.constant("time_key").unwrap_or(default_key);
        let default_time = self.fields(source, time_key, group);
        let time = default_time.map(|default| self.take_time(time_key, default, group));
        if time.is_none() {
            section.ignore(
                "time_format time_type keep_time_key utc localtime timezone",
                "the parser produces no time field",
            );
        }
        self.cast_fields(group);
        time
    }

    /// Sets [`PARSED`], and returns how to read its time if it can have one.
    fn fields(
        &self,
        source: &str,
        time_key: &str,
        group: &mut StatementGroup,
    ) -> Option<DefaultTime> {
        let section = self.section;
        match self.kind {
            "in_http" => {
                group.set(PARSED, source);
                Some(DefaultTime::Number)
            }
            "tsv" => {
                tsv(section, source, group);
                (!time_key.is_empty()).then_some(DefaultTime::Guessed)
            }
            "ltsv" => {
                ltsv(section, source, group);
                Some(DefaultTime::Guessed)
            }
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
                section.report(DiagnosticLevel::Warning, "a JSON array, or JSON with `NaN`, a comment or an unescaped control character, does not parse, and an integer beyond 64 bits becomes a float");
                group.set(PARSED, &format!("ParseJSON({source}, parse_ints=true)"));
                Some(DefaultTime::Number)
            }
            _ => self.regex(source).and_then(|(regex, default_time)| {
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
        }
    }

    fn take_time(&self, key: &str, default: DefaultTime, group: &mut StatementGroup) -> String {
        let field = member(PARSED, key);
        let parsed = time::parse(self.section, default, &field, group);
        let time = group.variable(&[&parsed]);
        group.set_if(&time, "false", &format!("{field} != nil and {time} == nil"));
        let (is_cri, deletion) = (
            self.kind == "cri",
            format!("delete_key({PARSED}, {})", quote(key)),
        );
        if !self.section.flag("keep_time_key", is_cri) {
            group.push(deletion);
        } else if is_cri {
            // This parser adds the time as the last field.
            let text = group.variable(&[&field]);
            group.push(deletion);
            group.set(&field, &text);
        }
        time
    }

    fn cast_fields(&self, group: &mut StatementGroup) {
        let section = self.section;
        match self.kind {
            "apache2" => apache_values(group),
            "none" | "cri" | "in_http" | "rfc3164" | "rfc5424" => {}
            _ => {
                for (key, kind) in section.hash("types") {
                    if cast(&key, &kind, group).is_none() {
                        section.reject("types", "expected `string`, `integer`, `float` or `bool`");
                    }
                }
            }
        }
    }

    fn regex(&self, source: &str) -> Option<(String, DefaultTime)> {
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
            "nginx" if section.text("expression").is_some() => {
                custom("expression", section.required("expression")).map(|it| (it.0, ACCESS_TIME))
            }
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
            "cri" => {
                section.require("time_key", "time");
                Some((
                    r"(?s)^(?<time>\S*)\s(?<stream>\S*)\s(?<logtag>\S*)\s(?<message>.*)".to_owned(),
                    DefaultTime::Iso8601,
                ))
            }
            "rfc5424" => {
                let version = if source == SYSLOG_MESSAGE {
                    r"\d{1,3} "
                } else {
                    ""
                };
                let header = ["time", "host", "ident", "pid", "msgid"]
                    .map(|name| format!("(?<{name}>[!-~]+)"))
                    .join(" ");
                Some((
                    format!(
                        r"(?s)^{version}{header} (?<extradata>-|(?:\[(?:.*?[^\\])??\])+)(?: (?<message>.+))?$"
                    ),
                    DefaultTime::Iso8601,
                ))
            }
            "rfc3164" => {
                let process = r"(?<ident>[^ :\[]*)(?:\[(?<pid>\d+)\])?(?:[^:]*:)?";
                let regex = format!(
                    "(?m)^(?<time>[^ ]*  ?[^ ]* [^ ]*) {} {process} *(?<message>.*)$",
                    word("host")
                );
                Some((regex, DefaultTime::Format("%b %d %H:%M:%S")))
            }
            _ => {
                section.skip(DiagnosticLevel::Error, "expected a `<parse>` section of the type `none`, `json`, `regexp`, `multiline`, `nginx`, `apache2`, `syslog`, `cri`, `tsv`, `ltsv` or `multi_format`; rewrite any other as `regexp`");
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
        if ![".*", ".+", r"[\s\S]*"].iter().any(|it| end.ends_with(it)) {
            self.section.report(DiagnosticLevel::Inexact, "the formats are matched once for each entry, whereas Fluentd repeats them on the remaining text; end the last one with `.*`");
        }
        format!("/{source}/m")
    }
}

/// Keeps the record of the first parser that succeeds, and returns a variable with its time.
fn first_match(parsers: &[ParserSettings<'_>], source: &str, group: &mut StatementGroup) -> String {
    let (record, time) = (group.variable(&[]), group.variable(&[]));
    for parser in parsers {
        let mut is_first = format!("{record} == nil and {IS_PARSED}");
        if let Some(parsed) = parser.parse(source, group) {
            is_first += &format!(" and {parsed} != false");
            group.set_if(&time, &parsed, &is_first);
        }
        group.set_if(&record, PARSED, &is_first);
        group.set(PARSED, "false");
    }
    group.set(PARSED, &record);
    time
}

/// The last key gets the rest of the line, and a missing column is null.
fn tsv(section: &Directive, source: &str, group: &mut StatementGroup) {
    let delimiter = section.constant("delimiter").unwrap_or("\t");
    if delimiter == " " {
        section.reject(
            "delimiter",
            "use the `regexp` parser for columns between spaces",
        );
    }
    section.required("keys");
    let keys = section.array("keys");
    let rest: String = (1..keys.len())
        .map(|index| format!("(?:{}(?P<c{index}>.*?))?", escape(delimiter)))
        .collect();
    let (columns, regex) = (
        group.variable(&["{}"]),
        quote(&format!("(?s)^(?P<c0>.*?){rest}$")),
    );
    group.set_if(
        &columns,
        &format!("ExtractPatterns({source}, {regex}, omit_unmatched=true)"),
        &format!(r#"{source} != """#),
    );
    let members: Vec<_> = keys
        .iter()
        .enumerate()
        .map(|(index, key)| format!(r#"{}: {columns}["c{index}"]"#, quote(key)))
        .collect();
    group.set_if(
        PARSED,
        &format!("{{{}}}", members.join(", ")),
        &format!("IsString({source})"),
    );
}

fn ltsv(section: &Directive, source: &str, group: &mut StatementGroup) {
    let delimiter = quote(section.constant("delimiter").unwrap_or("\t"));
    let pair = quote(&format!(
        "(?s)^(?P<key>.*?){}(?P<value>.*)",
        escape(section.constant("label_delimiter").unwrap_or(":"))
    ));
    let pairs =
        format!("Filter(Split({source}, {delimiter}), (index, text) => IsMatch(text, {pair}))");
    group.set(PARSED, &format!(r#"SliceToMap(MapEach({pairs}, (index, text) => ExtractPatterns(text, {pair})), ["key"], ["value"])"#));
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
pub(crate) fn cast(key: &str, kind: &str, group: &mut StatementGroup) -> Option<()> {
    let field = member(PARSED, key);
    let leading = |function: &str, digits: &str| {
        format!(r#"{function}(ExtractPatterns(String({field}), "^ *(?P<n>[-+]?{digits})")["n"])"#)
    };
    let value = match kind {
        "string" => format!("RubyString({field})"),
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
