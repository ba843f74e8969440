//! Looks for metrics, log streams and services, as opposed to targets, for the "Why missing?" page.

use std::collections::{BTreeMap, BTreeSet};

use ui::{DisplayStatement, DisplayValue, RecentData, RelabelExplanation, RelabelStep};

use super::value::display_rules;
use crate::{admin::redact, app::App, relabel::search, usage::UsageDimension};

/// Returns the services and metrics that reached a destination and whose `label=name` pair passes
/// `matches`, largest first.
pub(super) fn find_recent(app: &App, matches: impl Fn(&str, &str) -> bool) -> Vec<RecentData> {
    let totals = app.usage().totals();
    let found = totals.sums.iter().filter_map(|(key, sum)| {
        let label = match key.kind {
            UsageDimension::Service(label) => label,
            UsageDimension::Metric => protos::prometheus::NAME,
            _ => return None,
        };
        matches(label, &key.name).then(|| RecentData {
            label: (label.to_owned(), redact::url(&key.name).into_owned()),
            signal: key.signal.to_string(),
            items: sum.items as u64,
        })
    });
    let mut found: Vec<RecentData> = found.collect();
    found.sort_by(|one, other| {
        other
            .items
            .cmp(&one.items)
            .then(one.label.cmp(&other.label))
    });
    found
}

/// Rewrites a selector such as `up{job="a"}` as search terms.
pub(super) fn search_terms(query: &str) -> String {
    if query.contains("=\"") {
        query.replace(['{', '}', ','], " ").replace('"', "")
    } else {
        query.to_owned()
    }
}

/// Returns the `label=value` terms of `query` if each of them reached a destination, which finds
/// log streams by any label.
pub(super) fn recent_labels(app: &App, query: &str) -> Vec<RecentData> {
    let totals = app.usage().totals();
    let find = |term: &str| {
        let (label, value) = term
            .split_once('=')
            .unwrap_or((protos::prometheus::NAME, term));
        let found = totals.sums.iter().filter(|(key, sum)| match key.kind {
            UsageDimension::Label | UsageDimension::Resource => {
                &*key.name == label && sum.values.contains(value)
            }
            UsageDimension::Metric => label == protos::prometheus::NAME && &*key.name == value,
            _ => false,
        });
        let signals: BTreeSet<_> = found.map(|(key, _)| key.signal.as_str()).collect();
        (!signals.is_empty()).then(|| RecentData {
            label: (label.to_owned(), value.to_owned()),
            signal: Vec::from_iter(signals).join(", "),
            items: 0,
        })
    };
    query
        .split_whitespace()
        .map(find)
        .collect::<Option<_>>()
        .unwrap_or_default()
}

/// Returns the number of items that components dropped or refused, by component and reason.
pub(super) fn count_losses(app: &App) -> BTreeMap<(String, String), u64> {
    let mut losses = BTreeMap::new();
    for account in app.services().ledger().accounts() {
        for (outcome, reasons) in [("dropped", &account.dropped), ("refused", &account.refused)] {
            for (reason, items) in reasons.iter().filter(|(_, items)| **items > 0) {
                let description = format!("{outcome} {} ({reason})", account.signal);
                *losses
                    .entry((
                        super::component_id(&account.component).to_owned(),
                        description,
                    ))
                    .or_default() += items;
            }
        }
    }
    losses
}

/// Returns the relabel components that would drop a series or stream with the labels in `query`.
/// A term without `=` is a metric name.
pub(super) async fn explain_drops(app: &App, query: &str) -> Vec<RelabelExplanation> {
    let terms = query.split_whitespace();
    let labels: BTreeMap<&str, &str> = terms
        .map(|term| {
            term.split_once('=')
                .unwrap_or((protos::prometheus::NAME, term))
        })
        .collect();

    let mut explanations = Vec::new();
    for view in app.components().await {
        if !matches!(view.name.as_str(), "prometheus.relabel" | "loki.relabel") {
            continue;
        }

        let rules = display_rules(app, &view.id).await;
        if let Some(step) = dropping_rule(&rules, &labels) {
            let labels = labels
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            explanations.push(RelabelExplanation {
                component: view.id.to_string(),
                labels: labels.collect(),
                steps: vec![step],
                output: None,
            });
        }
    }
    explanations
}

/// Finds the first rule that drops data with these labels, whatever its other labels are.
fn dropping_rule(body: &[DisplayStatement], labels: &BTreeMap<&str, &str>) -> Option<RelabelStep> {
    let mut known = labels.clone();
    let rules = body.iter().filter_map(|statement| match statement {
        DisplayStatement::Block { name, body, .. } if name == "rule" => Some((statement, body)),
        _ => None,
    });
    for (index, (rule, body)) in rules.enumerate() {
        match string_attribute(body, "action").unwrap_or("replace") {
            action @ ("drop" | "keep") => {
                if is_match(body, &known) == Some(action == "drop") {
                    return Some(RelabelStep {
                        number: index + 1,
                        rule: vec![rule.clone()],
                        changed: Vec::new(),
                        dropped: true,
                    });
                }
            }
            // These can change any label, so later rules cannot be predicted.
            "labelmap" | "labelkeep" => return None,
            "labeldrop" => known.retain(|name, _| matches_regex(body, name) == Some(false)),
            "dropequal" | "droplisted" | "keepequal" => {}
            _ => {
                known.remove(string_attribute(body, "target_label").unwrap_or_default());
            }
        }
    }
    None
}

/// Whether a rule matches, or `None` if it reads a label that is not known.
fn is_match(rule: &[DisplayStatement], labels: &BTreeMap<&str, &str>) -> Option<bool> {
    let DisplayValue::Array(sources) = find_attribute(rule, "source_labels")? else {
        return None;
    };
    let values = sources.iter().map(|source| match source {
        DisplayValue::Text(name) => labels.get(name.as_str()).copied(),
        _ => None,
    });
    let values: Vec<&str> = values.collect::<Option<_>>()?;
    matches_regex(
        rule,
        &values.join(string_attribute(rule, "separator").unwrap_or(";")),
    )
}

fn matches_regex(rule: &[DisplayStatement], value: &str) -> Option<bool> {
    let regex = string_attribute(rule, "regex").unwrap_or("(.*)");
    Some(search(&format!("^(?s:{regex})$")).ok()?.is_match(value))
}

fn find_attribute<'a>(body: &'a [DisplayStatement], wanted: &str) -> Option<&'a DisplayValue> {
    body.iter().find_map(|statement| match statement {
        DisplayStatement::Attribute(name, value) if name == wanted => Some(value),
        _ => None,
    })
}

fn string_attribute<'a>(body: &'a [DisplayStatement], name: &str) -> Option<&'a str> {
    match find_attribute(body, name)? {
        DisplayValue::Text(text) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule_block(action: &str, source: &str, regex: &str) -> DisplayStatement {
        let text = |text: &str| DisplayValue::Text(text.to_owned());
        let attributes = [
            ("action", text(action)),
            ("source_labels", DisplayValue::Array(vec![text(source)])),
            ("target_label", text(source)),
            ("regex", text(regex)),
        ];
        DisplayStatement::Block {
            name: "rule".to_owned(),
            label: String::new(),
            body: attributes
                .map(|(name, value)| DisplayStatement::Attribute(name.to_owned(), value))
                .into(),
        }
    }

    #[test]
    fn finds_only_rules_that_certainly_drop() {
        let labels = BTreeMap::from([("__name__", "go_threads")]);
        let number =
            |rules: &[DisplayStatement]| dropping_rule(rules, &labels).map(|step| step.number);
        let drop_go = rule_block("drop", "__name__", "go_.*");
        assert_eq!(
            number(&[rule_block("keep", "job", "a"), drop_go.clone()]),
            Some(2)
        );
        assert_eq!(number(&[rule_block("keep", "__name__", "go")]), Some(1));
        assert_eq!(number(&[rule_block("keep", "__name__", "go_.*")]), None);
        assert_eq!(
            number(&[rule_block("replace", "__name__", "(.*)"), drop_go]),
            None
        );
    }
}
