//! The cost page: the largest sources of data, and rules to reduce them.

use std::time::Duration;

use maud::{Markup, html};

use crate::{
    BudgetTable, PageContext, PageSelection, Pagination,
    chart::tenths,
    frame::{NavigationTab, nothing},
    units,
};

/// The value of [`PageSelection::destination`] that adds up all destinations.
pub const ALL_DESTINATIONS: &str = "all";

/// The data for the cost page.
#[derive(Clone, Debug, Default)]
pub struct CostPage {
    /// The time covered, at most one hour.
    pub lasted: Duration,
    /// The selected nodes, time range, order and destination.
    pub selection: PageSelection,
    /// The destinations that were sent data.
    pub destinations: Vec<String>,
    /// The destinations whose data the tables count, in words. Empty for all.
    pub shown: Vec<String>,
    /// The tables.
    pub parts: Vec<CostTable>,
    /// The current state of the log budgets, whatever the time range.
    pub budgets: BudgetTable,
    /// Whether the rules were checked against queries.
    pub query_check: QueryCheck,
}

/// Whether the suggested rules were checked against the queries of `--queries`.
#[derive(Clone, Debug, Default)]
pub enum QueryCheck {
    /// The node was given no queries.
    #[default]
    NoQueries,
    /// The queries cannot be read, for this reason.
    Failed(String),
    /// The rules for Prometheus series were checked.
    Checked {
        /// The number of queries.
        queries: usize,
        /// A message for each query that could not be read as written.
        doubts: Vec<String>,
    },
}

impl QueryCheck {
    fn render(&self) -> Markup {
        /// The most doubts that are listed.
        const DOUBTS_MAX: usize = 20;

        html! {
            @match self {
                Self::NoQueries => p.note {
                    "The suggested rules are unchecked, so they can break a dashboard or an alert. To check them, start this node with "
                    code { "--queries" } "."
                },
                Self::Failed(reason) => p.note {
                    "The suggested rules are unchecked, because " code { "--queries" } " cannot be read: " (reason)
                },
                Self::Checked { queries, doubts } => {
                    p.note {
                        "The aggregation rules, and the rules that drop a Prometheus metric, were checked against "
                        (units::whole(*queries as u64)) @if *queries == 1 { " query" } @else { " queries" }
                        ". The other rules are unchecked."
                    }
                    @if !doubts.is_empty() {
                        details {
                            summary { "Warnings about the queries: " (units::whole(doubts.len() as u64)) }
                            @for doubt in doubts.iter().take(DOUBTS_MAX) { p.note { (doubt) } }
                        }
                    }
                },
            }
        }
    }
}

/// The table for one dimension.
#[derive(Clone, Debug, Default)]
pub struct CostTable {
    /// The title, such as `Services`.
    pub title: String,
    /// The entries of this page, in descending order.
    pub spenders: Vec<CostEntry>,
    /// The heading of the column with distinct counts, such as `Series`. Empty if there is none.
    pub count_heading: String,
    /// The position of these entries in the table.
    pub pages: Pagination,
    /// The number of entries that are on no page.
    pub more: usize,
}

/// How reliable the figures of an entry are. The numbers count the sampled batches that had it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CostBasis {
    /// Every batch was counted.
    #[default]
    Exact,
    /// They are estimated from enough batches.
    Sampled(u64),
    /// The batches are enough for the totals, but not for the rate.
    TooFewForRate(u64),
    /// The batches are too few for any figure.
    TooFew(u64),
}

/// A service, a metric, a label, a tenant or a destination.
#[derive(Clone, Debug, Default)]
pub struct CostEntry {
    /// The name, which may be empty.
    pub name: String,
    /// `logs`, `metrics`, `profiles`, `traces` or `all`.
    pub signal: String,
    /// The number of items.
    pub items: u64,
    /// The uncompressed size in bytes.
    pub bytes: u64,
    /// The recent items per second.
    pub rate: f64,
    /// How reliable the figures are.
    pub basis: CostBasis,
    /// The fraction of all bytes.
    pub share: f64,
    /// The number of distinct values of a label, or of series of a metric.
    pub values: Option<usize>,
    /// The component type that the rule belongs in.
    pub component: Option<String>,
    /// A rule that drops this data.
    pub rule: Option<String>,
    /// The number of queries that read this metric, and the origin of the first.
    pub needed_by: Option<(usize, String)>,
    /// Rules that keep the totals of this data in fewer series.
    pub aggregation: Option<AggregationRules>,
}

/// Rules for `prometheus.aggregate`.
#[derive(Clone, Debug, Default)]
pub struct AggregationRules {
    /// The source text.
    pub text: String,
    /// The estimated number of series that they consume.
    pub inputs: usize,
    /// The estimated number of series that they produce.
    pub outputs: usize,
}

impl CostPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let content = html! {
            div.head.ranges { h1 { "Cost" } (self.selection.range_links(self.selection.range.unwrap_or(3600))) }
            (self.selection.node_links())
            @if self.parts.is_empty() {
                (nothing("No destination has received data in this time range. Results appear within \
                     a minute of the first data."))
            } @else {
                (self.selection.destination_links(&self.destinations))
                p.note {
                    "Data for "
                    @if self.shown.is_empty() { "all destinations, with every copy counted," } @else { (self.shown.join(", ")) }
                    " in the last " (units::duration(self.lasted))
                    ". Sizes are uncompressed. Rates cover the last 90 seconds, or a longer scrape interval. Where figures are estimated, counts of series and values include only the sampled batches, so they can be too low."
                }
                (self.query_check.render())
                (self.selection.order_links())
            }
            @for part in &self.parts { (part.table(&self.selection)) }
            (self.budgets.render(frame))
        };
        frame.page(NavigationTab::Cost, "Cost", &content)
    }
}

impl CostTable {
    fn table(&self, selection: &PageSelection) -> Markup {
        let has_values = !self.count_heading.is_empty();
        html! {
            h2 { (self.title) }
            div.scroll {
                table.cards {
                    thead {
                        tr {
                            th { "Name" }
                            th { "Signal" }
                            th.number { "Size" }
                            th { "Share" }
                            th.number { "Items" }
                            @if has_values { th.number { (self.count_heading) } }
                            th { "Reduce" }
                            th.number { "Rate" }
                            th { "Basis" }
                        }
                    }
                    tbody { @for spender in &self.spenders { (spender.row(&self.count_heading)) } }
                }
            }
            (selection.page_links(&self.title, self.pages))
            @if self.more > 0 { p.note { "and " (units::whole(self.more as u64)) " more" } }
        }
    }
}

impl CostEntry {
    fn row(&self, count_heading: &str) -> Markup {
        let percent = self.share * 100.0;
        html! {
            tr {
                td.id { @if self.name.is_empty() { span.opaque { "(unnamed)" } } @else { (self.name) } }
                td { (self.signal) }
                td.number { (units::bytes(self.bytes)) }
                td.nowrap {
                    svg.meter viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true" {
                        rect.queued width=(tenths(percent.min(100.0))) height="8" {}
                    }
                    (format!("{percent:.0} %"))
                }
                td.number data-label="Items" {
                    @if self.basis == CostBasis::Exact { (units::whole(self.items)) } @else { (units::short(self.items as f64)) }
                }
                @if !count_heading.is_empty() { td.number data-label=(count_heading) { (self.values.map(|values| units::short(values as f64)).unwrap_or_default()) } }
                td {
                    @if let Some(rules) = &self.aggregation {
                        details {
                            summary { "Aggregate: saves " (units::whole(rules.inputs.saturating_sub(rules.outputs) as u64)) " series" }
                            p.note {
                                "Combines about " (units::whole(rules.inputs as u64)) " series into " (units::whole(rules.outputs as u64))
                                ". Add to " code { "prometheus.aggregate" } " before the destination:"
                            }
                            pre.code { (rules.text) }
                        }
                    }
                    @if let Some((queries, origin)) = &self.needed_by {
                        details {
                            summary { "Read by " (units::whole(*queries as u64)) @if *queries == 1 { " query" } @else { " queries" } }
                            p.note { "It cannot be dropped. The first query is in " (origin) "." }
                        }
                    }
                    @if let (Some(component), Some(rule)) = (&self.component, &self.rule) {
                        details {
                            summary { "Rule" }
                            p.note { "Add to " code { (component) } " before the destination:" }
                            pre.code { (rule) }
                        }
                    }
                }
                td.number data-label="Rate" { (units::short(self.rate)) "/s" }
                td data-label="Basis" {
                    @match self.basis {
                        CostBasis::Exact => "exact",
                        CostBasis::Sampled(batches) => { (units::whole(batches)) " batches" },
                        CostBasis::TooFewForRate(batches) => { "too few batches for the rate (" (batches) ")" },
                        CostBasis::TooFew(batches) => { span.short { "too few batches (" (batches) ")" } },
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn names_are_escaped_and_rules_are_shown() {
        let spender = CostEntry {
            name: "<b>shop</b>".into(),
            share: 0.25,
            rate: 1500.0,
            basis: CostBasis::TooFew(3),
            component: Some("loki.process".into()),
            rule: Some("stage.match { }".into()),
            aggregation: Some(AggregationRules {
                text: "<i>".into(),
                inputs: 200,
                outputs: 2,
            }),
            ..CostEntry::default()
        };
        let part = CostTable {
            title: "Services".into(),
            spenders: vec![spender, CostEntry::default()],
            more: 3,
            ..CostTable::default()
        };
        let cost = CostPage {
            lasted: Duration::from_secs(1800),
            parts: vec![part],
            ..CostPage::default()
        };

        let page = cost.render(&frame());
        for expected in [
            "&lt;b&gt;shop",
            "25 %",
            "1.5k/s",
            "too few batches (3)",
            "saves 198 series",
            "&lt;i&gt;",
            "stage.match { }",
            "last 30 min",
            "(unnamed)",
            "and 3 more",
            "rules are unchecked",
        ] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
        assert!(
            CostPage::default()
                .render(&frame())
                .contains("No destination has received")
        );
    }
}
