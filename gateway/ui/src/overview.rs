//! The first page: is anything wrong, is anything lost, and how long does it last?

use std::time::{Duration, SystemTime};

use maud::{Markup, html};

use crate::{
    Account, Frame, State, account,
    chart::{History, Span},
    frame::{Tab, name, nothing, verdict},
    units,
};

/// Below this an outage is no longer survived by much.
const ROOM_SHORT: Duration = Duration::from_secs(3600);

/// Troubles that are seen at once: mostly the others come of the same.
const TROUBLES_SHOWN: usize = 6;

/// All that the first page shows.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// What is not as it should be.
    pub troubles: Vec<Trouble>,
    /// Components with targets that cannot be scraped. They work, and nothing that was accepted is at stake.
    pub targets_down: Vec<Trouble>,
    /// Components that run.
    pub components: usize,
    /// Members of the cluster that work, of all that it knows; none without a cluster.
    pub members: Option<(usize, usize)>,
    /// The signals that came, each with its last hour.
    pub flows: Vec<Flow>,
    /// How far the values of a flow are apart.
    pub interval: Duration,
    /// What became of everything, by destination and signal.
    pub accounts: Vec<Account>,
    /// The disk.
    pub room: Room,
    /// Dead letters that are kept now.
    pub dead_letters: u64,
}

/// Something that is not as it should be.
#[derive(Clone, Debug)]
pub struct Trouble {
    /// How bad it is.
    pub state: State,
    /// The component's id, if it is one's.
    pub component: Option<String>,
    /// What is wrong.
    pub message: String,
    /// Since when, if that is known.
    pub since: Option<SystemTime>,
}

/// A signal over the last hour: items in a second, and items that wait.
#[derive(Clone, Debug, Default)]
pub struct Flow {
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// Taken by sources.
    pub received: History,
    /// Delivered to destinations.
    pub delivered: History,
    /// Owed to destinations, in items.
    pub queued: History,
    /// Refused by sources: the sender has them still.
    pub refused: History,
    /// Dropped, or refused by a destination for good.
    pub lost: History,
}

/// The log's place on the disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Room {
    /// Bytes owed to destinations.
    pub owed: u64,
    /// Bytes that may come before new data is refused.
    pub free: Option<u64>,
    /// For how long that is enough if nothing is delivered any more and as much comes as lately; none as long as
    /// nothing came.
    pub lasts: Option<Duration>,
}

impl Overview {
    /// The page.
    pub fn render(&self, frame: &Frame) -> String {
        let (state, sentence) = self.sentence();
        let content = html! {
            (verdict(state, &sentence, &self.more()))
            (self.figures(frame))
            @if self.problems().next().is_some() { (self.troubles(frame)) }
            (self.charts())
            section {
                h2 { "Delivery" }
                @if self.accounts.is_empty() {
                    (nothing("Nothing was accepted for any destination yet."))
                } @else {
                    p.note {
                        "Counted in the commits that hold the data, across restarts: accepted = delivered + queued + \
                         dead-lettered + dropped."
                    }
                    (account::table(frame, &self.accounts))
                }
            }
        };
        frame.page(Tab::Overview, "Overview", &content)
    }

    /// All that is not as it should be, the worst first.
    pub fn problems(&self) -> impl Iterator<Item = &Trouble> {
        self.troubles.iter().chain(&self.targets_down)
    }

    /// How it goes, in a sentence.
    pub fn sentence(&self) -> (State, String) {
        let worst = self.troubles.iter().map(|trouble| trouble.state).max();
        let lost = self.flows.iter().any(|flow| flow.lost.mean() > 0.0);
        let refused = self.flows.iter().any(|flow| flow.refused.lately() > 0.0);
        let number = |state| {
            self.troubles
                .iter()
                .filter(|trouble| trouble.state == state)
                .count()
        };
        let (sentence, state) = match worst.unwrap_or_default() {
            State::Bad => match number(State::Bad) {
                1 => ("One problem needs your attention.".to_owned(), State::Bad),
                many => (format!("{many} problems need your attention."), State::Bad),
            },
            _ if lost => (
                "Some data was dropped in the last hour.".to_owned(),
                State::Bad,
            ),
            _ if refused => {
                let text = "Senders are refused and have to retry.";
                (text.to_owned(), State::Waiting)
            }
            State::Waiting => match number(State::Waiting) {
                1 => {
                    let text = "A destination is failing; its data is queued on disk.";
                    (text.to_owned(), State::Waiting)
                }
                many => {
                    let text =
                        format!("{many} destinations are failing; their data is queued on disk.");
                    (text, State::Waiting)
                }
            },
            State::Paused => (
                "Delivery to a destination is paused; its data is queued on disk.".to_owned(),
                State::Paused,
            ),
            _ if self.dead_letters > 0 => {
                let text = "Nothing is lost, but some data was rejected by its destination.";
                (text.to_owned(), State::Waiting)
            }
            _ if !self.targets_down.is_empty() => {
                let text = "Nothing is lost, but some targets cannot be scraped.";
                (text.to_owned(), State::Waiting)
            }
            State::Unknown => (
                "Some components are still starting.".to_owned(),
                State::Unknown,
            ),
            State::Good => ("All is well, and nothing is lost.".to_owned(), State::Good),
        };
        (state, sentence)
    }

    /// What stands below the sentence.
    fn more(&self) -> Markup {
        let healthy = match self
            .troubles
            .iter()
            .filter(|trouble| trouble.component.is_some() && trouble.state != State::Paused)
            .count()
        {
            0 => format!("{} components run", self.components),
            1 => format!("1 of {} components is failing", self.components),
            ill => format!("{ill} of {} components are failing", self.components),
        };
        let cluster = match self.members {
            None => String::new(),
            Some((active, all)) if active == all => format!(", {all} nodes work together"),
            Some((active, all)) => format!(", {active} of {all} nodes work"),
        };
        let balance = match self.accounts.iter().all(Account::balances) {
            true => ", and every item that was accepted is accounted for.",
            false => ".",
        };
        html! { p { (healthy) (cluster) (balance) } }
    }

    fn figures(&self, frame: &Frame) -> Markup {
        let now = |part: fn(&Flow) -> &History| {
            self.flows.iter().map(|flow| part(flow).last()).sum::<f64>()
        };
        let rate = |number: f64| html! { (units::short(number)) small { "/s" } };
        let queued: u64 = self.accounts.iter().map(|account| account.queued).sum();
        let letters = frame.link("/queues#dead-letters");
        html! {
            dl.figures {
                (figure("In", &rate(now(|flow| &flow.received)), "items received"))
                (figure("Out", &rate(now(|flow| &flow.delivered)), "items delivered"))
                (figure("Queued", &html! { (units::short(queued as f64)) }, &format!("items, {} on disk", units::bytes(self.room.owed))))
                (self.room.figure())
                (figure("Dead letters", &html! { a href=(letters) { (units::short(self.dead_letters as f64)) } }, "items rejected by destinations"))
            }
        }
    }

    fn troubles(&self, frame: &Frame) -> Markup {
        let problems: Vec<&Trouble> = self.problems().collect();
        let (first, more) = problems.split_at(problems.len().min(TROUBLES_SHOWN));
        html! {
            section {
                h2 { "Problems" }
                ul.troubles { @for trouble in first { (trouble.draw(frame)) } }
                @if !more.is_empty() {
                    details.more {
                        summary { (more.len()) " more" }
                        ul.troubles { @for trouble in more { (trouble.draw(frame)) } }
                    }
                }
            }
        }
    }

    fn charts(&self) -> Markup {
        let known = self.flows.iter().map(|flow| flow.queued.0.len()).max();
        let span = Span::of(known.unwrap_or_default(), self.interval);
        let title = match span.seconds {
            3600 => "The last hour".to_owned(),
            60 => "The last minute".to_owned(),
            seconds => format!("The last {} minutes", seconds / 60),
        };
        html! {
            section {
                h2 { (title) }
                @if self.flows.is_empty() {
                    (nothing("Nothing has come yet. As soon as a source takes something, it is drawn here."))
                } @else {
                    div.flows {
                        @for flow in &self.flows { (flow.row(span)) }
                    }
                }
            }
        }
    }
}

impl Trouble {
    fn draw(&self, frame: &Frame) -> Markup {
        html! {
            li.(self.state.class()) {
                (self.state.mark())
                div {
                    @if let Some(id) = &self.component { a.id href=(frame.component(id)) { (name(id)) } }
                    p { (self.message) }
                }
                @if let Some(since) = self.since { span.since { "for " (frame.ago(since)) } }
            }
        }
    }
}

impl Flow {
    fn row(&self, span: Span) -> Markup {
        // In and out are compared with each other; the others are another matter each.
        let top = self.received.top(span).max(self.delivered.top(span));
        let cell = |name: &str, class: &str, history: &History, top: f64, unit: &str| {
            let what = format!("{name}, {}", self.signal);
            let is_zero = history.top(span) <= 0.0;
            html! {
                figure.(class).zero[is_zero] {
                    figcaption { (name) " " b { (units::short(history.last())) (unit) } }
                    (history.draw(span, top, &what))
                }
            }
        };
        let own = |history: &History| history.top(span);
        html! {
            h3 { (self.signal) }
            (cell("in", "in", &self.received, top, "/s"))
            (cell("out", "out", &self.delivered, top, "/s"))
            (cell("queued", "queued", &self.queued, own(&self.queued), ""))
            (cell("refused", "held", &self.refused, own(&self.refused), "/s"))
            (cell("dropped", "lost", &self.lost, own(&self.lost), "/s"))
        }
    }
}

impl Room {
    fn figure(&self) -> Markup {
        let free = match self.free {
            Some(free) => format!("{} free", units::bytes(free)),
            None => "without a bound".to_owned(),
        };
        let note = format!("of all destinations at this rate; {free}");
        let lasts = self.lasts.map_or_else(|| "–".to_owned(), units::duration);
        let is_short = self.lasts.is_some_and(|lasts| lasts < ROOM_SHORT);
        figure(
            "Survives an outage of",
            &html! { span.short[is_short] { (lasts) } },
            &note,
        )
    }
}

fn figure(name: &str, value: &Markup, note: &str) -> Markup {
    html! { div { dt { (name) } dd { (value) } dd.note { (note) } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trouble(state: State) -> Trouble {
        Trouble {
            state,
            component: None,
            message: "no".into(),
            since: None,
        }
    }

    #[test]
    fn the_worst_is_said_first() {
        let mut overview = Overview::default();
        assert_eq!(overview.sentence().0, State::Good);
        overview.targets_down.push(trouble(State::Waiting));
        assert!(overview.sentence().1.contains("cannot be scraped"));
        overview.flows.push(Flow::default());
        overview.troubles.push(trouble(State::Paused));
        assert_eq!(overview.sentence().0, State::Paused);
        overview.troubles.push(trouble(State::Waiting));
        assert_eq!(overview.sentence().0, State::Waiting);
        overview.flows[0].lost = History(vec![0.0, 1.0, 0.0]);
        assert!(overview.sentence().1.contains("dropped"));
        overview.troubles.push(trouble(State::Bad));
        assert_eq!(
            overview.sentence(),
            (State::Bad, "One problem needs your attention.".into())
        );
    }
}
