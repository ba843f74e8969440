//! What waits for each destination, and what destinations refused for good.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    Frame, State,
    chart::tenths,
    frame::{Tab, name, nothing},
    units,
};

/// All queues, and the dead letters.
#[derive(Clone, Debug, Default)]
pub struct Queues {
    /// One for each destination, signal and tenant; those of a destination stand beside each other.
    pub queues: Vec<Queue>,
    /// What was refused, the newest first. There may be more than are shown.
    pub letters: Vec<Letter>,
    /// Letters that are kept, by destination, with their items.
    pub kept: Vec<(String, u64)>,
    /// What was just done with letters.
    pub done: Option<Done>,
}

/// A queue.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    /// The component's id, with the endpoint behind a `#` if it has several.
    pub destination: String,
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// Whose data it is; empty for nobody's.
    pub tenant: String,
    /// Items that wait.
    pub items: u64,
    /// Bytes of these, as stored.
    pub bytes: u64,
    /// When the oldest of it came.
    pub oldest: Option<SystemTime>,
    /// Items that were delivered in a second, over the last minute.
    pub items_rate: f64,
    /// Bytes of these, as stored.
    pub bytes_rate: f64,
    /// The share of its own bound that is used, if it has one.
    pub used: Option<f64>,
    /// How long its room lasts as it goes at present; none if it does not fill up.
    pub lasts: Option<Duration>,
    /// What an operator has paused, this destination or its component, and since when.
    pub paused: Option<(String, SystemTime)>,
    /// Whether an operator can hold it back.
    pub can_be_paused: bool,
    /// Why it is not delivered.
    pub setback: Option<RetryableFailure>,
}

/// Why a destination gets nothing at the moment.
#[derive(Clone, Debug)]
pub struct RetryableFailure {
    /// What the last attempt came to.
    pub message: String,
    /// Since when nothing went through.
    pub since: Option<SystemTime>,
    /// When it is tried again.
    pub again: SystemTime,
}

/// A request, or a part of one, that a destination refused for good.
#[derive(Clone, Debug)]
pub struct Letter {
    /// Its name.
    pub id: String,
    /// Who refused it.
    pub destination: String,
    /// Its signal.
    pub signal: String,
    /// Whose it is.
    pub tenant: String,
    /// Items in it.
    pub items: u64,
    /// Bytes of it, as stored.
    pub bytes: u64,
    /// A name for the reason.
    pub reason: String,
    /// The destination's own words.
    pub words: String,
    /// When it was refused.
    pub refused: SystemTime,
}

/// What an operator has just done, and with how many letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    /// Put back into the queues of their destinations.
    Replayed(u64),
    /// Removed.
    Removed(u64),
    /// A destination gets nothing more.
    Paused,
    /// A destination gets what is its own again.
    Resumed,
}

impl Queues {
    /// The page.
    pub fn render(&self, frame: &Frame) -> String {
        let content = html! {
            h1 { "Queues" }
            @if let Some(done) = self.done { p.done role="status" { (State::Good.mark()) " " (done.sentence()) } }
            // Dead letters are read from the disk, which is not done again and again.
            section #queued data-fresh=(frame.link("/queues?only=queues")) {
                @if self.queues.is_empty() {
                    (nothing("No destination has a queue yet. It gets one with the first data for it."))
                } @else {
                    p.note { "Accepted data stays on disk until its destination has it." }
                    (self.table(frame))
                }
            }
            h2 #dead-letters { "Dead letters" }
            @if self.kept.is_empty() {
                (nothing("No destination has rejected anything."))
            } @else {
                p.note {
                    "Rejected by their destination, which would reject them again. Repair the cause and replay them, or delete them."
                }
                @for (destination, items) in &self.kept { (self.refused(frame, destination, *items)) }
            }
        };
        frame.page(Tab::Queues, "Queues", &content)
    }

    fn table(&self, frame: &Frame) -> Markup {
        let has_tenants = self.queues.iter().any(|queue| !queue.tenant.is_empty());
        html! {
            div.scroll {
                table {
                    thead {
                        tr {
                            th { "Destination" }
                            th { "Signal" }
                            @if has_tenants { th { "Tenant" } }
                            th.number { "Items" }
                            th.number { "Size" }
                            th.number { "Oldest" }
                            th.number title="Over the last minute" { "Delivered" }
                            th { "Capacity" }
                            th { "State" }
                        }
                    }
                    @for queues in self.queues.chunk_by(|one, other| one.destination == other.destination) {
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

    /// The letters of a destination.
    fn refused(&self, frame: &Frame, destination: &str, items: u64) -> Markup {
        let letters: Vec<&Letter> = self
            .letters
            .iter()
            .filter(|letter| letter.destination == destination)
            .collect();
        let all = format!("component={}", escaped(destination));
        html! {
            section.letters {
                div.head {
                    h3 { a.id href=(frame.component(component(destination))) { (name(destination)) } " rejected " (units::whole(items)) " items" }
                    (actions(frame, &all, "all"))
                }
                div.scroll {
                    table {
                        thead { tr { th { "Response" } th { "Content" } th { "Rejected" } th { span.hidden { "What to do" } } } }
                        tbody { @for letter in letters { (letter.row(frame)) } }
                    }
                }
            }
        }
    }
}

/// The component of a destination.
fn component(destination: &str) -> &str {
    destination.split('#').next().unwrap_or_default()
}

fn escaped(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// What can be done with the letters that a query names. What cannot be undone takes two steps.
fn actions(frame: &Frame, query: &str, what: &str) -> Markup {
    html! {
        div.actions {
            form method="post" action={ (frame.link("/queues/replay")) "?" (query) } {
                button { "Replay " (what) }
            }
            details {
                summary { "Delete " (what) }
                form method="post" action={ (frame.link("/queues/remove")) "?" (query) } {
                    button.danger { "Delete for good" }
                }
            }
        }
    }
}

impl Queue {
    /// A row. The first of a destination says whose so many rows are.
    fn row(&self, frame: &Frame, has_tenants: bool, rows: Option<usize>) -> Markup {
        let oldest = self.oldest.filter(|_| self.items > 0);
        html! {
            tr {
                @if let Some(rows) = rows {
                    td rowspan=(rows) {
                        a.id href=(frame.component(component(&self.destination))) { (name(&self.destination)) }
                        (self.switch(frame))
                    }
                }
                td { (self.signal) }
                @if has_tenants { td { (self.tenant) } }
                td.number title=(units::whole(self.items)) { (units::short(self.items as f64)) }
                td.number { (units::bytes(self.bytes)) }
                td.number { @if let Some(oldest) = oldest { (frame.ago(oldest)) } @else { "–" } }
                td.number.zero[self.items_rate == 0.0] {
                    (units::short(self.items_rate)) "/s"
                    br; (units::bytes(self.bytes_rate as u64)) "/s"
                }
                td.nowrap { (self.room()) }
                td {
                    @match (&self.paused, &self.setback) {
                        (Some((_, since)), _) => {
                            (State::Paused.mark()) " paused for " (frame.ago(*since))
                            p.note { "What comes is kept. Whoever may open this page can resume it." }
                        },
                        (None, None) => { (State::Good.mark()) " delivering" },
                        (None, Some(setback)) => {
                            (State::Waiting.mark()) " " (setback.message)
                            p.note {
                                @if let Some(since) = setback.since { "for " (frame.ago(since)) ", " }
                                (setback.next(frame))
                            }
                        },
                    }
                }
            }
        }
    }

    /// What stops the delivery to its destination, or lets it go on.
    fn switch(&self, frame: &Frame) -> Markup {
        let (path, word, meant) = match &self.paused {
            Some((paused, _)) => ("/queues/resume", "Resume", paused),
            None => ("/queues/pause", "Pause", &self.destination),
        };
        let action = format!("{}?component={}", frame.link(path), escaped(meant));
        html! {
            @if self.can_be_paused {
                form.actions method="post" action=(action) {
                    button {
                        (word)
                        // All endpoints of a component go on if they were paused together.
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
                    aria-label=(format!("{:.0} % of its bound", used * 100.0)) {
                    rect.queued width=(tenths(used.min(1.0) * 100.0)) height="8" {}
                }
            }
            @match self.lasts {
                Some(lasts) => { "full in " (units::duration(lasts)) },
                None => "not filling up",
            }
        }
    }
}

impl RetryableFailure {
    fn next(&self, frame: &Frame) -> String {
        match self.again.duration_since(frame.now) {
            Ok(wait) if wait >= Duration::from_secs(1) => {
                format!("next retry in {}", units::duration(wait))
            }
            _ => "retrying now".to_owned(),
        }
    }
}

impl Letter {
    fn row(&self, frame: &Frame) -> Markup {
        html! {
            tr {
                td { (self.words) " " span.label { (self.reason) } }
                td {
                    (units::items(self.items, &self.signal)) ", " (units::bytes(self.bytes))
                    @if !self.tenant.is_empty() { p.note { "of " (self.tenant) } }
                }
                td.nowrap { (frame.ago(self.refused)) " ago" }
                td { (actions(frame, &format!("id={}", escaped(&self.id)), "it")) }
            }
        }
    }
}

impl Done {
    fn sentence(self) -> String {
        let (letters, what) = match self {
            Self::Replayed(letters) => (letters, "replayed"),
            Self::Removed(letters) => (letters, "deleted"),
            Self::Paused => return "Delivery is paused.".to_owned(),
            Self::Resumed => return "Delivery goes on.".to_owned(),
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
    fn a_destination_is_paused_as_a_whole() {
        let queue = |destination: &str, signal: &str, paused| Queue {
            destination: destination.into(),
            signal: signal.into(),
            can_be_paused: destination != "c",
            paused,
            ..Queue::default()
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
        let page = Queues {
            queues,
            ..Queues::default()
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
    fn a_backend_s_words_and_names_stay_text() {
        let hostile = "\"><script>alert(1)</script>";
        let letter = Letter {
            id: hostile.into(),
            destination: hostile.into(),
            signal: "logs".into(),
            tenant: hostile.into(),
            items: 1,
            bytes: 10,
            reason: hostile.into(),
            words: hostile.into(),
            refused: SystemTime::UNIX_EPOCH,
        };
        let page = Queues {
            letters: vec![letter],
            kept: vec![(hostile.into(), 1)],
            done: Some(Done::Removed(1)),
            ..Queues::default()
        };
        let page = page.render(&crate::frame::tests::frame());
        assert!(!page.contains("<script>"), "{page}");
        assert!(page.contains("1 dead letter was deleted."));
    }
}
