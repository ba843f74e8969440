//! Pages that show one read-only document.

use maud::html;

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
            pre.code { (text) }
        };
        self.form_page(NavigationTab::Pipeline, component, &content)
    }

    /// Renders the payload of a dead letter below the backend's error message.
    pub fn dead_letter(&self, destination: &str, error: &str, payload: &str) -> String {
        let content = html! {
            h1 { "Dead letter of " (name(destination)) }
            p.error { (error) }
            pre.code { (payload) }
            p { a href=(self.link("/queues#dead-letters")) { "All dead letters" } }
        };
        self.page(NavigationTab::Queues, "Dead letter", &content)
    }
}
