//! Computes the desired rule groups from a cluster's resources, and the changes that bring a ruler
//! to that state.

use std::collections::{BTreeMap, BTreeSet};

use engine::graph::ComponentError;
use k8s_openapi::api::core::v1::Namespace;

use super::{
    arguments::Arguments,
    groups::{Groups, PrometheusRule, RuleGroup},
    queries::{LabelMatcher, QueryLanguage, add_matchers},
};
use crate::{
    labels::{name, namespace, text},
    watch::{Objects, join},
};

/// The annotation that lists the source tenants of a federated rule group.
const SOURCE_TENANTS: &str = "monitoring.grafana.com/source_tenants";

/// Length of the resource UID at the end of a ruler namespace name.
const UID_LENGTH: usize = 36;

/// Consecutive syncs that must find written groups missing before another writer is blamed. A ruler
/// can lose its state once.
const CONTESTED_AFTER_LOSSES: u32 = 2;

/// The naming scheme of the ruler namespaces that this component owns.
#[derive(Clone, Copy, Debug)]
pub struct NamespaceScheme<'a> {
    pub prefix: &'a str,
    pub separator: &'a str,
}

/// The desired state of a ruler.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DesiredState {
    pub(super) groups: Groups,
    /// Errors by resource name. The ruler namespaces of these resources, in `frozen`, are left
    /// unchanged.
    pub(super) problems: BTreeMap<String, String>,
    frozen: BTreeSet<String>,
}

/// The groups that were written, by namespace and name.
#[derive(Debug, Default)]
pub(super) struct WrittenGroups {
    /// Each group as written and as the ruler returns it. Some rulers reformat expressions.
    forms: BTreeMap<(String, String), (RuleGroup, RuleGroup)>,
    /// The groups that the ruler listed after they were written.
    there: BTreeSet<(String, String)>,
    /// Consecutive syncs that found some of them missing.
    losses: u32,
}

impl WrittenGroups {
    /// Records how the ruler returns the groups that were just written.
    pub(super) fn record(&mut self, groups: Vec<(String, RuleGroup)>, known: &Groups) {
        for (namespace, group) in groups {
            let mut found = known.get(&namespace).into_iter().flatten();
            let found = found.find(|found| found.name == group.name).cloned();
            let key = (namespace, group.name.clone());
            if found.is_some() {
                self.there.insert(key.clone());
            }
            match found {
                Some(found) if found != group => drop(self.forms.insert(key, (group, found))),
                _ => drop(self.forms.remove(&key)),
            }
        }
    }

    /// Detects another writer that repeatedly deletes this component's groups.
    pub(super) fn is_contested(&mut self, changes: &[RulerChange<'_>], known: &Groups) -> bool {
        let is_lost = |change: &RulerChange<'_>| match change {
            RulerChange::Set(namespace, group) => {
                let key = ((*namespace).to_owned(), group.name.clone());
                let mut known = known.get(*namespace).into_iter().flatten();
                known.all(|known| known.name != group.name) && self.there.contains(&key)
            }
            RulerChange::Remove(..) => false,
        };
        self.losses = if changes.iter().any(is_lost) {
            self.losses.saturating_add(1)
        } else {
            0
        };
        self.losses >= CONTESTED_AFTER_LOSSES
    }

    /// Whether the ruler still has the group as it was written.
    fn is_unchanged(&self, namespace: &str, group: &RuleGroup, known: &[RuleGroup]) -> bool {
        let written = self.forms.get(&(namespace.to_owned(), group.name.clone()));
        written.is_some_and(|(written, found)| written == group && known.contains(found))
    }
}

/// A change to apply to a ruler.
#[derive(Debug, PartialEq)]
pub(super) enum RulerChange<'a> {
    Set(&'a str, &'a RuleGroup),
    Remove(&'a str, &'a str),
}

impl NamespaceScheme<'_> {
    fn namespace_for(&self, resource: &PrometheusRule) -> String {
        let metadata = &resource.metadata;
        let uid = text(&metadata.uid);
        [self.prefix, namespace(metadata), name(metadata), uid].join(self.separator)
    }

    /// Whether this component owns a ruler namespace: the prefix, a namespace, a name and a UID.
    /// Any separator is accepted, because it can be reconfigured. Another component's prefix may
    /// start with this one.
    fn is_own(&self, namespace: &str) -> bool {
        let Some(rest) = namespace.strip_prefix(self.prefix) else {
            return false;
        };
        let at = rest.len().checked_sub(UID_LENGTH);
        let Some((names, uid)) = at.and_then(|at| rest.split_at_checked(at)) else {
            return false;
        };
        let lengths = uid.split('-').map(str::len);
        let is_hex = |letter: char| letter == '-' || letter.is_ascii_hexdigit();
        if !lengths.eq([8, 4, 4, 4, 12]) || !uid.chars().all(is_hex) {
            return false;
        }
        let mut lengths = self.separator.len().min(1)..=names.len() / 3;
        lengths.any(|length| {
            let Some((separator, names)) = names.split_at_checked(length) else {
                return false;
            };
            let names = names.strip_suffix(separator).unwrap_or_default();
            let mut separators = names.match_indices(separator);
            separators.any(|(at, _)| is_name(&names[..at]) && is_name(&names[at + length..]))
        })
    }
}

/// Whether `text` is a valid Kubernetes object name.
fn is_name(text: &str) -> bool {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = text.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    ends.iter()
        .all(|end| end.is_some_and(|byte| is_alphanumeric(*byte)))
        && bytes
            .iter()
            .all(|byte| is_alphanumeric(*byte) || matches!(byte, b'-' | b'.'))
}

impl DesiredState {
    /// Computes the desired state from the resources in `namespaces`, or in all namespaces for
    /// `None`.
    pub(super) fn new(
        resources: &Objects<PrometheusRule>,
        namespaces: Option<&Objects<Namespace>>,
        arguments: &Arguments,
        naming: NamespaceScheme<'_>,
        language: QueryLanguage,
    ) -> Self {
        let mut desired = Self::default();
        for (key, resource) in resources {
            let home = join("", namespace(&resource.metadata));
            if namespaces.is_some_and(|namespaces| !namespaces.contains_key(&home)) {
                continue;
            }
            let name = naming.namespace_for(resource);
            match build_groups(resource, arguments, language) {
                Ok(groups) => drop(desired.groups.insert(name, groups)),
                Err(error) => {
                    desired.problems.insert(key.clone(), error.to_string());
                    desired.frozen.insert(name);
                }
            }
        }
        desired
    }

    /// Returns the changes needed, given the ruler's `known` groups and those written earlier.
    pub(super) fn changes<'a>(
        &'a self,
        known: &'a Groups,
        written: &WrittenGroups,
        naming: NamespaceScheme<'_>,
    ) -> Vec<RulerChange<'a>> {
        let none = &Vec::new();
        let mut changes = Vec::new();
        for (namespace, groups) in &self.groups {
            let known = known.get(namespace).unwrap_or(none);
            let missing = groups.iter().filter(|group| {
                !known.contains(group) && !written.is_unchanged(namespace, group, known)
            });
            changes.extend(missing.map(|group| RulerChange::Set(namespace, group)));
        }
        let own = known
            .iter()
            .filter(|(namespace, _)| naming.is_own(namespace) && !self.frozen.contains(*namespace));
        for (namespace, known) in own {
            let groups = self.groups.get(namespace);
            let is_wanted = |known: &&RuleGroup| {
                let mut groups = groups.into_iter().flatten();
                groups.any(|group| group.name == known.name)
            };
            let gone = known.iter().filter(|known| !is_wanted(known));
            changes.extend(gone.map(|group| RulerChange::Remove(namespace, &group.name)));
        }
        changes
    }
}

fn build_groups(
    resource: &PrometheusRule,
    arguments: &Arguments,
    language: QueryLanguage,
) -> Result<Vec<RuleGroup>, ComponentError> {
    let mut groups = resource.groups()?;
    let annotations = resource.metadata.annotations.as_ref();
    let tenants = annotations.and_then(|all| all.get(SOURCE_TENANTS));
    let tenants = tenants.filter(|tenants| !tenants.is_empty());
    let tenants = tenants.into_iter().flat_map(|tenants| tenants.split(','));
    let tenants: Vec<String> = tenants.map(|tenant| tenant.trim().to_owned()).collect();
    let matchers = extra_matchers(resource, arguments)?;
    for group in &mut groups {
        group.source_tenants.clone_from(&tenants);
        for rule in &mut group.rules {
            rule.labels.extend(arguments.external_labels.clone());
            if !matchers.is_empty() {
                let narrowed = add_matchers(&rule.expr, &matchers, language);
                rule.expr = narrowed.map_err(|why| format!("{why}: {}", rule.expr))?;
            }
        }
    }
    Ok(groups)
}

fn extra_matchers(
    resource: &PrometheusRule,
    arguments: &Arguments,
) -> Result<Vec<LabelMatcher>, String> {
    let labels = resource.metadata.labels.as_ref();
    let blocks = arguments.extra_query_matchers.matchers.iter();
    let matchers = blocks.map(|block| {
        let value = match block.value_from_label.as_str() {
            "" => &block.value,
            label => labels
                .and_then(|labels| labels.get(label))
                .filter(|value| !value.is_empty())
                .ok_or_else(|| {
                    format!("missing label {label:?}, which a matcher's value_from_label refers to")
                })?,
        };
        Ok(LabelMatcher {
            name: block.name.clone(),
            operator: block.match_type.clone(),
            value: value.clone(),
        })
    });
    matchers.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value as Json, json};
    use support::testing::decode;

    use super::*;
    use crate::watch::key;

    const NAMING: NamespaceScheme<'_> = NamespaceScheme {
        prefix: "alloy",
        separator: "/",
    };

    fn rule_resource(name: &str, expr: &Json) -> PrometheusRule {
        let uid = format!("00000000-0000-0000-0000-00000000000{}", name.len());
        serde_json::from_value(json!({
            "metadata": {
                "name": name, "namespace": "shop", "uid": uid, "labels": { "team": "a" },
                "annotations": { "monitoring.grafana.com/source_tenants": "x , y" },
            },
            "spec": { "groups": [{ "name": "g", "rules": [{ "record": "r", "expr": expr }] }] },
        }))
        .unwrap()
    }

    fn desired_state(resources: &[PrometheusRule]) -> DesiredState {
        let arguments = decode(
            "address = \"http://m\"\nexternal_labels = {\"from\" = \"k8s\"}\nextra_query_matchers {\n \
             matcher {\n name = \"team\"\n match_type = \"=\"\n value_from_label = \"team\"\n}\n}",
        );
        let resources = resources.iter();
        let resources = resources.map(|it| (key(&it.metadata), Arc::new(it.clone())));
        let shop: Namespace =
            serde_json::from_value(json!({ "metadata": { "name": "shop" } })).unwrap();
        let namespaces = [(key(&shop.metadata), Arc::new(shop))].into_iter();
        let arguments = arguments.unwrap();
        let language = QueryLanguage::PromQl;
        let resources = resources.collect();
        DesiredState::new(
            &resources,
            Some(&namespaces.collect()),
            &arguments,
            NAMING,
            language,
        )
    }

    #[test]
    fn writes_missing_groups_and_deletes_stale_ones() {
        let one = "alloy/shop/a/00000000-0000-0000-0000-000000000001";
        let both = desired_state(&[
            rule_resource("a", &json!("up")),
            rule_resource("bc", &json!("x{")),
        ]);
        let group = &both.groups[one][0];
        let text = serde_json::to_value(group).unwrap();
        assert_eq!(text["source_tenants"], json!(["x", "y"]));
        assert_eq!(text["rules"][0]["expr"], "up{team=\"a\"}");
        assert_eq!(text["rules"][0]["labels"], json!({ "from": "k8s" }));
        assert_eq!(both.problems["shop/bc"], "unclosed brace in the query: x{");

        let mut known = Groups::new();
        let mut written = WrittenGroups::default();
        let set = [RulerChange::Set(one, group)];
        assert_eq!(both.changes(&known, &written, NAMING), set);
        // A reformatted expression counts as up to date until it is changed in the ruler.
        let in_its_form = |expr: &str| {
            let mut group = group.clone();
            expr.clone_into(&mut group.rules[0].expr);
            Groups::from([(one.to_owned(), vec![group])])
        };
        let found = in_its_form("up{team=`a`}");
        written.record(vec![(one.to_owned(), group.clone())], &found);
        assert_eq!(both.changes(&found, &written, NAMING), []);
        assert_eq!(both.changes(&in_its_form("down"), &written, NAMING), set);
        known.insert(one.to_owned(), vec![group.clone()]);
        // The groups of an invalid resource and those of other owners are kept.
        let broken = "alloy/shop/bc/00000000-0000-0000-0000-000000000002";
        let gone = "alloy-old-gone-00000000-0000-0000-0000-000000000009";
        for name in [broken, gone, "alloy/by/hand", "mine"] {
            known.insert(name.to_owned(), vec![group.clone()]);
        }
        assert_eq!(
            both.changes(&known, &written, NAMING),
            [RulerChange::Remove(gone, "g")]
        );
    }

    #[test]
    fn ignores_namespaces_with_other_prefixes() {
        let uid = "00000000-0000-0000-0000-000000000009";
        for (prefix, separator, namespace, expected) in [
            ("alloy", "/", "alloy/shop/rules.a", true),
            ("alloy", "/", "alloy--shop--rules.a", true),
            ("alloy", "/", "alloy-eu/shop/rules.a", false),
            ("alloy", "/", "alloy/eu/shop/rules.a", false),
            ("alloy/eu", "/", "alloy/eu/shop/rules.a", true),
            ("alloy", "/", "alloy/rules", false),
            ("", "/", "/shop/rules", true),
            ("", "/", "alloy/shop/rules", false),
        ] {
            let naming = NamespaceScheme { prefix, separator };
            let namespace = if namespace.contains("--") {
                format!("{namespace}--{uid}")
            } else {
                format!("{namespace}/{uid}")
            };
            assert_eq!(naming.is_own(&namespace), expected, "{prefix} {namespace}");
        }
        let naming = NamespaceScheme {
            prefix: "alloy",
            separator: "",
        };
        assert!(naming.is_own(&format!("alloyshoprules{uid}")));
    }

    #[test]
    fn detects_competing_writer() {
        let all = desired_state(&[rule_resource("a", &json!("up"))]);
        let mut written = WrittenGroups::default();
        let nothing = Groups::new();
        let mut undone = |known: &Groups| {
            let changes = all.changes(known, &written, NAMING);
            let set = changes.iter().filter_map(|change| match change {
                RulerChange::Set(namespace, group) => {
                    Some(((*namespace).to_owned(), (*group).clone()))
                }
                RulerChange::Remove(..) => None,
            });
            let set = set.collect();
            let is_contested = written.is_contested(&changes, known);
            written.record(set, &all.groups);
            is_contested
        };
        // The first sync starts from nothing, and a single loss is tolerated.
        assert_eq!([(); 3].map(|()| undone(&nothing)), [false, false, true]);
        assert!(!undone(&all.groups));
        assert!(!undone(&nothing));
    }
}
