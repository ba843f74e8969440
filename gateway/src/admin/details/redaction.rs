//! Hides known and likely secrets in evaluated values. Only values that contain one are copied, so the
//! functions here return `None` for a value that needs no change.

use std::{borrow::Cow, collections::HashMap};

use syntax::{Object, OptionalSecret, Secret, Value, status::EvaluatedStatement};

use super::attribute;
use crate::{
    admin::redact::{
        HIDDEN, authenticates, document, holds_headers, is_harmless_header, is_secret_label,
        is_secret_parameter, values,
    },
    discovery::Target,
};

/// Maximum number of names whose classification is cached.
const NAMES_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct ValueRedactor {
    /// Whether a name indicates a credential. Thousands of targets have the same label names.
    credential_names: HashMap<String, bool>,
}

impl ValueRedactor {
    /// Redacts the body of a block with the name `block`.
    pub(super) fn redact_body(&mut self, block: &str, body: &mut [EvaluatedStatement]) {
        // A header may be a block with a `key` and a `value`.
        let key = match attribute(body, "key") {
            Some(Value::String(key)) => key.to_string(),
            key => key.map(Value::to_string).unwrap_or_default(),
        };
        let hides_value =
            self.is_credential(&key) || holds_headers(block) && !is_harmless_header(&key);

        for statement in body {
            match statement {
                EvaluatedStatement::Block { name, body, .. } => self.redact_body(name, body),
                EvaluatedStatement::Attribute(name, value) => {
                    let is_secret = hides_value && name == "value";
                    if let Some(redacted) = self.redact_value(name, value, is_secret) {
                        *value = redacted;
                    }
                }
            }
        }
    }

    /// Redacts the value of an attribute or field, or an item of such a value.
    fn redact_value(&mut self, name: &str, value: &Value, is_secret: bool) -> Option<Value> {
        let is_secret = is_secret || self.is_credential(name);
        match value {
            Value::String(text) => redact_string(text, is_secret).map(Value::from),
            Value::OptionalSecret(text) if is_secret || text.is_secret => {
                Some(Value::Secret(Secret::default()))
            }
            Value::OptionalSecret(text) => {
                let redacted = redact_string(text.expose(), false)?;
                Some(Value::OptionalSecret(OptionalSecret::plain(redacted)))
            }
            Value::Array(items) => {
                let mut copy = None;
                for (index, item) in items.iter().enumerate() {
                    if let Some(redacted) = self.redact_value("", item, is_secret) {
                        copy.get_or_insert_with(|| items.to_vec())[index] = redacted;
                    }
                }
                copy.map(Value::array)
            }
            Value::Object(fields) => self.redact_object(name, fields),
            Value::Capsule(capsule) => match capsule.downcast_ref::<Target>() {
                Some(target) if !holds_headers(name) => self.redact_target(target),
                _ => self.redact_object(name, &capsule.to_object()?),
            },
            _ => None,
        }
    }

    /// Redacts the fields of the attribute or field `parent`.
    fn redact_object(&mut self, parent: &str, fields: &Object) -> Option<Value> {
        let is_secret = |name: &str| {
            holds_headers(parent) && !is_harmless_header(name)
                || parent.ends_with("params") && is_secret_parameter(name)
        };
        let mut is_changed = false;
        let mut shown = Vec::with_capacity(fields.len());
        for (name, value) in fields {
            let redacted = self.redact_value(name, value, is_secret(name));
            let key = document(name);
            is_changed |= redacted.is_some() || key != name.as_str();
            shown.push((key, redacted.unwrap_or_else(|| value.clone())));
        }
        is_changed.then(|| Value::object(shown))
    }

    /// Like [`Self::redact_object`], but the result stays compact.
    fn redact_target(&mut self, target: &Target) -> Option<Value> {
        let mut is_changed = false;
        let mut shown = Vec::with_capacity(target.len());
        for (name, value) in target.iter() {
            let redacted = redact_string(value, self.is_credential(name));
            let key = document(name);
            is_changed |= redacted.is_some() || key != name;
            shown.push((key, redacted.map_or(Cow::Borrowed(value), Cow::Owned)));
        }
        is_changed.then(|| Value::capsule(Target::new(shown)))
    }

    fn is_credential(&mut self, name: &str) -> bool {
        if let Some(is_credential) = self.credential_names.get(name) {
            return *is_credential;
        }
        let is_credential = is_credential_name(name);
        if self.credential_names.len() < NAMES_MAX {
            self.credential_names.insert(name.to_owned(), is_credential);
        }
        is_credential
    }
}

/// Returns labels as every page shows them.
pub(in crate::admin) fn redacted_labels<'a>(
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<(String, String)> {
    labels
        .map(|(name, value)| (document(name).into_owned(), redacted_label(name, value)))
        .collect()
}

/// Returns the value of a label as every page shows it.
pub(in crate::admin) fn redacted_label(name: &str, value: &str) -> String {
    redact_string(value, is_credential_name(name)).unwrap_or_else(|| value.to_owned())
}

/// Whether a label, field or argument of this name holds a credential.
pub(in crate::admin) fn is_credential_name(name: &str) -> bool {
    authenticates(name) || is_secret_label(name)
}

fn redact_string(text: &str, is_secret: bool) -> Option<String> {
    if is_secret && !text.is_empty() {
        return Some(HIDDEN.to_owned());
    }
    let redacted = document(text);
    let redacted = values(&redacted);
    (redacted != text).then(|| redacted.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that redaction replaces exactly the string that `value` is given.
    fn assert_hides(name: &str, value: impl Fn(&str) -> Value) {
        let redacted = ValueRedactor::default().redact_value(name, &value("x"), false);
        assert_eq!(redacted, Some(value(HIDDEN)));
    }

    #[test]
    fn credential_lists_are_hidden() {
        assert_hides("api_key", |text| Value::array([text.into(), "".into()]));
    }

    #[test]
    fn header_values_are_hidden_unless_harmless() {
        assert_hides("headers", |text| {
            let headers = [("X-Api-Key", text), ("Accept", "a"), ("uptrace-dsn", text)];
            Value::object(headers.map(|(name, value)| (name, value.into())))
        });
    }

    #[test]
    fn credential_parameters_are_hidden() {
        assert_hides("params", |text| {
            let parameters = [("key", text), ("auth", text), ("module", "a")];
            Value::object(parameters.map(|(name, value)| (name, Value::array([value.into()]))))
        });
    }

    #[test]
    fn credentials_in_targets_are_hidden() {
        assert_hides("targets", |text| {
            let url = format!("http://me:{text}@host");
            let labels = [("__param_token", text), ("job", "a"), ("url", url.as_str())];
            Value::array([Value::capsule(Target::new(labels))])
        });
    }

    #[test]
    fn labels_are_hidden_as_in_targets() {
        let labels = [
            ("__meta_consul_service_metadata_api_token", "x"),
            ("__param_key", "x"),
            ("job", "a"),
            ("url", "http://me:x@host"),
        ];
        let shown = redacted_labels(labels.into_iter());
        let texts: Vec<&str> = shown.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts, [HIDDEN, HIDDEN, "a", "http://me:(secret)@host"]);

        let pairs = shown
            .iter()
            .map(|(name, text)| (name.as_str(), text.as_str()));
        assert_eq!(
            ValueRedactor::default().redact_target(&Target::new(labels)),
            Some(Value::capsule(Target::new(pairs)))
        );
    }

    #[test]
    fn targets_without_credentials_are_not_copied() {
        let targets = Value::array([Value::capsule(Target::new([("url", "http://host")]))]);
        assert_eq!(
            ValueRedactor::default().redact_value("targets", &targets, false),
            None
        );
    }

    #[test]
    fn values_of_blocks_are_hidden_by_their_key() {
        for (name, key, expected) in [
            ("header", "vendor-id", HIDDEN),
            ("header", "X-Scope-OrgID", "x"),
            ("action", "vendor-id", "x"),
            ("action", "Authorization", HIDDEN),
        ] {
            let block = |value: &str| {
                let fields = Value::object([("key", key.into()), ("value", value.into())]);
                [EvaluatedStatement::block(
                    name,
                    &fields.as_object().unwrap(),
                )]
            };
            let mut body = block("x");
            ValueRedactor::default().redact_body("", &mut body);
            assert_eq!(body, block(expected));
        }
    }
}
