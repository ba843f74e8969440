//! The links that select the nodes, time range and order of a page.

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

/// The time ranges that can be selected, in seconds.
const RANGES: [(u64, &str); 3] = [(300, "5 min"), (900, "15 min"), (3600, "1 h")];

/// The column by which the cost tables are sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CostOrder {
    /// Series or label values, then size. Metrics are billed by series.
    #[default]
    Cardinality,
    /// Bytes.
    Size,
    /// Items.
    Items,
}

impl CostOrder {
    fn name(self) -> &'static str {
        match self {
            Self::Cardinality => "cardinality",
            Self::Size => "size",
            Self::Items => "items",
        }
    }
}

/// The query parameters of a page with totals, and the cluster members that it can show.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PageSelection {
    /// The member to show, or `None` for all.
    pub node: Option<String>,
    /// The time range in seconds, or `None` for all available history.
    pub range: Option<u64>,
    /// The order of the cost tables.
    pub sort: CostOrder,
    /// The destination that the cost tables count, or `None` for the largest of each signal.
    pub destination: Option<String>,
    /// The title of the cost table that `page` applies to.
    pub table: Option<String>,
    /// The page of that table, counted from 1.
    pub page: Option<usize>,
    /// The names of all members. Empty without a cluster.
    #[serde(skip)]
    pub members: Vec<String>,
    /// The selected members that did not respond.
    #[serde(skip)]
    pub unreachable: Vec<String>,
}

/// Returns the query string for a selection.
pub(crate) fn query(node: Option<&str>, range: Option<u64>, sort: CostOrder) -> String {
    let pairs = [
        node.map(|node| format!("node={}", utf8_percent_encode(node, NON_ALPHANUMERIC))),
        range.map(|range| format!("range={range}")),
        (sort != CostOrder::default()).then(|| format!("sort={}", sort.name())),
    ];
    format!(
        "?{}",
        pairs.into_iter().flatten().collect::<Vec<_>>().join("&")
    )
}

fn link(query: &str, destination: Option<&str>, is_current: bool, text: &str) -> Markup {
    let query = match destination.map(|name| utf8_percent_encode(name, NON_ALPHANUMERIC)) {
        Some(name) if query == "?" => format!("?destination={name}"),
        Some(name) => format!("{query}&destination={name}"),
        None => query.to_owned(),
    };
    html! { a href=(query) aria-current=[is_current.then_some("true")] { (text) } }
}

impl PageSelection {
    pub(crate) fn node_links(&self) -> Markup {
        let to = |node: Option<&str>| {
            self.link(
                &query(node, self.range, self.sort),
                node == self.node.as_deref(),
                node.unwrap_or("Whole cluster"),
            )
        };
        html! {
            @if self.members.len() > 1 {
                nav.ranges.choices aria-label="Nodes" {
                    (to(None))
                    @for member in &self.members { (to(Some(member))) }
                }
            }
            @if !self.unreachable.is_empty() {
                p.error { "These totals omit nodes that did not respond: " (self.unreachable.join(", ")) }
            }
        }
    }

    /// Returns a link that keeps the selected destination.
    fn link(&self, query: &str, is_current: bool, text: &str) -> Markup {
        link(query, self.destination.as_deref(), is_current, text)
    }

    pub(crate) fn page_links(&self, table: &str, pages: crate::Pagination) -> Markup {
        let range = self.range.map(|range| range.to_string());
        let kept = [
            ("node", self.node.as_deref().unwrap_or_default()),
            ("range", range.as_deref().unwrap_or_default()),
            ("sort", self.sort.name()),
            (
                "destination",
                self.destination.as_deref().unwrap_or_default(),
            ),
            ("table", table),
        ];
        pages.links("rows", "page", &kept)
    }

    pub(crate) fn destination_links(&self, destinations: &[String]) -> Markup {
        let query = query(self.node.as_deref(), self.range, self.sort);
        let to = |name: Option<&str>, text: &str| {
            link(&query, name, name == self.destination.as_deref(), text)
        };
        html! {
            @if destinations.len() > 1 || self.destination.is_some() {
                nav.ranges.choices aria-label="Destination" {
                    "Destination"
                    (to(None, "Largest of each signal"))
                    @for name in destinations { (to(Some(name), name)) }
                    (to(Some(crate::ALL_DESTINATIONS), "All"))
                }
            }
        }
    }

    pub(crate) fn range_links(&self, shown: u64) -> Markup {
        html! {
            nav aria-label="Time range" {
                @for (seconds, name) in RANGES {
                    (self.link(&query(self.node.as_deref(), Some(seconds), self.sort), seconds == shown, name))
                }
            }
        }
    }

    pub(crate) fn order_links(&self) -> Markup {
        html! {
            nav.ranges.choices aria-label="Order" {
                "Sort by"
                @for sort in [CostOrder::Cardinality, CostOrder::Size, CostOrder::Items] {
                    (self.link(&query(self.node.as_deref(), self.range, sort), sort == self.sort, sort.name()))
                }
            }
        }
    }
}
