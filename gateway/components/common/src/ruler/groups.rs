//! Groups of rules, as `PrometheusRule` resources and rulers have them.

use std::{borrow::Cow, collections::BTreeMap};

use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::Resource;
use serde::{Deserialize, Deserializer, Serialize};
use syntax::{Number, Value, stdlib::parse_yaml_texts};

use crate::duration;

/// Groups by the names of the ruler's namespaces.
pub(super) type Groups = BTreeMap<String, Vec<Group>>;

/// A resource with rules. They are read later: so one that cannot be read does not cost the others.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct PrometheusRule {
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    spec: serde_json::Value,
}

impl Resource for PrometheusRule {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(&(): &()) -> Cow<'_, str> {
        "PrometheusRule".into()
    }

    fn group(&(): &()) -> Cow<'_, str> {
        "monitoring.coreos.com".into()
    }

    fn version(&(): &()) -> Cow<'_, str> {
        "v1".into()
    }

    fn plural(&(): &()) -> Cow<'_, str> {
        "prometheusrules".into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Rules that are evaluated one after the other.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct Group {
    pub(super) name: String,
    #[serde(deserialize_with = "time", skip_serializing_if = "String::is_empty")]
    interval: String,
    #[serde(deserialize_with = "time", skip_serializing_if = "String::is_empty")]
    query_offset: String,
    #[serde(deserialize_with = "number", skip_serializing_if = "is_zero")]
    limit: i64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    /// Whose series the rules see, where that is not the tenant alone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) source_tenants: Vec<String>,
    pub(super) rules: Vec<Rule>,
}

/// A rule: an alert, or a series that is recorded.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct Rule {
    #[serde(skip_serializing_if = "String::is_empty")]
    record: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    alert: String,
    #[serde(deserialize_with = "text")]
    pub(super) expr: String,
    #[serde(
        rename = "for",
        deserialize_with = "time",
        skip_serializing_if = "String::is_empty"
    )]
    pending: String,
    #[serde(deserialize_with = "time", skip_serializing_if = "String::is_empty")]
    keep_firing_for: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
}

impl PrometheusRule {
    /// Its groups.
    ///
    /// # Errors
    /// What is wrong with the first that a ruler would refuse.
    pub(super) fn groups(&self) -> Result<Vec<Group>, String> {
        #[derive(Deserialize)]
        struct Spec {
            #[serde(default)]
            groups: Vec<Group>,
        }
        let spec = crate::kubernetes::spec::read::<Spec>(&self.spec)?;
        for (at, group) in spec.groups.iter().enumerate() {
            let wrong = |why: String| Err(format!("groups[{at}] {why}"));
            if group.name.is_empty() {
                return wrong("has no name".to_owned());
            }
            if spec.groups[..at]
                .iter()
                .any(|other| other.name == group.name)
            {
                return wrong(format!("has the name {:?}, as another one has", group.name));
            }
            for (at, rule) in group.rules.iter().enumerate() {
                if rule.record.is_empty() == rule.alert.is_empty() {
                    return wrong(format!("rules[{at}] needs one of record and alert"));
                }
                if rule.expr.is_empty() {
                    return wrong(format!("rules[{at}] has no expr"));
                }
            }
        }
        Ok(spec.groups)
    }
}

/// What a ruler says that it has, in YAML.
///
/// # Errors
/// If it is something else.
pub(super) fn read(answer: &str) -> Result<Groups, String> {
    let value = json(&parse_yaml_texts(answer)?);
    match value.is_null() || value == "" {
        true => Ok(Groups::new()),
        false => Groups::deserialize(value).map_err(|error| error.to_string()),
    }
}

/// What YAML can say as JSON.
pub fn json(value: &Value) -> serde_json::Value {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::Number(Number::Uint(number)) => (*number).into(),
        Value::Number(Number::Int(number)) => (*number).into(),
        Value::Number(Number::Float(number)) => (*number).into(),
        Value::String(text) => (**text).into(),
        Value::Array(values) => values.iter().map(json).collect(),
        Value::Object(object) => {
            let members = object.iter();
            members
                .map(|(name, value)| (name.to_string(), json(value)))
                .collect()
        }
        _ => serde_json::Value::Null,
    }
}

/// A text that may be written as a number.
fn text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(match serde_json::Value::deserialize(from)? {
        serde_json::Value::String(text) => text,
        serde_json::Value::Null => String::new(),
        other => other.to_string(),
    })
}

/// A number that may be written as a text.
fn number<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    let text = text(from)?;
    match text.is_empty() {
        true => Ok(0),
        false => text.parse().map_err(serde::de::Error::custom),
    }
}

/// A duration, always written alike: 60s is 1m, and none is nothing.
fn time<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = text(from)?;
    if text.is_empty() {
        return Ok(text);
    }
    let time = duration::parse(&text).map_err(serde::de::Error::custom)?;
    Ok(match time.is_zero() {
        true => String::new(),
        false => duration::format(time),
    })
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn groups(spec: serde_json::Value) -> Result<Vec<Group>, String> {
        let resource = json!({ "metadata": { "name": "a" }, "spec": spec });
        serde_json::from_value::<PrometheusRule>(resource)
            .unwrap()
            .groups()
    }

    #[test]
    fn a_group_is_the_same_in_a_resource_and_at_the_ruler() {
        let resource = groups(json!({ "groups": [{
            "name": "g", "interval": "60s", "limit": 5, "partial_response_strategy": "warn",
            "rules": [
                { "record": "a:b", "expr": 1, "labels": { "x": "y" } },
                { "alert": "Down", "expr": "up == 0", "for": "0s", "annotations": { "text": "gone\n" } },
            ],
        }] }))
        .unwrap();
        let answer = "alloy/shop/web/1:\n    - name: g\n      interval: 1m\n      limit: 5\n      rules:\n        \
                      - record: a:b\n          expr: \"1\"\n          labels:\n            x: \"y\"\n        \
                      - alert: Down\n          expr: up == 0\n          annotations:\n            text: |\n              \
                      gone\nempty: []\n";
        let known = read(answer).unwrap();
        assert_eq!(known["alloy/shop/web/1"], resource);
        assert_eq!(known.len(), 2);
        let posted = serde_json::to_string(&resource[0]).unwrap();
        assert!(
            posted.contains("\"limit\":5") && !posted.contains("\"for\""),
            "{posted}"
        );
        assert_eq!(read("{}\n").unwrap(), Groups::new());
        assert_eq!(read("").unwrap(), Groups::new());
    }

    #[test]
    fn what_a_ruler_would_refuse_is_named() {
        let rule = json!({ "record": "a", "expr": "b" });
        for (group, words) in [
            (json!({ "rules": [rule] }), "groups[0] has no name"),
            (
                json!({ "name": "g", "rules": [{ "expr": "b" }] }),
                "rules[0] needs one of",
            ),
            (
                json!({ "name": "g", "rules": [{ "alert": "b" }] }),
                "rules[0] has no expr",
            ),
            (
                json!({ "name": "g", "interval": "often" }),
                "\"often\" is no duration",
            ),
        ] {
            let error = groups(json!({ "groups": [group] })).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        let twice = json!({ "groups": [{ "name": "g" }, { "name": "g" }] });
        assert!(groups(twice).unwrap_err().contains("as another one has"));
    }
}
