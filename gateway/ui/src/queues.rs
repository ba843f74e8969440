//! The queues page: each destination's backlog and dead letters.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    DisplayState, PageContext, PageSelection,
    chart::tenths,
    frame::{NavigationTab, name, nothing},
    manage_queue, units,
};

/// A queue that takes longer than this to fill up is not at risk. Such forecasts are mostly noise.
const FORECAST_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// All queues, and the dead letters.
#[derive(Clone, Debug, Default)]
pub struct QueuesPage {
    /// One queue per destination, signal and tenant, grouped by destination.
    pub queues: Vec<QueueRow>,
    /// The queues of the selected cluster members, summed over members and tenants.
    pub totals: Vec<QueueRow>,
    /// The cluster members that `totals` covers.
    pub selection: PageSelection,
    /// The newest dead letters. The list may be truncated.
    pub letters: Vec<DeadLetterRow>,
    /// The number of dead-lettered items per destination.
    pub dead_letter_items: Vec<(String, u64)>,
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

/// A request, or part of one, that a destination permanently rejected.
#[derive(Clone, Debug)]
pub struct DeadLetterRow {
    /// The dead letter's ID.
    pub id: String,
    /// The destination that rejected it.
    pub destination: String,
    /// Its signal.
    pub signal: String,
    /// The tenant.
    pub tenant: String,
    /// The number of dead-lettered items.
    pub items: u64,
    /// The number of items in the request, if the destination stored a part of it.
    pub request_items: Option<u64>,
    /// The stored size in bytes.
    pub bytes: u64,
    /// The reason code.
    pub reason: String,
    /// The destination's error message.
    pub words: String,
    /// When it was rejected.
    pub refused: SystemTime,
}

/// An action that an operator has just performed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompletedAction {
    /// This many dead letters were requeued.
    Replayed(u64),
    /// This many dead letters were deleted.
    Removed(u64),
    /// Delivery to this destination was paused.
    Paused(String),
    /// Delivery to this destination was resumed.
    Resumed(String),
}

impl QueuesPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let refresh = match &self.selection.node {
            Some(node) => format!("/queues?only=queues&node={}", percent_encoded(node)),
            None => "/queues?only=queues".to_owned(),
        };

        let content = html! {
            h1 { "Queues" }
            @if let Some(done) = &self.done { p.done role="status" { (DisplayState::Good.mark()) " " (done.sentence()) } }
            // Only the queues refresh automatically, because dead letters are read from disk.
            section #queued data-fresh=(frame.link(&refresh)) {
                (self.selection.node_links())
                @if self.selection.members.len() > 1 {
                    @if self.totals.is_empty() { (nothing("The selected nodes have no queues.")) }
                    @else { (Self::table(frame, &self.totals)) }
                    h2 { "This node" }
                    p.note { "The queues, buttons and dead letters below belong to " (frame.node) " only." }
                }
                @if self.queues.is_empty() {
                    (nothing("There are no queues yet. A destination's queue is created with its \
                         first data."))
                } @else {
                    p.note { "Accepted data stays on disk until it has been delivered." }
                    (Self::table(frame, &self.queues))
                }
            }
            h2 #dead-letters { "Dead letters" }
            @if self.dead_letter_items.is_empty() {
                (nothing("No dead letters are stored."))
            } @else {
                p.note {
                    "The destination permanently rejected this data. Fix the cause and replay \
                     it, or delete it. A partly stored request counts in full, unless the \
                     destination reported how many items it rejected."
                }
                @for (destination, items) in &self.dead_letter_items { (self.refused(frame, destination, *items)) }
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

    /// Renders the dead letters of one destination.
    fn refused(&self, frame: &PageContext, destination: &str, items: u64) -> Markup {
        let letters: Vec<&DeadLetterRow> = self
            .letters
            .iter()
            .filter(|letter| letter.destination == destination)
            .collect();
        let all = format!("component={}", percent_encoded(destination));
        html! {
            section.letters {
                div.head {
                    h3 { a.id href=(frame.component(component(destination))) { (name(destination)) } " rejected " (units::items(items, "")) }
                    (render_actions(frame, &all, "all"))
                }
                div.scroll {
                    table.cards {
                        thead { tr { th { "Response" } th { "Content" } th { "Rejected" } th { span.hidden { "Actions" } } } }
                        tbody { @for letter in letters { (letter.row(frame)) } }
                    }
                }
            }
        }
    }
}

/// Returns the component ID of a destination.
fn component(destination: &str) -> &str {
    destination.split('#').next().unwrap_or_default()
}

fn percent_encoded(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Renders the buttons for the dead letters that a query selects. Deleting needs a second click.
fn render_actions(frame: &PageContext, query: &str, what: &str) -> Markup {
    html! {
        div.actions {
            form method="post" action={ (frame.link("/queues/replay")) "?" (query) } {
                button { "Replay " (what) }
            }
            details {
                summary { "Delete " (what) }
                form method="post" action={ (frame.link("/queues/remove")) "?" (query) } {
                    button.danger { "Delete permanently" }
                }
            }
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
                td {
                    @match (&self.paused, &self.setback) {
                        (Some((_, since)), _) => {
                            (DisplayState::Paused.mark()) " paused for " (frame.ago(*since))
                            p.note {
                                "New data is queued. "
                                @if self.can_be_paused { "Anyone with access to this page can resume delivery." }
                                @else { "A pause applies to one node; resume delivery there." }
                            }
                        },
                        (None, _) if self.has_no_consumer => { (DisplayState::Bad.mark()) " no consumer: the destination is not in the configuration" },
                        (None, _) if self.behind.is_some() => { (DisplayState::Waiting.mark()) " " (self.behind.as_deref().unwrap_or_default()) },
                        (None, None) if !self.waiting_for.is_empty() => { (DisplayState::Good.mark()) " waiting for " (self.waiting_for.join(", ")) },
                        (None, None) => { (DisplayState::Good.mark()) " delivering" },
                        (None, Some(setback)) => {
                            (DisplayState::Waiting.mark()) " " (setback.message)
                            p.note {
                                @if let Some(since) = setback.since { "for " (frame.ago(since)) ", " }
                                (setback.next(frame))
                            }
                        },
                    }
                    @if let Some(parked) = &self.parked {
                        p.note { (DisplayState::Waiting.mark()) " " (parked.message) }
                    }
                }
            }
        }
    }

    /// Renders the pause or resume button.
    fn switch(&self, frame: &PageContext) -> Markup {
        let (path, word, meant) = match &self.paused {
            Some((paused, _)) => ("/queues/resume", "Resume", paused),
            None => ("/queues/pause", "Pause", &self.destination),
        };
        let action = format!("{}?component={}", frame.link(path), percent_encoded(meant));
        html! {
            @if self.can_be_paused {
                form.actions method="post" action=(action) {
                    button {
                        (word)
                        // Endpoints that were paused together are resumed together.
                        @if *meant == self.destination { span.hidden { " the delivery to " (meant) } } @else { " " (meant) }
                    }
                }
            }
        }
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

/// Describes a dead letter that holds a partly stored request. If the backend gave no count, `items`
/// equals `request_items`.
pub fn describe_partly_stored(items: u64, request_items: u64) -> String {
    if items < request_items {
        format!("partly stored, {items} of {request_items} items rejected")
    } else {
        format!("partly stored, up to {request_items} items rejected")
    }
}

impl DeadLetterRow {
    fn row(&self, frame: &PageContext) -> Markup {
        html! {
            tr {
                td { (self.words) " " span.label { (self.reason) } }
                td {
                    a href={ (frame.link("/queues/dead-letter")) "?id=" (percent_encoded(&self.id)) "&component=" (percent_encoded(&self.destination)) } {
                        (units::items(self.items, &self.signal))
                    }
                    ", " (units::bytes(self.bytes))
                    @if let Some(all) = self.request_items { p.note { (describe_partly_stored(self.items, all)) } }
                    @if !self.tenant.is_empty() { p.note { "of " (self.tenant) } }
                }
                td.nowrap { (frame.ago(self.refused)) " ago" }
                td { (render_actions(frame, &format!("id={}", percent_encoded(&self.id)), "it")) }
            }
        }
    }
}

impl CompletedAction {
    fn sentence(&self) -> String {
        let (letters, what) = match self {
            Self::Replayed(letters) => (*letters, "replayed"),
            Self::Removed(letters) => (*letters, "deleted"),
            Self::Paused(name) => return format!("Delivery to {name} is paused."),
            Self::Resumed(name) => return format!("Delivery to {name} is resumed."),
        };
        match letters {
            1 => format!("1 dead letter was {what}."),
            many => format!("{} dead letters were {what}.", units::whole(many)),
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
        let letter = DeadLetterRow {
            id: hostile.into(),
            destination: hostile.into(),
            signal: "logs".into(),
            tenant: hostile.into(),
            items: 1,
            request_items: Some(4),
            bytes: 10,
            reason: hostile.into(),
            words: hostile.into(),
            refused: SystemTime::UNIX_EPOCH,
        };
        let page = QueuesPage {
            queues: vec![QueueRow {
                parked: Some(ParkedSummary {
                    items: 2,
                    message: format!("parked at {hostile}"),
                }),
                ..QueueRow::default()
            }],
            letters: vec![letter],
            dead_letter_items: vec![(hostile.into(), 1)],
            done: Some(CompletedAction::Removed(1)),
            ..QueuesPage::default()
        };
        let page = page.render(&crate::frame::tests::frame());
        assert!(!page.contains("<script>"), "{page}");
        assert!(page.contains("1 dead letter was deleted."));
        assert!(page.contains("partly stored, 1 of 4 items rejected"));
        assert!(page.contains("parked at "));
    }
}
