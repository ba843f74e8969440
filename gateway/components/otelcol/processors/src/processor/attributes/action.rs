//! The `action` block: one modification of an item's attributes.

use data_encoding::HEXLOWER;
use engine::{batch::BatchContext, graph::ComponentContext, relabel::search};
use otelcol_shared::handler::attribute_key;
use protos::{
    AttributeValue,
    edit::{AttributeList, Encoded, edit_elements, replace_scalars},
    prometheus::parse_float,
};
use regex::Regex;
use sha2::{Digest, Sha256};
use support::ArgumentError;
use syntax::Value;

use super::super::matching::encode;

/// An action that modifies attributes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct ActionBlock {
    /// Action to perform. `insert` adds a missing attribute, `update` changes an existing one, and
    /// `upsert` does both. `delete` removes it. `hash` replaces its value with the hex-encoded
    /// SHA-256, element by element in an array or map. `extract` creates attributes from the named groups of `pattern`. `convert` changes
    /// its type.
    #[attr]
    action: String,
    /// Target type for `convert`: `string`, `int` or `double`. Values that cannot be converted are
    /// left unchanged.
    #[attr(default)]
    converted_type: String,
    /// Value to use if `from_attribute` or `from_context` has none, or if no source is set.
    #[attr]
    default_value: Option<Value>,
    /// Attribute to copy the value from, for `insert`, `update` and `upsert`. If it is missing, the
    /// action is skipped.
    #[attr(default)]
    from_attribute: String,
    /// Request context to take the value from, for `insert`, `update` and `upsert`:
    /// `metadata.<header>` (requires `include_metadata` in the receiver), `auth.<attribute>` or
    /// `client.address`. Multiple values are joined with `;`. If there is no value, the action is
    /// skipped.
    #[attr(default)]
    from_context: String,
    /// Attribute to act on. Optional only for `delete` and `hash` with a `pattern`.
    #[attr(default)]
    key: String,
    /// Regular expression. For `extract`, it is matched against the value and all groups must be
    /// named. For `delete` and `hash`, it selects attributes by key, in addition to `key`. For
    /// `hash`, it also selects the keys of nested maps.
    #[attr(default)]
    pattern: String,
    /// Value for `insert`, `update` and `upsert`: a string, number, boolean, list or object. A
    /// secret is sent in plain text, but Corten never displays it.
    #[attr]
    value: Option<Value>,
}

impl ActionBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        self.compile().map(drop)
    }

    /// Compiles the action.
    ///
    /// # Errors
    /// Fails if an argument is missing, invalid or not used by the action.
    pub(crate) fn compile(&self) -> Result<AttributeAction, ArgumentError> {
        let name = self.action.to_ascii_lowercase();
        let has_pattern = !self.pattern.is_empty();
        if self.key.is_empty() && !(has_pattern && matches!(&*name, "delete" | "hash")) {
            return Err(ArgumentError::new(
                "key",
                format!("is required for action {name}"),
            ));
        }

        let sources = [
            ("value", self.value.is_some()),
            ("from_attribute", !self.from_attribute.is_empty()),
            ("from_context", !self.from_context.is_empty()),
        ];
        let given = sources.into_iter().filter(|(_, is_given)| *is_given);
        let given: Vec<&str> = given.map(|(argument, _)| argument).collect();
        let takes_value = matches!(&*name, "insert" | "update" | "upsert");
        let unused = |argument| {
            Err(ArgumentError::new(
                argument,
                format!("is not used by action {name}"),
            ))
        };
        match *given {
            [argument, ..] if !takes_value => return unused(argument),
            [] if !takes_value && self.default_value.is_some() => return unused("default_value"),
            [] if takes_value && self.default_value.is_none() => {
                let reason = "must be set unless from_attribute or from_context is set";
                return Err(ArgumentError::new("value", reason));
            }
            [_, second, ..] => {
                return Err(ArgumentError::new(
                    second,
                    format!("and {} are mutually exclusive", given[0]),
                ));
            }
            _ => {}
        }
        if has_pattern && (takes_value || name == "convert") {
            return unused("pattern");
        }
        if !self.converted_type.is_empty() && name != "convert" {
            return unused("converted_type");
        }

        let pattern = || {
            if has_pattern {
                search(&self.pattern)
                    .map(Some)
                    .map_err(|error| ArgumentError::new("pattern", format!("is invalid: {error}")))
            } else {
                Ok(None)
            }
        };

        let operation = match &*name {
            "insert" => AttributeOperation::Insert(self.source()?),
            "update" => AttributeOperation::Update(self.source()?),
            "upsert" => AttributeOperation::Upsert(self.source()?),
            "delete" => AttributeOperation::Delete(pattern()?),
            "hash" => AttributeOperation::Hash(pattern()?),
            "extract" => {
                let missing = || ArgumentError::new("pattern", "is required for action extract");
                AttributeOperation::Extract(RegexExtraction::new(pattern()?.ok_or_else(missing)?)?)
            }
            "convert" => AttributeOperation::Convert(match &*self.converted_type {
                "string" => TargetType::Text,
                "int" => TargetType::Int,
                "double" => TargetType::Double,
                _ => {
                    let reason = "must be string, int or double";
                    return Err(ArgumentError::new("converted_type", reason));
                }
            }),
            _ => {
                let reason = "must be insert, update, upsert, delete, hash, extract or convert";
                return Err(ArgumentError::new("action", reason));
            }
        };

        Ok(AttributeAction {
            key: self.key.clone(),
            default: self
                .default_value
                .as_ref()
                .map(|value| encode_argument("default_value", value))
                .transpose()?,
            operation,
        })
    }

    fn source(&self) -> Result<ValueSource, ArgumentError> {
        if let Some(value) = &self.value {
            return encode_argument("value", value).map(ValueSource::Value);
        }
        if !self.from_attribute.is_empty() {
            return Ok(ValueSource::Attribute(self.from_attribute.clone()));
        }
        Ok(match &*self.from_context {
            "" => ValueSource::Default,
            "client.address" => ValueSource::Address,
            key => match key.strip_prefix("auth.") {
                Some(attribute) => ValueSource::Metadata(attribute_key(attribute)),
                None => {
                    let header = key.strip_prefix("metadata.").unwrap_or(key);
                    ValueSource::Metadata(header.to_owned())
                }
            },
        })
    }
}

fn encode_argument(
    argument: &'static str,
    value: &Value,
) -> Result<Encoded<'static>, ArgumentError> {
    match value {
        Value::Array(elements) => {
            let elements = elements
                .iter()
                .map(|element| encode_argument(argument, element));
            Ok(Encoded::array(&elements.collect::<Result<Vec<_>, _>>()?))
        }
        Value::Object(fields) => {
            let mut entries = Vec::new();
            for (key, value) in fields.iter() {
                entries.push((key.as_str(), encode_argument(argument, value)?));
            }
            Ok(Encoded::map(&entries))
        }
        scalar => encode(scalar).ok_or_else(|| {
            ArgumentError::new(
                argument,
                "must be a string, number, boolean, list or object",
            )
        }),
    }
}

/// A compiled action.
#[derive(Debug)]
pub(crate) struct AttributeAction {
    key: String,
    default: Option<Encoded<'static>>,
    operation: AttributeOperation,
}

#[derive(Debug)]
enum AttributeOperation {
    Insert(ValueSource),
    Update(ValueSource),
    Upsert(ValueSource),
    Delete(Option<Regex>),
    Hash(Option<Regex>),
    Extract(RegexExtraction),
    Convert(TargetType),
}

/// The source of a value.
#[derive(Debug)]
enum ValueSource {
    Value(Encoded<'static>),
    Attribute(String),
    Metadata(String),
    /// Only `default_value` is set.
    Default,
    /// The client's IP address.
    Address,
}

#[derive(Debug)]
struct RegexExtraction {
    regex: Regex,
    /// The names of the capture groups, in order.
    keys: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
enum TargetType {
    Text,
    Int,
    Double,
}

impl AttributeAction {
    pub(crate) fn declare_header(&self, ctx: &ComponentContext) {
        if let AttributeOperation::Insert(ValueSource::Metadata(name))
        | AttributeOperation::Update(ValueSource::Metadata(name))
        | AttributeOperation::Upsert(ValueSource::Metadata(name)) = &self.operation
        {
            ctx.declare_header(Some(name));
        }
    }

    /// Resolves the request context once for all items of a batch.
    pub(crate) fn bind(&self, context: &BatchContext) -> BoundAction<'_> {
        let (AttributeOperation::Insert(source)
        | AttributeOperation::Update(source)
        | AttributeOperation::Upsert(source)) = &self.operation
        else {
            return BoundAction {
                action: self,
                value: None,
            };
        };
        let value = match source {
            ValueSource::Value(value) => Some(value.lend()),
            ValueSource::Attribute(_) | ValueSource::Default => None,
            ValueSource::Metadata(key) => {
                let values: Vec<&str> = context.header_values(key).collect();
                (!values.is_empty()).then(|| Encoded::from(&*values.join(";")))
            }
            ValueSource::Address => {
                let address = context.client.map(|address| address.to_string());
                Some(Encoded::from(&*address.unwrap_or_default()))
            }
        };
        BoundAction {
            action: self,
            value,
        }
    }
}

/// An action bound to one batch.
pub(crate) struct BoundAction<'a> {
    action: &'a AttributeAction,
    /// The value to set, if it is the same for all items.
    value: Option<Encoded<'a>>,
}

impl BoundAction<'_> {
    /// Applies the action to an item's attributes.
    pub(crate) fn apply<'a>(&'a self, list: &mut AttributeList<'a>) {
        let key = &*self.action.key;
        match &self.action.operation {
            AttributeOperation::Insert(source) if list.get(key).is_none() => self.set(source, list),
            AttributeOperation::Update(source) if list.get(key).is_some() => self.set(source, list),
            AttributeOperation::Upsert(source) => self.set(source, list),
            AttributeOperation::Insert(_) | AttributeOperation::Update(_) => {}
            AttributeOperation::Delete(pattern) => {
                list.remove(key);
                if let Some(pattern) = pattern {
                    list.retain(|key| !pattern.is_match(key));
                }
            }
            AttributeOperation::Hash(pattern) => {
                if let Some(hashed) = list
                    .get(key)
                    .and_then(|value| replace_scalars(&value.view(), &hash_scalar))
                {
                    list.set(key, hashed);
                }
                if let Some(pattern) = pattern {
                    list.update(|key, value| hash_matching(pattern, Some(key), &value));
                }
            }
            AttributeOperation::Extract(extraction) => extraction.apply(key, list),
            AttributeOperation::Convert(wanted) => {
                let found = list.get(key).map(|value| wanted.convert(&value.view()));
                if let Some(Some(converted)) = found {
                    list.set(key, converted);
                }
            }
        }
    }

    fn set<'a>(&'a self, source: &ValueSource, list: &mut AttributeList<'a>) {
        let value = match source {
            ValueSource::Attribute(from) => list.get(from).cloned(),
            _ => self.value.as_ref().map(Encoded::lend),
        };
        if let Some(value) = value.or_else(|| self.action.default.as_ref().map(Encoded::lend)) {
            list.set(&self.action.key, value);
        }
    }
}

impl RegexExtraction {
    fn new(regex: Regex) -> Result<Self, ArgumentError> {
        let names = regex.capture_names().skip(1);
        let keys: Option<Vec<String>> = names
            .map(|name| Some(syntax::pattern::group_name(name?).to_owned()))
            .collect();
        match keys {
            Some(keys) if !keys.is_empty() => Ok(Self { regex, keys }),
            _ => {
                let reason =
                    "must have at least one group, and all groups must be named: (?P<name>...)";
                Err(ArgumentError::new("pattern", reason))
            }
        }
    }

    fn apply<'a>(&'a self, key: &str, list: &mut AttributeList<'a>) {
        let value = list.get(key).map(Encoded::view);
        let Some(found) = value.and_then(|value| self.regex.captures(value.as_str()?)) else {
            return;
        };
        let groups = found.iter().skip(1);
        let texts = groups.map(|group| group.map_or("", |group| group.as_str()));
        let values: Vec<Encoded<'_>> = texts.map(Encoded::from).collect();
        for (key, value) in self.keys.iter().zip(values) {
            list.set(key, value);
        }
    }
}

/// Hashes the values whose keys match, at any depth. Returns `None` if nothing changes.
fn hash_matching(
    pattern: &Regex,
    key: Option<&str>,
    value: &AttributeValue<'_>,
) -> Option<Encoded<'static>> {
    if key.is_some_and(|key| pattern.is_match(key)) {
        return replace_scalars(value, &hash_scalar);
    }
    edit_elements(value, |key, element| {
        hash_matching(pattern, key, element).into()
    })
}

/// Hashes a value like the Collector. Bytes become an empty string.
fn hash_scalar(value: &AttributeValue<'_>) -> Encoded<'static> {
    let sum = match value {
        AttributeValue::Text(text) => Sha256::digest(text),
        AttributeValue::Bool(value) => Sha256::digest([u8::from(*value)]),
        AttributeValue::Int(value) => Sha256::digest(value.to_le_bytes()),
        AttributeValue::Double(value) => Sha256::digest(value.to_le_bytes()),
        _ => return "".into(),
    };
    HEXLOWER.encode_mut_str(&sum, &mut [0; 64]).into()
}

impl TargetType {
    /// Converts a value. Returns `None` if it already has this type or cannot be converted.
    fn convert(self, value: &AttributeValue<'_>) -> Option<Encoded<'static>> {
        use AttributeValue::{Bool, Double, Int, Text};
        match (self, value) {
            (Self::Text, Text(_)) | (Self::Int, Int(_)) | (Self::Double, Double(_)) => None,
            (Self::Text, value) => Some((&*value.to_text()).into()),
            (Self::Int, Double(value)) => Some((*value as i64).into()),
            (Self::Int, Bool(value)) => Some(i64::from(*value).into()),
            (Self::Int, Text(text)) => text.parse::<i64>().ok().map(Encoded::from),
            (Self::Double, Int(value)) => Some((*value as f64).into()),
            (Self::Double, Bool(value)) => Some(f64::from(u8::from(*value)).into()),
            (Self::Double, Text(text)) => parse_float(text.as_bytes()).map(Encoded::from),
            _ => None,
        }
    }
}
