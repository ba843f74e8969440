//! A target: a set of labels, some of which specify where and how to scrape it.

use std::{any::Any, collections::BTreeMap, fmt};

use protos::prometheus::LabelSet;
use syntax::{CapsuleValue, FromValue, Object, ToValue, Value, ValueError};

use super::StringMap;

/// The labels of one target, sorted by name. Cheap to clone, because thousands of targets pass
/// through each discovery component.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Target(StringMap);

impl Target {
    /// Creates a target. If a label name is repeated, the last value wins.
    pub fn new<N: AsRef<str>, V: AsRef<str>>(labels: impl IntoIterator<Item = (N, V)>) -> Self {
        Self(StringMap::new(labels))
    }

    /// Creates a target from a label set.
    pub fn from_set(set: &LabelSet) -> Self {
        Self::new(set.iter())
    }

    /// Replaces the content of `set` with this target's labels.
    pub fn fill(&self, set: &mut LabelSet) {
        set.clear();
        for (name, value) in self.iter() {
            set.push(name, value);
        }
    }

    /// The labels, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter()
    }

    /// The value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)
    }

    /// The address of the shared allocation, which identifies the target while any clone exists.
    pub fn allocation_id(&self) -> usize {
        self.0.allocation_id()
    }

    /// The memory of the target during a refresh, when its previous version also exists.
    pub fn refresh_bytes(&self) -> usize {
        2 * self.0.memory_size()
    }

    /// The number of labels.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl CapsuleValue for Target {
    fn type_name(&self) -> &'static str {
        "Target"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn to_object(&self) -> Option<Object> {
        let field = |(name, value): (&str, &str)| (name.to_owned(), Value::from(value));
        Some(self.iter().map(field).collect())
    }
}

impl FromValue for Target {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        if let Value::Capsule(capsule) = value
            && let Some(target) = capsule.downcast_ref::<Self>()
        {
            return Ok(target.clone());
        }
        let labels = BTreeMap::<String, LabelValue>::from_value(value)?;
        let labels = labels
            .into_iter()
            .map(|(name, LabelValue(value))| (name, value));
        Ok(Self::new(labels))
    }

    fn type_name() -> String {
        "map(string)".to_owned()
    }
}

impl ToValue for Target {
    fn to_value(&self) -> Value {
        Value::capsule(self.clone())
    }
}

/// A label value, formatted from any value as Go would. Targets often come from decoded JSON or
/// YAML.
struct LabelValue(String);

impl FromValue for LabelValue {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        let inner = |value: &Value| Self::from_value(value).map(|label| label.0);
        Ok(Self(match value {
            Value::Bool(value) => value.to_string(),
            Value::Array(values) => {
                let values = values.iter().map(inner).collect::<Result<Vec<_>, _>>()?;
                format!("[{}]", values.join(" "))
            }
            Value::Object(object) => {
                let sorted: BTreeMap<_, _> = object.iter().collect();
                let field = |(name, value)| Ok(format!("{name}:{}", inner(value)?));
                let fields = sorted.into_iter().map(field);
                format!("map[{}]", fields.collect::<Result<Vec<_>, _>>()?.join(" "))
            }
            value => String::from_value(value)?,
        }))
    }

    fn type_name() -> String {
        String::type_name()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_converts_to_and_from_an_object() {
        let target = Target::new([("job", "node"), ("__address__", "h:1"), ("job", "last")]);
        assert_eq!(target.get("job"), Some("last"));
        assert_eq!((target.get("x"), target.len()), (None, 2));
        let object = Value::object([
            ("__address__", Value::from("h:1")),
            ("job", Value::from("last")),
        ]);
        assert_eq!(Target::from_value(&object).unwrap(), target);
        let value = target.to_value();
        assert_eq!(Target::from_value(&value).unwrap(), target);
        let map = BTreeMap::<String, String>::from_value(&value).unwrap();
        assert_eq!(map.get("__address__").map(String::as_str), Some("h:1"));
        assert!(Target::from_value(&Value::from("x")).is_err());
    }

    #[test]
    fn any_value_becomes_a_label() {
        let list = Value::array([Value::from("a"), Value::from(1_i64)]);
        let inner = Value::object([("y", Value::from(2.5)), ("x", list.clone())]);
        let target = Value::object([
            ("bool", Value::from(true)),
            ("list", list),
            ("map", inner),
            ("none", Value::Null),
            ("number", Value::from(8080_i64)),
        ]);
        let target = Target::from_value(&target).unwrap();
        let expected = [
            ("bool", "true"),
            ("list", "[a 1]"),
            ("map", "map[x:[a 1] y:2.5]"),
            ("none", ""),
            ("number", "8080"),
        ];
        assert_eq!(target, Target::new(expected));
        let secret = Value::object([("a", Value::Secret("s3cret".into()))]);
        assert!(Target::from_value(&secret).is_err());
    }

    #[test]
    fn label_set_round_trips() {
        let target = Target::new([("b", "2"), ("a", "1")]);
        let mut set = LabelSet::new();
        set.push("old", "x");
        target.fill(&mut set);
        assert_eq!(Target::from_set(&set), target);
    }
}
