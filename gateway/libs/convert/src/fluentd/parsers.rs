//! Converts `<parse>` sections.

use super::{
    directive::Directive,
    grok,
    parse_call::{IS_PARSED, PARSE_RESULT, PARSED_TIME, ParseCall},
    patterns::ruby_regex,
    statements::StatementGroup,
    time::{self, DefaultTime},
};
use crate::report::DiagnosticLevel;

/// A message of the `syslog` input, without its priority.
pub(super) const SYSLOG_MESSAGE: &str = r#"cache["syslog"]"#;

const LENIENT_JSON: &str = "a JSON array, or JSON with `NaN`, a comment or an unescaped control character, does not parse, and an integer beyond 64 bits becomes a float";

const ACCESS_TIME: DefaultTime = DefaultTime::Format("%d/%b/%Y:%H:%M:%S %z");

/// A `<parse>` section, or a directive with the older `format` parameter.
pub(super) struct ParserSettings<'a> {
    pub(super) section: &'a Directive,
    pub(super) kind: &'a str,
}

impl<'a> ParserSettings<'a> {
    /// `default` is empty if the plugin requires a parser.
    pub(super) fn from_plugin(plugin: &'a Directive, default: &'a str) -> Self {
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

    /// Parses `source` into [`PARSE_RESULT`], and sets the event's time if `sets_time` is true.
    pub(super) fn convert(&self, source: &str, sets_time: bool, group: &mut StatementGroup) {
        let invalid_time = format!("{PARSED_TIME} == false");
        if matches!(self.kind, "grok" | "multiline_grok") {
            grok::convert(self.section, source, self.kind == "multiline_grok", group);
            group.fail_if(&invalid_time);
        } else {
            self.try_formats(source, &invalid_time, group);
        }

        if sets_time {
            group.set_if("time_unix_nano", "observed_time_unix_nano", IS_PARSED);
            group.set_if(
                "time_unix_nano",
                PARSED_TIME,
                &format!("IsInt({PARSED_TIME})"),
            );
        }
    }

    fn try_formats(&self, source: &str, invalid_time: &str, group: &mut StatementGroup) {
        let calls = self.build_calls(source);
        group.set(PARSE_RESULT, calls.first().map_or("{}", String::as_str));
        for call in calls.iter().skip(1) {
            group.set_if(
                PARSE_RESULT,
                call,
                &format!("not {IS_PARSED} or {invalid_time}"),
            );
        }

        if calls.len() > 1 || self.kind == "multi_format" {
            group.set_if(PARSE_RESULT, "{}", invalid_time);
        } else if self.kind != "none" {
            group.fail_if(invalid_time);
        }
    }

    /// Returns the calls to try in order.
    fn build_calls(&self, source: &str) -> Vec<String> {
        let section = self.section;
        let kinds: &[&str] = match self.kind {
            "multi_format" => {
                return section
                    .sections(&["pattern"])
                    .into_iter()
                    .flat_map(|pattern| Self::from_plugin(pattern, "").build_calls(source))
                    .collect();
            }
            "syslog" => match section.constant("message_format") {
                Some("rfc5424") => &["rfc5424"],
                // Fluentd detects the format by the priority, which only the `syslog` input has.
                Some("auto") if source == SYSLOG_MESSAGE => &["rfc5424", "rfc3164"],
                _ => {
                    section.require("message_format", "rfc3164");
                    &["rfc3164"]
                }
            },
            _ => &[self.kind],
        };
        kinds
            .iter()
            .map(|&kind| ParserSettings { section, kind }.build_call(source))
            .collect()
    }

    fn build_call(&self, source: &str) -> String {
        let section = self.section;
        let format = match self.kind {
            "apache2" | "cri" | "csv" | "json" | "ltsv" | "none" | "tsv" => self.kind,
            "in_http" => "map",
            _ => "regex",
        };
        let mut call = ParseCall::new(source, "fluentd", format);

        let default_key = if matches!(self.kind, "csv" | "tsv") {
            ""
        } else {
            "time"
        };
        let time_key = section.constant("time_key").unwrap_or(default_key);
        match self.describe_fields(source, time_key, &mut call) {
            Some(default) => {
                call.set_string("time_key", time_key);
                time::describe_input(section, default, &mut call);
                call.set_flag(
                    "keep_time",
                    section.flag("keep_time_key", self.kind == "cri"),
                );
            }
            None => section.ignore(
                "time_format time_type keep_time_key utc localtime timezone",
                "the parser produces no time field",
            ),
        }

        if !matches!(
            self.kind,
            "apache2" | "none" | "cri" | "in_http" | "rfc3164" | "rfc5424"
        ) {
            let rules = section
                .hash("types")
                .into_iter()
                .map(|(key, kind)| format!("{key}:{kind}"));
            call.set_types(section, rules.collect());
            describe_null_values(section, &mut call);
        }
        call.into_expression()
    }

    /// Adds the format's arguments, and returns how to read the time if a record can have one.
    fn describe_fields(
        &self,
        source: &str,
        time_key: &str,
        call: &mut ParseCall,
    ) -> Option<DefaultTime> {
        let section = self.section;

        match self.kind {
            "in_http" => Some(DefaultTime::Number),
            "csv" | "tsv" => {
                let default = if self.kind == "csv" { "," } else { "\t" };
                let delimiter = section.constant("delimiter").unwrap_or(default);
                if delimiter == " " {
                    section.reject(
                        "delimiter",
                        "use the `regexp` parser for columns between spaces",
                    );
                }
                section.required("keys");
                call.set_list("keys", section.array("keys"));
                call.set_string("delimiter", delimiter);
                (!time_key.is_empty()).then_some(DefaultTime::Guessed)
            }
            "ltsv" => {
                for key in ["delimiter", "label_delimiter"] {
                    if let Some(delimiter) = section.constant(key) {
                        call.set_string(key, delimiter);
                    }
                }
                Some(DefaultTime::Guessed)
            }
            "none" => {
                call.set_list(
                    "keys",
                    [section.text("message_key").unwrap_or("message").to_owned()],
                );
                None
            }
            "json" => {
                section.ignore("json_parser stream_buffer_size", "there is one JSON parser");
                section.report(DiagnosticLevel::Warning, LENIENT_JSON);
                Some(DefaultTime::Number)
            }
            _ => {
                let (regex, default_time) = self.describe_regex(source, call)?;
                regex
                    .contains(&format!("(?<{time_key}>"))
                    .then_some(default_time)
            }
        }
    }

    /// Adds the regular expression to the call, and returns it.
    fn describe_regex(&self, source: &str, call: &mut ParseCall) -> Option<(String, DefaultTime)> {
        let section = self.section;
        let (key, regex) = match self.kind {
            "nginx" | "regexp" if self.kind == "regexp" || section.text("expression").is_some() => {
                ("expression", section.required("expression").to_owned())
            }
            regex if regex.starts_with('/') => ("format", regex.to_owned()),
            "multiline" => ("format1", self.multiline_regex()),
            _ => {
                return self
                    .built_in_regex(source)
                    .inspect(|(regex, _)| call.set_string("pattern", regex));
            }
        };
        if !regex.contains("(?<") {
            section.reject(key, "the regular expression has no named group");
        }

        call.set_pattern(section, key, &regex);
        let default_time = if self.kind == "nginx" {
            ACCESS_TIME
        } else {
            DefaultTime::Guessed
        };
        Some((regex, default_time))
    }

    fn built_in_regex(&self, source: &str) -> Option<(String, DefaultTime)> {
        let section = self.section;

        match self.kind {
            "apache2" => Some((
                access_log(
                    &format!("{} [^ ]*", capture_word("host")),
                    r#"(?:[^"]|\\")"#,
                    "",
                ),
                ACCESS_TIME,
            )),
            "apache" => {
                let combined =
                    access_log(&format!("{} [^ ]*", capture_word("host")), r#"[^"]"#, "");
                // Unlike the other parsers, this one requires a protocol after the path.
                let regex = combined.replace(r#"[^"]*?)(?: +\S*)?"#, r"[^ ]*) +\S*");
                Some((regex, ACCESS_TIME))
            }
            "nginx" => {
                let forwarded = r#"(?:\s+"?(?<http_x_forwarded_for>[^"]*)"?)?"#;
                Some((
                    access_log(
                        &["remote", "host"].map(capture_word).join(" "),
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
                    capture_word("host")
                );
                Some((regex, DefaultTime::Format("%b %d %H:%M:%S")))
            }
            _ => {
                section.skip(DiagnosticLevel::Error, "expected a `<parse>` section of the type `none`, `json`, `regexp`, `multiline`, `nginx`, `apache`, `apache2`, `syslog`, `cri`, `csv`, `tsv`, `ltsv`, `multi_format` or, outside `multi_format`, `grok`; rewrite any other as `regexp`");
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

fn describe_null_values(section: &Directive, call: &mut ParseCall) {
    let mut patterns = Vec::new();
    if section.flag("null_empty_string", false) {
        patterns.push(r"\A\z".to_owned());
    }
    if let Some(pattern) = section.constant("null_value_pattern") {
        patterns.extend(ruby_regex(section, "null_value_pattern", pattern));
    }

    if !patterns.is_empty() {
        call.set_string("null_pattern", &patterns.join("|"));
    }
}

fn capture_word(name: &str) -> String {
    format!("(?<{name}>[^ ]*)")
}

/// The combined log format. `quoted` matches a character between quotes.
fn access_log(client: &str, quoted: &str, suffix: &str) -> String {
    let [user, code, size] = ["user", "code", "size"].map(capture_word);
    let request = format!(r#""(?<method>\S+)(?: +(?<path>{quoted}*?)(?: +\S*)?)?""#);
    let headers = format!(r#"(?: "(?<referer>{quoted}*)" "(?<agent>{quoted}*)"{suffix})?"#);
    format!(r"(?m)^{client} {user} \[(?<time>[^\]]*)\] {request} {code} {size}{headers}$")
}
