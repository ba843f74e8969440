//! The live debugging page.

use maud::{Markup, html};

use crate::{
    PageContext, Pagination,
    frame::{NavigationTab, name, nothing},
    missing::Labels,
    pipeline::trail,
    units,
    value::labels,
};

/// The data for the live debugging page.
#[derive(Clone, Debug, Default)]
pub struct LivePage {
    /// Whether live debugging is enabled.
    pub is_allowed: bool,
    /// The ID of the selected component, or empty if there is none.
    pub component: String,
    /// The enclosing module's ID, or empty at the top level.
    pub module: String,
    /// The IDs of all components that handle data.
    pub components: Vec<String>,
    /// The IDs of all components that export targets.
    pub discoveries: Vec<String>,
    /// The selected component's targets, if it exports any.
    pub targets: Option<MatchingTargets>,
}

/// One page of the targets that match a search. The server filters them, because the browser only
/// has those that are shown.
#[derive(Clone, Debug)]
pub struct MatchingTargets {
    shown: Vec<Labels>,
    count: usize,
    pages: Pagination,
    search: String,
    /// Why the search is invalid, or empty.
    error: String,
}

impl MatchingTargets {
    /// Counts the matches, and keeps only those that the page shows.
    pub fn new(
        matches: impl ExactSizeIterator<Item = Labels>,
        search: &str,
        page: Option<usize>,
    ) -> Self {
        let count = matches.len();
        let pages = Pagination::new(page, TARGETS_MAX, count);
        Self {
            shown: pages.select(matches).collect(),
            count,
            pages,
            search: search.to_owned(),
            error: String::new(),
        }
    }

    /// The result of a search with a syntax error.
    pub fn invalid(search: &str, error: String) -> Self {
        Self {
            error,
            ..Self::new(std::iter::empty(), search, None)
        }
    }
}

/// Maximum number of targets on a page.
const TARGETS_MAX: usize = 1000;

/// The selectable sampling rates.
const SHARES: [(&str, &str); 3] = [
    ("1", "every batch"),
    ("0.1", "one in ten"),
    ("0.01", "one in a hundred"),
];

impl LivePage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let content = html! {
            @if self.component.is_empty() {
                h1 { "Live" }
                p.note { "Choose a component to see its output, or its input if it is a destination. Watching never slows the pipeline down." }
            } @else {
                p.trail { (trail(frame, &self.module)) }
                h1 { "Live: " a href=(frame.component(&self.component)) { (self.component) } }
            }
            @match (&self.targets, self.is_allowed, self.component.as_str()) {
                (Some(targets), _, _) => (render_targets(targets)),
                (None, false, _) => {
                    (render_disabled())
                    @if self.component.is_empty() { (render_choices(frame, "Targets", &self.discoveries)) }
                }
                (None, true, "") => {
                    @if self.components.is_empty() { (nothing("No component handles data.")) }
                    (render_choices(frame, "Data", &self.components))
                    (render_choices(frame, "Targets", &self.discoveries))
                }
                (None, true, component) => (render_stream(frame, component)),
            }
        };
        frame.page(NavigationTab::Live, "Live", &content)
    }
}

fn render_choices(frame: &PageContext, title: &str, ids: &[String]) -> Markup {
    html! {
        @if !ids.is_empty() {
            h2 { (title) }
            ul.choice { @for id in ids { li { a.id href=(frame.live(id)) { (name(id)) } } } }
        }
    }
}

fn render_targets(targets: &MatchingTargets) -> Markup {
    // The script filters by substring, so it would hide the results of a selector.
    let table = targets.search.is_empty().then_some("#targets");
    let absence = match (targets.error.as_str(), table) {
        ("", Some(_)) => "No targets have been discovered yet.",
        ("", None) => "No target matches the search.",
        (error, _) => error,
    };
    html! {
        form.search.wide role="search" { input type="search" name="q" value=(targets.search) data-filter=[table] placeholder="Text or {label=\"value\"}" aria-label="Filter targets"; button { "Search" } }
        div #targets data-fresh="" {
            p.note {
                (units::whole(targets.count as u64)) @if targets.count == 1 { " target" } @else { " targets" }
            }
            (targets.pages.links("targets", "page", &[("q", targets.search.as_str())]))
            @if targets.shown.is_empty() { (nothing(absence)) } @else {
                div.scroll { table { tbody { @for target in &targets.shown { tr { td { (labels(target)) } } } } } }
            }
        }
    }
}

fn render_disabled() -> Markup {
    html! {
        p.nothing {
            "Telemetry can be sensitive, so live debugging is disabled by default. To enable \
             it, add this block and reload:"
        }
        pre.code { "livedebugging {\n  enabled = true\n}" }
    }
}

fn render_stream(frame: &PageContext, component: &str) -> Markup {
    let stream = frame.stream(component);
    html! {
        form.search #watch data-stream=(frame.watch(component)) {
            input type="search" name="text" placeholder="Text" aria-label="Filter by text";
            input type="search" name="label" placeholder="app=shop or up{job=~\"a.*\"}" aria-label="Filter by label or attribute";
            input type="search" name="tenant" placeholder="Tenant" aria-label="Filter by tenant" hidden;
            select name="share" aria-label="Sampling rate" {
                @for (share, name) in SHARES { option value=(share) { (name) } }
            }
            button type="button" name="pause" aria-pressed="false" { "Pause" }
        }
        p.note role="status" #watched { "Waiting for data." }
        p.note { "Only data on " (frame.node) " is shown. In a cluster, a receiver can route its data to another node." }
        noscript { p { a href=(stream) { "Show it as plain text" } ", which works without JavaScript." } }
        ol.live #batches aria-label="Batches, newest first" {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn only_data_requires_live_debugging() {
        let targets =
            MatchingTargets::new([vec![("app".into(), "<b>".into())]].into_iter(), "", None);
        let mut live = LivePage {
            component: "discovery.dns.a".into(),
            targets: Some(targets),
            ..LivePage::default()
        };
        let page = live.render(&frame());
        assert!(
            page.contains("app=&lt;b&gt;") && page.contains("1 target<"),
            "{page}"
        );
        live.targets = Some(MatchingTargets::new(std::iter::empty(), "app=c", None));
        assert!(live.render(&frame()).contains("No target matches"));
        live.targets = None;
        assert!(live.render(&frame()).contains("livedebugging {"));
        live.is_allowed = true;
        let page = live.render(&frame());
        assert!(
            page.contains(r#"data-stream="/ui/watch/discovery.dns.a""#),
            "{page}"
        );
    }
}
