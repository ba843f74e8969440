//! The rules that remove and mask attributes.

use std::borrow::Cow;

use engine::relabel::search;
use hashbrown::{HashMap, HashSet};
use protos::{
    AttributeValue, Fields, MemoryMeter, Signal, Span,
    edit::{
        AttributeList, ElementChange, Encoded, Message, edit_elements, edit_metered,
        replace_scalars,
    },
};
use regex::Regex;
use support::ArgumentError;

use super::{
    Arguments,
    mask::MaskFunction,
    sanitizers::Sanitizers,
    summary::{ATTRIBUTES, BODY, RedactionReport, SummaryLevel},
};

/// The field number of a log record's body.
const BODY_FIELD: u32 = 5;

/// The field number of a span's name.
const NAME_FIELD: u32 = 5;

/// The characters that JSON puts around a value.
const JSON_DELIMITERS: [char; 7] = ['"', ',', ':', '[', ']', '{', '}'];

#[derive(Debug)]
pub(super) struct RedactionRules {
    /// `None` if all keys are allowed.
    allowed_keys: Option<HashSet<String>>,
    ignored_keys: HashSet<String>,
    ignored_key_patterns: Vec<Regex>,
    blocked_key_patterns: Vec<Regex>,
    allowed_values: Vec<Regex>,
    blocked_values: Vec<Regex>,
    all_types: bool,
    mask: MaskFunction,
    sanitizers: Sanitizers,
    summary: SummaryLevel,
    /// Whether the treatment of a value depends on its key.
    needs_keys: bool,
}

/// One pass over a request. Separate passes are needed because fields may be encoded in any order,
/// and edits follow the byte order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RedactionPass {
    Resources,
    Scopes,
    /// Log records, spans or data points.
    Items,
    /// Span events and links, or exemplars.
    PartsOfItems,
}

/// What contains a nested value, which selects the rules that apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueOwner<'a> {
    Body,
    /// An attribute, with the database system of its item.
    Attribute {
        key: &'a str,
        system: Option<&'a str>,
    },
    /// An attribute whose JSON text is masked afterwards. It has the indexes of the value patterns
    /// that do not match that text, as anchored ones never do.
    JsonText(&'a [usize]),
}

impl RedactionRules {
    pub(super) fn new(arguments: &Arguments) -> Result<Self, ArgumentError> {
        let patterns = |name: &'static str, list: &[String]| {
            let patterns = list.iter().map(|pattern| search(pattern));
            let patterns = patterns.collect::<Result<Vec<Regex>, _>>();
            patterns.map_err(|error| ArgumentError::new(name, format!("is invalid: {error}")))
        };
        let allowed_keys = arguments.allowed_keys.iter().cloned();
        let summary_keys = ATTRIBUTES.into_iter().chain(BODY);
        let summary_keys = summary_keys.flat_map(|(keys, count)| keys.into_iter().chain([count]));
        let allowed_keys = allowed_keys
            .chain(summary_keys.map(str::to_owned))
            .collect();

        Ok(Self {
            allowed_keys: (!arguments.allow_all_keys).then_some(allowed_keys),
            ignored_keys: arguments.ignored_keys.iter().cloned().collect(),
            ignored_key_patterns: patterns(
                "ignored_key_patterns",
                &arguments.ignored_key_patterns,
            )?,
            blocked_key_patterns: patterns(
                "blocked_key_patterns",
                &arguments.blocked_key_patterns,
            )?,
            allowed_values: patterns("allowed_values", &arguments.allowed_values)?,
            blocked_values: patterns("blocked_values", &arguments.blocked_values)?,
            all_types: arguments.redact_all_types,
            mask: MaskFunction::new(
                &arguments.hash_function,
                arguments.hmac_key.as_ref(),
                &arguments.masking_string,
            )?,
            sanitizers: Sanitizers::new(
                arguments.url_sanitizer.as_ref(),
                arguments.db_sanitizer.as_ref(),
            ),
            summary: arguments.summary,
            needs_keys: !arguments.ignored_keys.is_empty()
                || !arguments.ignored_key_patterns.is_empty()
                || !arguments.blocked_key_patterns.is_empty()
                || arguments.url_sanitizer.is_some()
                || arguments.db_sanitizer.is_some()
                || arguments.summary == SummaryLevel::Debug,
        })
    }

    /// Returns the redacted request, or `None` if nothing changes.
    pub(super) fn apply(
        &self,
        signal: Signal,
        body: &[u8],
        meter: &mut dyn MemoryMeter,
    ) -> Option<Vec<u8>> {
        let mut edited = None;
        let mut has_parts = false;
        for step in [
            RedactionPass::Resources,
            RedactionPass::Scopes,
            RedactionPass::Items,
            RedactionPass::PartsOfItems,
        ] {
            if step != RedactionPass::PartsOfItems || has_parts {
                let before = edited.as_deref().unwrap_or(body);
                edited = self
                    .run_pass(step, signal, before, meter, &mut has_parts)
                    .or(edited);
            }
        }
        edited
    }

    fn run_pass(
        &self,
        step: RedactionPass,
        signal: Signal,
        body: &[u8],
        meter: &mut dyn MemoryMeter,
        has_parts: &mut bool,
    ) -> Option<Vec<u8>> {
        edit_metered(signal, body, meter, |resource| match step {
            RedactionPass::Resources => self.attributes(resource),
            _ => resource.each(&mut |scope| match step {
                RedactionPass::Scopes => self.attributes(scope),
                _ => scope.each(&mut |entry| match (step, signal) {
                    (RedactionPass::Items, Signal::Logs) => self.log_record(entry),
                    (RedactionPass::Items, Signal::Traces) => {
                        self.span(entry);
                        *has_parts |= entry.may_have_events_or_links();
                    }
                    (RedactionPass::Items, _) => entry.each(&mut |point| {
                        self.attributes(point);
                        *has_parts |= point.may_have_exemplars();
                    }),
                    (_, Signal::Metrics) => entry.each(&mut |point| self.exemplars(point)),
                    _ => entry.each(&mut |part| self.attributes(part)),
                }),
            }),
        })
    }

    fn attributes(&self, message: &mut Message<'_, '_>) {
        message.attributes(|list| self.redact(list, self.summary));
    }

    /// Exemplars get no summary, because Prometheus limits their labels to 128 characters.
    fn exemplars(&self, point: &mut Message<'_, '_>) {
        point.each_exemplar(&mut |exemplar| {
            exemplar.attributes(|list| self.redact(list, SummaryLevel::None));
        });
    }

    fn span(&self, message: &mut Message<'_, '_>) {
        let span = Span::new(message.bytes());
        self.attributes(message);
        if self.sanitizers.sanitizes_span_names()
            && !matches_any(&self.allowed_values, span.name())
            && let Some(name) = self.sanitizers.span_name(span)
        {
            message.set_text(NAME_FIELD, name);
        }
    }

    fn redact(&self, list: &mut AttributeList<'_>, summary: SummaryLevel) {
        let mut report = RedactionReport::nothing(summary);
        let system = self
            .sanitizers
            .system(|key| list.get(key).map(Encoded::view));
        if self.allowed_keys.is_some() {
            list.retain(|key| {
                let stays = self.ignores(key) || self.allows(key);
                if !stays {
                    report.removed.record(key);
                }
                stays
            });
        }

        let mut mask_value = |key: &str, value: AttributeValue<'_>| {
            if self.ignores(key) {
                report.ignored.record(key);
                return None;
            }
            let text = match &value {
                AttributeValue::Text(text) => Cow::Borrowed(*text),
                value if self.all_types => value.to_text(),
                _ => Cow::Borrowed(""),
            };
            let system = system.as_deref();
            let is_allowed = matches_any(&self.allowed_values, &text);
            let is_blocked = matches_any(&self.blocked_key_patterns, key);
            let masked = if value.has_elements() && !is_blocked {
                let json = (self.all_types && !is_allowed).then_some(&*text);
                self.attribute_elements(key, &value, json, system)
            } else if is_allowed {
                None
            } else if is_blocked {
                self.mask_scalars(&value)
            } else {
                self.masked(&text, |text| self.sanitizers.attribute(key, text, system))
            };
            if masked.is_some() {
                report.masked.record(key);
            } else if is_allowed {
                report.allowed.record(key);
            }
            masked
        };
        if self.needs_keys {
            list.update(mask_value);
        } else {
            list.update_values(|value| mask_value("", value));
        }

        report.write_summary(list, ATTRIBUTES);
    }

    /// Redacts an array or map in an attribute. `json` is its text, if `redact_all_types` applies
    /// the patterns to that too.
    fn attribute_elements(
        &self,
        key: &str,
        value: &AttributeValue<'_>,
        json: Option<&str>,
        system: Option<&str>,
    ) -> Option<Encoded<'static>> {
        // The summary lists only the attribute's own key.
        let mut report = RedactionReport::nothing(SummaryLevel::None);
        let needs_text = json.is_some_and(|json| {
            let mut patterns = self.blocked_values.iter();
            patterns.any(|pattern| self.matches_beyond_scalars(pattern, value, json))
                || self.sanitizers.attribute(key, json.into(), system) != json
        });
        if !needs_text {
            return self.nested(
                ValueOwner::Attribute { key, system },
                "",
                value,
                &mut report,
            );
        }

        let unmatched: Vec<usize> = (0..self.blocked_values.len())
            .filter(|index| !self.blocked_values[*index].is_match(json.unwrap_or_default()))
            .collect();
        let by_elements = self.nested(ValueOwner::JsonText(&unmatched), "", value, &mut report);
        let masked = {
            let json = by_elements
                .as_ref()
                .map_or_else(|| value.to_text(), |it| it.view().to_text());
            self.masked(&json, |text| self.sanitizers.attribute(key, text, system))
        };
        masked.or(by_elements)
    }

    /// Whether a pattern matches a part of a value's JSON text that masking each scalar would miss,
    /// such as `"password":"[^"]*"`.
    fn matches_beyond_scalars(
        &self,
        pattern: &Regex,
        value: &AttributeValue<'_>,
        json: &str,
    ) -> bool {
        let mut missed: HashMap<&str, usize> = HashMap::new();
        for found in pattern.find_iter(json) {
            *missed
                .entry(found.as_str().trim_matches(JSON_DELIMITERS))
                .or_default() += 1;
        }
        if missed.is_empty() {
            return false;
        }

        self.each_checked_scalar(value, &mut |text| {
            for found in pattern.find_iter(text) {
                if let Some(count) = missed.get_mut(found.as_str().trim_matches(JSON_DELIMITERS)) {
                    *count = count.saturating_sub(1);
                }
            }
        });
        missed.values().any(|count| *count > 0)
    }

    /// Visits the text of each scalar that is neither ignored nor allowed.
    fn each_checked_scalar(&self, value: &AttributeValue<'_>, visit: &mut dyn FnMut(&str)) {
        match value {
            AttributeValue::Array(elements) => {
                for element in elements.clone() {
                    self.each_checked_scalar(&element, visit);
                }
            }
            AttributeValue::Map(entries) => {
                for entry in entries.clone().filter(|entry| !self.ignores(entry.key)) {
                    self.each_checked_scalar(&entry.value, visit);
                }
            }
            scalar => {
                let text = scalar.to_text();
                if !matches_any(&self.allowed_values, &text) {
                    visit(&text);
                }
            }
        }
    }

    fn log_record(&self, record: &mut Message<'_, '_>) {
        let mut report = RedactionReport::nothing(self.summary);
        let body = Fields::new(record.bytes()).filter(|field| field.number == BODY_FIELD);
        let body = body.last().and_then(|field| field.value.bytes());
        let body = body.and_then(|body| self.body(&AttributeValue::new(body), &mut report));
        record.attributes(|list| {
            self.redact(list, self.summary);
            report.write_summary(list, BODY);
        });
        if let Some(body) = body {
            record.set_message(BODY_FIELD, body.into_bytes().into_owned());
        }
    }

    fn body(
        &self,
        body: &AttributeValue<'_>,
        report: &mut RedactionReport,
    ) -> Option<Encoded<'static>> {
        if body.has_elements() {
            return self.nested(ValueOwner::Body, "", body, report);
        }
        let text = body.to_text();
        if matches_any(&self.allowed_values, &text) {
            return None;
        }
        let masked = self.masked(&text, |text| self.sanitizers.body(text))?;
        report.masked.record("body");
        Some(masked)
    }

    /// Returns the replacement for an array, a map or one of their elements, if it changes.
    fn nested(
        &self,
        owner: ValueOwner<'_>,
        path: &str,
        value: &AttributeValue<'_>,
        report: &mut RedactionReport,
    ) -> Option<Encoded<'static>> {
        if !value.has_elements() {
            return self.nested_scalar(owner, path, value, report);
        }

        let mut index = 0;
        edit_elements(value, |key, element| {
            let path = report.element_path(path, key, index);
            index += 1;
            match key {
                Some(key) if self.ignores(key) => {
                    report.ignored.record(&path);
                    ElementChange::Keep
                }
                Some(key) if owner == ValueOwner::Body && !self.allows(key) => {
                    report.removed.record(&path);
                    ElementChange::Remove
                }
                Some(key) if matches_any(&self.blocked_key_patterns, key) => {
                    report.masked.record(&path);
                    self.mask_scalars(element).into()
                }
                _ => self.nested(owner, &path, element, report).into(),
            }
        })
    }

    fn nested_scalar(
        &self,
        owner: ValueOwner<'_>,
        path: &str,
        value: &AttributeValue<'_>,
        report: &mut RedactionReport,
    ) -> Option<Encoded<'static>> {
        let text = match owner {
            ValueOwner::Attribute { .. } if !self.all_types => Cow::Borrowed(value.as_str()?),
            _ => value.to_text(),
        };
        if matches_any(&self.allowed_values, &text) {
            report.allowed.record(path);
            return None;
        }
        if let ValueOwner::JsonText(unmatched) = owner {
            // Masking only a part could hide the rest from the patterns for the JSON text.
            let mut patterns = unmatched.iter().map(|index| &self.blocked_values[*index]);
            let is_blocked = patterns.any(|pattern| pattern.is_match(&text));
            return is_blocked.then(|| self.mask_scalars(value)).flatten();
        }
        let masked = self.masked(&text, |text| match owner {
            ValueOwner::Attribute { key, system } => self.sanitizers.attribute(key, text, system),
            _ => self.sanitizers.body(text),
        })?;
        report.masked.record(path);
        Some(masked)
    }

    /// Masks the value of a blocked key. Nothing inside it is exempt.
    fn mask_scalars(&self, value: &AttributeValue<'_>) -> Option<Encoded<'static>> {
        replace_scalars(value, &|scalar| {
            Encoded::from(self.mask.mask_all(&scalar.to_text()).as_str())
        })
    }

    fn allows(&self, key: &str) -> bool {
        let keys = self.allowed_keys.as_ref();
        keys.is_none_or(|keys| keys.contains(key))
    }

    fn ignores(&self, key: &str) -> bool {
        self.ignored_keys.contains(key) || matches_any(&self.ignored_key_patterns, key)
    }

    /// Masks and sanitizes a string. Returns `None` if it does not change.
    fn masked<'t>(
        &self,
        text: &'t str,
        sanitize: impl FnOnce(Cow<'t, str>) -> Cow<'t, str>,
    ) -> Option<Encoded<'static>> {
        let mut masked = Cow::Borrowed(text);
        for pattern in &self.blocked_values {
            if let Some(replaced) = self.mask.mask_matches(pattern, &masked) {
                masked = Cow::Owned(replaced);
            }
        }
        let masked = sanitize(masked);
        (masked != text).then(|| Encoded::from(&*masked))
    }
}

fn matches_any(patterns: &[Regex], text: &str) -> bool {
    patterns.iter().any(|pattern| pattern.is_match(text))
}
