//! The usage of tenants, summed over the cluster, as JSON and CSV.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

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
    tenancy::{SeriesSketch, TenantRates, TenantSeries, TenantUsage},
};

/// The size at which a response to a peer is complete. The last tenant can add to it, up to the
/// limit of 4 MiB.
const PAGE_BYTES: usize = 2 << 20;

/// How often the cluster's series are counted for `peak_series`. A series stays active for much longer.
const PEAK_INTERVAL: Duration = Duration::from_secs(60);

/// The peers that are queried at a time, which bounds the memory for their responses.
const CONCURRENT_PEERS: usize = 8;

/// Part of one member's usage.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct UsagePage {
    tenants: Vec<(String, TenantUsage)>,
    /// The rates of these tenants. Members that run 0.3.0 have none.
    rates: Option<BTreeMap<String, TenantRates>>,
    /// The active series of those that have any.
    #[serde(default)]
    series: BTreeMap<String, TenantSeries>,
    /// The first tenant of the next page.
    next: Option<String>,
}

impl UsagePage {
    pub(super) fn starting_at(app: &App, first: &str) -> Self {
        Self::read(app, first, PAGE_BYTES)
    }

    fn read(app: &App, first: &str, bytes_max: usize) -> Self {
        let registry = app.services().tenants();
        let mut rates = registry.recent_rates();
        let mut page = Self {
            rates: Some(BTreeMap::new()),
            ..Self::default()
        };
        let mut bytes = 0;
        for (name, usage) in registry.usage().split_off(first) {
            if bytes >= bytes_max {
                page.next = Some(name);
                break;
            }
            bytes += usage.encoded_bytes();
            if let Some(series) = registry.series_of(&name) {
                bytes += series.encoded_bytes();
                page.series.insert(name.clone(), series);
            }
            let rates = rates.remove_entry(&name);
            page.rates.get_or_insert_default().extend(rates);
            page.tenants.push((name, usage));
        }
        page
    }
}

/// A tenant's active series on the members that have sketches.
#[derive(Debug, Default)]
struct ClusterSeries {
    sketches: TenantSeries,
    /// The largest of the members' exact counts of admitted series, and their sum.
    largest: u64,
    sum: u64,
}

impl ClusterSeries {
    /// The bounds make it exact for a single node, and never too high for routed series.
    fn admitted(&self) -> u64 {
        let estimate = self.sketches.admitted.estimate();
        estimate.clamp(self.largest, self.sum)
    }

    /// The number of admitted series is more exact than an estimate of the same series.
    fn count(&self, sketch: &SeriesSketch) -> u64 {
        if *sketch == self.sketches.admitted {
            self.admitted()
        } else {
            sketch.estimate()
        }
    }

    fn received(&self) -> Option<u64> {
        (!self.sketches.includes_reassigned).then(|| self.count(&self.sketches.received))
    }

    fn sent_to(&self, destination: &str) -> u64 {
        let mut sketches = self.sketches.sent.iter();
        let found = sketches.find(|(name, _)| **name == *destination);
        found.map_or(0, |(_, sketch)| self.count(sketch))
    }
}

/// The usage of all members.
#[derive(Debug, Default, Serialize)]
pub(super) struct ClusterUsage {
    pub(super) tenants: BTreeMap<String, TenantUsage>,
    /// The members whose usage is missing from the sums.
    pub(super) unreachable_nodes: Vec<String>,
    /// The members that reported usage, but no rates, sketches or sent data.
    pub(super) outdated_nodes: Vec<String>,
    #[serde(skip)]
    pub(super) rates: BTreeMap<String, TenantRates>,
    #[serde(skip)]
    series: BTreeMap<String, ClusterSeries>,
    #[serde(skip)]
    pub(super) counts_series: bool,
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

    /// A tenant's distinct received series, without `outdated_nodes`. `None` if they are unknown.
    pub(super) fn received_series(&self, tenant: &str) -> Option<u64> {
        let series = self.series.get(tenant);
        series.map_or(Some(0), ClusterSeries::received)
    }

    async fn sum_live_members(app: &App, status: &ClusterStatus) -> Self {
        let registry = app.services().tenants();
        let mut sum = Self {
            counts_series: registry.counts_series(),
            ..Self::default()
        };
        sum.add(String::new(), UsagePage::read(app, "", usize::MAX));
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

        sum.count_distinct_series();
        for (name, series) in &sum.series {
            registry.raise_peak_series(name, series.admitted());
        }
        sum
    }

    fn add(&mut self, member: String, mut page: UsagePage) {
        for (name, usage) in page.tenants {
            if let Some(sketches) = page.series.remove(&name) {
                let series = self.series.entry(name.clone()).or_default();
                series.sketches.merge(sketches);
                series.largest = series.largest.max(usage.active_series);
                series.sum += usage.active_series;
            }
            self.tenants.entry(name).or_default().merge(&usage);
        }
        let Some(rates) = page.rates else {
            self.outdated_nodes.push(member);
            return;
        };
        for (name, rates) in rates {
            let sum = self.rates.entry(name).or_default();
            sum.bytes += rates.bytes;
            sum.refused_items += rates.refused_items;
        }
    }

    /// Replaces the sums of the members' series, in which a series can count several times.
    fn count_distinct_series(&mut self) {
        for (name, usage) in &mut self.tenants {
            let Some(series) = self.series.get(name) else {
                continue;
            };
            usage.active_series -= series.sum - series.admitted();
            usage.peak_series = usage.peak_series.max(usage.active_series);
            for sent in &mut usage.sent {
                sent.series = series.sent_to(&sent.destination);
            }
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
            writer.write_field(as_spreadsheet_text(name))?;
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

/// Keeps `peak_series` up to date between requests, for the lifetime of the process. The first member
/// by name does that for the cluster.
pub(crate) async fn track_peak_series(app: &App) {
    loop {
        tokio::time::sleep(PEAK_INTERVAL).await;
        if !app.services().tenants().has_policy() {
            continue;
        }
        let status = app.services().cluster().status().unwrap_or_default();
        let first = status.peers.iter().min_by_key(|peer| &peer.name);
        if first.is_some_and(|peer| peer.is_self) {
            ClusterUsage::sum_live_members(app, &status).await;
        }
    }
}

/// Returns all pages of a member's usage as one.
async fn usage_of(app: &App, member: &str) -> Option<UsagePage> {
    let mut all = UsagePage {
        next: Some(String::new()),
        ..UsagePage::default()
    };
    while let Some(first) = all.next.take() {
        let response = peer_queries::query_member(app, member, &PeerQuery::Usage(first)).await?;
        let page: UsagePage = serde_json::from_str(&response).ok()?;
        all.tenants.extend(page.tenants);
        all.series.extend(page.series);
        if let Some(rates) = page.rates {
            all.rates.get_or_insert_default().extend(rates);
        }
        all.next = page.next;
    }
    Some(all)
}

/// Prefixes an apostrophe to a name that a spreadsheet could read as a formula, number, date or
/// Boolean.
pub(crate) fn as_spreadsheet_text(name: &str) -> String {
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
            assert_eq!(as_spreadsheet_text(name), format!("'{name}"));
        }
        for name in ["", "team-1", "marketing", "a1"] {
            assert_eq!(as_spreadsheet_text(name), name);
        }
    }

    #[test]
    fn member_without_rates_adds_its_totals_and_is_named() {
        let mut sum = ClusterUsage::default();
        let old = r#"{"tenants":[["a",{"logs":{"bytes":5}}]],"next":null}"#;
        let new = old.replace("\"next", r#""rates":{"a":{"bytes":2.0}},"next"#);
        for (member, response) in [("old", old), ("new", new.as_str()), ("newer", new.as_str())] {
            sum.add(member.to_owned(), serde_json::from_str(response).unwrap());
        }
        assert_eq!((sum.tenants["a"].bytes(), sum.rates["a"].bytes), (15, 4.0));
        assert_eq!(sum.outdated_nodes, ["old"]);
    }
}
