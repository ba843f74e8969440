//! Reads an exception from fields, which loggers write as text, as an object, or as several fields
//! with a common prefix.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::Value;

use super::stack_trace::CauseChain;

/// The names of an exception, or of a cause within one. Each precedes its own prefixes.
const EXCEPTION_KEYS: &[&str] = &[
    "exception",
    "exc_info",
    "exc",
    "error",
    "err",
    "thrown",
    "throwable",
    "cause",
    "innerexception",
    "@x",
];

const TYPE_KEYS: &[&str] = &["type", "kind", "name", "class"];
const MESSAGE_KEYS: &[&str] = &["message", "msg", "value"];

/// These also count outside an exception.
const STACK_KEYS: &[&str] = &["stacktrace", "stack_trace", "stack", "traceback"];

/// Causes that are nested further are ignored.
const DEPTH_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExceptionPart {
    /// An object, or text that has the other parts.
    Whole,
    Type,
    Message,
    Stack,
}

/// One exception of a chain.
#[derive(Debug, Default)]
struct ExceptionParts {
    type_name: String,
    message: CauseChain,
    stack: CauseChain,
}

/// The exceptions of a line, by how deeply they are nested.
#[derive(Debug, Default)]
pub(super) struct ExceptionFields(BTreeMap<usize, ExceptionParts>);

impl ExceptionFields {
    /// Returns whether `key` names an exception or a part of one. `value` may be JSON.
    pub(super) fn add<'a>(
        &mut self,
        key: &str,
        value: impl FnOnce() -> Option<Cow<'a, str>>,
    ) -> bool {
        let Some((depth, part)) = locate(key, 0) else {
            return false;
        };
        let text = value().unwrap_or_default();
        let json = text
            .starts_with(['{', '['])
            .then(|| serde_json::from_str::<Value>(&text));
        match json {
            Some(Ok(json)) => self.add_json(depth, part, &json),
            _ => self.add_text(depth, part, &text),
        }
        true
    }

    fn add_json(&mut self, depth: usize, part: ExceptionPart, json: &Value) {
        match json {
            Value::String(text) => self.add_text(depth, part, text),
            Value::Object(fields) if part == ExceptionPart::Whole => {
                for (key, value) in fields {
                    if let Some((depth, part)) = locate(key, depth) {
                        self.add_json(depth, part, value);
                    }
                }
            }
            // The lines of a stack trace, or a chain of exceptions.
            Value::Array(elements) => {
                let lines: Vec<_> = elements.iter().filter_map(Value::as_str).collect();
                self.add_text(depth, part, &lines.join("\n"));
                let objects = elements.iter().filter(|element| element.is_object());
                for (depth, object) in (depth..=DEPTH_MAX).zip(objects) {
                    self.add_json(depth, part, object);
                }
            }
            Value::Number(_) | Value::Bool(_) => self.add_text(depth, part, &json.to_string()),
            Value::Object(_) | Value::Null => {}
        }
    }

    fn add_text(&mut self, depth: usize, part: ExceptionPart, text: &str) {
        let parts = self.0.entry(depth).or_default();
        match part {
            ExceptionPart::Type => text.trim().clone_into(&mut parts.type_name),
            ExceptionPart::Whole | ExceptionPart::Message => {
                parts.message.append(&CauseChain::from_text(text));
            }
            ExceptionPart::Stack => parts.stack.append(&CauseChain::from_text(text)),
        }
    }

    /// Appends the exceptions as a stack trace would print them.
    pub(super) fn append_to(&self, causes: &mut CauseChain) {
        for parts in self.0.values() {
            let ExceptionParts {
                type_name,
                message,
                stack,
            } = parts;
            let short_type = type_name.rsplit('.').next().unwrap_or_default();
            // Most stack traces repeat the type and the message, but those of Go have only frames.
            let first_line = message.first.lines().next().unwrap_or_default();
            if !stack.contains(short_type) || !stack.contains(first_line) {
                let repeats_type = message.first.starts_with(type_name.as_str());
                let prefix = if repeats_type { "" } else { type_name.as_str() };
                causes.push(&format!("{prefix} {}", message.first));
                causes.push(&message.last);
            }
            causes.append(stack);
        }
    }
}

/// Returns the depth of the exception that `key` belongs to. `parent` is that of the enclosing one,
/// or 0. Loki writes `exception.type` as `exception_type`, and other loggers as `exceptionType`.
fn locate(key: &str, parent: usize) -> Option<(usize, ExceptionPart)> {
    let (mut rest, mut depth) = (key, parent);
    while let Some(name) = EXCEPTION_KEYS.iter().find(|name| {
        let prefix = rest.get(..name.len());
        prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(name))
    }) {
        rest = rest[name.len()..].trim_start_matches(['.', '_']);
        depth += 1;
    }

    let is_in = |keys: &[&str]| keys.iter().any(|key| key.eq_ignore_ascii_case(rest));
    let part = match depth {
        0..=DEPTH_MAX if is_in(STACK_KEYS) => ExceptionPart::Stack,
        1..=DEPTH_MAX if rest.is_empty() => ExceptionPart::Whole,
        1..=DEPTH_MAX if is_in(TYPE_KEYS) => ExceptionPart::Type,
        1..=DEPTH_MAX if is_in(MESSAGE_KEYS) => ExceptionPart::Message,
        _ => return None,
    };
    Some((depth.max(1), part))
}
