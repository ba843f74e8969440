//! Pages that show one read-only document.

use maud::{Markup, html};

use crate::{
    PageContext,
    frame::{NavigationTab, inline_code, name},
};

impl PageContext {
    /// Renders the reference of a component type from its plain text.
    pub fn reference(&self, component: &str, text: &str) -> String {
        let content = html! {
            h1 { (name(component)) }
            p.note { (inline_code(&format!("`corten docs {component}` prints the same text."))) }
            @for (index, part) in text.split("```").enumerate() {
                @if index % 2 == 0 { (render_prose(part)) }
                @else { pre.code { (part.split_once('\n').map_or(part, |(_language, code)| code)) } }
            }
        };
        self.form_page(NavigationTab::Pipeline, component, &content)
    }

    /// Renders the payload of a dead letter below the backend's error message.
    pub fn dead_letter(&self, destination: &str, error: &str, payload: &str) -> String {
        let content = html! {
            h1 { "Dead letter of " (name(destination.trim_end_matches('#'))) }
            p.error { (error) }
            pre.code { (payload) }
            p { a href=(self.link("/queues#dead-letters")) { "All dead letters" } }
        };
        self.page(NavigationTab::Queues, "Dead letter", &content)
    }

    /// Renders the error message of an action.
    pub fn failure(&self, message: &str) -> String {
        let content = html! {
            h1 { "The request failed" }
            p.error role="alert" { (inline_code(message)) }
            p {
                "Back to the " a href=(self.link("/queues")) { "queues" }
                " or the " a href=(self.link("/graph")) { "pipeline" } "."
            }
        };
        self.form_page(NavigationTab::Queues, "Error", &content)
    }
}

/// Renders headings and paragraphs, without the title.
fn render_prose(text: &str) -> Markup {
    let blocks = text.split("\n\n").map(str::trim);
    html! {
        @for block in blocks.filter(|block| !block.is_empty() && !block.starts_with("# ")) {
            @if block.starts_with('#') { h2 { (block.trim_start_matches(['#', ' '])) } }
            @else if block.contains("\n ") || block.contains("\n- ") { pre.code { (block) } }
            @else { p.prose { (inline_code(block)) } }
        }
    }
}
