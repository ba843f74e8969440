//! The Fleet page: the edges that get their configuration from this cluster.

use std::{collections::BTreeMap, time::Duration};

use maud::{Markup, html};

use crate::{
    DisplayState, PageContext, Pagination,
    frame::{NavigationTab, nothing},
    units,
};

/// The data for the Fleet page.
#[derive(Clone, Debug, Default)]
pub struct FleetPage {
    /// Whether the configuration has a `fleet.server` component.
    pub has_server: bool,
    /// The search string.
    pub filter: String,
    /// The number of edges in each state, regardless of the search.
    pub counts: BTreeMap<&'static str, u64>,
    /// The number of edges by running revision, regardless of the search.
    pub revisions: Vec<RevisionRow>,
    /// The position of `revisions` among all of them.
    pub revision_pages: Pagination,
    /// The edges, worst first.
    pub rows: Vec<EdgeRow>,
    /// The position of `rows` among the matching edges.
    pub pages: Pagination,
    /// Why edges may be missing.
    pub warnings: Vec<String>,
}

/// The edges of one group that run one revision.
#[derive(Clone, Debug)]
pub struct RevisionRow {
    pub group: String,
    pub revision: String,
    pub edges: u64,
    /// The number of them in each state.
    pub states: String,
}

/// One edge.
#[derive(Clone, Debug)]
pub struct EdgeRow {
    pub id: String,
    pub name: String,
    pub login: String,
    pub group: String,
    pub is_canary: bool,
    pub version: String,
    /// The hash of its running configuration.
    pub revision: String,
    /// The time since its last request.
    pub last_contact: Duration,
    /// Its backlog, if it reports one.
    pub queued_items: Option<u64>,
    pub state: DisplayState,
    /// The current health and the verdict.
    pub verdict: String,
}

impl FleetPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let content = html! {
            h1 { "Fleet" }
            @if self.has_server {
                (self.render_edges(frame))
            } @else {
                p.nothing {
                    "This node serves no configurations to edges. See "
                    a href=(frame.link("/reference/fleet.server")) { "fleet.server" } "."
                }
            }
        };
        frame.form_page(NavigationTab::Fleet, "Fleet", &content)
    }

    fn render_revisions(&self) -> Markup {
        html! {
            div.scroll {
                table {
                    thead {
                        tr {
                            th { "Group" } th { "Running revision" }
                            th.number { "Edges" } th { "States" }
                        }
                    }
                    tbody {
                        @for row in &self.revisions {
                            tr {
                                td { (row.group) }
                                td { code { (row.revision) } }
                                td.number { (units::whole(row.edges)) }
                                td { (row.states) }
                            }
                        }
                    }
                }
            }
        }
    }

    fn render_edges(&self, frame: &PageContext) -> Markup {
        html! {
            p.note {
                @for (state, count) in &self.counts {
                    a href={ (frame.link("/fleet?search=")) (state) } {
                        (units::whole(*count)) " " (state)
                    }
                    " · "
                }
                a href=(frame.link("/api/v0/fleet")) { "JSON" }
            }
            @for warning in &self.warnings { p { strong { "Warning: " } (warning) } }
            @if !self.revisions.is_empty() { (self.render_revisions()) }
            (self.revision_pages.links("revisions", "revision_page", &[("search", self.filter.as_str())]))
            form.search method="get" action=(frame.link("/fleet")) {
                input type="search" name="search" value=(self.filter)
                    placeholder="Edge, group, version, revision or state" aria-label="Search for edges";
                button { "Search" }
            }
            @if self.rows.is_empty() {
                (nothing("No matching edge has polled."))
            } @else {
                div.scroll {
                    table {
                        thead {
                            tr {
                                th { "Edge" } th { "Login" } th { "Group" }
                                th { "Version" } th { "Revision" }
                                th.number { "Last contact" } th.number { "Queued items" }
                                th { "Health and verdict" }
                            }
                        }
                        tbody { @for row in &self.rows { (row.render()) } }
                    }
                }
            }
            (self.pages.links("edges", "page", &[("search", self.filter.as_str())]))
        }
    }
}

impl EdgeRow {
    fn render(&self) -> Markup {
        html! {
            tr {
                td.id { (self.id) " " span.opaque { (self.name) } }
                td { (self.login) }
                td { (self.group) @if self.is_canary { " (canary)" } }
                td { (self.version) }
                td { code { (self.revision) } }
                td.number { (units::duration(self.last_contact)) " ago" }
                td.number { @if let Some(items) = self.queued_items { (units::whole(items)) } }
                td { (self.state.mark()) " " (self.verdict) }
            }
        }
    }
}
