//! Collects the secret values in the arguments of a block, so that they can be hidden wherever else
//! they appear.

use syntax::{
    Evaluator, Field, FieldKind, FromValue, Schema, Scope, Value,
    ast::{Attribute, Body, Expr},
};
use transport::secrets::{SecretLease, for_each_credential, is_credential_header, is_plain_word};

use crate::{
    discovery::Target,
    telemetry::redact::{self, extract},
};

/// The endings of the names of arguments that hold an address.
const ADDRESS_NAMES: [&str; 8] = [
    "addr",
    "address",
    "broker",
    "endpoint",
    "repository",
    "server",
    "uri",
    "url",
];

/// What the strings in a value are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ArgumentRole {
    Plain,
    Address,
    /// Text that is not secret as a whole, such as an embedded configuration.
    Document,
    Secret,
    /// A map of request headers.
    Headers,
    /// The value of a header whose name does not indicate a credential.
    HeaderValue,
    /// A map of query or form parameters.
    Parameters,
}

impl ArgumentRole {
    pub(super) fn of(field: &Field) -> Self {
        let name = field.name.as_str();
        let is_map = field.type_name.starts_with("map(");
        let without_optional = field.type_name.replace("secret or string", "");
        let is_named =
            |end: &&str| name.ends_with(end) || name.trim_end_matches('s').ends_with(end);
        if is_map && redact::holds_headers(name) && !name.starts_with("response") {
            Self::Headers
        } else if without_optional.contains("secret") {
            Self::Secret
        } else if without_optional != field.type_name {
            Self::Document
        } else if is_map && name.ends_with("params") {
            Self::Parameters
        } else if ADDRESS_NAMES.iter().any(is_named) {
            Self::Address
        } else {
            Self::Plain
        }
    }

    fn is_secret(self) -> bool {
        matches!(self, Self::Secret | Self::Headers | Self::HeaderValue)
    }

    /// The role of a field in a map with this role.
    fn of_key(self, key: &str) -> Self {
        match self {
            Self::Headers if redact::is_harmless_header(key) => Self::Plain,
            Self::Headers if !is_credential_header(key) => Self::HeaderValue,
            Self::Headers | Self::HeaderValue | Self::Secret => Self::Secret,
            Self::Parameters if redact::is_secret_parameter(key) => Self::Secret,
            // The `auth` label of an SNMP target only names a set of credentials.
            _ if redact::is_secret_label(key) && key != "__param_auth" => Self::Secret,
            _ => Self::Plain,
        }
    }
}

/// Hides the secrets in the arguments of a block. Invalid arguments count too, because their errors
/// can quote them.
pub fn lease_secrets(
    body: &Body,
    schema: &Schema,
    evaluator: &Evaluator<'_>,
    scope: &dyn Scope,
) -> SecretLease {
    let mut collector = SecretCollector {
        evaluator: *evaluator,
        scope,
        secrets: Vec::new(),
        sources: Vec::new(),
    };
    collector.add_body("", body, schema);
    SecretLease::new(&collector.secrets, &collector.sources)
}

struct SecretCollector<'a> {
    evaluator: Evaluator<'a>,
    scope: &'a dyn Scope,
    secrets: Vec<String>,
    sources: Vec<String>,
}

impl SecretCollector<'_> {
    fn add_body(&mut self, block: &str, body: &Body, schema: &Schema) {
        for attribute in body.attributes() {
            let Some(field) = schema.field(&attribute.name.text) else {
                continue;
            };
            let is_value = matches!(field.name.as_str(), "value" | "default_value");
            let by_key = is_value.then(|| self.role_by_key(block, body)).flatten();
            self.add_attribute(attribute, by_key.unwrap_or_else(|| ArgumentRole::of(field)));
        }
        for child in body.blocks() {
            let name = child.name.dotted();
            if let Some(field) = schema.field(&name)
                && let FieldKind::Block { schema, .. } = field.kind
            {
                self.add_body(&name, &child.body, schema());
            }
        }
    }

    /// The role of a block's `value`, if its `key` makes it a secret, as in a `header` block.
    fn role_by_key(&self, block: &str, body: &Body) -> Option<ArgumentRole> {
        let key = body.attributes().find(|it| it.name.text == "key");
        let key = key.and_then(|key| self.evaluator.evaluate(&key.value).ok());
        let key = key.and_then(|key| String::from_value(&key).ok())?;
        if extract::names_credential(&key) {
            return Some(ArgumentRole::Secret);
        }
        let role = ArgumentRole::Headers.of_key(&key);
        (redact::holds_headers(block) && role.is_secret()).then_some(role)
    }

    fn add_attribute(&mut self, attribute: &Attribute, role: ArgumentRole) {
        if let Ok(value) = self.evaluator.evaluate(&attribute.value) {
            self.add_value(&value, role);
        }
        self.add_sources(&attribute.value, role);
    }

    /// Adds the exports that a secret is computed from, such as a file with a key in base64 or JSON.
    fn add_sources(&mut self, expression: &Expr, role: ArgumentRole) {
        if let Expr::Object(object) = expression {
            for field in &object.fields {
                self.add_sources(&field.value, role.of_key(&field.name.text));
            }
            return;
        }
        if !role.is_secret() {
            return;
        }
        for reference in syntax::expression_references(expression) {
            let names = Vec::from_iter(reference.parts.iter().map(|part| part.text.as_str()));
            let value = self.scope.resolve(&names).and_then(|(value, count)| {
                let mut fields = names[count..].iter();
                fields.try_fold(value, |value, name| value.as_object()?.get(name).cloned())
            });
            match value {
                Some(Value::String(text)) => self.sources.push(text.to_string()),
                Some(Value::OptionalSecret(text)) => self.sources.push(text.expose().to_owned()),
                _ => {}
            }
        }
    }

    fn add_value(&mut self, value: &Value, role: ArgumentRole) {
        match value {
            Value::Secret(secret) => self.add_text(secret.expose(), ArgumentRole::Secret),
            Value::OptionalSecret(text) if text.is_secret => {
                self.add_text(text.expose(), ArgumentRole::Secret);
            }
            Value::OptionalSecret(text) => self.add_text(text.expose(), role),
            Value::String(text) => self.add_text(text, role),
            Value::Number(number) if role.is_secret() => {
                self.secrets.push(number.to_string());
            }
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item, role)),
            Value::Object(fields) => {
                for (key, value) in fields.iter().filter(|(key, _)| !is_metadata(key)) {
                    self.add_value(value, role.of_key(key));
                }
            }
            Value::Capsule(capsule) => {
                let labels = capsule.downcast_ref::<Target>().into_iter();
                let labels = labels.flat_map(Target::iter);
                for (name, text) in labels.filter(|(name, _)| !is_metadata(name)) {
                    self.add_text(text, role.of_key(name));
                }
            }
            _ => {}
        }
    }

    fn add_text(&mut self, text: &str, role: ArgumentRole) {
        let secrets = &mut self.secrets;
        match role {
            ArgumentRole::HeaderValue if is_plain_word(text) => self.sources.push(text.to_owned()),
            ArgumentRole::Secret | ArgumentRole::Headers | ArgumentRole::HeaderValue => {
                secrets.push(text.to_owned());
                for_each_credential(text, |part| secrets.push(part.to_owned()));
                secrets.extend(extract::in_secret(text));
            }
            ArgumentRole::Document => {
                secrets.extend(extract::in_document(text));
                secrets.extend(extract::in_urls(text, false));
            }
            ArgumentRole::Address => secrets.extend(extract::in_urls(text, true)),
            ArgumentRole::Plain | ArgumentRole::Parameters => {
                secrets.extend(extract::in_urls(text, false));
            }
        }
    }
}

/// Discovery metadata is most of a list of targets, and is never sent as a credential.
fn is_metadata(label: &str) -> bool {
    label.starts_with("__meta_")
}
