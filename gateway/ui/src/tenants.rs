//! The Tenants page: each tenant's usage, summed over the cluster, and its limits.

use std::collections::BTreeMap;

use maud::{Markup, html};

use crate::{
    PageContext, Pagination,
    frame::{NavigationTab, nothing},
    units,
};

/// The headings of a tenant's counts.
const COUNTS: [&str; 6] = [
    "Log records",
    "Samples",
    "Profiles",
    "Spans",
    "Series",
    "Streams",
];

/// The data for the Tenants page.
#[derive(Clone, Debug, Default)]
pub struct TenantsPage {
    /// The text that the listed names contain.
    pub filter: String,
    /// The tenants, largest first.
    pub rows: Vec<TenantRow>,
    /// What the destinations have accepted of these tenants' data.
    pub sent: Vec<SentRow>,
    /// The position of `rows` among the matching tenants.
    pub pages: Pagination,
    /// Whether limits are only counted.
    pub only_observes: bool,
    /// The nodes whose usage is missing.
    pub unreachable_nodes: Vec<String>,
    /// The nodes that only the rates and `sent` omit.
    pub outdated_nodes: Vec<String>,
}

/// One signal of one tenant at one destination. Each pair has the received amount, if it is known,
/// and the sent amount.
#[derive(Clone, Debug, Default)]
pub struct SentRow {
    /// The tenant, which is empty for data without one.
    pub tenant: String,
    /// The signal.
    pub signal: String,
    /// `None` if no destination has accepted any of the signal.
    pub destination: Option<String>,
    /// Log records, samples, profiles or spans.
    pub items: (Option<u64>, u64),
    /// Uncompressed bytes.
    pub bytes: (Option<u64>, u64),
    /// Active metric series, if they are counted.
    pub series: Option<(Option<u64>, u64)>,
}

/// The usage of one tenant.
#[derive(Clone, Debug, Default)]
pub struct TenantRow {
    /// The name, which is empty for data without a tenant.
    pub name: String,
    /// Accepted bytes.
    pub bytes: u64,
    /// Accepted bytes per second, over the last two minutes.
    pub bytes_rate: f64,
    /// Refused items per second, over the last two minutes.
    pub refused_rate: f64,
    /// Accepted log records, samples, profiles and spans.
    pub items: [u64; 4],
    /// Active metric series.
    pub active_series: u64,
    /// Active log streams.
    pub active_streams: u64,
    /// The effective limits, by name.
    pub limits: Vec<(String, LimitValue)>,
    /// Refused items by reason.
    pub refused: BTreeMap<String, u64>,
    /// Items over a limit, by the limit's name.
    pub over_limit: BTreeMap<String, u64>,
    /// The label with the most new values.
    pub growing_label: Option<String>,
}

/// The value of a limit.
#[derive(Clone, Copy, Debug)]
pub enum LimitValue {
    /// A size, or a size per second.
    Bytes(u64),
    /// Any other number.
    Count(u64),
}

impl TenantsPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let content = html! {
            h1 { "Tenants" }
            p.note {
                "Totals across restarts and rates over the last two minutes, summed over "
                @if self.unreachable_nodes.is_empty() { "the cluster. " } @else { "the nodes that responded. " }
                "Sizes are uncompressed. Series "
                "and streams are those active now, and are counted only with a tenancy block. "
                "Download as " a href=(frame.link("/api/v0/tenants.csv")) { "CSV" }
                " or " a href=(frame.link("/api/v0/tenants")) { "JSON" } "."
            }
            @if !self.unreachable_nodes.is_empty() {
                p.error { "These nodes did not respond, so their usage is missing: " (self.unreachable_nodes.join(", ")) }
            }
            @if !self.outdated_nodes.is_empty() {
                p.error { "The rates and the table of sent data omit nodes that run an earlier version: " (self.outdated_nodes.join(", ")) }
            }
            form.search method="get" action=(frame.link("/tenants")) {
                input type="search" name="name" value=(self.filter) placeholder="Tenant name"
                    aria-label="Tenant name";
                button { "Search" }
            }
            @if self.rows.is_empty() {
                (nothing("No matching tenant has sent data."))
            } @else {
                div.scroll {
                    table.cards.tenants {
                        thead {
                            tr {
                                th { "Tenant" }
                                th.number { "Size" }
                                @for heading in COUNTS { th.number { (heading) } }
                                th { "Limits" @if self.only_observes { " (not enforced)" } }
                                th { "Refused items" }
                                th { "Items over a limit" }
                                th.number title="Over the last two minutes" { "Rate" }
                            }
                        }
                        tbody { @for row in &self.rows { (row.render()) } }
                    }
                }
            }
            (self.pages.links("tenants", "page", &[("name", self.filter.as_str())]))
            @if !self.sent.is_empty() {
                h2 { "Received and sent" }
                p.note {
                    "Sent data is what the destination has accepted, so queued and lost data is not "
                    "included. Series are estimates. For CSV, run " code { "corten cost report --format=csv" } "."
                }
                div.scroll {
                    table.cards.sent {
                        thead {
                            tr {
                                th { "Tenant" }
                                th { "Signal" }
                                th { "Destination" }
                                @for unit in ["Items", "Size", "Series"] {
                                    th.number { (unit) " received" }
                                    th.number { (unit) " sent" }
                                }
                            }
                        }
                        tbody { @for row in &self.sent { (row.render()) } }
                    }
                }
            }
        };
        frame.page(NavigationTab::Tenants, "Tenants", &content)
    }
}

impl TenantRow {
    fn render(&self) -> Markup {
        let counts = self
            .items
            .into_iter()
            .chain([self.active_series, self.active_streams]);
        html! {
            tr {
                (tenant_cell(&self.name))
                td.number data-label="Size" { (units::bytes(self.bytes)) }
                @for (heading, count) in COUNTS.into_iter().zip(counts) { td.number data-label=(heading) { (units::whole(count)) } }
                td data-label="Limits" {
                    @if self.limits.is_empty() { span.opaque { "none" } }
                    @for (name, value) in &self.limits {
                        div {
                            @match *value {
                                LimitValue::Bytes(bytes) => { (units::bytes(bytes)) }
                                LimitValue::Count(count) => { (units::whole(count)) }
                            }
                            " " code { (name) }
                        }
                    }
                }
                td data-label="Refused items" { (breakdown(&self.refused)) }
                td data-label="Items over a limit" {
                    (breakdown(&self.over_limit))
                    @if let Some(label) = &self.growing_label { "Growing label: " code { (label) } }
                }
                td.number data-label="Rate" {
                    (units::bytes(self.bytes_rate.ceil() as u64)) "/s"
                    @if self.refused_rate > 0.0 { " " div.error { @if self.refused_rate < 0.1 { "< 0.1" } @else { (units::short(self.refused_rate)) } " refused/s" } }
                }
            }
        }
    }
}

impl SentRow {
    fn render(&self) -> Markup {
        let cells = |unit: &str, pair: Option<(Option<u64>, u64)>, format: fn(u64) -> String| {
            html! {
                td.number data-label={ (unit) " received" } {
                    @if let Some((received, _)) = pair { (received.map_or_else(|| "-".to_owned(), format)) }
                }
                td.number data-label={ (unit) " sent" } {
                    @if let Some((received, sent)) = pair {
                        (format(sent))
                        @if let Some(share) = received.and_then(|received| units::share(sent, received)) { " " span.opaque { "(" (share) ")" } }
                    }
                }
            }
        };
        html! {
            tr {
                (tenant_cell(&self.tenant))
                td data-label="Signal" { (self.signal) }
                td data-label="Destination" {
                    @if let Some(name) = &self.destination { code { (name) } } @else { span.opaque { "none" } }
                }
                (cells("Items", Some(self.items), units::whole))
                (cells("Size", Some(self.bytes), units::bytes))
                (cells("Series", self.series, units::whole))
            }
        }
    }
}

fn tenant_cell(name: &str) -> Markup {
    html! { td.id { @if name.is_empty() { span.opaque { "(no tenant)" } } @else { (name) } } }
}

fn breakdown(counts: &BTreeMap<String, u64>) -> Markup {
    html! { @for (name, count) in counts { div { (units::whole(*count)) " " code { (name) } } } }
}
