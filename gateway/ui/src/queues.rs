//! The queues page: each destination's backlog and dead letters.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    DeadLetterSection, DisplayState, PageContext, PageSelection, Pagination,
    chart::tenths,
    frame::{NavigationTab, inline_code, name, nothing},
    manage_queue, units,
};

/// A queue that takes longer than this to fill up is not at risk. Such forecasts are mostly noise.
const FORECAST_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// All queues, and the dead letters.
#[derive(Clone, Debug, Default)]
pub struct QueuesPage {
    /// One queue per destination, signal and tenant, grouped by destination.
    pub queues: Vec<QueueRow>,
    /// The position of `queues` among all of this node's.
    pub queue_pages: Pagination,
    /// The queues of the selected cluster members, summed over members and tenants.
    pub totals: Vec<QueueRow>,
    /// The cluster members that `totals` covers.
    pub selection: PageSelection,
    /// The dead letters of the selected cluster members.
    pub dead_letters: DeadLetterSection,
    /// The action to confirm, if the operator has just performed one.
    pub done: Option<CompletedAction>,
}

/// A queue.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct QueueRow {
    /// The component ID, followed by `#endpoint` if it has several endpoints.
    pub destination: String,
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// The tenant, or empty for the default tenant.
    pub tenant: String,
    /// The number of queued items.
    pub items: u64,
    /// The stored size of the queued items.
    pub bytes: u64,
    /// When the oldest queued item was accepted.
    pub oldest: Option<SystemTime>,
    /// Items delivered per second, over the last two minutes.
    pub items_rate: f64,
    /// Stored bytes delivered per second, over the last two minutes.
    pub bytes_rate: f64,
    /// The fraction of the queue's budget in use, if it has a budget.
    pub used: Option<f64>,
    /// The time until the queue is full at the current rate, or `None` if it is not growing.
    pub lasts: Option<Duration>,
    /// The paused destination or component, and when it was paused.
    pub paused: Option<(String, SystemTime)>,
    /// The members on which it is paused, if the row covers several.
    #[serde(skip)]
    pub paused_on: Vec<String>,
    /// Whether delivery can be paused.
    pub can_be_paused: bool,
    /// The current delivery failure, if any.
    pub setback: Option<RetryableFailure>,
    /// The rates and the last error, if it holds old data and is not catching up.
    #[serde(default)]
    pub behind: Option<String>,
    /// The cluster members whose older samples some of the data waits for, sorted.
    #[serde(default)]
    pub waiting_for: Vec<String>,
    /// The part of the queued data that is parked, if any.
    #[serde(default)]
    pub parked: Option<ParkedSummary>,
    /// Whether it has data that no component reads.
    #[serde(default)]
    pub has_no_consumer: bool,
}

/// Queued data that is retried separately, because the backend keeps failing on it.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct ParkedSummary {
    /// The number of items.
    pub items: u64,
    /// A description with their origin, their error and the command that deletes them.
    pub message: String,
}

/// A delivery failure that is being retried.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct RetryableFailure {
    /// The error of the last attempt.
    pub message: String,
    /// When the failures began.
    pub since: Option<SystemTime>,
    /// The time of the next retry.
    pub again: SystemTime,
}

/// An action that an operator has just performed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompletedAction {
    /// Dead letters were requeued.
    Replayed {
        /// Their number.
        letters: u64,
        /// Why their data stays queued, if it does.
        warning: Option<String>,
    },
    /// This many dead letters were deleted.
    Removed(u64),
    /// Delivery to this destination was paused.
    Paused(String),
    /// Delivery to this destination was resumed.
    Resumed(String),
    /// Queued data was deleted or moved.
    QueueChanged {
        /// The number of items.
        items: u64,
        /// The destination or tenant that received them, unless they were deleted.
        to: Option<String>,
    },
}

impl QueuesPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let content = html! {
            h1 { "Queues" }
            section #queued data-fresh="" {
                @if let Some(done) = &self.done { p.done role="status" { (DisplayState::Good.mark()) " " (inline_code(&done.sentence())) } }
                (self.selection.node_links())
                @if self.selection.members.len() > 1 {
                    @if !self.totals.is_empty() { (Self::table(frame, &self.totals)) }
                    @else if self.selection.unreachable.is_empty() { (nothing("The selected nodes have no queues.")) }
                    h2 { "This node" }
                    p.note { "The queues and buttons in this table belong to " (frame.node) " only." }
                }
                @if self.queues.is_empty() {
                    (nothing("There are no queues yet. A destination's queue is created with its \
                         first data."))
                } @else {
                    p.note { "Accepted data stays on disk until it has been delivered." }
                    (Self::table(frame, &self.queues))
                    (self.queue_pages.links("queues", "queue_page", &[("node", self.selection.node.as_deref().unwrap_or_default())]))
                }
                (self.dead_letters.render(frame))
            }
        };
        frame.page(NavigationTab::Queues, "Queues", &content)
    }

    fn table(frame: &PageContext, queues: &[QueueRow]) -> Markup {
        let has_tenants = queues.iter().any(|queue| !queue.tenant.is_empty());
        html! {
            div.scroll {
                table.cards {
                    thead {
                        tr {
                            th { "Destination" }
                            th { "Signal" }
                            @if has_tenants { th { "Tenant" } }
                            th.number { "Items" }
                            th.number { "Size" }
                            th.number { "Oldest" }
                            th.number title="Over the last two minutes" { "Delivered" }
                            th { "Capacity" }
                            th { "State" }
                        }
                    }
                    @for queues in queues.chunk_by(|one, other| one.destination == other.destination) {
                        tbody {
                            @for (number, queue) in queues.iter().enumerate() {
                                (queue.row(frame, has_tenants, (number == 0).then_some(queues.len())))
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Returns the component ID of a destination.
pub(crate) fn component(destination: &str) -> &str {
    destination.split('#').next().unwrap_or_default()
}

/// Returns the name that selects only this destination. A component ID also selects its endpoints.
pub(crate) fn exact_name(destination: &str) -> String {
    let separator = if destination.contains('#') { "" } else { "#" };
    format!("{destination}{separator}")
}

pub(crate) fn percent_encoded(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Renders the form of an action. It names this node, because it must not apply to another one.
pub(crate) fn action_form(frame: &PageContext, path: &str, button: &Markup) -> Markup {
    html! {
        form.actions method="post" action=(frame.link(path)) {
            input type="hidden" name="node" value=(frame.node);
            (button)
        }
    }
}

impl QueueRow {
    /// Renders a table row. The first row of a destination has a name cell that spans `rows` rows.
    fn row(&self, frame: &PageContext, has_tenants: bool, rows: Option<usize>) -> Markup {
        let oldest = self.oldest.filter(|_| self.items > 0);
        html! {
            tr {
                @if let Some(rows) = rows {
                    td rowspan=(rows) {
                        a.id href=(frame.component(component(&self.destination))) { (name(&self.destination)) }
                        (self.switch(frame))
                    }
                }
                td {
                    (self.signal)
                    @if self.can_be_paused && self.items > 0 {
                        " " br; a href=(manage_queue::link(frame, &self.destination, &self.signal, &self.tenant)) { "Manage" }
                    }
                }
                @if has_tenants { td { (self.tenant) } }
                td.number data-label="Items" title=(units::whole(self.items)) { (units::short(self.items as f64)) }
                td.number data-label="Size" { (units::bytes(self.bytes)) }
                td.number data-label="Oldest" { @if let Some(oldest) = oldest { (frame.ago(oldest)) } @else { "–" } }
                td.number.zero[self.items_rate == 0.0] data-label="Delivered" {
                    (units::short(self.items_rate)) "/s"
                    " " br; (units::bytes(self.bytes_rate as u64)) "/s"
                }
                td.nowrap { (self.room()) }
                td { (self.states(frame)) }
            }
        }
    }

    /// Renders every state that applies, because the members in a sum can differ.
    fn states(&self, frame: &PageContext) -> Markup {
        let is_delivering = self.paused.is_none()
            && !self.has_no_consumer
            && self.behind.is_none()
            && self.setback.is_none();
        html! {
            @if self.has_no_consumer {
                div { (DisplayState::Bad.mark()) " no consumer: the destination is not in the configuration" }
            }
            @if let Some(behind) = &self.behind { div { (DisplayState::Waiting.mark()) " " (inline_code(behind)) } }
            @if let Some(setback) = &self.setback {
                div { (DisplayState::Waiting.mark()) " " (inline_code(&setback.message)) }
                p.note {
                    @if let Some(since) = setback.since { "for " (frame.ago(since)) ", " }
                    (setback.next(frame))
                }
            }
            @if let Some((_, since)) = &self.paused {
                div {
                    (DisplayState::Paused.mark()) " paused"
                    @if !self.paused_on.is_empty() { " on " (self.paused_on.join(", ")) }
                    @if self.paused_on.len() <= 1 { " for " (frame.ago(*since)) }
                }
                p.note {
                    "New data is queued. "
                    @if self.can_be_paused { "Anyone with access to this page can resume delivery." }
                    @else { "A pause applies to one node; resume delivery there." }
                }
            }
            @if is_delivering {
                (DisplayState::Good.mark())
                @if self.waiting_for.is_empty() { " delivering" } @else { " waiting for " (self.waiting_for.join(", ")) }
            }
            @if let Some(parked) = &self.parked {
                p.note { (DisplayState::Waiting.mark()) " " (inline_code(&parked.message)) }
            }
        }
    }

    /// Renders the pause or resume button.
    fn switch(&self, frame: &PageContext) -> Markup {
        let (path, word, meant) = match &self.paused {
            Some((paused, _)) => ("/queues/resume", "Resume", paused),
            None => ("/queues/pause", "Pause", &self.destination),
        };
        let path = format!("{path}?component={}", percent_encoded(meant));
        let button = html! {
            button {
                (word)
                // Endpoints that were paused together are resumed together.
                @if *meant == self.destination { span.hidden { " the delivery to " (meant) } } @else { " " (meant) }
            }
        };
        html! { @if self.can_be_paused { (action_form(frame, &path, &button)) } }
    }

    fn room(&self) -> Markup {
        html! {
            @if let Some(used) = self.used {
                svg.meter viewBox="0 0 100 8" preserveAspectRatio="none" role="img"
                    aria-label=(format!("{:.0} % of its budget", used * 100.0)) {
                    rect.queued width=(tenths(used.min(1.0) * 100.0)) height="8" {}
                }
            }
            @match self.lasts.filter(|lasts| *lasts < FORECAST_MAX) {
                Some(lasts) if lasts.as_secs() == 0 => "full",
                Some(lasts) => { "full in " (units::duration(lasts)) },
                None => "not at risk",
            }
        }
    }
}

impl RetryableFailure {
    fn next(&self, frame: &PageContext) -> String {
        match self.again.duration_since(frame.now) {
            Ok(wait) if wait >= Duration::from_secs(1) => {
                format!("next retry in {}", units::duration(wait))
            }
            _ => "retrying now".to_owned(),
        }
    }
}

impl CompletedAction {
    fn sentence(&self) -> String {
        let count = |number: u64, noun: &str| match number {
            1 => format!("1 {noun} was"),
            many => format!("{} {noun}s were", units::whole(many)),
        };
        match self {
            Self::Replayed { letters: 0, .. } | Self::Removed(0) | Self::QueueChanged { items: 0, .. } => {
                "Nothing more was changed: the data that the page showed was already gone, or the page was outdated.".to_owned()
            }
            Self::Replayed { letters, warning } => format!(
                "{} replayed: {}.",
                count(*letters, "dead letter"),
                warning.as_deref().unwrap_or("data that is rejected again returns to the list below")
            ),
            Self::Removed(letters) => format!("{} deleted.", count(*letters, "dead letter")),
            Self::Paused(name) => format!("Delivery to {name} is paused."),
            Self::Resumed(name) => format!("Delivery to {name} is resumed."),
            Self::QueueChanged { items, to: None } => format!("{} deleted.", count(*items, "item")),
            Self::QueueChanged { items, to: Some(to) } => format!("{} moved to {to}.", count(*items, "item")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pause_button_per_destination() {
        let queue = |destination: &str, signal: &str, paused| QueueRow {
            destination: destination.into(),
            signal: signal.into(),
            can_be_paused: destination != "c",
            paused,
            ..QueueRow::default()
        };
        let since = Some(("b".to_owned(), SystemTime::UNIX_EPOCH));
        let queues = vec![
            queue("a#b", "logs", None),
            queue("a#b", "traces", None),
            queue("b", "logs", since),
            queue("c", "logs", None),
            queue(
                "d#1",
                "logs",
                Some(("d".to_owned(), SystemTime::UNIX_EPOCH)),
            ),
        ];
        let page = QueuesPage {
            queues,
            ..QueuesPage::default()
        };

        let page = page.render(&crate::frame::tests::frame());
        assert_eq!(
            page.matches("/ui/queues/pause?component=a%23b\"").count(),
            1
        );
        assert_eq!(page.matches("/ui/queues/resume?component=b\"").count(), 1);
        assert!(!page.contains("component=c") && page.contains("rowspan=\"2\""));
        assert!(page.contains(" paused for "), "{page}");
        assert!(page.contains("Resume d<"), "with all its endpoints: {page}");
    }

    #[test]
    fn backend_messages_and_names_are_escaped() {
        let hostile = "\"><script>alert(1)</script>";
        let page = QueuesPage {
            queues: vec![QueueRow {
                parked: Some(ParkedSummary {
                    items: 2,
                    message: format!("parked at {hostile}"),
                }),
                ..QueueRow::default()
            }],
            done: Some(CompletedAction::Removed(1)),
            ..QueuesPage::default()
        };
        let page = page.render(&crate::frame::tests::frame());
        assert!(!page.contains("<script>"), "{page}");
        assert!(page.contains("1 dead letter was deleted."));
        assert!(page.contains("parked at "));
    }
}
