//! Combines the members' results for the "Why missing?" page.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use ui::{DataVerdict, MissingDataPage};

use super::log_budgets;

/// Maximum number of targets shown per section. A more specific query narrows the results.
pub(super) const SHOWN_MAX: usize = 20;

/// The result of a search on one node.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::admin) struct NodeSearch {
    pub(super) page: MissingDataPage,
    /// Whether a target matches the terms as whole words.
    pub(super) has_whole_match: bool,
    /// Whether a target or the exact data was found. If not, the page has possible causes.
    pub(super) is_found: bool,
}

pub(super) fn merge_searches(nodes: BTreeMap<String, NodeSearch>) -> MissingDataPage {
    let has_several = nodes.len() > 1;
    let has_whole_match = nodes.values().any(|node| node.has_whole_match);
    let is_found = nodes.values().any(|node| node.is_found);
    let with_targets = nodes
        .iter()
        .filter(|(_, node)| !node.page.scraped.is_empty());
    let with_targets: Vec<String> = with_targets.map(|(name, _)| name.clone()).collect();

    let mut total = MissingDataPage::default();
    for (name, node) in nodes {
        let page = node.page;
        total.looked += page.looked;
        total.unmatched = total.unmatched.or(page.unmatched);
        total.verdicts.extend(page.verdicts);
        total.delays.extend(page.delays);
        log_budgets::add_services(&mut total.thinned, page.thinned);
        for (component, lines) in page.over_budget {
            *total.over_budget.entry(component).or_default() += lines;
        }

        // Another member has a better result.
        if node.is_found != is_found || node.has_whole_match != has_whole_match {
            continue;
        }
        add_distinct(&mut total.found, page.found);
        add_distinct(&mut total.relabelled, page.relabelled);
        // Only the owner of a target has the result of its scrape.
        let mut scraped = page.scraped;
        scraped.retain(|target| {
            target.node.is_empty() || target.node == name || !with_targets.contains(&target.node)
        });
        for target in scraped
            .iter_mut()
            .filter(|target| has_several && target.node.is_empty())
        {
            target.node.clone_from(&name);
        }
        add_distinct(&mut total.scraped, scraped);
        for (cause, items) in page.losses {
            match total.losses.iter_mut().find(|(known, _)| *known == cause) {
                Some((_, sum)) => *sum += items,
                None => total.losses.push((cause, items)),
            }
        }
    }

    // Problems come first.
    total
        .relabelled
        .sort_by_key(|explanation| explanation.output.is_some());
    total.scraped.sort_by_key(|target| Reverse(target.state));
    total.verdicts = DataVerdict::merge(total.verdicts);
    total.is_cut = truncate(&mut total.found)
        | truncate(&mut total.relabelled)
        | truncate(&mut total.scraped)
        | truncate(&mut total.thinned);
    total
}

/// Members usually discover the same targets.
fn add_distinct<T: PartialEq>(all: &mut Vec<T>, mut more: Vec<T>) {
    more.retain(|entry| !all.contains(entry));
    all.extend(more);
}

/// Returns whether any entries were removed.
fn truncate<T>(entries: &mut Vec<T>) -> bool {
    let is_cut = entries.len() > SHOWN_MAX;
    entries.truncate(SHOWN_MAX);
    is_cut
}

#[cfg(test)]
mod tests {
    use ui::{DisplayState, ScrapedTarget};

    use super::*;

    fn target(state: DisplayState, node: &str) -> ScrapedTarget {
        ScrapedTarget {
            component: "prometheus.scrape.a".into(),
            address: "shop:80".into(),
            labels: Vec::new(),
            state,
            last: String::new(),
            error: String::new(),
            node: node.into(),
        }
    }

    #[test]
    fn result_of_the_owner_replaces_those_of_other_members() {
        let found = |target| NodeSearch {
            page: MissingDataPage {
                scraped: vec![target],
                ..MissingDataPage::default()
            },
            has_whole_match: true,
            is_found: true,
        };
        let mut nothing = NodeSearch::default();
        nothing
            .page
            .losses
            .push((("x".into(), "dropped".into()), 1));
        let nodes = [
            ("a".into(), found(target(DisplayState::Unknown, "b"))),
            ("b".into(), found(target(DisplayState::Bad, ""))),
            ("c".into(), nothing),
        ];
        let page = merge_searches(nodes.into());
        assert_eq!(page.scraped, [target(DisplayState::Bad, "b")]);
        assert!(page.losses.is_empty());
    }
}
