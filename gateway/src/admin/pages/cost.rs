//! The cost page: the largest sources of data, estimated by sampling what destinations accept.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use axum::{extract::Query, response::Response};
use serde::{Deserialize, Serialize};
use ui::{AggregationRules, BudgetTable, CostEntry, CostOrder, CostPage, CostTable, PageSelection};

use super::{PageRequest, log_budgets};
use crate::{
    admin::{
        peer_queries::{PeerQuery, query_selected},
        redact,
    },
    app::App,
    usage::{FamilySavings, GroupTotals, UsageDimension, UsageKey, rule},
};

/// Maximum number of rows per table.
const SHOWN: usize = 20;

/// Number of rows per table that each node reports. It exceeds [`SHOWN`], because a row can rank
/// higher in the cluster than on one node.
const REPORTED: usize = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum TableKind {
    ServiceTotals,
    Services,
    Metrics,
    Labels,
    Tenants,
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
    /// The number of rows of each table before truncation.
    lengths: BTreeMap<TableKind, usize>,
    budgets: BudgetTable,
}

pub(super) async fn page(
    request: PageRequest,
    Query(mut selection): Query<PageSelection>,
) -> Response {
    let query = PeerQuery::Cost {
        seconds: selection.range.unwrap_or(u64::MAX),
        order: selection.sort,
    };
    let nodes = query_selected(&request.app, &query, &mut selection).await;
    let has_patterns = request.app.services().live_debugging().is_allowed();
    let page = merge_costs(nodes.into_values().collect(), selection, has_patterns);
    request.respond(page.render(&request.frame))
}

/// Returns this node's rows for the last `seconds`.
pub(in crate::admin) fn node_cost(app: &App, seconds: u64, order: CostOrder) -> NodeCost {
    let totals = app.usage().totals_within(Duration::from_secs(seconds));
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
        sort_rows(rows, order)
            .take(REPORTED)
            .map(move |(key, sum)| (kind, key, sum))
    });
    NodeCost {
        lasted: totals.lasted,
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
        rule: rule(key).map(|rule| {
            (
                rule.component.to_owned(),
                redact::url(&rule.text).into_owned(),
            )
        }),
    }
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

fn merge_costs(mut nodes: Vec<NodeCost>, selection: PageSelection, has_patterns: bool) -> CostPage {
    let budgets = nodes
        .iter_mut()
        .map(|node| std::mem::take(&mut node.budgets));
    let budgets = log_budgets::merge_tables(budgets.collect(), has_patterns, SHOWN);

    let mut tables = Tables::new();
    for (kind, key, sum) in nodes.iter_mut().flat_map(|node| node.rows.drain(..)) {
        add_row(&mut tables, kind, key, &sum);
    }

    let bytes: f64 = nodes.iter().map(|node| node.bytes).sum();
    let metrics = tables.get(&TableKind::Metrics).into_iter().flatten();
    let savings = FamilySavings::new(metrics.map(|(key, sum)| (key.name.as_str(), &sum.savings)));
    let parts = tables.into_iter().map(|(kind, rows)| {
        let (title, count_heading) = match kind {
            TableKind::ServiceTotals => ("Services", ""),
            TableKind::Services => ("Services by signal", ""),
            TableKind::Metrics => ("Metrics", "Series"),
            TableKind::Labels => ("Labels", "Values"),
            TableKind::Tenants => ("Tenants", ""),
        };
        let lengths = nodes
            .iter()
            .filter_map(|node| node.lengths.get(&kind).copied());
        CostTable {
            title: title.to_owned(),
            count_heading: count_heading.to_owned(),
            more: lengths.fold(rows.len(), usize::max).saturating_sub(SHOWN),
            spenders: sort_rows(rows, selection.sort)
                .take(SHOWN)
                .map(|(key, sum)| CostEntry {
                    aggregation: propose_aggregation(&savings, kind, &key),
                    ..cost_entry(key, &sum, bytes)
                })
                .collect(),
        }
    });

    CostPage {
        lasted: nodes
            .iter()
            .map(|node| node.lasted)
            .max()
            .unwrap_or_default(),
        parts: parts.collect(),
        budgets,
        selection,
    }
}

fn propose_aggregation(
    savings: &FamilySavings,
    kind: TableKind,
    key: &RowKey,
) -> Option<AggregationRules> {
    let proposal = match kind {
        TableKind::Metrics => savings.propose_for_metric(&key.name)?,
        TableKind::Labels if key.signal == "metrics" => savings.propose_for_label(&key.name)?,
        _ => return None,
    };
    Some(AggregationRules {
        text: redact::url(&proposal.rules).into_owned(),
        inputs: proposal.inputs,
        outputs: proposal.outputs,
    })
}

fn cost_entry(key: RowKey, sum: &GroupTotals, whole: f64) -> CostEntry {
    let (component, rule) = key.rule.unzip();
    CostEntry {
        name: key.name,
        signal: key.signal,
        items: sum.items as u64,
        bytes: sum.bytes as u64,
        share: if whole > 0.0 { sum.bytes / whole } else { 0.0 },
        values: Some(sum.values.estimate()),
        component,
        rule,
        aggregation: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            );
            let first = &page.parts[0].spenders[0];
            assert_eq!((first.name.as_str(), first.share), expected);
        }
    }
}
