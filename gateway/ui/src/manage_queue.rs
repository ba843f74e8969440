//! The page on which an operator skips, drops, moves or retags the data of one queue.

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    PageContext,
    frame::{NavigationTab, inline_code, name},
    queues::{action_form, exact_name},
    units,
};

/// One queue, with the forms that change it or with a change that awaits confirmation.
#[derive(Clone, Debug, Default)]
pub struct ManageQueuePage {
    /// The component ID, followed by `#NAME` if it has several endpoints.
    pub destination: String,
    /// The `component` parameter that selects the queue.
    pub selector: String,
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// The tenant; empty if the data has none.
    pub tenant: String,
    /// The pending items, or those that the planned change affects.
    pub items: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The other destinations to which the data can move.
    pub targets: Vec<String>,
    /// The change to confirm.
    pub plan: Option<PlannedChange>,
    /// Why the requested change is not possible.
    pub error: Option<String>,
}

/// A validated change that has not been applied yet.
#[derive(Clone, Debug)]
pub struct PlannedChange {
    /// `skip`, `drop`, `move` or `retag`.
    pub operation: String,
    /// The target destination or tenant.
    pub to: Option<String>,
    /// The query string that applies the change to the records that are shown.
    pub query: String,
}

/// The link to the page of a queue.
pub(crate) fn link(frame: &PageContext, destination: &str, signal: &str, tenant: &str) -> String {
    let destination = exact_name(destination);
    let [destination, tenant] =
        [destination.as_str(), tenant].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    frame.link(&format!(
        "/queues/manage?component={destination}&signal={signal}&tenant={tenant}"
    ))
}

impl ManageQueuePage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let amount = format!(
            "{} ({})",
            units::items(self.items, &self.signal),
            units::bytes(self.bytes)
        );
        let content = html! {
            h1 { "Queue of " (name(&self.destination)) }
            p.note { "Signal: " (self.signal) @if !self.tenant.is_empty() { ", tenant: " (self.tenant) } }
            @if let Some(error) = &self.error { p.error role="alert" { (inline_code(error)) } }
            @match &self.plan {
                Some(plan) => (Self::confirmation(frame, plan, &amount)),
                None => { p { "Pending: " (amount) "." } (self.forms(frame)) },
            }
            p { a href=(frame.link("/queues")) { "Back to all queues" } }
        };
        frame.page(NavigationTab::Queues, "Manage a queue", &content)
    }

    /// The forms only request a plan, so submitting one changes nothing.
    fn forms(&self, frame: &PageContext) -> Markup {
        let form = |operation: &str, title: &str, field: Markup| {
            html! {
                h2 { (title) }
                form.actions method="get" action=(frame.link(&format!("/queues/manage/{operation}"))) {
                    input type="hidden" name="component" value=(self.selector);
                    input type="hidden" name="signal" value=(self.signal);
                    input type="hidden" name="tenant" value=(self.tenant);
                    (field)
                    button { "Review" span.hidden { ": " (title) } }
                }
            }
        };
        html! {
            (form("skip", "Skip the oldest records", html! {
                label { "Records (one per client request) " input type="number" name="records" value="1" min="1" required; }
            }))
            (form("drop", "Drop all pending data", html! {}))
            @if !self.targets.is_empty() {
                (form("move", "Move to another destination", html! {
                    label { "Destination " select name="to" { @for target in &self.targets { option { (target) } } } }
                }))
            }
            (form("retag", "Send under another tenant", html! {
                label { "Tenant " input name="to" required; }
            }))
        }
    }

    fn confirmation(frame: &PageContext, plan: &PlannedChange, amount: &str) -> Markup {
        let path = format!("/queues/manage/{}?{}", plan.operation, plan.query);
        html! {
            p {
                @match (plan.operation.as_str(), &plan.to) {
                    ("move", Some(to)) => { "This moves " (amount) " to " (name(to)) ". Its relabeling rules are not applied." },
                    (_, Some(to)) => { "This sends " (amount) " under the tenant " (to) "." },
                    (_, None) => { "This permanently deletes " (amount) "." },
                }
            }
            p.note { "Data that arrives after this page was opened is not affected." }
            (action_form(frame, &path, &html! { button.danger { "Confirm" } }))
        }
    }
}
