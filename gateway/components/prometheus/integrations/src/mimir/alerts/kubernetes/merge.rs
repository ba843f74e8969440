//! Merges resources into the global Alertmanager configuration, as the Prometheus Operator does.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use engine::graph::ComponentError;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::Resource;
use kubernetes::{
    labels::{name, namespace},
    references::{ObjectReference, ReferenceResolver, ReferenceState},
    watch::Objects,
};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value as Json};

use super::{check, receivers};

/// The label that restricts a resource to alerts from its namespace.
const NAMESPACE: &str = "namespace";

/// A resource. Its spec is parsed later so that an invalid one does not affect the others.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct AlertmanagerConfig {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Json,
}

impl Resource for AlertmanagerConfig {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(&(): &()) -> Cow<'_, str> {
        "AlertmanagerConfig".into()
    }

    fn group(&(): &()) -> Cow<'_, str> {
        "monitoring.coreos.com".into()
    }

    fn version(&(): &()) -> Cow<'_, str> {
        "v1alpha1".into()
    }

    fn plural(&(): &()) -> Cow<'_, str> {
        "alertmanagerconfigs".into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Which alerts a resource matches.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MatcherStrategy {
    /// Matches only alerts from the resource's namespace.
    OnNamespace,
    /// Alerts from its namespace, except that resources in this namespace match all alerts.
    OnNamespaceExcept(String),
    /// All.
    None,
}

/// The result of a merge.
#[derive(Debug)]
pub(super) struct MergedConfig {
    pub(super) config: Json,
    /// Number of merged resources.
    pub(super) count: usize,
    /// Errors of the skipped resources, by name.
    pub(super) problems: BTreeMap<String, String>,
    /// The references read during the merge.
    pub(super) read: Vec<(ObjectReference, ReferenceState)>,
}

impl MergedConfig {
    /// Whether a referenced Secret or ConfigMap is still being loaded.
    pub(super) fn is_early(&self) -> bool {
        self.read.iter().any(|(_, known)| known.is_none())
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[derive(Default)]
struct AlertmanagerConfigSpec {
    route: Option<AlertRoute>,
    receivers: Vec<Map<String, Json>>,
    inhibit_rules: Vec<InhibitRule>,
    mute_time_intervals: Vec<TimeInterval>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "camelCase"), default)]
struct AlertRoute {
    #[serde(skip_serializing_if = "String::is_empty")]
    receiver: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    group_by: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    matchers: Vec<AlertMatcher>,
    r#continue: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<Self>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_wait: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat_interval: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    mute_time_intervals: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    active_time_intervals: Vec<String>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct InhibitRule {
    #[serde(rename(deserialize = "targetMatch", serialize = "target_matchers"))]
    target: Vec<AlertMatcher>,
    #[serde(rename(deserialize = "sourceMatch", serialize = "source_matchers"))]
    source: Vec<AlertMatcher>,
    equal: Vec<String>,
}

/// A label matcher.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
struct AlertMatcher {
    name: String,
    value: String,
    match_type: String,
    /// The predecessor of `matchType`.
    regex: bool,
}

impl Serialize for AlertMatcher {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let operator = match (self.match_type.as_str(), self.regex) {
            ("", true) => "=~",
            ("", false) => "=",
            (operator, _) => operator,
        };
        let mut value = self.value.replace('\\', "\\\\");
        value = value.replace('\n', "\\n").replace('"', "\\\"");
        to.collect_str(&format_args!("{}{operator}\"{value}\"", self.name))
    }
}

/// A named time interval.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "camelCase"), default)]
struct TimeInterval {
    name: String,
    time_intervals: Vec<TimePeriod>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "camelCase"), default)]
struct TimePeriod {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    times: Vec<TimeRange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    weekdays: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    days_of_month: Vec<DayRange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    months: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    years: Vec<String>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "camelCase"), default)]
struct TimeRange {
    start_time: String,
    end_time: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct DayRange {
    start: i32,
    end: i32,
}

impl Serialize for DayRange {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{}:{}", self.start, self.end))
    }
}

/// The configuration that one resource contributes.
#[derive(Default)]
struct ConfigFragment {
    routes: Vec<Json>,
    receivers: Vec<Json>,
    inhibit_rules: Vec<Json>,
    mute_time_intervals: Vec<Json>,
}

/// Merges resources into the global configuration, skipping invalid ones.
///
/// # Errors
/// If the global configuration has no route.
pub(super) fn merge(
    common: &Json,
    resources: &Objects<AlertmanagerConfig>,
    strategy: &MatcherStrategy,
    find: &dyn Fn(&ObjectReference) -> ReferenceState,
) -> Result<MergedConfig, ComponentError> {
    let mut merged = MergedConfig {
        config: common.clone(),
        count: 0,
        problems: BTreeMap::new(),
        read: Vec::new(),
    };

    let mut all = ConfigFragment::default();
    let global = common.get("global");
    let resources: BTreeMap<_, _> = resources.iter().collect();
    for (key, resource) in resources {
        let reader = ReferenceResolver::new(namespace(&resource.metadata), find);
        match convert_resource(resource, strategy, global, &reader) {
            Ok(part) => {
                merged.count += 1;
                all.routes.extend(part.routes);
                all.receivers.extend(part.receivers);
                all.inhibit_rules.extend(part.inhibit_rules);
                all.mute_time_intervals.extend(part.mute_time_intervals);
            }
            Err(error) => drop(merged.problems.insert(key.clone(), error.to_string())),
        }
        merged.read.extend(reader.into_read());
    }

    let route = merged.config.get_mut("route").and_then(Json::as_object_mut);
    let route = route.ok_or("global_config needs a route")?;
    // Alerts pass through all resource routes, then the global ones.
    let common = route.insert("routes".to_owned(), Json::Null);
    let common = common.as_ref().and_then(Json::as_array);
    all.routes.extend(common.into_iter().flatten().cloned());
    route.insert("routes".to_owned(), all.routes.into());

    for (member, more) in [
        ("receivers", all.receivers),
        ("inhibit_rules", all.inhibit_rules),
        ("mute_time_intervals", all.mute_time_intervals),
    ] {
        match merged.config.get_mut(member) {
            Some(Json::Array(values)) => values.extend(more),
            _ if more.is_empty() => {}
            _ => merged.config[member] = more.into(),
        }
    }
    Ok(merged)
}

fn convert_resource(
    resource: &AlertmanagerConfig,
    strategy: &MatcherStrategy,
    global: Option<&Json>,
    reader: &ReferenceResolver<'_>,
) -> Result<ConfigFragment, ComponentError> {
    let spec = kubernetes::spec::read::<AlertmanagerConfigSpec>(&resource.spec)?;
    let space = namespace(&resource.metadata);
    let name = name(&resource.metadata);
    let own = |inner: &str| match inner {
        "" => String::new(),
        inner => format!("{space}/{name}/{inner}"),
    };
    let sees_all = match strategy {
        MatcherStrategy::None => true,
        MatcherStrategy::OnNamespace => false,
        MatcherStrategy::OnNamespaceExcept(other) => other == space,
    };
    let fence = (!sees_all).then(|| AlertMatcher {
        name: NAMESPACE.to_owned(),
        value: space.to_owned(),
        ..AlertMatcher::default()
    });

    let mut part = ConfigFragment::default();
    for mut rule in spec.inhibit_rules {
        for matchers in [&mut rule.target, &mut rule.source] {
            matchers.iter().try_for_each(AlertMatcher::check)?;
            matchers.extend(fence.clone().filter(|fence| !matchers.contains(fence)));
        }
        part.inhibit_rules.push(to_json(&rule)?);
    }
    let Some(mut route) = spec.route else {
        return Ok(part);
    };
    let mut receivers = BTreeSet::new();
    for receiver in &spec.receivers {
        let inner = receiver.get("name").and_then(Json::as_str);
        let inner = inner.filter(|inner| !inner.is_empty());
        let inner = inner.ok_or("a receiver has no name")?;
        if !receivers.insert(inner) {
            return Err(format!("duplicate receiver name {inner:?}").into());
        }
        let converted = receivers::convert_receiver(receiver, own(inner), reader);
        let converted = converted.map_err(|why| format!("receiver {inner:?}: {why}"))?;
        check::receiver(&converted, global).map_err(|why| format!("receiver {inner:?}: {why}"))?;
        part.receivers.push(converted);
    }
    let intervals = spec.mute_time_intervals.iter();
    let intervals: BTreeSet<&str> = intervals.map(|it| it.name.as_str()).collect();
    if intervals.len() < spec.mute_time_intervals.len() || intervals.contains("") {
        return Err("each time interval must have a unique name".into());
    }
    if route.receiver.is_empty() {
        return Err("the route needs a receiver".into());
    }
    route.finish(&receivers, &intervals, &own)?;
    route.matchers.extend(fence);
    route.r#continue = true;
    part.routes.push(to_json(&route)?);
    for mut interval in spec.mute_time_intervals {
        let checked = interval
            .time_intervals
            .iter()
            .try_for_each(TimePeriod::check);
        checked.map_err(|why| format!("time interval {:?}: {why}", interval.name))?;
        interval.name = own(&interval.name);
        part.mute_time_intervals.push(to_json(&interval)?);
    }
    Ok(part)
}

impl AlertRoute {
    /// Validates the route tree and makes the names it references unique across resources.
    fn finish(
        &mut self,
        receivers: &BTreeSet<&str>,
        intervals: &BTreeSet<&str>,
        own: &dyn Fn(&str) -> String,
    ) -> Result<(), ComponentError> {
        if !self.receiver.is_empty() && !receivers.contains(self.receiver.as_str()) {
            return Err(format!("there is no receiver {:?}", self.receiver).into());
        }
        self.receiver = own(&self.receiver);
        self.matchers.iter().try_for_each(AlertMatcher::check)?;
        check::group_by(&self.group_by)?;

        for (name, time) in [
            ("groupWait", &mut self.group_wait),
            ("groupInterval", &mut self.group_interval),
            ("repeatInterval", &mut self.repeat_interval),
        ] {
            time.take_if(|time| time.is_empty());
            time.iter()
                .try_for_each(|time| check::duration(name, time))?;
        }

        let both = [
            &mut self.mute_time_intervals,
            &mut self.active_time_intervals,
        ];
        for interval in both.into_iter().flatten() {
            if !intervals.contains(interval.as_str()) {
                return Err(format!("there is no time interval {interval:?}").into());
            }
            *interval = own(interval);
        }
        let mut routes = self.routes.iter_mut();
        routes.try_for_each(|route| route.finish(receivers, intervals, own))
    }
}

impl AlertMatcher {
    fn check(&self) -> Result<(), ComponentError> {
        let is_pattern = match self.match_type.as_str() {
            "" => self.regex,
            "=" | "!=" => false,
            "=~" | "!~" => true,
            other => return Err(format!("matchType is {other:?}, expected =, !=, =~ or !~").into()),
        };
        check::matcher(&self.name, is_pattern.then_some(&self.value))
    }
}

impl TimePeriod {
    fn check(&self) -> Result<(), ComponentError> {
        let mut times = self.times.iter();
        let mut days = self.days_of_month.iter();
        times.try_for_each(|range| check::times(&range.start_time, &range.end_time))?;
        days.try_for_each(|range| check::days(range.start, range.end))?;
        check::calendar(&self.weekdays, &self.months, &self.years)
    }
}

fn to_json(value: &impl Serialize) -> Result<Json, ComponentError> {
    serde_json::to_value(value).map_err(ComponentError::from)
}

#[cfg(test)]
mod tests {
    use kubernetes::{references::ReferenceError, watch::key};
    use std::sync::Arc;

    use serde_json::json;
    use syntax::Secret;

    use super::*;

    fn find_reference(reference: &ObjectReference) -> ReferenceState {
        let texts = [("url", "http://hook \n"), ("password", "hidden")];
        let texts = texts.map(|(key, text)| (key.to_owned(), Secret::new(text.to_owned())));
        Some(Arc::new(match reference.name.as_str() {
            "login" => Ok(texts.into()),
            _ => Err(ReferenceError::NotFound(reference.clone())),
        }))
    }

    fn merge_specs(specs: &[(&str, Json)], strategy: &MatcherStrategy) -> MergedConfig {
        let resources = specs.iter().map(|(name, spec)| {
            let metadata = json!({ "name": name, "namespace": "shop" });
            let resource = json!({ "metadata": metadata, "spec": spec });
            let resource: AlertmanagerConfig = serde_json::from_value(resource).unwrap();
            (key(&resource.metadata), Arc::new(resource))
        });
        let common = json!({
            "route": { "receiver": "null", "routes": [{ "receiver": "null" }] },
            "receivers": [{ "name": "null" }],
        });
        merge(&common, &resources.collect(), strategy, &find_reference).unwrap()
    }

    #[test]
    fn resources_become_routes_of_their_namespace() {
        let spec = json!({
            "route": {
                "receiver": "hook", "groupBy": ["job"], "groupWait": "10s",
                "routes": [{
                    "receiver": "mail", "muteTimeIntervals": ["nights"],
                    "matchers": [{ "name": "a", "value": "x\"", "matchType": "!=" }, { "name": "b", "value": "y", "regex": true }],
                }],
            },
            "receivers": [
                { "name": "hook", "webhookConfigs": [{
                    "urlSecret": { "name": "login", "key": "url" }, "sendResolved": false,
                    "httpConfig": {
                        "basicAuth": { "username": { "name": "login", "key": "password" } },
                        "tlsConfig": { "ca": { "secret": { "name": "login", "key": "password" } }, "cert": {} },
                        "enableHttp2": true, "oauth2": { "endpointParams": { "aB": "c" } },
                    },
                }] },
                { "name": "mail", "emailConfigs": [{
                    "to": "me", "from": "you", "smarthost": "mx:25", "requireTLS": true, "html": "",
                    "headers": [{ "key": "Subject", "value": "x" }],
                }] },
            ],
            "inhibitRules": [{ "targetMatch": [{ "name": "a", "value": "b" }], "equal": ["job"] }],
            "muteTimeIntervals": [{ "name": "nights", "timeIntervals": [{
                "times": [{ "startTime": "22:00", "endTime": "24:00" }], "daysOfMonth": [{ "start": 1, "end": -1 }],
            }] }],
        });

        let merged = merge_specs(&[("web", spec)], &MatcherStrategy::OnNamespace);
        assert_eq!(merged.problems, BTreeMap::new());
        assert_eq!(
            merged.config,
            json!({
                "route": { "receiver": "null", "routes": [
                    {
                        "receiver": "shop/web/hook", "group_by": ["job"], "group_wait": "10s", "continue": true,
                        "matchers": ["namespace=\"shop\""],
                        "routes": [{
                            "receiver": "shop/web/mail", "continue": false, "matchers": ["a!=\"x\\\"\"", "b=~\"y\""],
                            "mute_time_intervals": ["shop/web/nights"],
                        }],
                    },
                    { "receiver": "null" },
                ] },
                "receivers": [
                    { "name": "null" },
                    { "name": "shop/web/hook", "webhook_configs": [{
                        "url": "http://hook", "send_resolved": false,
                        "http_config": {
                            "basic_auth": { "username": "hidden" }, "tls_config": { "ca": "hidden" },
                            "enable_http2": true, "oauth2": { "endpoint_params": { "aB": "c" } },
                        },
                    }] },
                    { "name": "shop/web/mail", "email_configs": [{
                        "to": "me", "from": "you", "smarthost": "mx:25", "require_tls": true,
                        "headers": { "Subject": "x" },
                    }] },
                ],
                "inhibit_rules": [{
                    "target_matchers": ["a=\"b\"", "namespace=\"shop\""], "source_matchers": ["namespace=\"shop\""],
                    "equal": ["job"],
                }],
                "mute_time_intervals": [{ "name": "shop/web/nights", "time_intervals": [{
                    "times": [{ "start_time": "22:00", "end_time": "24:00" }], "days_of_month": ["1:-1"],
                }] }],
            })
        );
    }

    #[test]
    fn skips_resources_alertmanager_would_reject() {
        let with = |member: &str, more: Json| {
            let mut spec = json!({ "route": { "receiver": "a" }, "receivers": [{ "name": "a" }], "muteTimeIntervals": [{ "name": "t", "timeIntervals": [{}] }] });
            let Json::Object(more) = more else { panic!() };
            spec.pointer_mut(member)
                .unwrap()
                .as_object_mut()
                .unwrap()
                .extend(more);
            spec
        };
        let route = |more| with("/route", more);
        let receiver = |more| with("/receivers/0", more);
        let times = |more| with("/muteTimeIntervals/0/timeIntervals/0", more);
        let hidden = json!({ "name": "login", "key": "password" });

        for (spec, words) in [
            (
                receiver(json!({ "slackConfigs": [{ "apiURL": hidden }] })),
                "api_url is not a valid",
            ),
            (
                receiver(json!({ "slackConfigs": [{ "channel": "a" }] })),
                "slack_configs need api_url",
            ),
            (
                receiver(json!({ "webhookConfigs": [{ "url": "example/x" }] })),
                "url is not a valid",
            ),
            (
                route(json!({ "matchers": [{ "name": "a", "value": "(", "matchType": "=~" }] })),
                "invalid matcher for a",
            ),
            (
                route(json!({ "matchers": [{ "value": "b" }] })),
                "invalid label name",
            ),
            (
                route(json!({ "routes": [{ "groupWait": "5 minutes" }] })),
                "groupWait is \"5 minutes\"",
            ),
            (
                route(json!({ "repeatInterval": "0s" })),
                "repeatInterval must be above zero",
            ),
            (route(json!({ "groupBy": ["a", "a"] })), "groupBy"),
            (route(json!({ "groupBy": ["a", "..."] })), "groupBy"),
            (
                times(json!({ "daysOfMonth": [{ "start": 5 }] })),
                "daysOfMonth",
            ),
            (
                times(json!({ "times": [{ "startTime": "22:00", "endTime": "06:00" }] })),
                "times",
            ),
            (times(json!({ "weekdays": ["friday:monday"] })), "weekdays"),
            (times(json!({ "months": ["smarch"] })), "months"),
        ] {
            let fine = times(
                json!({ "weekdays": ["Monday:friday"], "months": ["1:march"], "years": ["2026"] }),
            );
            let merged = merge_specs(&[("bad", spec), ("fine", fine)], &MatcherStrategy::None);
            let problems: Vec<&String> = merged.problems.values().collect();
            assert!(
                merged.count == 1 && problems[0].contains(words),
                "{words}: {problems:?}"
            );
            assert!(!problems[0].contains("hidden"), "{problems:?}");
        }
    }

    #[test]
    fn invalid_resource_does_not_affect_others() {
        let receivers = |configs: Json| {
            let mut receiver = json!({ "name": "a" });
            receiver
                .as_object_mut()
                .unwrap()
                .extend(configs.as_object().unwrap().clone());
            json!({ "route": { "receiver": "a" }, "receivers": [receiver] })
        };
        let secret = json!({ "slackConfigs": [{ "apiURL": { "name": "gone", "key": "a" } }] });
        let specs = [
            ("good", receivers(json!({}))),
            ("list", json!({ "receivers": 1 })),
            (
                "mail",
                receivers(json!({ "emailConfigs": [{ "to": "me" }] })),
            ),
            ("route", json!({ "route": { "receiver": "b" } })),
            ("secret", receivers(secret)),
            (
                "times",
                json!({ "route": { "receiver": "a", "muteTimeIntervals": ["x"] }, "receivers": [{ "name": "a" }] }),
            ),
            (
                "twice",
                json!({ "route": {}, "receivers": [{ "name": "a" }, { "name": "a" }] }),
            ),
        ];

        let merged = merge_specs(&specs, &MatcherStrategy::None);
        let routes =
            json!([{ "receiver": "shop/good/a", "continue": true }, { "receiver": "null" }]);
        assert_eq!(merged.config["route"]["routes"], routes);
        let problems: Vec<&str> = merged.problems.values().map(String::as_str).collect();
        for (problem, words) in problems.iter().zip([
            "spec.receivers: invalid type",
            "receiver \"a\": email_configs need smarthost",
            "there is no receiver \"b\"",
            "receiver \"a\": slackConfigs: apiURL: the secret shop/gone does not exist",
            "there is no time interval \"x\"",
            "duplicate receiver name \"a\"",
        ]) {
            assert!(problem.starts_with(words), "{problem}");
        }
        assert_eq!((merged.count, problems.len()), (1, 6));
    }
}
