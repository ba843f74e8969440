//! A directive such as `<source>`, which records the parameters that the converter has read.

use std::cell::{Cell, RefCell};

use super::strings::{alloy_expression, is_dynamic, is_ruby};
use crate::{
    body::{BlockBody, quote},
    report::{ConversionReport, DiagnosticLevel, is_filter_key, misplaced_filter},
    yaml,
};

#[derive(Default)]
pub(crate) struct Directive {
    pub(crate) name: String,
    /// The text after the name, such as a tag pattern.
    pub(crate) argument: String,
    pub(crate) line: usize,
    pub(crate) children: Vec<Self>,
    parameters: Vec<Parameter>,
    is_used: Cell<bool>,
    /// Whether one diagnostic covers all of its content.
    is_skipped: Cell<bool>,
    diagnostics: RefCell<Vec<(DiagnosticLevel, usize, String)>>,
}

struct Parameter {
    key: String,
    value: String,
    /// The value with the current environment substituted, if the reader provides it.
    resolved: Option<String>,
    line: usize,
    is_used: Cell<bool>,
}

impl Parameter {
    fn is_off(&self) -> bool {
        matches!(self.value.as_str(), "" | "0")
            || crate::scalar::parse_boolean(&self.value) == Some(false)
    }
}

impl Directive {
    pub(crate) fn new(name: &str, argument: String, line: usize) -> Self {
        Self {
            name: name.to_owned(),
            argument,
            line,
            ..Self::default()
        }
    }

    pub(crate) fn push_parameter(&mut self, key: String, value: String, line: usize) {
        self.push_resolved(key, value, None, line);
    }

    /// Adds a parameter whose `resolved` value applies where the conversion needs a constant.
    pub(crate) fn push_resolved(
        &mut self,
        key: String,
        value: String,
        resolved: Option<String>,
        line: usize,
    ) {
        self.parameters.push(Parameter {
            key,
            value,
            resolved,
            line,
            is_used: Cell::new(false),
        });
    }

    pub(crate) fn sections(&self, names: &[&str]) -> Vec<&Self> {
        let named = self
            .children
            .iter()
            .filter(|it| names.contains(&it.name.as_str()));
        named.inspect(|it| it.is_used.set(true)).collect()
    }

    /// The first section with this name.
    pub(crate) fn section(&self, name: &str) -> Option<&Self> {
        self.children
            .iter()
            .find(|it| it.name == name)
            .inspect(|it| it.is_used.set(true))
    }

    pub(crate) fn plugin(&self) -> &str {
        self.ignore("@id @log_level log_level", "");
        self.constant("@type")
            .or_else(|| self.constant("type"))
            .unwrap_or_default()
    }

    /// A value that may contain environment variables. The last of several values applies.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        let mut value = None;
        for parameter in self.parameters.iter().filter(|it| it.key == key) {
            value = Some(self.read(parameter));
        }
        value
    }

    /// Whether a parameter has a value that is not off. This does not count as reading it.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.parameters
            .iter()
            .any(|it| it.key == key && !it.is_off())
    }

    /// The parameters with any of these keys, in their order.
    pub(crate) fn rules(&self, keys: &[&str]) -> Vec<(&str, &str)> {
        self.parameters
            .iter()
            .filter(|it| keys.contains(&it.key.as_str()))
            .map(|it| (it.key.as_str(), self.read(it)))
            .collect()
    }

    /// All keys and values.
    pub(crate) fn pairs(&self) -> Vec<(&str, &str)> {
        self.parameters
            .iter()
            .map(|it| (it.key.as_str(), self.read(it)))
            .collect()
    }

    fn read<'a>(&self, parameter: &'a Parameter) -> &'a str {
        parameter.is_used.set(true);
        if is_ruby(&parameter.value) || is_ruby(&parameter.key) {
            self.reject(
                &parameter.key,
                "embedded Ruby can only read `ENV` or the host name",
            );
        }
        if parameter.value.contains("\0coalesce(") {
            let message = format!(
                "the default in `{}` also applies if the variable is set but empty",
                parameter.key
            );
            self.report_line(DiagnosticLevel::Warning, parameter.line, message);
        }
        if is_dynamic(&parameter.value)
            && [r"\x24{", r"\x25Y"]
                .iter()
                .any(|it| parameter.value.contains(it))
            && parameter.key != "logstash_dateformat"
        {
            self.reject(
                &parameter.key,
                "placeholders in a variable are not expanded, so substitute the variable",
            );
        }
        &parameter.value
    }

    /// A value that the conversion depends on.
    pub(crate) fn constant(&self, key: &str) -> Option<&str> {
        let text = self.text(key)?;
        if !is_dynamic(text) {
            return Some(text);
        }

        let parameter = self.parameters.iter().rfind(|it| it.key == key)?;
        let Some(resolved) = &parameter.resolved else {
            self.reject(
                key,
                "the conversion depends on its value, so substitute the variable",
            );
            return None;
        };
        self.approximate(
            key,
            "the conversion depends on its value, so its variables are read now",
        );
        Some(resolved.as_str()).filter(|text| !text.is_empty())
    }

    pub(crate) fn required(&self, key: &str) -> &str {
        self.required_text(key);
        self.constant(key).unwrap_or_default()
    }

    pub(crate) fn required_text(&self, key: &str) -> &str {
        let text = self.text(key).unwrap_or_default();
        if text.is_empty() {
            self.report(DiagnosticLevel::Error, &format!("`{key}` is required"));
        }
        text
    }

    pub(crate) fn flag(&self, key: &str, default: bool) -> bool {
        match self.constant(key) {
            None => default,
            Some("" | "true" | "yes") => true,
            Some("false" | "no") => false,
            Some(_) => {
                self.reject(key, "expected `true` or `false`");
                default
            }
        }
    }

    /// The expression for whether a boolean parameter is set to `value`, or `None` if it never is.
    pub(crate) fn flag_condition(&self, key: &str, value: bool) -> Option<String> {
        let text = self.text(key)?;
        if !is_dynamic(text) {
            return (self.flag(key, !value) == value).then(|| "true".to_owned());
        }

        let variable = alloy_expression(text);
        let spellings = if value {
            ["true", "yes"]
        } else {
            ["false", "no"]
        };
        Some(
            spellings
                .map(|it| format!("{variable} == {}", quote(it)))
                .join(" || "),
        )
    }

    /// Reports a value other than the only one that is supported.
    pub(crate) fn require(&self, key: &str, supported: &str) {
        let is_resolved = |it: &Parameter| it.key == key && it.resolved.is_some();
        let value = if self.parameters.iter().any(is_resolved) {
            self.constant(key)
        } else {
            self.text(key)
        };
        if value.is_some_and(|value| !value.eq_ignore_ascii_case(supported)) {
            self.reject(key, &format!("only `{supported}` is supported"));
        }
    }

    /// A JSON array, or values separated by commas.
    pub(crate) fn array(&self, key: &str) -> Vec<String> {
        let text = self.constant(key).unwrap_or_default();
        if !text.starts_with('[') {
            return text
                .split(',')
                .map(|it| it.trim().to_owned())
                .filter(|it| !it.is_empty())
                .collect();
        }
        let elements = yaml::read(text).ok().and_then(|list| {
            list.elements()
                .iter()
                .map(|it| it.text().map(str::to_owned))
                .collect()
        });
        elements.unwrap_or_else(|| {
            self.reject(key, "expected an array of strings");
            Vec::new()
        })
    }

    /// A JSON object, or `key:value` pairs separated by commas.
    pub(crate) fn hash(&self, key: &str) -> Vec<(String, String)> {
        let pair = |(key, value): (&str, &str)| (key.trim().to_owned(), value.trim().to_owned());
        let pairs: Option<Vec<_>> = match self.constant(key).filter(|text| text.starts_with('{')) {
            Some(text) => yaml::read(text).ok().and_then(|map| {
                map.entries()
                    .iter()
                    .map(|it| Some((it.key.clone(), it.value.text()?.to_owned())))
                    .collect()
            }),
            None => self
                .array(key)
                .iter()
                .map(|it| it.split_once(':').map(pair))
                .collect(),
        };
        pairs.unwrap_or_else(|| {
            self.reject(key, "expected a hash of strings");
            Vec::new()
        })
    }

    /// The expression for a time such as `5`, `0.5s` or `1d`.
    pub(crate) fn duration(&self, key: &str) -> Option<String> {
        Some(quote(&format!("{}s", self.seconds(key)?)))
    }

    pub(crate) fn seconds(&self, key: &str) -> Option<f64> {
        let text = self.constant(key)?;
        let units = [
            ("s", 1.0),
            ("m", 60.0),
            ("h", 3600.0),
            ("d", 86400.0),
            ("", 1.0),
        ];
        let seconds = units.into_iter().find_map(|(unit, seconds)| {
            Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * seconds)
        });
        if seconds.is_none() {
            self.reject(key, "expected a time such as `30s`");
        }
        seconds
    }

    /// Converts string parameters, given as pairs of a key and an argument name.
    pub(crate) fn arguments(&self, names: &[(&str, &str)]) -> BlockBody {
        let mut body = BlockBody::default();
        for (key, argument) in names {
            if let Some(value) = self.text(key) {
                body.set(argument, alloy_expression(value));
            }
        }
        body
    }

    /// Accepts parameters that do not affect the data, silently if `reason` is empty. `keys` are
    /// separated by spaces, and a final `*` matches any suffix.
    pub(crate) fn ignore(&self, keys: &str, reason: &str) {
        for parameter in &self.parameters {
            let key = &parameter.key;
            if is_listed(key, keys) {
                parameter.is_used.set(true);
                if !reason.is_empty() {
                    self.report_at(
                        DiagnosticLevel::Info,
                        key,
                        format!("`{key}` is ignored: {reason}"),
                    );
                }
            }
        }
    }

    /// Warns about the parameters that nothing has read. Those in `keys` remain errors.
    pub(crate) fn ignore_unread_except(&self, keys: &str, reason: &str) {
        self.report_unread(DiagnosticLevel::Warning, reason, |key, _| {
            !is_listed(key, keys)
        });
    }

    /// Ignores the parameters that nothing has read, and whose key and value `select` accepts. A
    /// filter among them is an error.
    pub(crate) fn report_unread(
        &self,
        level: DiagnosticLevel,
        reason: &str,
        select: impl Fn(&str, &str) -> bool,
    ) {
        if self.is_skipped.get() {
            return;
        }
        for parameter in &self.parameters {
            let key = &parameter.key;
            if !select(key, &parameter.value) || parameter.is_used.replace(true) {
                continue;
            }
            if is_filter_key(key) && !parameter.is_off() {
                self.report_line(
                    DiagnosticLevel::Error,
                    parameter.line,
                    misplaced_filter(key),
                );
            } else {
                let message = format!("`{key}` is ignored: {reason}");
                self.report_line(level, parameter.line, message);
            }
        }
    }

    /// Reports a parameter whose effect differs in the result.
    pub(crate) fn approximate(&self, key: &str, difference: &str) {
        self.report_at(
            DiagnosticLevel::Inexact,
            key,
            format!("`{key}` is not converted exactly: {difference}"),
        );
    }

    pub(crate) fn reject(&self, key: &str, reason: &str) {
        self.report_at(
            DiagnosticLevel::Error,
            key,
            format!("`{key}` is not converted: {reason}"),
        );
    }

    pub(crate) fn unsupported(&self, alternative: &str) {
        let message = match self.plugin() {
            "" => "`@type` is required".to_owned(),
            plugin => format!("the plugin `{plugin}` is not converted: {alternative}"),
        };
        self.skip(DiagnosticLevel::Error, &message);
    }

    /// Accepts a definition that nothing refers to.
    pub(crate) fn allow_unused(&self) {
        if !self.is_used.replace(true) {
            self.is_skipped.set(true);
        }
    }

    /// The first section of this kind with this parameter `name`.
    pub(crate) fn definition(&self, kind: &str, name: &str) -> Option<&Self> {
        self.children
            .iter()
            .find(|it| it.name == kind && it.text("name") == Some(name))
            .inspect(|it| it.is_used.set(true))
    }

    pub(crate) fn skip(&self, level: DiagnosticLevel, message: &str) {
        self.is_skipped.set(true);
        self.report(level, message);
    }

    pub(crate) fn report(&self, level: DiagnosticLevel, message: &str) {
        self.diagnostics
            .borrow_mut()
            .push((level, self.line, message.to_owned()));
    }

    fn report_at(&self, level: DiagnosticLevel, key: &str, message: String) {
        let line = self
            .parameters
            .iter()
            .rfind(|it| it.key == key)
            .map_or(self.line, |it| it.line);
        self.report_line(level, line, message);
    }

    pub(crate) fn report_line(&self, level: DiagnosticLevel, line: usize, message: String) {
        self.diagnostics.borrow_mut().push((level, line, message));
    }

    /// Adds the diagnostics, and an error for everything that was not read.
    pub(crate) fn collect_diagnostics(&self, report: &mut ConversionReport) {
        for (level, line, message) in self.diagnostics.take() {
            report.add(level, line, message);
        }
        if self.is_skipped.get() {
            return;
        }
        for Parameter { key, line, .. } in self.parameters.iter().filter(|it| !it.is_used.get()) {
            let reason = suggest_alternative(key);
            report.error(*line, format!("`{key}` is not converted: {reason}"));
        }
        for child in &self.children {
            if child.is_used.get() {
                child.collect_diagnostics(report);
            } else {
                report.error(
                    child.line,
                    format!(
                        "`<{}>` is not converted: {}",
                        child.name,
                        suggest_alternative(&child.name)
                    ),
                );
            }
        }
    }
}

fn is_listed(key: &str, patterns: &str) -> bool {
    patterns
        .split(' ')
        .any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => key.starts_with(prefix),
            None => key == pattern,
        })
}

/// The advice for a parameter or section that nothing has read.
fn suggest_alternative(name: &str) -> &'static str {
    match name {
        "security" | "shared_key" => {
            "Corten has no shared keys; authenticate with TLS client certificates"
        }
        "worker" => "Corten is one process; move the content out of the section",
        _ => "it is unknown here, or has no equivalent; remove it if you do not need its effect",
    }
}
