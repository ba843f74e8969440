//! The usage of tenants, summed over the cluster, as JSON and CSV.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    extract::State,
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use super::peer_queries::{self, PeerQuery};
use crate::{
    app::App,
    batch::Signal,
    cluster::ClusterStatus,
    tenancy::{TenantRates, TenantUsage},
};

/// The tenants in one response from a peer, which is limited to 4 MiB.
const PAGE_TENANTS: usize = 2000;

/// The peers that are queried at a time, which bounds the memory for their responses.
const CONCURRENT_PEERS: usize = 8;

/// Part of one member's usage.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UsagePage {
    tenants: Vec<(String, TenantUsage)>,
    /// The rates of these tenants. Members that run 0.3.0 have none.
    rates: Option<BTreeMap<String, TenantRates>>,
    /// The first tenant of the next page.
    next: Option<String>,
}

impl UsagePage {
    pub(super) fn starting_at(app: &App, first: &str) -> Self {
        let registry = app.services().tenants();
        let mut rest = registry.usage().split_off(first).into_iter();
        let tenants: Vec<_> = rest.by_ref().take(PAGE_TENANTS).collect();
        let mut rates = registry.recent_rates();
        let rates = tenants
            .iter()
            .filter_map(|(name, _)| rates.remove_entry(name))
            .collect();
        Self {
            tenants,
            rates: Some(rates),
            next: rest.next().map(|(name, _)| name),
        }
    }
}

/// The usage of all members.
#[derive(Debug, Serialize)]
pub(super) struct ClusterUsage {
    pub(super) tenants: BTreeMap<String, TenantUsage>,
    /// The members whose usage is missing from the sums.
    pub(super) unreachable_nodes: Vec<String>,
    #[serde(skip)]
    pub(super) rates: BTreeMap<String, TenantRates>,
    /// The members that reported usage, but no rates.
    #[serde(skip)]
    pub(super) nodes_without_rates: Vec<String>,
}

impl ClusterUsage {
    pub(super) async fn collect(app: &App) -> Self {
        let status = app.services().cluster().status().unwrap_or_default();
        let (mut sum, missing) = futures::join!(
            Self::sum_live_members(app, &status),
            peer_queries::missing_members(app, &status)
        );
        sum.unreachable_nodes.extend(missing);
        sum.unreachable_nodes.extend(status.stopped);
        sum.unreachable_nodes.sort_unstable();
        sum.unreachable_nodes.dedup();
        sum
    }

    async fn sum_live_members(app: &App, status: &ClusterStatus) -> Self {
        let registry = app.services().tenants();
        let mut sum = Self {
            tenants: registry.usage(),
            unreachable_nodes: Vec::new(),
            rates: registry.recent_rates(),
            nodes_without_rates: Vec::new(),
        };
        let others = status.peers.iter().filter(|peer| !peer.is_self);
        let query = |name: String| async move { (usage_of(app, &name).await, name) };
        let queries: Vec<_> = others.map(|peer| query(peer.name.clone())).collect();
        let mut responses = stream::iter(queries).buffered(CONCURRENT_PEERS);
        while let Some((usage, member)) = responses.next().await {
            match usage {
                Some(usage) => sum.add(member, usage),
                None => sum.unreachable_nodes.push(member),
            }
        }
        sum
    }

    fn add(&mut self, member: String, usage: UsagePage) {
        for (name, usage) in usage.tenants {
            self.tenants.entry(name).or_default().merge(&usage);
        }
        let Some(rates) = usage.rates else {
            self.nodes_without_rates.push(member);
            return;
        };
        for (name, rates) in rates {
            let sum = self.rates.entry(name).or_default();
            sum.bytes += rates.bytes;
            sum.refused_items += rates.refused_items;
        }
    }

    fn to_csv(&self) -> Result<Vec<u8>, csv::Error> {
        let mut writer = csv::Writer::from_writer(Vec::new());
        writer.write_field("tenant")?;
        for signal in Signal::ALL {
            writer.write_field(format!("{signal}_bytes"))?;
            writer.write_field(format!("{signal}_items"))?;
        }
        writer.write_record([
            "active_series",
            "peak_series",
            "active_streams",
            "refused_items",
            "over_limit_items",
        ])?;
        for (name, usage) in &self.tenants {
            writer.write_field(as_text(name))?;
            let accepted = usage
                .by_signal()
                .map(|(_, signal_usage)| [signal_usage.bytes, signal_usage.items]);
            let counts = accepted.into_iter().flatten().chain([
                usage.active_series,
                usage.peak_series,
                usage.active_streams,
                usage.refused.values().sum(),
                usage.over_limit.values().sum(),
            ]);
            writer.write_record(counts.map(|count| count.to_string()))?;
        }
        writer
            .into_inner()
            .map_err(|error| error.into_error().into())
    }
}

/// Returns all pages of a member's usage as one.
async fn usage_of(app: &App, member: &str) -> Option<UsagePage> {
    let mut all = UsagePage {
        tenants: Vec::new(),
        rates: None,
        next: Some(String::new()),
    };
    while let Some(first) = all.next.take() {
        let response = peer_queries::query_member(app, member, &PeerQuery::Usage(first)).await?;
        let page: UsagePage = serde_json::from_str(&response).ok()?;
        all.tenants.extend(page.tenants);
        if let Some(rates) = page.rates {
            all.rates.get_or_insert_default().extend(rates);
        }
        all.next = page.next;
    }
    Some(all)
}

/// Prefixes an apostrophe to a name that a spreadsheet could read as a formula, number, date or
/// Boolean.
fn as_text(name: &str) -> String {
    const MONTHS: [&str; 12] = [
        "january",
        "february",
        "march",
        "april",
        "may",
        "june",
        "july",
        "august",
        "september",
        "october",
        "november",
        "december",
    ];
    let lower = name.to_ascii_lowercase();
    let word = lower.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-' || c == '.');
    let is_date = word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(word));
    let is_formula_or_number = name.starts_with(|c: char| !c.is_ascii_alphabetic());
    if is_date || is_formula_or_number || lower == "true" || lower == "false" {
        format!("'{name}")
    } else {
        name.to_owned()
    }
}

pub(super) async fn serve_json(State(app): State<Arc<App>>) -> Json<ClusterUsage> {
    Json(ClusterUsage::collect(&app).await)
}

/// A CSV file cannot say that it is incomplete, so it is refused while a member is unreachable.
pub(super) async fn serve_csv(State(app): State<Arc<App>>) -> Response {
    let usage = ClusterUsage::collect(&app).await;
    if !usage.unreachable_nodes.is_empty() {
        let message = format!(
            "usage is incomplete, because these nodes did not respond: {}. Retry, get the \
             partial sums from /api/v0/tenants, or run `corten cluster forget` if the nodes are \
             permanently gone\n",
            usage.unreachable_nodes.join(", ")
        );
        return (StatusCode::SERVICE_UNAVAILABLE, message).into_response();
    }
    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8"),
        (CONTENT_DISPOSITION, "attachment; filename=\"tenants.csv\""),
    ];
    match usage.to_csv() {
        Ok(body) => (headers, body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_a_spreadsheet() {
        for name in ["-A1", "007", "1e5", "(5)", "'a", "Sept-2", "TRUE"] {
            assert_eq!(as_text(name), format!("'{name}"));
        }
        for name in ["", "team-1", "marketing", "a1"] {
            assert_eq!(as_text(name), name);
        }
    }

    #[test]
    fn member_without_rates_adds_its_totals_and_is_named() {
        let mut sum = ClusterUsage {
            tenants: BTreeMap::new(),
            unreachable_nodes: Vec::new(),
            rates: BTreeMap::new(),
            nodes_without_rates: Vec::new(),
        };
        let old = r#"{"tenants":[["a",{"logs":{"bytes":5}}]],"next":null}"#;
        let new = old.replace("\"next", r#""rates":{"a":{"bytes":2.0}},"next"#);
        for (member, response) in [("old", old), ("new", new.as_str()), ("newer", new.as_str())] {
            sum.add(member.to_owned(), serde_json::from_str(response).unwrap());
        }
        assert_eq!((sum.tenants["a"].bytes(), sum.rates["a"].bytes), (15, 4.0));
        assert_eq!(sum.nodes_without_rates, ["old"]);
    }
}
