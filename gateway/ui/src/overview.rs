//! The overview page: problems, rates, delivery totals and remaining disk capacity.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use maud::{Markup, html};

use crate::{
    DestinationAccount, DisplayState, PageContext, PageSelection, account,
    chart::{ChartRange, TimeSeries},
    frame::{NavigationTab, inline_code, name, nothing, verdict},
    units,
};

/// The outage tolerance below which it is highlighted.
const ROOM_SHORT: Duration = Duration::from_secs(3600);

/// Number of problems of each kind shown without expanding the list, so that no kind hides another.
const PROBLEMS_SHOWN: usize = 4;

/// The data for the overview page. Cluster members exchange it as JSON, so field names must stay.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct OverviewPage {
    /// The data that was lost in the last hour, by component and reason.
    pub losses: Vec<HealthProblem>,
    /// Whether data was lost before a restart, possibly within the last hour.
    pub has_undated_loss: bool,
    /// The refusals of the last minute, by component, tenant and reason.
    pub refusals: Vec<HealthProblem>,
    /// The current problems.
    pub pipeline_problems: Vec<HealthProblem>,
    /// The queues that hold old data and are not catching up, by destination and signal.
    pub behind: Vec<HealthProblem>,
    /// The parked data, by destination, signal and tenant.
    pub parked: Vec<HealthProblem>,
    /// Components with targets that cannot be scraped. They are healthy, and no accepted data is at
    /// risk.
    pub targets_down: Vec<HealthProblem>,
    /// Other causes of missing data that do not affect health, such as a pattern without files.
    pub warnings: Vec<HealthProblem>,
    /// The number of running components.
    pub components: usize,
    /// The number of active and of known cluster members, or `None` without a cluster.
    pub members: Option<(usize, usize)>,
    /// The last hour of each signal that has been received.
    pub flows: Vec<SignalFlow>,
    /// The interval between the values of a [`SignalFlow`].
    pub interval: Duration,
    /// The selected nodes and time range.
    #[serde(skip)]
    pub selection: PageSelection,
    /// The delivery totals by destination and signal.
    pub accounts: Vec<DestinationAccount>,
    /// The WAL's disk usage.
    pub room: DiskCapacity,
    /// The number of items currently stored as dead letters.
    pub dead_letters: u64,
    /// The members that store them, if the page covers several.
    pub dead_letter_nodes: Vec<String>,
}

/// A problem with the node or a component.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct HealthProblem {
    /// The severity.
    pub state: DisplayState,
    /// The component ID, if the problem concerns a component.
    pub component: Option<String>,
    /// The failing endpoint, if the component has several.
    pub endpoint: Option<String>,
    /// The cluster member that reports it.
    #[serde(skip)]
    pub node: Option<String>,
    /// The description.
    pub message: String,
    /// When it started, if known.
    pub since: Option<SystemTime>,
}

/// The rates and backlog of one signal over the last hour.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct SignalFlow {
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// Items accepted by sources, per second.
    pub received: TimeSeries,
    /// Items delivered to destinations, per second.
    pub delivered: TimeSeries,
    /// Items queued for destinations.
    pub queued: TimeSeries,
    /// Items refused by sources, per second. The clients still have them.
    pub refused: TimeSeries,
    /// Items dropped or permanently rejected, per second.
    pub lost: TimeSeries,
}

/// The WAL's disk usage and remaining capacity.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct DiskCapacity {
    /// Bytes queued for destinations.
    pub owed: u64,
    /// Bytes that can be added before new data is refused.
    pub free: Option<u64>,
    /// The time until the first limit in the current outage, or else if all delivery stopped.
    pub lasts: Option<Duration>,
    /// That limit in words.
    pub limit: Option<String>,
}

impl OverviewPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        // Zeros would look like the figures of an idle node.
        if let (Some(node), [_]) = (&self.selection.node, self.selection.unreachable.as_slice()) {
            let sentence = format!("{node} is unreachable, or did not report its totals.");
            let content = html! {
                (self.selection.node_links())
                (verdict(DisplayState::Bad, &sentence, &html! {}))
            };
            return frame.page(NavigationTab::Overview, "Overview", &content);
        }

        let (state, sentence) = self.sentence();
        let content = html! {
            (self.selection.node_links())
            (verdict(state, &sentence, &self.more()))
            (self.summary_tiles(frame))
            @if self.problems().next().is_some() || self.dead_letters > 0 { (self.problem_list(frame)) }
            (self.charts())
            section {
                h2 { "Delivery" }
                @if self.accounts.is_empty() {
                    (nothing("No data has been accepted for any destination yet."))
                } @else {
                    p.note {
                        "The counters are committed with the data and survive restarts: \
                         accepted = delivered + queued + dead-lettered + dropped. Dead-lettered includes items that were later replayed or deleted."
                    }
                    (account::table(frame, &self.accounts))
                }
            }
        };
        frame.page(NavigationTab::Overview, "Overview", &content)
    }

    /// Returns all problems, most severe first.
    pub fn problems(&self) -> impl Iterator<Item = &HealthProblem> {
        self.problems_by_kind().into_iter().flatten()
    }

    fn problems_by_kind(&self) -> [&[HealthProblem]; 7] {
        [
            &self.losses,
            &self.pipeline_problems,
            &self.refusals,
            &self.behind,
            &self.parked,
            &self.targets_down,
            &self.warnings,
        ]
        .map(Vec::as_slice)
    }

    /// Returns the overall state and a headline.
    pub fn sentence(&self) -> (DisplayState, String) {
        let worst = self
            .pipeline_problems
            .iter()
            .map(|problem| problem.state)
            .max();
        let lost = self.flows.iter().any(|flow| flow.lost.mean() > 0.0);
        let refused = self.flows.iter().any(|flow| flow.refused.last() > 0.0);
        let also_refused = if self.refusals.is_empty() {
            ""
        } else {
            " Some requests are being refused."
        };

        let (sentence, state) = match worst.unwrap_or_default() {
            _ if lost || !self.losses.is_empty() => (
                headline("Some data was dropped in the last hour", &self.losses) + also_refused,
                DisplayState::Bad,
            ),
            DisplayState::Bad => match self.problems().count() - self.warnings.len()
                + usize::from(self.dead_letters > 0)
            {
                1 => (
                    "One problem needs your attention.".to_owned(),
                    DisplayState::Bad,
                ),
                many => (
                    format!("{many} problems need your attention."),
                    DisplayState::Bad,
                ),
            },
            _ if refused || !self.refusals.is_empty() => (
                headline("Some requests are being refused", &self.refusals),
                DisplayState::Waiting,
            ),
            DisplayState::Waiting => match self.failing_destinations() {
                1 => {
                    let text = "A destination is failing; its data is queued on disk.";
                    (text.to_owned(), DisplayState::Waiting)
                }
                many => {
                    let text =
                        format!("{many} destinations are failing; their data is queued on disk.");
                    (text, DisplayState::Waiting)
                }
            },
            _ if !self.behind.is_empty() => {
                let text = "Delivery to a destination is behind; its data is queued on disk.";
                (text.to_owned(), DisplayState::Waiting)
            }
            DisplayState::Paused => (
                "Delivery to a destination is paused; its data is queued on disk.".to_owned(),
                DisplayState::Paused,
            ),
            _ if !self.parked.is_empty() => {
                let text = "Some data is parked, because a destination keeps failing on it.";
                (text.to_owned(), DisplayState::Waiting)
            }
            _ if self.dead_letters > 0 => {
                let text = "A destination rejected some data, which is kept as dead letters.";
                (text.to_owned(), DisplayState::Waiting)
            }
            _ if !self.targets_down.is_empty() => {
                let text = "Accepted data is safe, but some targets cannot be scraped.";
                (text.to_owned(), DisplayState::Waiting)
            }
            DisplayState::Unknown => (
                "A node or component is still starting.".to_owned(),
                DisplayState::Unknown,
            ),
            DisplayState::Good => {
                let warnings = match self.warnings.len() {
                    0 => String::new(),
                    1 => ", with one warning".to_owned(),
                    many => format!(", with {many} warnings"),
                };
                let period = if self.has_undated_loss {
                    "since the last restart"
                } else {
                    "in the last hour"
                };
                (
                    format!("Healthy{warnings}. No data was lost {period}."),
                    DisplayState::Good,
                )
            }
        };
        (state, sentence)
    }

    /// Counts each endpoint once, however many members and tenants it fails for.
    fn failing_destinations(&self) -> usize {
        let mut endpoints: BTreeMap<Option<&String>, BTreeSet<&String>> = BTreeMap::new();
        for problem in &self.pipeline_problems {
            if problem.state == DisplayState::Waiting {
                let known = endpoints.entry(problem.component.as_ref()).or_default();
                known.extend(problem.endpoint.as_ref());
            }
        }
        endpoints.values().map(|named| named.len().max(1)).sum()
    }

    /// Renders the summary below the headline.
    fn more(&self) -> Markup {
        let healthy = match self
            .pipeline_problems
            .iter()
            .filter(|problem| problem.component.is_some() && problem.state == DisplayState::Bad)
            .count()
        {
            0 => format!("{} components are running", self.components),
            1 => format!("1 of {} components is unhealthy", self.components),
            ill => format!("{ill} of {} components are unhealthy", self.components),
        };
        let cluster = match self.members {
            None => String::new(),
            Some((active, all)) if active == all => format!(", all {all} nodes are active"),
            Some((active, all)) => format!(", {active} of {all} nodes are active"),
        };
        let lacks_nodes = !self.selection.unreachable.is_empty()
            || self.members.is_some_and(|(active, all)| active < all);
        let balance = if lacks_nodes {
            ". These totals omit any data that is queued on a node that is down; see the Cluster page."
        } else if self.accounts.iter().all(DestinationAccount::balances) {
            ", and every accepted item is accounted for."
        } else {
            "."
        };
        html! { p { (healthy) (cluster) (balance) } }
    }

    fn summary_tiles(&self, frame: &PageContext) -> Markup {
        let now = |part: fn(&SignalFlow) -> &TimeSeries| {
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

    fn problem_list(&self, frame: &PageContext) -> Markup {
        let mut first: Vec<&HealthProblem> = Vec::new();
        let mut more: Vec<&HealthProblem> = Vec::new();
        for problems in self.problems_by_kind() {
            first.extend(problems.iter().take(PROBLEMS_SHOWN));
            more.extend(problems.iter().skip(PROBLEMS_SHOWN));
        }
        html! {
            section {
                h2 { "Problems" }
                ul.problems {
                    @for problem in first { (problem.draw(frame)) }
                    @if self.dead_letters > 0 {
                        li.waiting {
                            (DisplayState::Waiting.mark())
                            div {
                                a.id href=(frame.link("/queues#dead-letters")) { "Dead letters" }
                                p { "Destinations rejected up to " (units::items(self.dead_letters, "")) "." }
                                @if !self.dead_letter_nodes.is_empty() { p { "They are stored on " (self.dead_letter_nodes.join(", ")) "." } }
                            }
                        }
                    }
                }
                @if !more.is_empty() {
                    details.more {
                        summary { (more.len()) " more" }
                        ul.problems { @for problem in more { (problem.draw(frame)) } }
                    }
                }
            }
        }
    }

    fn charts(&self) -> Markup {
        let known = self.flows.iter().map(|flow| flow.queued.0.len()).max();
        let chosen = self
            .selection
            .range
            .map(|range| (range.min(3600) / self.interval.as_secs().max(1)) as usize);
        let span = ChartRange::covering(chosen.or(known).unwrap_or_default(), self.interval);
        let title = match span.seconds {
            3600 => "The last hour".to_owned(),
            60 => "The last minute".to_owned(),
            seconds => format!("The last {} minutes", seconds / 60),
        };
        html! {
            section {
                div.head.ranges {
                    h2 { (title) }
                    (self.selection.range_links(span.seconds))
                }
                @if self.flows.is_empty() {
                    (nothing("No data has been received yet."))
                } @else {
                    div.flows {
                        @for flow in &self.flows { (flow.row(span)) }
                    }
                }
            }
        }
    }
}

/// Completes a headline with its first cause, if it has one.
fn headline(summary: &str, causes: &[HealthProblem]) -> String {
    match causes.first() {
        Some(HealthProblem {
            component: Some(component),
            message,
            ..
        }) => format!("{summary}. {component}: {message}."),
        _ => format!("{summary}."),
    }
}

impl HealthProblem {
    pub(crate) fn draw(&self, frame: &PageContext) -> Markup {
        html! {
            li.(self.state.class()) {
                (self.state.mark())
                div {
                    @if let Some(id) = &self.component { a.id href=(frame.component_on(id, self.node.as_deref())) { (name(id)) } }
                    p { (inline_code(&self.message)) }
                }
                @if let Some(since) = self.since { span.since { "for " (frame.ago(since)) } }
            }
        }
    }
}

impl SignalFlow {
    fn row(&self, span: ChartRange) -> Markup {
        // In and out share a scale so that they can be compared. The others have their own.
        let top = self.received.top(span).max(self.delivered.top(span));
        let cell = |name: &str, class: &str, history: &TimeSeries, top: f64, unit: &str| {
            let what = format!("{name}, {}", self.signal);
            let is_zero = history.top(span) <= 0.0;
            html! {
                figure.(class).zero[is_zero] {
                    figcaption { (name) " " b { (units::short(history.last())) (unit) } }
                    (history.draw(span, top, &what))
                }
            }
        };
        let own = |history: &TimeSeries| history.top(span);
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

impl DiskCapacity {
    fn figure(&self) -> Markup {
        let free = match self.free {
            Some(free) => format!("{} free", units::bytes(free)),
            None => "no limit".to_owned(),
        };
        let note = match &self.limit {
            Some(limit) => format!("limited by {limit}; {free}"),
            None => format!("of all destinations at this rate; {free}"),
        };
        let lasts = match self.lasts {
            None => "–".to_owned(),
            Some(lasts) if lasts.as_secs() == 0 => "0 s".to_owned(),
            Some(lasts) => units::duration(lasts),
        };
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

    fn problem(state: DisplayState) -> HealthProblem {
        HealthProblem {
            state,
            message: "no".into(),
            ..HealthProblem::default()
        }
    }

    #[test]
    fn parked_data_is_not_a_failing_destination() {
        let mut overview = OverviewPage {
            parked: vec![problem(DisplayState::Waiting)],
            dead_letters: 1,
            ..OverviewPage::default()
        };
        assert!(overview.sentence().1.starts_with("Some data is parked"));

        overview
            .pipeline_problems
            .push(problem(DisplayState::Waiting));
        assert!(
            overview
                .sentence()
                .1
                .starts_with("A destination is failing")
        );
        assert_eq!(overview.problems().count(), 2);
    }

    #[test]
    fn headline_reflects_the_worst_problem() {
        let mut overview = OverviewPage::default();
        assert_eq!(overview.sentence().0, DisplayState::Good);
        overview.targets_down.push(problem(DisplayState::Waiting));
        assert!(overview.sentence().1.contains("cannot be scraped"));
        overview.flows.push(SignalFlow::default());
        overview
            .pipeline_problems
            .push(problem(DisplayState::Paused));
        assert_eq!(overview.sentence().0, DisplayState::Paused);
        overview
            .pipeline_problems
            .push(problem(DisplayState::Waiting));
        assert_eq!(overview.sentence().0, DisplayState::Waiting);
        overview
            .pipeline_problems
            .push(problem(DisplayState::Waiting));
        assert!(overview.sentence().1.starts_with("A destination is"));
        overview.pipeline_problems.push(problem(DisplayState::Bad));
        assert_eq!(
            overview.sentence(),
            (DisplayState::Bad, "5 problems need your attention.".into())
        );
        overview.flows[0].lost = TimeSeries(vec![0.0, 1.0, 0.0]);
        assert!(overview.sentence().1.contains("dropped"));
    }

    #[test]
    fn items_are_not_accounted_for_while_a_node_is_down() {
        let summary = |active| {
            OverviewPage {
                members: Some((active, 3)),
                ..OverviewPage::default()
            }
            .more()
            .into_string()
        };
        assert!(summary(3).contains("accounted for"));
        assert!(!summary(2).contains("accounted for"));
    }

    #[test]
    fn past_losses_do_not_hide_a_refusal() {
        let refusal = HealthProblem {
            message: "refused logs".into(),
            ..problem(DisplayState::Waiting)
        };
        let overview = OverviewPage {
            losses: vec![problem(DisplayState::Bad); 10],
            refusals: vec![refusal],
            ..OverviewPage::default()
        };
        assert!(overview.sentence().1.ends_with("are being refused."));
        let page = overview.render(&crate::frame::tests::frame());
        let (shown, _) = page.split_once("<summary>6 more").unwrap();
        assert!(shown.contains("refused logs"), "{page}");
    }
}
