//! Transformer operators, each of which makes one change to an entry.

use gocompat::quoted::unquote_escape;
use ottl::Compile;

use crate::{
    EntryError, EntryField, LogEntry, Map, SettingError, Value, expression::Expression,
    field::FieldRoot, pipeline::Change, settings::OperatorSettings,
};

/// ANSI control sequences, which set colors and move the cursor.
const CONTROL_SEQUENCES: &str = r"\x1B\[[\x30-\x3F]*[\x20-\x2F]*[\x40-\x7E]";

pub(crate) fn add(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", true)?)?;
    let value = OperatorSettings::required("value", settings.value("value"))?;
    let expression = value
        .as_str()
        .and_then(|text| text.strip_prefix("EXPR(")?.strip_suffix(')'));
    if let Some(source) = expression {
        let expression = Expression::new(source, compile)?;
        return Ok(Box::new(move |entry| {
            let value = expression.value(entry)?.into_owned();
            field.set(entry, value);
            Ok(())
        }));
    }
    let value = value.clone();
    Ok(Box::new(move |entry| {
        field.set(entry, value.clone());
        Ok(())
    }))
}

/// Implements `copy`, and `move`, which also removes the source.
pub(crate) fn copy(settings: &OperatorSettings<'_>, moves: bool) -> Result<Change, SettingError> {
    let from = OperatorSettings::required("from", settings.field("from", true)?)?;
    let to = OperatorSettings::required("to", settings.field("to", true)?)?;
    Ok(Box::new(move |entry| {
        let value = if moves {
            from.take(entry)
        } else {
            from.get(entry).cloned()
        };
        to.set(
            entry,
            value.ok_or_else(|| EntryError::MissingField(from.clone()))?,
        );
        Ok(())
    }))
}

pub(crate) fn remove(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", true)?)?;
    Ok(Box::new(move |entry| {
        field
            .take(entry)
            .map(drop)
            .ok_or_else(|| EntryError::MissingField(field.clone()))
    }))
}

pub(crate) fn retain(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let fields = settings.strings("fields")?.into_iter();
    let fields = fields.map(|text| {
        EntryField::new(text, true).map_err(|error| SettingError::field("fields", error))
    });
    let fields: Vec<EntryField> = fields.collect::<Result<_, _>>()?;
    if fields.is_empty() {
        return Err(SettingError::invalid("retain: 'fields' is empty"));
    }
    Ok(Box::new(move |entry| {
        let retained: Vec<_> = fields
            .iter()
            .filter_map(|field| Some((field, field.get(entry)?.clone())))
            .collect();
        // The body, attributes or resource is left unchanged if none of its fields is listed.
        for root in [FieldRoot::Body, FieldRoot::Attributes, FieldRoot::Resource] {
            if fields.iter().any(|field| field.root == root) {
                let all = EntryField {
                    root,
                    keys: Vec::new(),
                };
                all.take(entry);
            }
        }
        for (field, value) in retained {
            field.set(entry, value);
        }
        Ok(())
    }))
}

pub(crate) fn flatten(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", false)?)?;
    if field.keys.is_empty() {
        return Err(SettingError::invalid(
            "field cannot be a root such as body; specify a nested key",
        ));
    }
    Ok(Box::new(move |entry| match field.take(entry) {
        None => Err(EntryError::MissingField(field.clone())),
        Some(Value::Object(entries)) => {
            for (name, value) in entries {
                field.sibling(&name).set(entry, value);
            }
            Ok(())
        }
        Some(other) => {
            field.set(entry, other);
            Err(EntryError::invalid(format!("field {field} is not a map")))
        }
    }))
}

pub(crate) fn assign_keys(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", true)?)?;
    let keys: Vec<String> = settings
        .strings("keys")?
        .into_iter()
        .map(str::to_owned)
        .collect();
    if keys.is_empty() {
        return Err(SettingError::invalid(
            "assign_keys missing required field keys",
        ));
    }
    Ok(Box::new(move |entry| {
        let values = field
            .get(entry)
            .ok_or_else(|| EntryError::MissingField(field.clone()))?
            .as_array();
        let values =
            values.ok_or_else(|| EntryError::invalid(format!("field {field} is not a list")))?;
        if values.len() != keys.len() {
            return Err(EntryError::invalid(format!(
                "field {field} contains {} values, and there are {} keys",
                values.len(),
                keys.len()
            )));
        }

        let entries = keys.iter().cloned().zip(values.iter().cloned());
        let entries: Map<String, Value> = entries.collect();
        // Remove the list before storing the map in its place.
        field.take(entry);
        field.set(entry, entries.into());
        Ok(())
    }))
}

/// Builds an operator that rewrites a string field.
fn rewrite(
    field: EntryField,
    rewrite: impl Fn(&str) -> Result<String, EntryError> + Send + Sync + 'static,
) -> Change {
    Box::new(move |entry: &mut LogEntry| {
        let value = field
            .get(entry)
            .ok_or_else(|| EntryError::MissingField(field.clone()))?;
        let text = value.as_str().ok_or_else(|| {
            EntryError::invalid(format!("field {field} is {value}, which is not a string"))
        })?;
        let text = rewrite(text)?;
        field.set(entry, text.into());
        Ok(())
    })
}

pub(crate) fn regex_replace(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", false)?)?;
    let replacement = settings
        .text("replace_with")?
        .unwrap_or_default()
        .to_owned();
    let pattern = match (settings.text("regex_name")?, settings.text("regex")?) {
        (None | Some(""), Some(regex)) if !regex.is_empty() => compile(regex)?,
        (Some("ansi_control_sequences"), None | Some("")) => compile(CONTROL_SEQUENCES)?,
        (Some(name), None | Some("")) if !name.is_empty() => {
            return Err(SettingError::invalid(format!(
                "regex_name {name} is unknown"
            )));
        }
        _ => {
            return Err(SettingError::invalid(
                "either regex or regex_name must be set",
            ));
        }
    };

    Ok(rewrite(field, move |text| {
        let expand = |groups: &regex::Captures<'_>| {
            let mut expanded = String::new();
            syntax::pattern::expand(&pattern, groups, &replacement, &mut expanded);
            expanded
        };
        Ok(pattern.replace_all(text, expand).into_owned())
    }))
}

/// Unquotes a string like Go's `strconv.Unquote`.
pub(crate) fn unquote(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", false)?)?;
    Ok(rewrite(field, |text| {
        let invalid = || EntryError::invalid(format!("{text:?} is not quoted"));

        if let Some(inside) = text
            .strip_prefix('`')
            .and_then(|text| text.strip_suffix('`'))
        {
            return if inside.contains('`') {
                Err(invalid())
            } else {
                Ok(inside.replace('\r', ""))
            };
        }
        if let Some(inside) = text
            .strip_prefix('\'')
            .and_then(|text| text.strip_suffix('\''))
        {
            let character = unescape_string(inside, '\'').ok_or_else(invalid)?;
            return match character.chars().count() {
                1 => Ok(character),
                _ => Err(invalid()),
            };
        }

        let inside = text
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'));
        inside
            .and_then(|inside| unescape_string(inside, '"'))
            .ok_or_else(invalid)
    }))
}

fn unescape_string(text: &str, quote: char) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut encoded = [0; 4];
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        rest = &rest[character.len_utf8()..];
        if character == quote || character == '\n' {
            return None;
        }
        if character != '\\' {
            bytes.extend_from_slice(character.encode_utf8(&mut encoded).as_bytes());
            continue;
        }

        rest = &rest[unquote_escape(rest, quote, &mut bytes)?..];
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_escape_has_no_sign() {
        assert_eq!(unescape_string(r"\x41", '"').as_deref(), Some("A"));
        assert_eq!(unescape_string(r"\x+4", '"'), None);
    }
}
