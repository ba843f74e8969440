//! Converts XML responses to JSON values.

use quick_xml::{Reader, escape::unescape, events::Event};
use serde_json::{Map, Value};

/// Maximum nesting depth, far above that of real responses.
const DEPTH_MAX: usize = 64;

/// A response is not valid XML.
#[derive(Debug, thiserror::Error)]
pub(crate) enum XmlError {
    #[error(transparent)]
    Syntax(#[from] quick_xml::Error),
    #[error("elements are nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
    #[error("unexpected end of document")]
    Truncated,
    #[error("invalid character reference {0}")]
    Reference(String),
}

/// An element whose end tag has not been read.
#[derive(Default)]
struct OpenElement {
    is_list: bool,
    fields: Map<String, Value>,
    items: Vec<Value>,
    text: String,
}

impl OpenElement {
    fn take(&mut self, name: &str, value: Value) {
        if self.is_list || name == "item" {
            self.items.push(value);
        } else {
            self.fields.insert(name.to_owned(), value);
        }
    }

    fn into_value(self) -> Value {
        if !self.items.is_empty() {
            Value::Array(self.items)
        } else if !self.fields.is_empty() {
            Value::Object(self.fields)
        } else {
            Value::String(self.text)
        }
    }
}

/// Parses the root element. Elements that are in `lists` or have `item` children become arrays,
/// those with other children objects, and the rest strings.
///
/// # Errors
/// Fails on invalid XML.
pub(crate) fn parse_document(text: &str, lists: &[&str]) -> Result<Value, XmlError> {
    let mut open: Vec<OpenElement> = Vec::new();
    let mut reader = Reader::from_str(text);
    loop {
        let event = reader.read_event()?;
        let (name, value) = match &event {
            Event::Start(_) if open.len() == DEPTH_MAX => {
                return Err(XmlError::TooDeep);
            }
            Event::Start(tag) => {
                let is_list = lists
                    .iter()
                    .any(|name| name.as_bytes() == tag.name().into_inner());
                open.push(OpenElement {
                    is_list,
                    ..OpenElement::default()
                });
                continue;
            }
            // The reader has checked that the end tag matches an open element.
            Event::End(tag) => (tag.name(), open.pop().unwrap_or_default().into_value()),
            Event::Empty(tag) => (tag.name(), Value::Null),
            Event::Eof => return Err(XmlError::Truncated),
            content => {
                if let Some(element) = open.last_mut() {
                    append_text(&mut element.text, content)?;
                }
                continue;
            }
        };

        match open.last_mut() {
            None => return Ok(value),
            Some(outer) => outer.take(&String::from_utf8_lossy(name.as_ref()), value),
        }
    }
}

fn append_text(text: &mut String, event: &Event<'_>) -> Result<(), XmlError> {
    match event {
        Event::Text(_) | Event::CData(_) => text.push_str(&String::from_utf8_lossy(event)),
        Event::GeneralRef(name) => {
            let reference = format!("&{};", String::from_utf8_lossy(name));
            let character =
                unescape(&reference).map_err(|_| XmlError::Reference(reference.clone()))?;
            text.push_str(&character);
        }
        _ => {}
    }
    Ok(())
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
        assert_eq!(parse_document(text, &[]).unwrap(), expected);
        let text = "<a b='>'>x<!-- <c> --><![CDATA[<&]]></a>";
        assert_eq!(parse_document(text, &[]).unwrap(), json!("x<&"));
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
            assert!(parse_document(text, &[]).is_err(), "{text:.20}");
        }
    }
}
