//! The page of a component: health, arguments, exports and dependencies.

use std::time::SystemTime;

use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use crate::{
    ComponentMembers, DebugTables, DestinationAccount, DisplayState, DisplayStatement, PageContext,
    Pagination, account,
    frame::{NavigationTab, inline_code, name, nothing, verdict},
    pipeline::trail,
    units, value,
};

/// Maximum number of source lines shown. A component may embed a whole module as a string.
const LINES_MAX: usize = 400;

/// The data for a component's page. Cluster members exchange it as JSON, so field names must stay.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ComponentDetails {
    /// The component ID.
    pub id: String,
    /// The enclosing module's ID, or empty at the top level.
    pub module: String,
    /// The component type, such as `prometheus.scrape`.
    pub name: String,
    /// A one-sentence description of the component type.
    pub purpose: String,
    /// The health history, newest first.
    pub health: Vec<HealthChange>,
    /// The current state of each target, worst first.
    pub targets: Vec<HealthChange>,
    /// The position of `targets` among all of them.
    pub target_pages: Pagination,
    /// Items received per second, by signal.
    pub rates: Vec<(String, f64)>,
    /// The components that it references.
    pub refers_to: Vec<RelatedComponent>,
    /// The components that reference it.
    pub referred_by: Vec<RelatedComponent>,
    /// The IDs of the modules that it contains.
    pub modules: Vec<String>,
    /// The evaluated arguments.
    pub arguments: Vec<DisplayStatement>,
    /// The component's source text.
    pub source: SourceExcerpt,
    /// The exports.
    pub exports: Vec<DisplayStatement>,
    /// The debug information.
    pub info: DebugTables,
    /// The delivery totals, if it is a destination.
    pub accounts: Vec<DestinationAccount>,
    /// Whether it supports live debugging.
    pub can_be_watched: bool,
    /// Whether it supports "Try a change".
    pub can_be_tried: bool,
    /// The component on all cluster members.
    #[serde(skip)]
    pub members: ComponentMembers,
}

/// An excerpt of the configuration, with secrets redacted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceExcerpt {
    /// The file name.
    pub file: String,
    /// The number of the first line.
    pub line: u32,
    /// The source text.
    pub text: String,
}

/// A change of a component's health.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HealthChange {
    /// The time of the change.
    pub at: SystemTime,
    /// The new state.
    pub state: DisplayState,
    /// The health message.
    pub message: String,
}

/// A dependency or dependent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RelatedComponent {
    /// The component ID.
    pub id: String,
    /// The ID within its module.
    pub local: String,
    /// The health state.
    pub state: DisplayState,
}

impl ComponentDetails {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let node = self.members.shown().unwrap_or_default();
        let content = html! {
            p.trail { (trail(frame, &self.module)) }
            (self.verdict(frame))
            (self.members.table(frame, &self.id))
            div.around {
                (neighbours(frame, "Dependencies", &self.refers_to))
                (neighbours(frame, "Dependents", &self.referred_by))
                @if !self.modules.is_empty() {
                    section {
                        h2 { "Modules" }
                        ul { @for module in &self.modules { li { a.id href=(frame.module(module)) { (name(module)) } } } }
                    }
                }
            }
            @if !self.targets.is_empty() { (state_table("States", &self.targets)) }
            (self.target_pages.links("states", "state_page", &[("node", node)]))
            @if !self.info.is_empty() { section { h2 { "Debug info" } (self.info.render(node)) } }
            @if !self.accounts.is_empty() {
                section { h2 { "Delivery" } (account::table(frame, &self.accounts)) }
            }
            section {
                h2 { "Arguments" }
                @if self.arguments.is_empty() { (nothing("All arguments have their default values.")) }
                @else { (value::code(&self.arguments)) }
            }
            @if !self.exports.is_empty() { section { h2 { "Exports" } (value::code(&self.exports)) } }
            @if !self.source.text.is_empty() { (self.source.draw()) }
            @if self.health.len() > 1 { (state_table("Health history", &self.health)) }
        };
        frame.page(NavigationTab::Pipeline, &self.id, &content)
    }

    fn verdict(&self, frame: &PageContext) -> Markup {
        let state = self
            .health
            .first()
            .map_or(DisplayState::Unknown, |health| health.state);
        let more = html! {
            @if !self.purpose.is_empty() { p { (inline_code(&self.purpose)) " " a href={ (frame.link("/reference/")) (self.name) } { "Reference" } } }
            @if let Some(health) = self.health.first() {
                p { (inline_code(&health.message)) " (" (frame.ago(health.at)) " ago)" }
            }
            (self.members.note(frame))
            @if !self.rates.is_empty() {
                p.rates {
                    @for (signal, rate) in &self.rates { span { b { (units::short(*rate)) } " " (units::item_names(signal).1) "/s" } " " }
                }
            }
        };
        let id = self.id.rsplit('/').next().unwrap_or_default();
        html! {
            div.of {
                (verdict(state, id, &more))
                div.buttons {
                    @if self.can_be_tried { a.button href=(frame.trial(&self.id)) { "Try a change" } " " }
                    @if self.can_be_watched { a.button href=(frame.live(&self.id)) { "Watch" } }
                }
            }
        }
    }
}

fn state_table(title: &str, rows: &[HealthChange]) -> Markup {
    html! {
        section {
            h2 { (title) }
            div.scroll {
                table.history.cards {
                    tbody {
                        @for row in rows {
                            tr {
                                td.nowrap { (units::moment(row.at)) }
                                td { (row.state.mark()) " " (inline_code(&row.message)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

impl SourceExcerpt {
    fn draw(&self) -> Markup {
        let last = self.line + self.text.lines().count().saturating_sub(1) as u32;
        html! {
            section {
                h2 { "Configuration" }
                p.note { (self.file) ", " @if last == self.line { "line " (last) } @else { "lines " (self.line) " to " (last) } }
                div.scroll {
                    ol.source start=(self.line) {
                        @for (number, line) in self.text.lines().take(LINES_MAX).enumerate() {
                            li { @if number == 0 { (self.margin()) } (line) }
                        }
                    }
                }
                @if self.text.lines().count() > LINES_MAX { p.note { "Showing the first " (LINES_MAX) " lines." } }
            }
        }
    }

    /// Returns the indentation of the first line, which the excerpt omits. It equals that of the
    /// last line.
    fn margin(&self) -> &str {
        let last = self.text.lines().skip(1).last().unwrap_or_default();
        &last[..last.len() - last.trim_start().len()]
    }
}

fn neighbours(frame: &PageContext, title: &str, neighbours: &[RelatedComponent]) -> Markup {
    html! {
        @if !neighbours.is_empty() {
            section {
                h2 { (title) }
                ul {
                    @for neighbour in neighbours {
                        li { (neighbour.state.mark()) " " a.id href=(frame.component(&neighbour.id)) { (name(&neighbour.local)) } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_lines_keep_their_numbers() {
        let source = |text: &str| SourceExcerpt {
            file: "a.alloy".into(),
            line: 12,
            text: text.into(),
        };
        let page = source("a \"b\" {\n\tc = \"<d>\"\n}").draw().into_string();
        for expected in [
            "a.alloy, lines 12 to 14",
            "<ol class=\"source\" start=\"12\"><li>a ",
            "<li>\tc = &quot;&lt;d&gt;&quot;</li>",
        ] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
        let inside = source("a {\n\t\tb = 1\n\t}").draw().into_string();
        assert!(inside.contains("<li>\ta {</li>"), "{inside}");
        assert!(source("a { }").draw().into_string().contains(", line 12<"));
    }
}
