//! The search page for missing data. It follows a target through discovery, relabeling and
//! scraping, or looks up a trace.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use axum::{extract::Query, response::Response};
use protos::prometheus::LabelSet;
use serde::Deserialize;
use support::{files::Glob, line_budget::BudgetDirectory};
use syntax::{FromValue, Object, Value};
use ui::{
    DataOutcome, DataVerdict, DiscoveredTarget, DisplayState, MissingDataPage, PageSelection,
    RelabelExplanation, RelabelStep, ScrapedTarget,
};

use super::{
    PageRequest, display_state, log_budgets, missing_data,
    missing_merge::{NodeSearch, SHOWN_MAX, merge_searches},
    trace,
    value::display_rules,
};
use crate::{
    admin::{
        details::{redacted_label, redacted_labels},
        peer_queries::{PeerQuery, query_selected, trace_id},
        redact,
    },
    app::App,
    discovery::Target,
    graph::{ComponentValues, StateKind, TargetState},
    relabel::{RelabelRules, RelabelScratch},
    selector::DataSelector,
};

/// Maximum number of targets collected per section. The last one shows that there are more.
const COLLECTED_MAX: usize = SHOWN_MAX + 1;

/// The component that relabels targets.
const RELABEL: &str = "discovery.relabel";

#[derive(Deserialize)]
pub(super) struct SearchQuery {
    #[serde(default)]
    q: String,
}

pub(super) async fn page(request: PageRequest, Query(search): Query<SearchQuery>) -> Response {
    let mut page = MissingDataPage::default();
    if let Some(id) = trace_id(search.q.trim()) {
        page.trace = Some(trace::find_trace(&request.app, &id).await);
    } else {
        match SearchTerms::parse(&search.q) {
            Err(error) => page.error = error,
            Ok(terms) if terms.selector.is_empty() => {}
            Ok(_) => {
                let query = PeerQuery::Missing(search.q.clone());
                let mut selection = PageSelection::default();
                page = merge_searches(query_selected(&request.app, &query, &mut selection).await);
                page.unreachable = selection.unreachable;
            }
        }
    }
    page.query = search.q;
    request.respond(page.render(&request.frame))
}

/// Searches this node's targets and recent data.
pub(in crate::admin) async fn search_node(app: &App, text: &str) -> NodeSearch {
    let Ok(mut terms) = SearchTerms::parse(text) else {
        return NodeSearch::default();
    };
    let mut page = MissingDataPage {
        query: text.to_owned(),
        ..MissingDataPage::default()
    };

    let mut nodes = app.engine().values("targets").await;
    nodes.extend(app.remote().values("targets").await);
    page.looked = nodes.len();
    terms.are_whole = nodes.iter().any(|node| has_matching_target(node, &terms));
    for node in &nodes {
        let engine = app.graph_of(&node.id);
        let patterns = engine.argument(&node.id, &["path_targets"]).await;
        let has_states = add_states(
            &mut page,
            node,
            node.argument.as_ref().or(patterns.as_ref()),
            &terms,
        );
        match node.name.as_str() {
            RELABEL => page.relabelled.extend(relabelled_targets(node, &terms)),
            _ if node.argument.is_some() && has_states => {}
            _ if node.argument.is_some() => add_scraped_targets(&mut page, node, &terms),
            _ => page.found.extend(discovered_targets(node, &terms)),
        }

        // Problems come first.
        page.relabelled
            .sort_by_key(|explanation| explanation.output.is_some());
        page.relabelled.truncate(COLLECTED_MAX);
        page.found.truncate(COLLECTED_MAX);
    }

    let verdicts = missing_data::search_data(app, text, &terms.selector, &page.scraped).await;
    page.verdicts = DataVerdict::merge(verdicts);
    page.delays = missing_data::find_delays(app, &page.verdicts);
    page.thinned = log_budgets::find_thinned(app, |name| terms.select_service(name), COLLECTED_MAX);
    page.over_budget = BudgetDirectory::of(app.services()).removed_lines();
    attach_rule_text(app, &mut page.relabelled).await;

    let has_targets =
        !(page.found.is_empty() && page.relabelled.is_empty() && page.scraped.is_empty());
    let mut outcomes = page.verdicts.iter().map(|verdict| verdict.outcome);
    let is_found = has_targets || outcomes.clone().any(DataOutcome::is_known);
    if !is_found || outcomes.any(|outcome| outcome == DataOutcome::Unknown) {
        page.losses = Vec::from_iter(missing_data::count_losses(app));
    }
    NodeSearch {
        page,
        has_whole_match: terms.are_whole && is_found,
        is_found,
    }
}

/// Adds a target, and keeps only those with the worst states.
fn add_scraped(page: &mut MissingDataPage, target: ScrapedTarget) {
    page.scraped.push(target);
    page.scraped.sort_by_key(|target| Reverse(target.state));
    page.scraped.truncate(COLLECTED_MAX);
}

/// Adds the states that match the terms, by name or through one of `targets`. Returns whether there
/// are any.
fn add_states(
    page: &mut MissingDataPage,
    node: &ComponentValues,
    targets: Option<&Value>,
    terms: &SearchTerms,
) -> bool {
    // A scraper also reports each target's labels and owner.
    if node.name.ends_with(".scrape") {
        return false;
    }

    let targets = decode_targets(targets);
    let matching = targets.iter().filter(|target| terms.are_in(target.iter()));
    let by_name: HashMap<&str, &Target> = matching
        .filter_map(|target| {
            Some((
                target
                    .get("__path__")
                    .or_else(|| target.get("__meta_docker_container_id"))?,
                target,
            ))
        })
        .collect();
    let query = page.query.trim();
    let is_match = |state: &TargetState| match state.kind {
        StateKind::BadInput => false,
        _ if state.name.is_empty() => false,
        // Only the state of a file shows whether it is read.
        StateKind::Working if node.name == "local.file_match" => false,
        StateKind::NoMatch | StateKind::Failed
            if state.name.contains('*')
                && Glob::new(&state.name).is_ok_and(|glob| glob.is_match(query)) =>
        {
            true
        }
        _ => {
            by_name.contains_key(&*state.name)
                || terms.are_in([("filename", &*state.name)].into_iter())
        }
    };
    let mut states = node.states.all();
    // The files of a pattern have the labels of its target.
    let patterns = by_name
        .keys()
        .filter(|name| name.contains('*'))
        .take(SHOWN_MAX);
    let globs: Vec<Glob> = patterns
        .filter_map(|pattern| Glob::new(pattern).ok())
        .collect();
    states.retain(|state| {
        is_match(state)
            || state.kind == StateKind::Failed
                && globs.iter().any(|glob| glob.is_match(&state.name))
    });

    for state in &states {
        let message = redact::text(&state.message).into_owned();
        if matches!(state.kind, StateKind::Excluded | StateKind::NoMatch) {
            page.unmatched.get_or_insert((message, node.id.to_string()));
            continue;
        }
        let is_working = state.kind == StateKind::Working;
        add_scraped(
            page,
            ScrapedTarget {
                component: node.id.to_string(),
                address: redact::text(&state.name).into_owned(),
                labels: by_name
                    .get(&*state.name)
                    .map(|target| redacted_labels(target.iter()))
                    .unwrap_or_default(),
                state: if is_working {
                    DisplayState::Good
                } else {
                    DisplayState::Bad
                },
                last: String::new(),
                error: if is_working { String::new() } else { message },
                node: String::new(),
            },
        );
    }
    !states.is_empty()
}

/// Search terms, all of which must occur in the labels.
struct SearchTerms {
    selector: DataSelector,
    /// Whether terms match only whole words. This is set if there is such a match, because `pod-7`
    /// could otherwise not be told apart from `pod-70`.
    are_whole: bool,
}

impl SearchTerms {
    fn parse(text: &str) -> Result<Self, String> {
        let selector = DataSelector::parse(text).map_err(|error| error.to_string())?;
        if selector.has_line_filters() {
            return Err(
                "line filters work only on the Live page; search by labels alone".to_owned(),
            );
        }
        Ok(Self {
            selector,
            are_whole: false,
        })
    }

    /// Searches the labels as the page shows them, or a search could probe a hidden value.
    fn are_in<'a>(&self, labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
        let labels = Vec::from_iter(labels);
        // Hiding is slow, and cannot make a literal match.
        if self.selector.is_literal() && !self.selector.matches_target(&labels, self.are_whole) {
            return false;
        }
        let shown = redacted_labels(labels.into_iter());
        let shown = Vec::from_iter(shown.iter().map(|(name, value)| (&**name, &**value)));
        self.selector.matches_target(&shown, self.are_whole)
    }

    /// Whether the terms occur in the name of a log budget's service, or select one of its streams
    /// with further labels. The name is a list of `label=value`.
    fn select_service(&self, name: &str) -> bool {
        let pairs = name
            .split(", ")
            .map(|pair| pair.split_once('=').unwrap_or(("", pair)));
        let pairs = Vec::from_iter(pairs);
        self.selector.matches_target(&pairs, true)
            || pairs
                .iter()
                .all(|(name, value)| self.selector.requires(name, value))
    }
}

/// Whether a component has a target that matches the terms as whole words.
fn has_matching_target(node: &ComponentValues, terms: &SearchTerms) -> bool {
    let terms = SearchTerms {
        selector: terms.selector.clone(),
        are_whole: true,
    };
    let exports = node.exports.as_object();
    let exported = exports
        .iter()
        .flat_map(|exports| [exports.get("targets"), exports.get("output")]);
    exported
        .chain([node.argument.as_ref()])
        .flat_map(decode_targets)
        .any(|target| terms.are_in(target.iter()))
}

fn decode_targets(value: Option<&Value>) -> Vec<Target> {
    value
        .and_then(|value| Vec::from_value(value).ok())
        .unwrap_or_default()
}

/// Returns the matching targets that a component exports.
fn discovered_targets(node: &ComponentValues, terms: &SearchTerms) -> Vec<DiscoveredTarget> {
    let exports = node.exports.as_object();
    let targets = decode_targets(exports.as_ref().and_then(|exports| exports.get("targets")));
    let meant = targets.iter().filter(|target| terms.are_in(target.iter()));
    let found = meant.map(|target| DiscoveredTarget {
        component: node.id.to_string(),
        labels: redacted_labels(target.iter()),
    });
    found.take(COLLECTED_MAX).collect()
}

/// Returns the matching targets with the effect of each relabeling rule.
fn relabelled_targets(node: &ComponentValues, terms: &SearchTerms) -> Vec<RelabelExplanation> {
    let exports = node.exports.as_object();
    let rules = exports.as_ref().and_then(|exports| exports.get("rules"));
    let rules = rules
        .and_then(|rules| RelabelRules::from_value(rules).ok())
        .unwrap_or_default();
    let mut scratch = RelabelScratch::default();
    let mut set = LabelSet::new();
    let mut matching = Vec::new();
    for target in decode_targets(node.argument.as_ref()) {
        target.fill(&mut set);
        let is_kept = rules.apply(&mut set, &mut scratch);
        if terms.are_in(target.iter()) || is_kept && terms.are_in(set.iter()) {
            matching.push((is_kept, target));
        }
    }

    matching.sort_by_key(|(is_kept, _)| *is_kept);
    let explanations = matching.iter().take(COLLECTED_MAX).map(|(_, target)| {
        let (steps, output) = trace_rules(&rules, target, &mut scratch);
        RelabelExplanation {
            component: node.id.to_string(),
            labels: redacted_labels(target.iter()),
            steps,
            output: output.map(|output| redacted_labels(output.iter())),
        }
    });
    explanations.collect()
}

/// Applies the rules one at a time. Returns the steps that had an effect, and the result.
fn trace_rules(
    rules: &RelabelRules,
    target: &Target,
    scratch: &mut RelabelScratch,
) -> (Vec<RelabelStep>, Option<Target>) {
    let mut set = LabelSet::new();
    target.fill(&mut set);
    let mut steps = Vec::new();
    let mut before = target.clone();
    for (index, rule) in rules.iter().enumerate() {
        let is_retained = rule.apply(&mut set, scratch);
        let after = Target::from_set(&set);
        let changed = label_changes(&before, &after);
        if !is_retained || !changed.is_empty() {
            steps.push(RelabelStep {
                number: index + 1,
                rule: Vec::new(),
                changed,
                dropped: !is_retained,
            });
        }
        if !is_retained {
            return (steps, None);
        }
        before = after;
    }
    (steps, Some(before))
}

/// Returns the labels that were added, changed or removed.
fn label_changes(before: &Target, after: &Target) -> Vec<(String, Option<String>)> {
    let written = after
        .iter()
        .filter(|(name, value)| before.get(name) != Some(*value));
    let written = written.map(|(name, value)| (name.to_owned(), Some(redacted_label(name, value))));
    let gone = before.iter().filter(|(name, _)| after.get(name).is_none());
    written
        .chain(gone.map(|(name, _)| (name.to_owned(), None)))
        .collect()
}

/// Adds the text of its rule to each step.
async fn attach_rule_text(app: &App, explanations: &mut [RelabelExplanation]) {
    let mut known: BTreeMap<String, Vec<ui::DisplayStatement>> = BTreeMap::new();
    for explanation in explanations {
        if !known.contains_key(&explanation.component) {
            let rules = display_rules(app, &explanation.component).await;
            known.insert(explanation.component.clone(), rules);
        }
        let rules = &known[&explanation.component];
        for step in &mut explanation.steps {
            step.rule.extend(rules.get(step.number - 1).cloned());
        }
    }
}

/// Adds the matching targets that a component consumes. Scrapers report a result per target;
/// other components only have their health.
fn add_scraped_targets(page: &mut MissingDataPage, node: &ComponentValues, terms: &SearchTerms) {
    let mut matching = decode_targets(node.argument.as_ref());
    matching.retain(|target| terms.are_in(target.iter()));
    let mut by_instance: HashMap<&str, Vec<&Target>> = HashMap::new();
    for target in &matching {
        let instance = target.get("instance").or_else(|| target.get("__address__"));
        by_instance
            .entry(instance.unwrap_or_default())
            .or_default()
            .push(target);
    }

    // A report lacks the internal labels by which its target may have been found.
    let is_match = |labels: &Target, url: &str| {
        let inputs = by_instance.get(labels.get("instance").unwrap_or_default());
        let is_reported = |input: &&Target| {
            let mut pairs = input.iter();
            pairs.all(|(name, value)| name.starts_with("__") || labels.get(name) == Some(value))
        };
        inputs.is_some_and(|inputs| inputs.iter().any(is_reported))
            || terms.are_in(labels.iter().chain([("url", url)]))
    };
    let reported = node.info.iter().filter(|(name, _)| *name == "target");
    let mut reported = reported
        .filter_map(|(_, info)| scraped_target(node, info, &is_match))
        .peekable();
    if reported.peek().is_some() {
        return reported.for_each(|target| add_scraped(page, target));
    }

    let is_scrape = node.name.ends_with(".scrape");
    let unreported = matching.iter().map(|target| ScrapedTarget {
        component: node.id.to_string(),
        address: ["__address__", "__path__"]
            .into_iter()
            .find_map(|name| target.get(name))
            .unwrap_or_default()
            .to_owned(),
        labels: redacted_labels(target.iter()),
        state: if is_scrape {
            DisplayState::Unknown
        } else {
            display_state(node.health.state)
        },
        last: String::new(),
        error: if is_scrape {
            "skipped; the component's page shows the reason".to_owned()
        } else if display_state(node.health.state) == DisplayState::Good {
            String::new()
        } else {
            redact::text(&node.health.message).into_owned()
        },
        node: String::new(),
    });
    unreported
        .take(COLLECTED_MAX)
        .for_each(|target| add_scraped(page, target));
}

/// Returns the result of a target's last scrape, if `is_match` accepts its labels and URL.
fn scraped_target(
    node: &ComponentValues,
    info: &Object,
    is_match: &dyn Fn(&Target, &str) -> bool,
) -> Option<ScrapedTarget> {
    let text = |name: &str| match info.get(name) {
        Some(Value::String(text)) => text.to_string(),
        _ => String::new(),
    };
    let target = match info.get("labels") {
        Some(labels) => Target::from_value(labels).ok()?,
        None => Target::new::<&str, &str>([]),
    };

    let address = text("url");
    if !is_match(&target, &address) {
        return None;
    }
    let state = match text("health").as_str() {
        "up" => DisplayState::Good,
        "down" => DisplayState::Bad,
        _ => DisplayState::Unknown,
    };
    Some(ScrapedTarget {
        component: node.id.to_string(),
        address: redact::text(&address).into_owned(),
        labels: redacted_labels(target.iter()),
        state,
        last: match state {
            DisplayState::Unknown => String::new(),
            _ => text("last_scrape"),
        },
        error: redact::text(&text("last_error")).into_owned(),
        node: text("node"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relabel::{RelabelAction, RelabelRule, RuleSettings};

    #[test]
    fn reports_the_effect_of_each_rule() {
        let rule = |action, label: &str, regex: &str, target: &str| {
            let source_labels = match label {
                "" => Vec::new(),
                label => vec![label.to_owned()],
            };
            let settings = RuleSettings {
                action,
                source_labels,
                regex: regex.to_owned(),
                target_label: target.to_owned(),
                ..RuleSettings::default()
            };
            RelabelRule::new(settings).unwrap()
        };
        let rules = RelabelRules::new([
            rule(RelabelAction::Keep, "app", "shop|bank", ""),
            rule(RelabelAction::Replace, "app", "(.*)", "service"),
            rule(RelabelAction::LabelDrop, "", "app", ""),
            rule(RelabelAction::Drop, "service", "bank", ""),
        ]);
        let walk = |app: &str| {
            let target = Target::new([("app", app)]);
            trace_rules(&rules, &target, &mut RelabelScratch::default())
        };

        let (steps, output) = walk("shop");
        assert_eq!(output, Some(Target::new([("service", "shop")])));
        let numbers: Vec<usize> = steps.iter().map(|step| step.number).collect();
        assert_eq!(numbers, [2, 3], "the others did nothing");
        assert_eq!(steps[0].changed, [("service".into(), Some("shop".into()))]);
        assert_eq!(steps[1].changed, [("app".into(), None)]);

        let (steps, output) = walk("bank");
        assert_eq!((output, steps.last().unwrap().number), (None, 4));
        let (steps, output) = walk("other");
        assert!(output.is_none() && steps[0].dropped && steps[0].number == 1);
    }

    #[test]
    fn whole_words_do_not_match_prefixes() {
        for (query, pod, is_found) in [
            ("pod-7", "pod-7", true),
            ("pod=pod-7", "pod-7", true),
            ("pod-7", "pod-70", false),
            ("pod-7", "pod-70-pod-7-x", true),
            ("10.0.4.3", "10.0.4.3:9090", true),
            ("10.0.4.3", "10.0.4.30:9090", false),
            ("10.0.4.3", "110.0.4.3", false),
        ] {
            let mut terms = SearchTerms::parse(query).unwrap();
            terms.are_whole = true;
            let target = Target::new([("pod", pod)]);
            assert_eq!(terms.are_in(target.iter()), is_found, "{query} {pod}");
        }
    }

    #[test]
    fn budgeted_service_is_found_by_its_name_or_a_stream() {
        for (query, name, is_found) in [
            ("shop", "namespace=eu, app=Shop", true),
            ("app=shop pod=shop-1", "app=shop", true),
            ("app=shop", "app=shopping", false),
            ("namespace=eu app=bank", "namespace=eu, app=shop", false),
            ("shop", "", false),
        ] {
            let terms = SearchTerms::parse(query).unwrap();
            assert_eq!(terms.select_service(name), is_found, "{query} {name}");
        }
    }

    #[test]
    fn search_does_not_depend_on_hidden_values() {
        for query in [
            "CANARY1",
            "__param_token=~CANARY1.*",
            "__param_token!~CANARY1.*",
        ] {
            let terms = SearchTerms::parse(query).unwrap();
            let is_found = |token| terms.are_in([("__param_token", token)].into_iter());
            assert_eq!(is_found("CANARY1"), is_found("CANARY2"), "{query}");
        }
    }

    #[test]
    fn changed_labels_hide_secrets() {
        let after = Target::new([("__param_token", "CANARY")]);
        let changes = label_changes(&Target::new([("app", "a")]), &after);
        assert_eq!(changes[0].1.as_deref(), Some(redact::HIDDEN));
    }
}
