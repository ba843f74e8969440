//! The cluster page: members and their state.

use maud::{Markup, html};

use crate::{
    CostOrder, DisplayState, HealthProblem, OwnerQuery, PageContext,
    frame::{NavigationTab, nothing, verdict},
    selection, units,
};

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterPage {
    /// The cluster's name.
    pub name: String,
    /// The known members.
    pub members: Vec<MemberRow>,
    /// The cluster's problems and warnings, worst first.
    pub problems: Vec<HealthProblem>,
    /// The members that became unreachable without leaving, each with its last known backlog in bytes.
    pub missing: Vec<(String, Option<u64>)>,
    /// How many targets are scraped within their zone, if members have zones.
    pub zone_summary: Option<String>,
    /// The owner lookup.
    pub sought: OwnerQuery,
}

/// A member.
#[derive(Clone, Debug, Default)]
pub struct MemberRow {
    /// The node's name.
    pub name: String,
    /// The availability zone.
    pub zone: Option<String>,
    /// The gossip address.
    pub address: String,
    /// Whether this member serves the page.
    pub is_self: bool,
    /// `viewer`, `participant` or `terminating`.
    pub state: String,
    /// The Corten version.
    pub version: String,
    /// The hash of its configuration.
    pub configuration: String,
    /// Bytes queued for destinations.
    pub owed: u64,
    /// Share of its memory budget in use, in percent.
    pub memory: u8,
    /// Throughput of its distributed work, in bytes per second.
    pub rate: u64,
}

/// Number of digits shown of a configuration hash.
const HASH_SHOWN: usize = 8;

impl ClusterPage {
    /// Renders the page. Without a cluster, it explains how to enable clustering.
    pub fn render(cluster: Option<&Self>, frame: &PageContext) -> String {
        let content = match cluster {
            Some(cluster) => cluster.content(frame),
            None => html! {
                h1 { "Cluster" }
                (nothing("Clustering is disabled. Nodes that are started with --cluster.enabled \
                     distribute targets and data among themselves."))
            },
        };
        frame.page(NavigationTab::Cluster, "Cluster", &content)
    }

    fn content(&self, frame: &PageContext) -> Markup {
        let active = self
            .members
            .iter()
            .filter(|member| member.state == "participant")
            .count();
        let (state, sentence) = match self.problems.first().map(|problem| problem.state) {
            Some(DisplayState::Bad) => (
                DisplayState::Bad,
                "The cluster needs your attention.".to_owned(),
            ),
            Some(DisplayState::Unknown) => (
                DisplayState::Unknown,
                "This node is still starting.".to_owned(),
            ),
            _ => (DisplayState::Good, format!("{active} nodes are active.")),
        };

        let total =
            |part: fn(&MemberRow) -> u64| crate::units::bytes(self.members.iter().map(part).sum());
        let more = html! {
            p { @if self.missing.is_empty() { "Across all members: " } @else { "Across reachable members: " } (total(|member| member.owed)) " queued, " (total(|member| member.rate)) "/s throughput." }
            @if !self.name.is_empty() { p { "Cluster name: " (self.name) "." } }
            @if let Some(summary) = &self.zone_summary { p { (summary) } }
        };

        html! {
            (verdict(state, &sentence, &more))
            @if !self.problems.is_empty() {
                ul.problems { @for problem in &self.problems { (problem.draw(frame)) } }
            }
            h2 { "Members" }
            div.scroll {
                table.cards {
                    thead {
                        tr {
                            th { "Node" } th { "State" } th { "Address" } th { "Version" } th { "Configuration" }
                            th.number { "Backlog" } th.number { "Memory" } th.number { "Throughput" }
                        }
                    }
                    tbody {
                        @for member in &self.members { (member.row(frame)) }
                        @for (name, backlog) in &self.missing { (missing_row(name, *backlog)) }
                    }
                }
            }
            (self.sought.draw(frame))
        }
    }
}

fn missing_row(name: &str, backlog: Option<u64>) -> Markup {
    html! {
        tr {
            td.id { (name) }
            td.nowrap { (DisplayState::Bad.mark()) " unreachable" }
            td {} td {} td {}
            td.number data-label="Backlog" {
                @if let Some(bytes) = backlog { (units::bytes(bytes)) " when last seen" } @else { "unknown" }
            }
            td {} td {}
        }
    }
}

impl MemberRow {
    fn row(&self, frame: &PageContext) -> Markup {
        let overview =
            frame.link("/") + &selection::query(Some(&self.name), None, CostOrder::default());
        let (state, word) = match self.state.as_str() {
            "participant" => (DisplayState::Good, "active"),
            "viewer" => (DisplayState::Unknown, "joining"),
            _ => (DisplayState::Waiting, "leaving"),
        };
        let hash = self
            .configuration
            .get(..HASH_SHOWN)
            .unwrap_or(&self.configuration);
        html! {
            tr {
                td.id { a href=(overview) { (self.name) } @if self.is_self { " " span.label { "this node" } } }
                td.nowrap { (state.mark()) " " (word) }
                td.nowrap { (self.address) @if let Some(zone) = &self.zone { " " span.label title="Zone" { (zone) } } }
                td data-label="Version" { (self.version) }
                td data-label="Configuration" title=(self.configuration) { (hash) }
                td.number data-label="Backlog" { (units::bytes(self.owed)) }
                td.number data-label="Memory" { (self.memory) " %" }
                td.number data-label="Throughput" { (units::bytes(self.rate)) "/s" }
            }
        }
    }
}
