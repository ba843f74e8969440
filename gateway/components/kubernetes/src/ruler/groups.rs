//! Rule groups, as they appear in `PrometheusRule` resources and in the ruler API.

use std::{borrow::Cow, collections::BTreeMap};

use engine::graph::ComponentError;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::Resource;
use serde::{Deserialize, Deserializer, Serialize};
use support::duration;
use syntax::{Number, Value, stdlib::parse_yaml_texts};

/// Rule groups by ruler namespace.
pub(super) type Groups = BTreeMap<String, Vec<RuleGroup>>;

/// A `PrometheusRule` resource. The spec is parsed later, so that one invalid resource does not
/// fail the whole list.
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

/// A group of rules that are evaluated in order.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct RuleGroup {
    pub(super) name: String,
    #[serde(deserialize_with = "time", skip_serializing_if = "String::is_empty")]
    interval: String,
    #[serde(deserialize_with = "time", skip_serializing_if = "String::is_empty")]
    query_offset: String,
    #[serde(deserialize_with = "number", skip_serializing_if = "is_zero")]
    limit: i64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    /// The tenants that a federated rule group queries.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) source_tenants: Vec<String>,
    pub(super) rules: Vec<RuleDefinition>,
}

/// An alerting or recording rule.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct RuleDefinition {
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
    /// Parses and validates the rule groups.
    ///
    /// # Errors
    /// Fails on the first group that a ruler would reject.
    pub(super) fn groups(&self) -> Result<Vec<RuleGroup>, ComponentError> {
        #[derive(Deserialize)]
        struct PrometheusRuleSpec {
            #[serde(default)]
            groups: Vec<RuleGroup>,
        }
        let spec = crate::spec::read::<PrometheusRuleSpec>(&self.spec)?;
        for (at, group) in spec.groups.iter().enumerate() {
            let invalid = |why: String| Err(format!("groups[{at}] {why}").into());
            if group.name.is_empty() {
                return invalid("has no name".to_owned());
            }
            if spec.groups[..at]
                .iter()
                .any(|other| other.name == group.name)
            {
                return invalid(format!("has the duplicate name {:?}", group.name));
            }
            for (at, rule) in group.rules.iter().enumerate() {
                if rule.record.is_empty() == rule.alert.is_empty() {
                    return invalid(format!("rules[{at}] needs exactly one of record and alert"));
                }
                if rule.expr.is_empty() {
                    return invalid(format!("rules[{at}] has no expr"));
                }
            }
        }
        Ok(spec.groups)
    }
}

/// Parses a ruler's YAML list of rule groups.
///
/// # Errors
/// Fails if the response has another format.
pub(super) fn parse_response(response: &str) -> Result<Groups, ComponentError> {
    let value = json(&parse_yaml_texts(response)?);
    if value.is_null() || value == "" {
        Ok(Groups::new())
    } else {
        Groups::deserialize(value).map_err(ComponentError::from)
    }
}

/// Converts a parsed YAML value to JSON.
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

/// Deserializes a string that may be written as a number.
fn text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(match serde_json::Value::deserialize(from)? {
        serde_json::Value::String(text) => text,
        serde_json::Value::Null => String::new(),
        other => other.to_string(),
    })
}

/// Deserializes a number that may be written as a string.
fn number<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    let text = text(from)?;
    if text.is_empty() {
        Ok(0)
    } else {
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// Deserializes and normalizes a duration: `60s` becomes `1m`, and zero becomes empty.
fn time<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = text(from)?;
    if text.is_empty() {
        return Ok(text);
    }
    let time = duration::parse(&text).map_err(serde::de::Error::custom)?;
    Ok(if time.is_zero() {
        String::new()
    } else {
        duration::format(time)
    })
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse_groups(spec: serde_json::Value) -> Result<Vec<RuleGroup>, String> {
        let resource = json!({ "metadata": { "name": "a" }, "spec": spec });
        serde_json::from_value::<PrometheusRule>(resource)
            .unwrap()
            .groups()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn resource_and_ruler_groups_compare_equal() {
        let resource = parse_groups(json!({ "groups": [{
            "name": "g", "interval": "60s", "limit": 5, "partial_response_strategy": "warn",
            "rules": [
                { "record": "a:b", "expr": 1, "labels": { "x": "y" } },
                { "alert": "Down", "expr": "up == 0", "for": "0s", "annotations": { "text": "gone\n" } },
            ],
        }] }))
        .unwrap();
        let response = "alloy/shop/web/1:\n    - name: g\n      interval: 1m\n      limit: 5\n      rules:\n        \
                      - record: a:b\n          expr: \"1\"\n          labels:\n            x: \"y\"\n        \
                      - alert: Down\n          expr: up == 0\n          annotations:\n            text: |\n              \
                      gone\nempty: []\n";
        let known = parse_response(response).unwrap();
        assert_eq!(known["alloy/shop/web/1"], resource);
        assert_eq!(known.len(), 2);
        let posted = serde_json::to_string(&resource[0]).unwrap();
        assert!(
            posted.contains("\"limit\":5") && !posted.contains("\"for\""),
            "{posted}"
        );
        assert_eq!(parse_response("{}\n").unwrap(), Groups::new());
        assert_eq!(parse_response("").unwrap(), Groups::new());
    }

    #[test]
    fn rejects_invalid_groups() {
        let rule = json!({ "record": "a", "expr": "b" });
        for (group, words) in [
            (json!({ "rules": [rule] }), "groups[0] has no name"),
            (
                json!({ "name": "g", "rules": [{ "expr": "b" }] }),
                "rules[0] needs exactly one of",
            ),
            (
                json!({ "name": "g", "rules": [{ "alert": "b" }] }),
                "rules[0] has no expr",
            ),
            (
                json!({ "name": "g", "interval": "often" }),
                "\"often\" is not a valid duration",
            ),
        ] {
            let error = parse_groups(json!({ "groups": [group] })).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        let twice = json!({ "groups": [{ "name": "g" }, { "name": "g" }] });
        assert!(parse_groups(twice).unwrap_err().contains("duplicate name"));
    }
}
