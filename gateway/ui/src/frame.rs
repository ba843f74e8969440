//! The layout shared by all pages: the head, the navigation and the static assets.

use std::time::SystemTime;

use maud::{DOCTYPE, Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{DisplayState, units};

/// Characters to percent-encode in a URL path.
const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'_')
    .remove(b'-')
    .remove(b'~');

/// A static file.
#[derive(Clone, Copy, Debug)]
pub struct StaticAsset {
    /// The file name under `assets/`.
    pub name: &'static str,
    /// Its content type.
    pub kind: &'static str,
    /// The file's contents.
    pub text: &'static str,
}

/// Returns all static files.
pub fn assets() -> &'static [StaticAsset] {
    const ASSETS: &[StaticAsset] = &[
        StaticAsset {
            name: "style.css",
            kind: "text/css; charset=utf-8",
            text: include_str!("../assets/style.css"),
        },
        StaticAsset {
            name: "script.js",
            kind: "text/javascript; charset=utf-8",
            text: include_str!("../assets/script.js"),
        },
        StaticAsset {
            name: "icon.svg",
            kind: "image/svg+xml",
            text: include_str!("../assets/icon.svg"),
        },
    ];
    ASSETS
}

/// The context that every page is rendered with.
#[derive(Clone, Debug)]
pub struct PageContext {
    /// The path prefix. It is empty, or has a leading slash and no trailing slash.
    pub prefix: String,
    /// The hostname.
    pub node: String,
    /// The Corten version.
    pub version: String,
    /// The current time.
    pub now: SystemTime,
}

/// The navigation tabs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NavigationTab {
    Overview,
    Pipeline,
    Queues,
    Live,
    Missing,
    Cost,
    Tenants,
    Fleet,
    Cluster,
}

const TABS: [(NavigationTab, &str, &str); 9] = [
    (NavigationTab::Overview, "Overview", "/"),
    (NavigationTab::Pipeline, "Pipeline", "/graph"),
    (NavigationTab::Queues, "Queues", "/queues"),
    (NavigationTab::Live, "Live", "/live"),
    (NavigationTab::Missing, "Why missing?", "/missing"),
    (NavigationTab::Cost, "Cost", "/cost"),
    (NavigationTab::Tenants, "Tenants", "/tenants"),
    (NavigationTab::Fleet, "Fleet", "/fleet"),
    (NavigationTab::Cluster, "Cluster", "/clustering"),
];

impl NavigationTab {
    /// Whether the tab's pages refresh as a whole by default. The others show query results or
    /// refresh only a part.
    fn is_fresh(self) -> bool {
        !matches!(self, Self::Queues | Self::Live | Self::Missing)
    }
}

impl PageContext {
    /// Returns the URL of a page.
    pub(crate) fn link(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Returns the URL of a component's page.
    pub(crate) fn component(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/component/{id}", self.prefix)
    }

    /// Returns the URL of a component's page on a cluster member, or on its worst one.
    pub(crate) fn component_on(&self, id: &str, node: Option<&str>) -> String {
        let page = self.component(id);
        match node {
            Some(node) => format!("{page}?node={}", utf8_percent_encode(node, IN_PATH)),
            None => page,
        }
    }

    /// Returns the URL of a module's graph.
    pub(crate) fn module(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/graph/{id}", self.prefix)
    }

    /// Returns the URL of a component's live view.
    pub(crate) fn live(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/live/{id}", self.prefix)
    }

    /// Returns the URL of a component's "Try a change" page.
    pub(crate) fn trial(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/try/{id}", self.prefix)
    }

    /// Returns the URL of the completions for a component's block.
    pub(crate) fn offers(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/complete/{id}", self.prefix)
    }

    /// Returns the URL that streams a component's batches as HTML fragments.
    pub(crate) fn watch(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/watch/{id}", self.prefix)
    }

    /// Returns the URL that streams a component's batches as plain text.
    pub(crate) fn stream(&self, id: &str) -> String {
        let id = utf8_percent_encode(id, IN_PATH);
        format!("{}/api/v0/web/debug/{id}", self.prefix)
    }

    /// Renders the time since `then`, with the absolute time as a tooltip.
    pub(crate) fn ago(&self, then: SystemTime) -> Markup {
        let since = units::since(self.now, then);
        let moment = units::moment(then);
        html! { time title=(moment) { (units::duration(since)) } }
    }

    /// Renders a "not found" page.
    pub fn missing(&self, sentence: &str) -> String {
        let content = html! {
            h1 { (inline_code(sentence)) }
            p { a href=(self.link("/graph")) { "All components" } }
        };
        self.page(NavigationTab::Pipeline, "Not found", &content)
    }

    /// Renders a complete page.
    pub(crate) fn page(&self, tab: NavigationTab, title: &str, content: &Markup) -> String {
        self.layout(tab, title, content, tab.is_fresh())
    }

    /// Renders a page that never refreshes, because a refresh would discard its form and result.
    pub(crate) fn form_page(&self, tab: NavigationTab, title: &str, content: &Markup) -> String {
        self.layout(tab, title, content, false)
    }

    fn layout(&self, tab: NavigationTab, title: &str, content: &Markup, refreshes: bool) -> String {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " · " (self.node) " · Corten" }
                    link rel="icon" href=(self.link("/assets/icon.svg"));
                    link rel="stylesheet" href=(self.link("/assets/style.css"));
                    script src=(self.link("/assets/script.js")) defer {}
                    @if refreshes { noscript { meta http-equiv="refresh" content="30"; } }
                }
                body {
                    a.skip href="#content" { "Skip to content" }
                    header {
                        a.brand href=(self.link("/")) {
                            img src=(self.link("/assets/icon.svg")) alt="" width="22" height="22";
                            "Corten"
                        }
                        nav aria-label="Pages" {
                            @for (of, name, path) in TABS {
                                a href=(self.link(path)) aria-current=[(of == tab).then_some("page")] {
                                    (name)
                                }
                            }
                        }
                        span.node title={ "Corten " (self.version) } { (self.node) }
                    }
                    main #content data-fresh[refreshes] { (content) }
                }
            }
        };
        page.into_string()
    }
}

/// Renders an ID that can wrap after each dot or slash.
pub(crate) fn name(id: &str) -> Markup {
    html! { @for part in id.split_inclusive(['.', '/']) { (part) wbr; } }
}

/// Renders text in which pairs of backticks delimit code.
pub(crate) fn inline_code(text: &str) -> Markup {
    let last = text.matches('`').count();
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 0 { (part) } @else if index == last { "`" (part) } @else { code { (part) } }
        }
    }
}

/// Renders the placeholder for an empty section.
pub(crate) fn nothing(text: &str) -> Markup {
    html! { p.nothing { (text) } }
}

/// Renders a status banner with an icon and a headline.
pub(crate) fn verdict(state: DisplayState, sentence: &str, more: &Markup) -> Markup {
    html! {
        section.verdict.(state.class()) {
            (state.mark())
            // A headline without spaces is an ID.
            div { h1 { @if sentence.contains(' ') { (inline_code(sentence)) } @else { (name(sentence)) } } (more) }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A frame for tests.
    pub(crate) fn frame() -> PageContext {
        PageContext {
            prefix: "/ui".into(),
            node: "<node>".into(),
            version: "1".into(),
            now: SystemTime::UNIX_EPOCH,
        }
    }

    #[test]
    fn only_pairs_of_backticks_are_code() {
        let rendered = inline_code("run `a <b>`, not `c").into_string();
        assert_eq!(rendered, "run <code>a &lt;b&gt;</code>, not `c");
    }

    #[test]
    fn try_a_change_page_does_not_refresh() {
        let page = crate::TrialPage::default().render(&frame());
        assert!(
            !page.contains("data-fresh") && !page.contains("http-equiv"),
            "{page}"
        );
        assert!(
            crate::PipelinePage::default()
                .render(&frame())
                .contains("data-fresh")
        );
    }

    #[test]
    fn all_urls_use_the_prefix() {
        let page = frame().page(NavigationTab::Overview, "<title>", &html! {});
        for name in ["href=\"", "src=\""] {
            for rest in page.split(name).skip(1) {
                assert!(rest.starts_with("/ui/") || rest.starts_with('#'), "{rest}");
            }
        }
        assert!(page.contains("&lt;node&gt;") && page.contains("&lt;title&gt;"));
        assert_eq!(
            frame().component("m.x/a.b.\"c?"),
            "/ui/component/m.x/a.b.%22c%3F"
        );
    }
}
