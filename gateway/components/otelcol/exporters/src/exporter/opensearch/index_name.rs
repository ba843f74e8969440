//! Index names with attributes and a time in them.

use support::ArgumentError;

use crate::{
    bulk::{check_index, index_part, routing_attribute},
    item::ItemContext,
    value::{JsonMap, to_timestamp},
};

/// The parts of a time format, with their `strftime` equivalents.
const TIME_TOKENS: [(&str, &str); 11] = [
    ("yyyy", "%Y"),
    ("yy", "%y"),
    ("MM", "%m"),
    ("dd", "%d"),
    ("HH", "%H"),
    ("mm", "%M"),
    ("ss", "%S"),
    ("-", "-"),
    (".", "."),
    ("_", "_"),
    ("+", "+"),
];

pub(super) struct IndexTemplate {
    prefix: String,
    /// Each attribute key, with the literal text that follows it.
    placeholders: Vec<(String, String)>,
    fallback: String,
    /// The `strftime` format of the suffix.
    time_format: String,
}

impl IndexTemplate {
    pub(super) fn parse(
        argument: &'static str,
        template: &str,
        fallback: &str,
    ) -> Result<Self, ArgumentError> {
        let mut parts = template.split("%{");
        let prefix = parts.next().unwrap_or_default().to_owned();
        check_index(argument, &prefix)?;
        let mut placeholders = Vec::new();
        for part in parts {
            let unclosed = || ArgumentError::new(argument, "has a %{ without a closing }");
            let (key, literal) = part.split_once('}').ok_or_else(unclosed)?;
            check_index(argument, literal)?;
            placeholders.push((key.to_owned(), literal.to_owned()));
        }
        let fallback = if fallback.is_empty() {
            "unknown"
        } else {
            fallback
        };
        Ok(Self {
            prefix,
            placeholders,
            fallback: fallback.to_owned(),
            time_format: String::new(),
        })
    }

    pub(super) fn with_time(
        mut self,
        argument: &'static str,
        mut format: &str,
    ) -> Result<Self, ArgumentError> {
        if !format.is_empty() {
            self.time_format.push('-');
        }
        while !format.is_empty() {
            let Some((token, directive)) = TIME_TOKENS
                .iter()
                .find(|(token, _)| format.starts_with(*token))
            else {
                let message = format!(
                    "is invalid at {format:?}: expected yyyy, yy, MM, dd, HH, mm, ss or one of -._+"
                );
                return Err(ArgumentError::new(argument, message));
            };
            self.time_format.push_str(directive);
            format = &format[token.len()..];
        }
        Ok(self)
    }

    pub(super) fn render(
        &self,
        context: &ItemContext<'_>,
        attributes: &JsonMap,
        time: u64,
    ) -> String {
        let mut name = self.prefix.clone();
        for (key, literal) in &self.placeholders {
            let value = routing_attribute(context, attributes, key);
            name.push_str(&index_part(value.unwrap_or(&self.fallback)));
            name.push_str(literal);
        }
        format!("{name}{}", to_timestamp(time).strftime(&self.time_format))
    }
}
