//! Converts EC2's XML responses to JSON values.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// Maximum nesting depth, far above that of real responses.
const DEPTH_MAX: usize = 64;

/// An element whose end tag has not been read.
struct OpenElement<'a> {
    name: &'a str,
    fields: Map<String, Value>,
    items: Vec<Value>,
}

impl<'a> OpenElement<'a> {
    fn new(name: &'a str) -> Self {
        Self {
            name,
            fields: Map::new(),
            items: Vec::new(),
        }
    }

    fn take(&mut self, name: &str, value: Value) {
        match name {
            "item" => self.items.push(value),
            _ => drop(self.fields.insert(name.to_owned(), value)),
        }
    }

    /// Returns the element's value. `text` is the content before its end tag.
    fn end(self, text: &str) -> Result<Value, String> {
        if !self.items.is_empty() {
            return Ok(Value::Array(self.items));
        }
        if !self.fields.is_empty() {
            return Ok(Value::Object(self.fields));
        }
        unescape(text).map(|text| Value::String(text.into_owned()))
    }
}

/// Parses the root element. Elements with `item` children become arrays, those with other children
/// objects, and the rest strings.
///
/// # Errors
/// Fails on invalid XML.
pub(super) fn read(text: &str) -> Result<Value, String> {
    let mut open: Vec<OpenElement<'_>> = Vec::new();
    let mut rest = text;
    while let Some((before, found)) = rest.split_once('<') {
        let Some((tag, after)) = found.split_once('>') else {
            break;
        };
        rest = after;
        if let Some(name) = tag.strip_prefix('/') {
            let Some(element) = open.pop().filter(|element| element.name == name.trim()) else {
                return Err(format!("unexpected end tag </{name}>"));
            };
            let value = element.end(before)?;
            match open.last_mut() {
                None => return Ok(value),
                Some(outer) => outer.take(name.trim(), value),
            }
        } else if let Some(tag) = tag.strip_suffix('/') {
            match open.last_mut() {
                None => return Ok(Value::Null),
                Some(outer) => outer.take(name(tag), Value::Null),
            }
        } else if !tag.starts_with(['?', '!']) {
            if open.len() == DEPTH_MAX {
                return Err(format!(
                    "elements are nested more than {DEPTH_MAX} levels deep"
                ));
            }
            open.push(OpenElement::new(name(tag)));
        }
    }
    Err("unexpected end of document".to_owned())
}

/// Returns a tag's name without its attributes.
fn name(tag: &str) -> &str {
    tag.split_whitespace().next().unwrap_or_default()
}

/// Decodes entity and character references.
fn unescape(text: &str) -> Result<Cow<'_, str>, String> {
    if !text.contains('&') {
        return Ok(Cow::Borrowed(text));
    }
    let mut parts = text.split('&');
    let mut found = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let letter = part.split_once(';').and_then(|(name, rest)| {
            let letter = match name {
                "amp" => '&',
                "apos" => '\'',
                "gt" => '>',
                "lt" => '<',
                "quot" => '"',
                _ => char::from_u32(match name.strip_prefix("#x") {
                    Some(digits) => u32::from_str_radix(digits, 16).ok()?,
                    None => name.strip_prefix('#')?.parse().ok()?,
                })?,
            };
            Some((letter, rest))
        });
        let (letter, rest) =
            letter.ok_or_else(|| format!("invalid character reference &{part}"))?;
        found.push(letter);
        found.push_str(rest);
    }
    Ok(Cow::Owned(found))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn elements_become_arrays_objects_and_strings() {
        let text = "<?xml version=\"1.0\"?>\n<R xmlns=\"x\"><!-- a --><set>\n <item><a>1</a><b/></item>\n \
                    <item><a> x &lt;&#38;&#x41; </a></item></set><none/><empty></empty></R>";
        let expected = json!({
            "set": [{ "a": "1", "b": null }, { "a": " x <&A " }], "none": null, "empty": "",
        });
        assert_eq!(read(text), Ok(expected));
    }

    #[test]
    fn invalid_xml_is_rejected() {
        let deep = "<a>".repeat(1_000_000);
        for text in [
            "",
            "no",
            "<a>",
            "<a><b></a></b>",
            "</a>",
            "<a>&x;</a>",
            "<a>&",
            "<a",
            &deep,
        ] {
            assert!(read(text).is_err(), "{text:.20}");
        }
    }
}
