//! The rules that remove and mask attributes.

use std::borrow::Cow;

use engine::relabel::search;
use hashbrown::HashSet;
use protos::{
    Attribute, AttributeValue, Fields, MemoryMeter, Signal, Span,
    edit::{AttributeList, Encoded, Message, edit_metered},
    write,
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

/// The field numbers of an `AnyValue`'s array and map.
const LIST: u32 = 5;
const MAP: u32 = 6;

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
    /// Span events and links.
    PartsOfSpans,
}

/// The outcome for one element of an array or map.
enum ElementOutcome {
    Kept,
    Changed(Vec<u8>),
    Removed,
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
        let mut has_span_parts = false;
        for step in [
            RedactionPass::Resources,
            RedactionPass::Scopes,
            RedactionPass::Items,
            RedactionPass::PartsOfSpans,
        ] {
            if step != RedactionPass::PartsOfSpans || has_span_parts {
                let before = edited.as_deref().unwrap_or(body);
                edited = self
                    .run_pass(step, signal, before, meter, &mut has_span_parts)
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
        has_span_parts: &mut bool,
    ) -> Option<Vec<u8>> {
        edit_metered(signal, body, meter, |resource| match step {
            RedactionPass::Resources => self.attributes(resource),
            _ => resource.each(&mut |scope| match step {
                RedactionPass::Scopes => self.attributes(scope),
                _ => scope.each(&mut |entry| match (step, signal) {
                    (RedactionPass::Items, Signal::Logs) => self.log_record(entry),
                    (RedactionPass::Items, Signal::Traces) => {
                        self.span(entry);
                        *has_span_parts |= entry.may_have_events_or_links();
                    }
                    _ => entry.each(&mut |part| self.attributes(part)),
                }),
            }),
        })
    }

    fn attributes(&self, message: &mut Message<'_, '_>) {
        message.attributes(|list| self.redact(list));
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

    fn redact(&self, list: &mut AttributeList<'_>) {
        let mut report = RedactionReport::nothing(self.summary);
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
            let text = match value {
                AttributeValue::Text(text) => Cow::Borrowed(text),
                value if self.all_types => value.to_text(),
                _ => Cow::Borrowed(""),
            };
            if matches_any(&self.allowed_values, &text) {
                report.allowed.record(key);
                return None;
            }
            let masked = if matches_any(&self.blocked_key_patterns, key) {
                self.mask.mask_all(&text)
            } else {
                self.masked(&text, |text| {
                    self.sanitizers.attribute(key, text, system.as_deref())
                })?
            };
            report.masked.record(key);
            Some(Encoded::from(&*masked))
        };
        if self.needs_keys {
            list.update(mask_value);
        } else {
            list.update_values(|value| mask_value("", value));
        }

        report.write_summary(list, ATTRIBUTES);
    }

    fn log_record(&self, record: &mut Message<'_, '_>) {
        let mut report = RedactionReport::nothing(self.summary);
        let body = Fields::new(record.bytes()).filter(|field| field.number == BODY_FIELD);
        let body = body.last().and_then(|field| field.value.bytes());
        let body = body.and_then(|body| self.value("", body, &mut report));
        record.attributes(|list| {
            self.redact(list);
            report.write_summary(list, BODY);
        });
        if let Some(body) = body {
            record.set_message(BODY_FIELD, body);
        }
    }

    /// Returns the replacement for a value in a body, if it changes. `path` is empty for the body
    /// itself.
    fn value(&self, path: &str, value: &[u8], report: &mut RedactionReport) -> Option<Vec<u8>> {
        match AttributeValue::new(value) {
            AttributeValue::Map(_) => rewrite_elements(value, MAP, |pair| {
                let Attribute { key, value } = Attribute::new(pair);
                let path = join_path(path, key);
                if self.ignores(key) {
                    report.ignored.record(&path);
                    return ElementOutcome::Kept;
                }
                if !self.allows(key) {
                    report.removed.record(&path);
                    return ElementOutcome::Removed;
                }

                let changed = if matches_any(&self.blocked_key_patterns, key) {
                    report.masked.record(&path);
                    Some(encode_text(
                        &self.mask.mask_all(value.as_str().unwrap_or_default()),
                    ))
                } else {
                    let value = Fields::new(pair).filter(|field| field.number == 2);
                    let value = value.last().and_then(|field| field.value.bytes());
                    value.and_then(|value| self.value(&path, value, report))
                };
                changed.map_or(ElementOutcome::Kept, |changed| {
                    let mut pair = Vec::new();
                    write::bytes(&mut pair, 1, key.as_bytes());
                    write::bytes(&mut pair, 2, &changed);
                    ElementOutcome::Changed(pair)
                })
            }),
            AttributeValue::Array(_) => {
                let mut index = 0;
                rewrite_elements(value, LIST, |element| {
                    let subscript = format!("[{index}]");
                    let path = join_path(path, &subscript);
                    index += 1;
                    let changed = self.value(&path, element, report);
                    changed.map_or(ElementOutcome::Kept, ElementOutcome::Changed)
                })
            }
            value => {
                let shown = value.to_text();
                let is_body = path.is_empty();
                if matches_any(&self.allowed_values, &shown) {
                    if !is_body {
                        report.allowed.record(path);
                    }
                    return None;
                }
                let masked = self.masked(&shown, |text| self.sanitizers.body(text))?;
                report.masked.record(if is_body { "body" } else { path });
                Some(encode_text(&masked))
            }
        }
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
    ) -> Option<String> {
        let mut masked = Cow::Borrowed(text);
        for pattern in &self.blocked_values {
            if let Some(replaced) = self.mask.mask_matches(pattern, &masked) {
                masked = Cow::Owned(replaced);
            }
        }
        let masked = sanitize(masked);
        (masked != text).then(|| masked.into_owned())
    }
}

fn matches_any(patterns: &[Regex], text: &str) -> bool {
    patterns.iter().any(|pattern| pattern.is_match(text))
}

fn join_path<'p>(path: &str, part: &'p str) -> Cow<'p, str> {
    match path {
        "" => part.into(),
        path => [path, part].join(".").into(),
    }
}

/// Encodes a string as an `AnyValue`.
fn encode_text(text: &str) -> Vec<u8> {
    let mut value = Vec::new();
    write::bytes(&mut value, 1, text.as_bytes());
    value
}

/// Rewrites the elements of the array or map in field `number`. Returns `None` if nothing changes.
fn rewrite_elements(
    value: &[u8],
    number: u32,
    mut change: impl FnMut(&[u8]) -> ElementOutcome,
) -> Option<Vec<u8>> {
    let list = Fields::new(value).filter(|field| field.number == number);
    let list = list.last()?.value.bytes()?;
    let mut out = Vec::new();
    let mut is_changed = false;
    for field in Fields::new(list) {
        let part = field.value.bytes().filter(|_| field.number == 1);
        match part.map_or(ElementOutcome::Kept, &mut change) {
            ElementOutcome::Kept => out.extend_from_slice(field.raw),
            ElementOutcome::Changed(part) => {
                write::bytes(&mut out, 1, &part);
                is_changed = true;
            }
            ElementOutcome::Removed => is_changed = true,
        }
    }
    is_changed.then(|| {
        let mut value = Vec::new();
        write::bytes(&mut value, number, &out);
        value
    })
}
