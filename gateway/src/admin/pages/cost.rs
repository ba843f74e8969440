//! The cost page: the largest sources of the data that destinations are sent.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use aggregate::RuleSet;
use axum::{extract::Query, response::Response};
use prometheus_pipeline::aggregate::find_running_rules;
use query_needs::{QuerySet, SeriesChange, ValueSet, is_essential_metric};
use serde::{Deserialize, Serialize};
use ui::{
    ALL_DESTINATIONS, AggregationRules, BudgetTable, CostBasis, CostEntry, CostOrder, CostPage,
    CostTable, PageSelection, Pagination, QueryCheck,
};

use super::{PageRequest, log_budgets};
use crate::{
    admin::{
        peer_queries::{PeerQuery, query_selected},
        redact,
    },
    app::App,
    usage::{
        DestinationFilter, FamilySavings, GroupTotals, RATE_WINDOW, UsageDimension, UsageKey, rule,
    },
};

/// The rows of a table on one page.
const SHOWN: usize = 20;

/// Number of rows per table that each node reports. It exceeds [`SHOWN`], because a row can rank
/// higher in the cluster than on one node.
const REPORTED: usize = 60;

/// The most rows of a table on all pages. Each node sends all rows up to the requested page.
const ROWS_MAX: usize = 1000;

/// A total from fewer batches has a standard error above 30%.
const TOTAL_BATCHES_MIN: u64 = 10;

/// A rate from fewer batches has a standard error above 50%.
const RATE_BATCHES_MIN: f64 = 4.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum TableKind {
    ServiceTotals,
    Services,
    Metrics,
    Labels,
    Tenants,
    Destinations,
}

impl TableKind {
    /// The title, and the heading of the column with distinct counts.
    fn headings(self) -> (&'static str, &'static str) {
        match self {
            Self::ServiceTotals => ("Services", ""),
            Self::Services => ("Services by signal", ""),
            Self::Metrics => ("Metrics", "Series"),
            Self::Labels => ("Labels", "Values"),
            Self::Tenants => ("Tenants", ""),
            Self::Destinations => ("Destinations", ""),
        }
    }
}

/// The title of the table whose later page is requested, and that page's number.
fn later_page(selection: &PageSelection) -> Option<(String, usize)> {
    let page = selection.page.filter(|page| *page > 1)?;
    Some((selection.table.clone()?, page))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct RowKey {
    name: String,
    signal: String,
    /// The component type and the text of a rule that drops the data.
    rule: Option<(String, String)>,
}

type Tables = BTreeMap<TableKind, BTreeMap<RowKey, GroupTotals>>;

/// The largest sources of data on one node.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct NodeCost {
    lasted: Duration,
    bytes: f64,
    rows: Vec<(TableKind, RowKey, GroupTotals)>,
    /// The totals of all destinations, whichever are selected.
    destinations: Vec<(RowKey, GroupTotals)>,
    /// The number of rows of each table before truncation.
    lengths: BTreeMap<TableKind, usize>,
    budgets: BudgetTable,
}

pub(super) async fn page(
    request: PageRequest,
    Query(mut selection): Query<PageSelection>,
) -> Response {
    let (seconds, order) = (selection.range.unwrap_or(u64::MAX), selection.sort);
    let later = later_page(&selection);
    let query = |destinations| PeerQuery::Cost {
        later_page: later.clone(),
        seconds,
        order,
        destinations,
    };
    selection.destination.take_if(|name| name.is_empty());
    let filter = match selection.destination.clone() {
        Some(name) if name == ALL_DESTINATIONS => DestinationFilter::All,
        Some(name) => DestinationFilter::Named(name),
        None => {
            let no_rows = query(DestinationFilter::BySignal(BTreeMap::new()));
            let nodes = query_selected(&request.app, &no_rows, &mut selection.clone()).await;
            let nodes: Vec<NodeCost> = nodes.into_values().collect();
            DestinationFilter::BySignal(largest_destinations(&nodes))
        }
    };
    let shown = match &filter {
        DestinationFilter::All => Vec::new(),
        DestinationFilter::Named(name) => vec![name.clone()],
        DestinationFilter::BySignal(names) => {
            let names = names.iter();
            names
                .map(|(signal, name)| format!("{name} ({signal})"))
                .collect()
        }
    };

    let nodes = query_selected(&request.app, &query(filter), &mut selection).await;
    let has_patterns = request.app.services().live_debugging().is_allowed();
    let files = request.app.queries().get().await;
    let (queries, query_check) = match &files {
        None => (None, QueryCheck::NoQueries),
        Some(Err(error)) => (None, QueryCheck::Failed(redact::text(error).to_string())),
        Some(Ok(files)) => {
            let check = QueryCheck::Checked {
                queries: files.queries.queries().len(),
                doubts: files.doubts.clone(),
            };
            (Some(&files.queries), check)
        }
    };
    let limits = ProposalLimits {
        queries,
        running_rules: list_running_rules(&request.app).await,
    };
    let page = CostPage {
        shown,
        query_check,
        ..merge_costs(
            nodes.into_values().collect(),
            selection,
            has_patterns,
            &limits,
        )
    };
    request.respond(page.render(&request.frame))
}

/// What the suggested rules must respect.
#[derive(Default)]
struct ProposalLimits<'a> {
    queries: Option<&'a QuerySet>,
    running_rules: Vec<Arc<RuleSet>>,
}

impl ProposalLimits<'_> {
    /// Replaces the drop rule of a Prometheus metric with the first query that reads it, if any.
    fn check_drop_rule(&self, kind: TableKind, entry: &mut CostEntry) {
        let is_series = entry.component.as_deref() == Some("prometheus.relabel");
        let Some(queries) = self
            .queries
            .filter(|_| kind == TableKind::Metrics && is_series)
        else {
            return;
        };
        let conflicts = queries.find_conflicts(&SeriesChange::Drop(ValueSet::of([&entry.name])));
        entry.needed_by = (conflicts.first()).map(|it| (conflicts.len(), it.query.origin.clone()));
        entry
            .rule
            .take_if(|_| !conflicts.is_empty() || is_essential_metric(&entry.name));
    }
}

async fn list_running_rules(app: &App) -> Vec<Arc<RuleSet>> {
    let mut rules = Vec::new();
    for view in app.components().await {
        if view.name == "prometheus.aggregate" {
            rules.extend(
                app.port(&view.id)
                    .await
                    .and_then(|it| find_running_rules(&it)),
            );
        }
    }
    rules
}

/// Returns the destination that is sent the most bytes, by signal.
fn largest_destinations(nodes: &[NodeCost]) -> BTreeMap<String, String> {
    let mut bytes: BTreeMap<&RowKey, f64> = BTreeMap::new();
    for (key, sum) in nodes.iter().flat_map(|node| &node.destinations) {
        *bytes.entry(key).or_default() += sum.bytes;
    }
    let mut ascending: Vec<_> = bytes.into_iter().rev().collect();
    ascending.sort_by(|(_, one), (_, other)| one.total_cmp(other));

    let mut largest = BTreeMap::new();
    for (key, _) in ascending {
        largest.insert(key.signal.clone(), key.name.clone());
    }
    largest
}

/// Returns this node's rows for the last `seconds`.
pub(in crate::admin) fn node_cost(
    app: &App,
    seconds: u64,
    order: CostOrder,
    filter: &DestinationFilter,
    later_page: Option<&(String, usize)>,
) -> NodeCost {
    let totals = app
        .usage()
        .totals_within(Duration::from_secs(seconds), filter);
    let mut tables = Tables::new();
    let mut bytes = 0.0;
    for (key, sum) in totals
        .sums
        .iter()
        .filter(|(key, _)| &*key.name != protos::prometheus::NAME)
    {
        let row = row_key(key);
        let kind = match key.kind {
            UsageDimension::Service(_) => {
                let total = RowKey {
                    name: row.name.clone(),
                    signal: "all".to_owned(),
                    rule: None,
                };
                add_row(&mut tables, TableKind::ServiceTotals, total, sum);
                TableKind::Services
            }
            UsageDimension::Metric => TableKind::Metrics,
            UsageDimension::Label | UsageDimension::Resource => TableKind::Labels,
            UsageDimension::Tenant => {
                bytes += sum.bytes;
                TableKind::Tenants
            }
        };
        add_row(&mut tables, kind, row, sum);
    }

    let lengths = tables
        .iter()
        .map(|(kind, rows)| (*kind, rows.len()))
        .collect();
    let rows = tables.into_iter().flat_map(|(kind, rows)| {
        let later_page = later_page.filter(|(title, _)| title == kind.headings().0);
        let skipped = later_page.map_or(0, |(_, page)| page.saturating_mul(SHOWN).min(ROWS_MAX));
        sort_rows(rows, order)
            .take(REPORTED + skipped)
            .map(move |(key, sum)| (kind, key, sum))
    });
    let destinations = totals
        .destinations
        .into_iter()
        .map(|((name, signal), sum)| {
            let key = RowKey {
                name: name.to_string(),
                signal: signal.to_string(),
                rule: None,
            };
            (key, sum)
        });
    NodeCost {
        lasted: totals.lasted,
        destinations: destinations.collect(),
        bytes,
        rows: rows.collect(),
        lengths,
        budgets: log_budgets::node_table(app, REPORTED),
    }
}

fn row_key(key: &UsageKey) -> RowKey {
    RowKey {
        name: redact::url(&key.name).into_owned(),
        signal: key.signal.to_string(),
        rule: rule(key)
            .filter(|rule| has_no_secret(&rule.text))
            .map(|rule| (rule.component.to_owned(), rule.text)),
    }
}

/// Whether a rule can be shown. With a hidden value, it would match nothing.
fn has_no_secret(rule: &str) -> bool {
    redact::url(rule) == rule
}

fn add_row(tables: &mut Tables, kind: TableKind, key: RowKey, sum: &GroupTotals) {
    tables
        .entry(kind)
        .or_default()
        .entry(key)
        .or_default()
        .add(sum, 1.0);
}

fn sort_rows(
    rows: BTreeMap<RowKey, GroupTotals>,
    order: CostOrder,
) -> impl Iterator<Item = (RowKey, GroupTotals)> {
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_by(|(_, a), (_, b)| {
        let first = match order {
            CostOrder::Cardinality => b.values.estimate().cmp(&a.values.estimate()),
            CostOrder::Items => b.items.total_cmp(&a.items),
            CostOrder::Size => Ordering::Equal,
        };
        first.then(b.bytes.total_cmp(&a.bytes))
    });
    rows.into_iter()
}

fn merge_costs(
    mut nodes: Vec<NodeCost>,
    selection: PageSelection,
    has_patterns: bool,
    limits: &ProposalLimits<'_>,
) -> CostPage {
    let budgets = nodes
        .iter_mut()
        .map(|node| std::mem::take(&mut node.budgets));
    let budgets = log_budgets::merge_tables(budgets.collect(), has_patterns, SHOWN);

    let mut tables = Tables::new();
    for (kind, key, sum) in nodes.iter_mut().flat_map(|node| node.rows.drain(..)) {
        add_row(&mut tables, kind, key, &sum);
    }

    let mut destinations = BTreeSet::new();
    let mut all_bytes = 0.0;
    for (key, sum) in nodes
        .iter_mut()
        .flat_map(|node| node.destinations.drain(..))
    {
        destinations.insert(key.name.clone());
        all_bytes += sum.bytes;
        add_row(&mut tables, TableKind::Destinations, key, &sum);
    }

    let lasted = nodes
        .iter()
        .map(|node| node.lasted)
        .max()
        .unwrap_or_default();
    let bytes: f64 = nodes.iter().map(|node| node.bytes).sum();
    let metrics = tables.get(&TableKind::Metrics).into_iter().flatten();
    let savings = FamilySavings::new(metrics.map(|(key, sum)| (key.name.as_str(), &sum.savings)));
    let savings = savings.restricted(limits.queries, &limits.running_rules);
    // A later page shows only its table and the totals.
    let later = later_page(&selection);
    if let Some((title, _)) = &later {
        tables.retain(|kind, _| {
            matches!(kind, TableKind::Destinations) || title == kind.headings().0
        });
    }
    let parts = tables.into_iter().map(|(kind, rows)| {
        let (title, count_heading) = kind.headings();
        let whole = if kind == TableKind::Destinations {
            all_bytes
        } else {
            bytes
        };
        let lengths = nodes
            .iter()
            .filter_map(|node| node.lengths.get(&kind).copied());
        let length = lengths.fold(rows.len(), usize::max);
        let page = later.as_ref().filter(|(paged, _)| paged == title);
        let pages = Pagination::new(page.map(|(_, page)| *page), SHOWN, length.min(ROWS_MAX));
        CostTable {
            title: title.to_owned(),
            count_heading: count_heading.to_owned(),
            more: length.saturating_sub(ROWS_MAX),
            pages,
            spenders: pages
                .select(sort_rows(rows, selection.sort))
                .map(|(key, sum)| {
                    let mut entry = CostEntry {
                        aggregation: propose_aggregation(&savings, kind, &key),
                        basis: basis_of(&sum, lasted),
                        ..cost_entry(key, &sum, whole)
                    };
                    limits.check_drop_rule(kind, &mut entry);
                    entry
                })
                .collect(),
        }
    });

    CostPage {
        lasted,
        destinations: destinations.into_iter().collect(),
        shown: Vec::new(),
        query_check: QueryCheck::NoQueries,
        parts: parts.collect(),
        budgets,
        selection,
    }
}

fn propose_aggregation(
    savings: &FamilySavings<'_>,
    kind: TableKind,
    key: &RowKey,
) -> Option<AggregationRules> {
    let proposal = match kind {
        TableKind::Metrics => savings.propose_for_metric(&key.name)?,
        TableKind::Labels if key.signal == "metrics" => savings.propose_for_label(&key.name)?,
        _ => return None,
    };
    has_no_secret(&proposal.rules).then_some(AggregationRules {
        text: proposal.rules,
        inputs: proposal.inputs,
        outputs: proposal.outputs,
    })
}

fn basis_of(sum: &GroupTotals, lasted: Duration) -> CostBasis {
    let rate_batches = sum.batches as f64 * RATE_WINDOW.div_duration_f64(lasted.max(RATE_WINDOW));
    if !sum.is_estimate {
        CostBasis::Exact
    } else if sum.batches < TOTAL_BATCHES_MIN {
        CostBasis::TooFew(sum.batches)
    } else if rate_batches < RATE_BATCHES_MIN {
        CostBasis::TooFewForRate(sum.batches)
    } else {
        CostBasis::Sampled(sum.batches)
    }
}

fn cost_entry(key: RowKey, sum: &GroupTotals, whole: f64) -> CostEntry {
    let (component, rule) = key.rule.unzip();
    CostEntry {
        name: key.name,
        signal: key.signal,
        items: sum.items.round() as u64,
        bytes: sum.bytes.round() as u64,
        rate: sum.rate,
        share: if whole > 0.0 { sum.bytes / whole } else { 0.0 },
        values: Some(sum.values.estimate()),
        component,
        rule,
        ..CostEntry::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_page_continues_its_table() {
        let rows = (0..45).map(|number| {
            let key = RowKey {
                name: number.to_string(),
                signal: "logs".into(),
                rule: None,
            };
            (TableKind::Tenants, key, GroupTotals::new(1, 100 - number))
        });
        let node = NodeCost {
            lasted: Duration::ZERO,
            bytes: 100.0,
            rows: rows.collect(),
            destinations: Vec::new(),
            lengths: BTreeMap::new(),
            budgets: BudgetTable::default(),
        };
        let selection = PageSelection {
            table: Some("Tenants".to_owned()),
            page: Some(3),
            ..PageSelection::default()
        };
        let page = merge_costs(vec![node], selection, false, &ProposalLimits::default());
        let names = page.parts[0]
            .spenders
            .iter()
            .map(|entry| entry.name.as_str());
        assert_eq!(Vec::from_iter(names), ["40", "41", "42", "43", "44"]);
    }

    #[test]
    fn estimates_from_few_batches_are_marked() {
        for (batches, is_estimate, minutes, expected) in [
            (1, false, 60, CostBasis::Exact),
            (9, true, 1, CostBasis::TooFew(9)),
            (10, true, 1, CostBasis::Sampled(10)),
            (60, true, 60, CostBasis::TooFewForRate(60)),
            (240, true, 60, CostBasis::Sampled(240)),
        ] {
            let sum = GroupTotals {
                batches,
                is_estimate,
                ..GroupTotals::default()
            };
            assert_eq!(basis_of(&sum, Duration::from_secs(60 * minutes)), expected);
        }
    }

    #[test]
    fn rows_of_all_nodes_are_added_before_they_are_sorted() {
        let row = |name: &str, items, bytes| {
            let key = RowKey {
                name: name.into(),
                signal: "logs".into(),
                rule: None,
            };
            (TableKind::Services, key, GroupTotals::new(items, bytes))
        };
        let node = |other| NodeCost {
            lasted: Duration::ZERO,
            bytes: 100.0,
            rows: vec![row(other, 9, 60), row("shop", 1, 40)],
            destinations: Vec::new(),
            lengths: BTreeMap::new(),
            budgets: BudgetTable::default(),
        };
        for (sort, expected) in [
            (CostOrder::Size, ("shop", 0.4)),
            (CostOrder::Items, ("a", 0.3)),
        ] {
            let page = merge_costs(
                vec![node("a"), node("b")],
                PageSelection {
                    sort,
                    ..PageSelection::default()
                },
                false,
                &ProposalLimits::default(),
            );
            let first = &page.parts[0].spenders[0];
            assert_eq!((first.name.as_str(), first.share), expected);
        }
    }
}
