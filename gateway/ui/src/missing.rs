//! The "Why missing?" page: where a target, metric, log stream, service or trace was seen, and what
//! dropped it.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};

use crate::{
    BudgetedService, DataVerdict, DisplayState, DisplayStatement, DisplayValue, PageContext,
    TraceReport,
    frame::{NavigationTab, name, verdict},
    units,
    value::{code, labels, moment},
    verdicts::VerdictList,
};

/// Labels of a target.
pub type Labels = Vec<(String, String)>;

/// A search and its results. Cluster members exchange it as JSON, so field names must stay.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct MissingDataPage {
    /// The search terms.
    pub query: String,
    /// The number of components that were searched.
    pub looked: usize,
    /// The matching discovered targets.
    pub found: Vec<DiscoveredTarget>,
    /// The matching label sets with the effect of their relabel rules.
    pub relabelled: Vec<RelabelExplanation>,
    /// The matching targets that are scraped or read.
    pub scraped: Vec<ScrapedTarget>,
    /// The outcomes of the matching data, with the worst first.
    pub verdicts: Vec<DataVerdict>,
    /// Why the queues that receive it are delayed, with the IDs of their components.
    pub delays: BTreeSet<(String, String)>,
    /// Why the query is invalid, or empty.
    pub error: String,
    /// The message of a matching pattern or file that yields nothing, and the ID of its component.
    pub unmatched: Option<(String, String)>,
    /// Possible causes if the data was not found: items by component ID and outcome.
    pub losses: Vec<((String, String), u64)>,
    /// The matching services that a log budget has recently thinned.
    pub thinned: Vec<BudgetedService>,
    /// The lines of all services that log budgets have removed, by component ID.
    pub over_budget: BTreeMap<String, u64>,
    /// The cluster members that did not respond.
    pub unreachable: Vec<String>,
    /// Whether the results were truncated.
    pub is_cut: bool,
    /// The result of the trace lookup, if the query is a trace ID.
    #[serde(skip)]
    pub trace: Option<TraceReport>,
}

/// A discovered target.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct DiscoveredTarget {
    /// The ID of the discovery component.
    pub component: String,
    /// The target's labels.
    pub labels: Labels,
}

/// A label set and the effect of one component's relabel rules on it.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct RelabelExplanation {
    /// The ID of the relabel component.
    pub component: String,
    /// The labels before relabeling.
    pub labels: Labels,
    /// The rules that had an effect, in order.
    pub steps: Vec<RelabelStep>,
    /// The labels after relabeling, or `None` if they were dropped.
    pub output: Option<Labels>,
}

/// The effect of one relabel rule.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct RelabelStep {
    /// The one-based number of the rule.
    pub number: usize,
    /// The rule.
    pub rule: Vec<DisplayStatement>,
    /// The labels that it changed, with their new values. `None` means that the label was removed.
    pub changed: Vec<(String, Option<String>)>,
    /// Whether it dropped the target.
    pub dropped: bool,
}

/// A target that a component scrapes or reads.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ScrapedTarget {
    /// The ID of that component.
    pub component: String,
    /// The target's URL, address or path.
    pub address: String,
    /// Its labels.
    pub labels: Labels,
    /// The health state.
    pub state: DisplayState,
    /// The time of the last scrape.
    pub last: String,
    /// The last error, if any.
    pub error: String,
    /// The cluster member that owns the target. Empty without a cluster.
    pub node: String,
}

impl MissingDataPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let content = html! {
            h1 { "Why is it missing?" }
            form.search.wide role="search" {
                input type="search" name="q" value=(self.query) placeholder="10.0.4.3:9090, app=shop, http_requests_total, \
                     4bf92f3577b34da6a3ce929d0e0e4736" autofocus
                    aria-label="An address, label, metric name, service name or trace ID";
                button { "Find" }
            }
            @if self.query.is_empty() {
                p.note { "Search for an address, a file path, a metric or service name, or a selector \
                     such as {app=\"shop\"}. The results show where it was discovered, which rule \
                     changed, aggregated or dropped it, and at which destinations it was seen." }
                p.note { "Or search for a trace ID, to see which components received its spans, \
                     whether they were sampled, queued or refused, and which node owns it." }
            } @else if let Some(trace) = &self.trace {
                (trace.draw(frame))
            } @else if !self.error.is_empty() {
                p.error role="alert" { (self.error) }
            } @else {
                div #results data-fresh=[self.awaits_data().then_some("")] {
                    (self.render_summary())
                    (self.found(frame))
                    (self.relabelled(frame))
                    (self.render_scraped(frame))
                    (self.verdict_list().draw(frame))
                    (self.log_budgets(frame))
                    (self.loss_list(frame))
                    @if self.is_cut { p.note { "Some results are not shown. Refine the search to see them." } }
                }
            }
        };
        frame.page(NavigationTab::Missing, "Why is it missing?", &content)
    }

    fn verdict_list(&self) -> VerdictList<'_> {
        VerdictList {
            verdicts: &self.verdicts,
            delays: &self.delays,
        }
    }

    /// Whether the answer depends on data that has not been seen yet.
    fn awaits_data(&self) -> bool {
        if !self.verdicts.is_empty() {
            return self.verdicts.iter().any(|it| !it.outcome.is_known());
        }
        match self.scraped.first() {
            Some(target) => target.state != DisplayState::Bad,
            None => self.found.is_empty() && self.relabelled.is_empty() && self.unmatched.is_none(),
        }
    }

    /// Returns the headline.
    pub(crate) fn sentence(&self) -> (DisplayState, String) {
        let (state, sentence) = self.describe_path();
        // A failure explains more than thinning, which lets some lines pass.
        match self.thinned.first().filter(|_| state != DisplayState::Bad) {
            Some(service) => (
                DisplayState::Waiting,
                format!(
                    "The log budget of {} has thinned the most frequent lines of {}.",
                    service.component,
                    service.display_name()
                ),
            ),
            None => (state, sentence),
        }
    }

    /// Describes the furthest step that the data has reached.
    fn describe_path(&self) -> (DisplayState, String) {
        if let Some((message, component)) = &self.unmatched
            && self.verdicts.is_empty()
            && self.scraped.is_empty()
        {
            let mut message = message.clone();
            if let Some(first) = message.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            return (DisplayState::Bad, format!("{message} ({component})."));
        }

        let dropped = self
            .relabelled
            .iter()
            .find(|explanation| explanation.output.is_none());
        let rule = |explanation: &RelabelExplanation| {
            explanation.steps.last().map_or(0, |step| step.number)
        };
        let down = self
            .scraped
            .iter()
            .find(|target| target.state == DisplayState::Bad);
        if down.is_none()
            && let Some(removal) = self.verdict_list().describe_removal()
        {
            return removal;
        }

        let arrival = self.verdict_list().describe_arrival();
        match (down, self.scraped.first(), dropped) {
            (Some(down), _, _) if down.address.starts_with('/') => (
                DisplayState::Bad,
                format!("The source cannot read it: {}", down.error),
            ),
            (Some(down), _, _) => (
                DisplayState::Bad,
                format!("The scrape is failing: {}", down.error),
            ),
            (_, Some(target), _) if target.state == DisplayState::Good => {
                let unseen = "It is not known whether its data arrives.";
                let (state, text) =
                    arrival.unwrap_or_else(|| (DisplayState::Unknown, unseen.to_owned()));
                (state, format!("The target is healthy. {text}"))
            }
            (_, Some(target), _) if !target.node.is_empty() => (
                DisplayState::Unknown,
                format!(
                    "The target belongs to the cluster member {}, which has reported no scrape.",
                    target.node
                ),
            ),
            (_, Some(_), _) => (
                DisplayState::Unknown,
                "The target has not been scraped yet.".to_owned(),
            ),
            (_, _, Some(explanation)) => (
                DisplayState::Bad,
                format!(
                    "Rule {} of {} drops it.",
                    rule(explanation),
                    explanation.component
                ),
            ),
            _ => arrival.unwrap_or_else(|| {
                if self.found.is_empty() && self.relabelled.is_empty() {
                    let text = "No matching target or recent data was found.";
                    (DisplayState::Unknown, text.to_owned())
                } else {
                    let text = "The target was discovered, but no component scrapes it.";
                    (DisplayState::Bad, text.to_owned())
                }
            }),
        }
    }

    fn render_summary(&self) -> Markup {
        let (state, sentence) = self.sentence();
        let more = html! {
            p { (self.looked) @if self.looked == 1 { " component was" } @else { " components were" } " searched." }
            @if !self.unreachable.is_empty() { p.error { "The search omits nodes that did not respond: " (self.unreachable.join(", ")) } }
            @if self.awaits_data() {
                p { "Corten does not know the outcome of data that it has not sampled since the last \
                     reload. It now collects matching data, and this page updates itself. For a \
                     target or file, also check the discovery component's settings and permissions." }
            }
        };
        verdict(state, &sentence, &more)
    }

    fn log_budgets(&self, frame: &PageContext) -> Markup {
        let may_be_logs =
            self.verdicts.is_empty() || self.verdicts.iter().any(|it| it.signal == "logs");
        html! {
            @if !self.thinned.is_empty() || (may_be_logs && !self.over_budget.is_empty()) {
                h2 { "Log budgets" }
                p.note {
                    "Lines over a budget go to its " code { "overflow_to" } ". Without one, they are dropped with the reason "
                    code { "log_budget" } "."
                }
                ul.ways {
                    @for service in &self.thinned { li { (service.explanation(frame)) } }
                    @for (component, lines) in &self.over_budget {
                        li {
                            a.id href=(frame.component(component)) { (name(component)) }
                            " has removed " (units::items(*lines, "logs")) " since it started, counting all services"
                        }
                    }
                }
            }
        }
    }

    fn loss_list(&self, frame: &PageContext) -> Markup {
        html! {
            @if !self.losses.is_empty() {
                h2 { "Components that dropped or refused data" }
                p.note { "These counts cover all data, not only this search." }
                ul.ways {
                    @for ((component, outcome), items) in &self.losses {
                        li { a.id href=(frame.component(component)) { (name(component)) } " " (outcome) ": " (units::items(*items, "")) }
                    }
                }
            }
        }
    }

    fn found(&self, frame: &PageContext) -> Markup {
        html! {
            @if !self.found.is_empty() {
                h2 { "Discovery" }
                ul.ways {
                    @for found in &self.found {
                        li { a.id href=(frame.component(&found.component)) { (name(&found.component)) } div { (labels(&found.labels)) } }
                    }
                }
            }
        }
    }

    fn relabelled(&self, frame: &PageContext) -> Markup {
        html! {
            @if !self.relabelled.is_empty() {
                h2 { "Relabeling" }
                ul.ways {
                    @for way in &self.relabelled {
                        li {
                            a.id href=(frame.component(&way.component)) { (name(&way.component)) }
                            div { (labels(&way.labels)) }
                            @for step in &way.steps { (step.draw()) }
                            @match &way.output {
                                Some(output) => div { (DisplayState::Good.mark()) " kept as " (labels(output)) },
                                None => div { (DisplayState::Bad.mark()) " dropped" (way.cause().unwrap_or_default()) },
                            }
                        }
                    }
                }
            }
        }
    }

    fn render_scraped(&self, frame: &PageContext) -> Markup {
        html! {
            @if !self.scraped.is_empty() {
                h2 { "Scrape" }
                ul.ways {
                    @for target in &self.scraped {
                        li {
                            (target.state.mark()) " "
                            a.id href=(frame.component(&target.component)) { (name(&target.component)) }
                            @if target.address.starts_with('/') { " reads " } @else { " scrapes " } b { (target.address) }
                            @if !target.node.is_empty() { " on node " b { (target.node) } }
                            @if !target.last.is_empty() { ", last at " (moment(&target.last)) }
                            @if !target.error.is_empty() { p.error { (target.error) } }
                            div { (labels(&target.labels)) }
                        }
                    }
                }
            }
        }
    }
}

impl RelabelExplanation {
    /// Returns the comparison that made the last rule drop the labels.
    fn cause(&self) -> Option<String> {
        let (last, earlier) = self.steps.split_last()?;
        let DisplayStatement::Block { body, .. } = last.rule.first()? else {
            return None;
        };
        let argument = |wanted: &str| {
            body.iter().find_map(|statement| match statement {
                DisplayStatement::Attribute(name, value) if name == wanted => Some(value),
                _ => None,
            })
        };

        let verb = match text(argument("action")?)? {
            "keep" => "does not match",
            "drop" => "matches",
            _ => return None,
        };
        let DisplayValue::Array(sources) = argument("source_labels")? else {
            return None;
        };

        let mut labels: BTreeMap<&str, &str> = self
            .labels
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        for (name, value) in earlier.iter().flat_map(|step| &step.changed) {
            labels.insert(name, value.as_deref().unwrap_or_default());
        }

        let values: Vec<_> = sources
            .iter()
            .filter_map(text)
            .map(|name| labels.get(name).copied().unwrap_or_default())
            .collect();
        let value = values.join(argument("separator").and_then(text).unwrap_or(";"));
        let regex = argument("regex").and_then(text).unwrap_or("(.*)");
        Some(format!(
            ", because the whole value {value:?} {verb} {regex:?}"
        ))
    }
}

fn text(value: &DisplayValue) -> Option<&str> {
    match value {
        DisplayValue::Text(text) => Some(text),
        _ => None,
    }
}

impl RelabelStep {
    fn draw(&self) -> Markup {
        html! {
            details.step open[self.dropped] {
                summary {
                    "Rule " (self.number)
                    @if self.dropped { b.error { " drops it" } }
                    @for (name, value) in &self.changed {
                        " " span.label {
                            @match value {
                                Some(value) => { (name) "=" (value) },
                                None => s { (name) },
                            }
                        }
                    }
                }
                (code(&self.rule))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DataOutcome, verdicts::tests::verdict};

    #[test]
    fn log_budget_is_named_although_other_lines_arrive() {
        let mut missing = MissingDataPage {
            query: "shop".into(),
            verdicts: vec![verdict("logs", "loki.write.a", DataOutcome::Arrives)],
            over_budget: BTreeMap::from([("loki.process.a".into(), 70)]),
            ..MissingDataPage::default()
        };
        let render = |missing: &MissingDataPage| missing.render(&crate::frame::tests::frame());
        assert!(render(&missing).contains("has removed 70 log records"));

        missing.verdicts[0].signal = "metrics".into();
        assert!(!render(&missing).contains("log_budget"));

        missing.thinned.push(BudgetedService {
            component: "loki.process.a".into(),
            name: "app=shop".into(),
            ..BudgetedService::default()
        });
        assert_eq!(
            missing.sentence().1,
            "The log budget of loki.process.a has thinned the most frequent lines of app=shop."
        );
        assert!(render(&missing).contains("log_budget"));
    }

    #[test]
    fn headline_reflects_the_furthest_stage() {
        let mut missing = MissingDataPage {
            query: "shop".into(),
            ..MissingDataPage::default()
        };
        assert!(missing.sentence().1.contains("No matching target"));

        for (outcome, state) in [
            (DataOutcome::Arrives, DisplayState::Good),
            (DataOutcome::Expected, DisplayState::Unknown),
            (DataOutcome::Dropped, DisplayState::Waiting),
        ] {
            missing
                .verdicts
                .push(verdict("logs", "loki.write.a", outcome));
            assert_eq!(missing.sentence().0, state);
        }
        missing.verdicts.truncate(1);
        missing.delays.insert(("loki.write.a".into(), "503".into()));
        assert!(missing.sentence().1.ends_with("is delayed."));

        missing.verdicts.clear();
        missing.found.push(DiscoveredTarget {
            component: "discovery.dns.a".into(),
            labels: Vec::new(),
        });
        assert!(missing.sentence().1.contains("no component scrapes it"));

        let step = RelabelStep {
            number: 2,
            rule: Vec::new(),
            changed: Vec::new(),
            dropped: true,
        };
        missing.relabelled.push(RelabelExplanation {
            component: "discovery.relabel.b".into(),
            labels: vec![("app".into(), "<i>".into())],
            steps: vec![step],
            output: None,
        });
        assert_eq!(
            missing.sentence().1,
            "Rule 2 of discovery.relabel.b drops it."
        );

        missing.scraped.push(ScrapedTarget {
            component: "prometheus.scrape.c".into(),
            address: "http://shop:1".into(),
            labels: Vec::new(),
            state: DisplayState::Bad,
            last: String::new(),
            error: "refused".into(),
            node: String::new(),
        });
        assert!(missing.sentence().1.ends_with("refused"));
        let page = missing.render(&crate::frame::tests::frame());
        assert!(
            page.contains("app=&lt;i&gt;") && !page.contains("<i>"),
            "{page}"
        );
    }
}
