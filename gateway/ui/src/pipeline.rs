//! The pipeline page: the components as a graph and as a list.

use std::{collections::HashMap, fmt::Write, ops::Range};

use maud::{Markup, html};

use crate::{
    DisplayState, PageContext, PageSelection,
    chart::tenths,
    frame::{NavigationTab, inline_code, name, nothing},
    graph::{self, GraphLayout, HEIGHT, WIDTH},
    units,
};

/// Number of components that a browser lays out without a noticeable delay.
const FEW: usize = 100;

/// Larger graphs are split into bands, and the browser lays out only the visible ones. The band
/// height and overlap must match the style sheet.
const BAND: f64 = 560.0;
const OVERLAP: f64 = 64.0;

/// The components of the top-level configuration or of one module.
#[derive(Clone, Debug, Default)]
pub struct PipelinePage {
    /// The module ID, or empty at the top level.
    pub module: String,
    /// The components.
    pub nodes: Vec<PipelineNode>,
    /// The search terms.
    pub search: String,
    /// The cluster members whose figures are shown.
    pub selection: PageSelection,
}

/// A component in the graph.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct PipelineNode {
    /// The component ID.
    pub id: String,
    /// The ID within its module, which other components refer to.
    pub local: String,
    /// The component type, such as `prometheus.scrape`.
    pub name: String,
    /// The label, such as `default`. It may be empty.
    pub label: String,
    /// The health state.
    pub state: DisplayState,
    /// The health message.
    pub message: String,
    /// Items received per second, or emitted for a source. `None` if it handles no data.
    pub rate: Option<f64>,
    /// The number of targets that it exports, if it exports any.
    pub targets: Option<usize>,
    /// The number of items that it has dropped.
    pub dropped: u64,
    /// The local IDs of the components that it sends data to.
    pub sends_to: Vec<String>,
    /// The IDs of the modules that it contains.
    pub modules: Vec<String>,
}

/// A graph up to this width is scaled to fit. A wider one scrolls.
const WIDTH_FITTED: f64 = 1700.0;

/// Approximate character limits for a node's label with its figures, and for its type. Wide fonts
/// are clipped.
const LABEL_MAX: usize = 26;
const NAME_MAX: usize = 25;

/// The characters that the clip path reserves for figures, however short they are.
const FIGURES_MIN: usize = 7;

impl PipelinePage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let found = self
            .nodes
            .iter()
            .filter(|node| node.matches(&self.search))
            .count();
        let content = html! {
            div.head {
                h1 { (trail(frame, &self.module)) }
                form.search role="search" {
                    input type="search" name="q" value=(self.search) placeholder="Name, label or state"
                        aria-label="Search components" data-filter="#components";
                    @if let Some(node) = &self.selection.node { input type="hidden" name="node" value=(node); }
                    button { "Search" }
                }
            }
            (self.selection.node_links())
            @if self.nodes.is_empty() {
                @if self.selection.unreachable.is_empty() { (nothing("No components are running.")) }
            } @else {
                @if !self.search.is_empty() { p { (found) " of " (self.nodes.len()) " components" } }
                // Each node is a tab stop, so keyboard users need a way past the graph.
                a.skip href="#components" { "Skip to the component list" }
                div.graph tabindex="0" role="group" aria-label="Data flow between components" {
                    (self.draw(frame))
                }
                h2 { "Components (" (self.nodes.len()) ")" }
                @if found > FEW {
                    details { summary { "Show the list" } (self.list(frame)) }
                } @else {
                    (self.list(frame))
                }
            }
        };
        frame.page(NavigationTab::Pipeline, "Pipeline", &content)
    }

    fn draw(&self, frame: &PageContext) -> Markup {
        let numbers: HashMap<&str, usize> = self
            .nodes
            .iter()
            .enumerate()
            .map(|(number, node)| (&*node.local, number))
            .collect();
        let edges: Vec<(usize, usize)> = self
            .nodes
            .iter()
            .enumerate()
            .flat_map(|(from, node)| {
                let known = node.sends_to.iter().filter_map(|to| numbers.get(&**to));
                known.map(move |to| (from, *to))
            })
            .collect();

        // Configuration blocks and unconnected components appear only in the list.
        let is_drawn = |number: usize| {
            edges
                .iter()
                .any(|(from, to)| *from == number || *to == number)
                || self.nodes[number].rate.is_some()
                || !self.nodes[number].modules.is_empty()
        };
        let drawn: Vec<usize> = (0..self.nodes.len())
            .filter(|number| is_drawn(*number))
            .collect();
        let indexes: HashMap<usize, usize> = drawn
            .iter()
            .enumerate()
            .map(|(index, number)| (*number, index))
            .collect();
        let edges: Vec<(usize, usize)> = edges
            .iter()
            .map(|(from, to)| (indexes[from], indexes[to]))
            .collect();

        let layout = graph::layout(drawn.len(), &edges);
        let width = layout.width + 16.0;
        let height = layout.height + 16.0;
        let nodes = |tops: Range<f64>| {
            let nodes = drawn.iter().zip(&layout.nodes);
            html! {
                @for (number, (x, y)) in nodes.filter(|(_, (_, y))| tops.contains(y)) {
                    (self.nodes[*number].draw(frame, *x, *y, self))
                }
            }
        };

        let is_few = drawn.len() <= FEW;
        let whole = html! {
            svg.fit[is_few && width < WIDTH_FITTED] viewBox=(format!("-8 -8 {width} {height:.0}")) width=(width)
                height=(tenths(height)) {
                defs {
                    rect #n width=(WIDTH) height=(HEIGHT) rx="7" {}
                    clipPath #l { rect width=(WIDTH - 8.0) height=(HEIGHT) {} }
                    clipPath #s { rect width=(WIDTH - 54.0) height=(HEIGHT) {} }
                }
                @for (class, path) in self.paths(&drawn, &edges, &layout) { path.(class) d=(path) {} }
                path.arrows d=(arrowheads(&layout)) {}
                @if is_few { (nodes(f64::MIN..f64::MAX)) }
            }
        };
        if is_few {
            return whole;
        }

        let tops = (0..).map(|band| f64::from(band) * BAND);
        html! {
            div.bands {
                (whole)
                @for top in tops.take_while(|top| *top < layout.height) {
                    div {
                        svg viewBox=(format!("-8 {} {width} {}", top - 8.0, BAND + OVERLAP)) width=(width)
                            height=(BAND + OVERLAP) {
                            // Rounding can leave the first node just above the edge.
                            (nodes(if top == 0.0 { f64::MIN } else { top }..top + BAND))
                        }
                    }
                }
            }
        }
    }

    /// Builds one SVG path for each edge thickness.
    fn paths(
        &self,
        drawn: &[usize],
        edges: &[(usize, usize)],
        layout: &GraphLayout,
    ) -> Vec<(&'static str, String)> {
        let mut paths = [
            ("e0", String::new()),
            ("e1", String::new()),
            ("e2", String::new()),
            ("e3", String::new()),
        ];
        for ((from, to), route) in edges.iter().zip(&layout.edges) {
            let from = &self.nodes[drawn[*from]];
            let to = &self.nodes[drawn[*to]];
            let rate = f64::min(from.rate.unwrap_or_default(), to.rate.unwrap_or_default());
            let strength = match rate {
                _ if rate <= 0.0 => 0,
                _ if rate < 100.0 => 1,
                _ if rate < 10_000.0 => 2,
                _ => 3,
            };
            append_curve(&mut paths[strength].1, route);
        }
        paths
            .into_iter()
            .filter(|(_, path)| !path.is_empty())
            .collect()
    }

    fn list(&self, frame: &PageContext) -> Markup {
        html! {
            div.scroll {
                table.components.cards #components {
                    thead { tr { th { "Component" } th.number { "Items/s" } th.number { "Targets" } th.number { "Dropped" } th { "Health" } } }
                    tbody {
                        @for node in self.nodes.iter().filter(|node| node.matches(&self.search)) {
                            tr data-state=(node.state.word()) {
                                td {
                                    (node.state.mark()) " "
                                    a.id href=(frame.component_on(&node.id, self.selection.node.as_deref())) { (name(&node.local)) }
                                    @match node.modules.as_slice() {
                                        [] => {},
                                        [module] => { " " a.inside href=(frame.module(module)) { "(open module)" } },
                                        // The component's page lists them.
                                        modules => { " " a.inside href=(frame.component(&node.id)) { "(" (modules.len()) " modules)" } },
                                    }
                                }
                                td.number data-label="Items/s" { (node.rate.map(units::short).unwrap_or_default()) }
                                td.number data-label="Targets" { @if let Some(targets) = node.targets { (targets) } }
                                td.number data-label="Dropped" { @if node.dropped > 0 { (units::short(node.dropped as f64)) } }
                                td { @if node.state != DisplayState::Good { (inline_code(&node.message)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders the breadcrumb trail.
pub(crate) fn trail(frame: &PageContext, module: &str) -> Markup {
    let ends = module
        .match_indices('/')
        .map(|(end, _)| end)
        .chain([module.len()]);
    let steps = ends.scan(0, |start, end| {
        let name = &module[*start..end];
        *start = end + 1;
        Some((&module[..end], name))
    });
    html! {
        @if module.is_empty() { "Pipeline" } @else {
            a href=(frame.link("/graph")) { "Pipeline" }
            @for (id, name) in steps {
                " / "
                @if id == module { (name) } @else { a href=(frame.module(id)) { (name) } }
            }
        }
    }
}

impl PipelineNode {
    /// Whether the component matches all search terms. The name of a state selects only that state.
    fn matches(&self, search: &str) -> bool {
        let texts = [&self.id, &self.message].map(|text| text.to_lowercase());
        search.to_lowercase().split_whitespace().all(|word| {
            if DisplayState::ALL.iter().any(|state| state.word() == word) {
                self.state.word() == word
            } else {
                texts.iter().any(|text| text.contains(word))
            }
        })
    }

    /// Returns the target count, or the rate and the drops.
    fn figures(&self) -> String {
        let direction = if self.state == DisplayState::Good {
            ""
        } else {
            "in "
        };
        match (self.targets, self.rate.map(units::short), self.dropped) {
            (Some(1), ..) => "1 target".to_owned(),
            (Some(targets), ..) => format!("{targets} targets"),
            (None, None, _) => String::new(),
            (None, Some(rate), 0) => format!("{direction}{rate}/s"),
            (None, Some(rate), dropped) => {
                format!("{rate}/s, {} dropped", units::short(dropped as f64))
            }
        }
    }

    /// Renders the node. A component with a single module links to that module's graph.
    fn draw(&self, frame: &PageContext, x: f64, y: f64, page: &PipelinePage) -> Markup {
        let address = match self.modules.as_slice() {
            [module] => frame.module(module),
            _ => frame.component_on(&self.id, page.selection.node.as_deref()),
        };

        let is_found = page.search.is_empty() || self.matches(&page.search);
        let class = match self.state {
            _ if !is_found => Some("dim"),
            DisplayState::Paused | DisplayState::Waiting | DisplayState::Bad => {
                Some(self.state.class())
            }
            _ if !self.modules.is_empty() => Some("module"),
            _ => None,
        };
        let is_good = self.state == DisplayState::Good;
        let figures = self.figures();
        let room = match figures.chars().count() {
            0 => LABEL_MAX,
            width => LABEL_MAX.saturating_sub(width.max(FIGURES_MIN)),
        };
        let clip = if figures.is_empty() {
            "url(#l)"
        } else {
            "url(#s)"
        };
        html! {
            a href=(address) class=[class] transform=(format!("translate({} {})", x.round(), y.round())) {
                title { (self.local) @if !is_good { ": " (self.message) } }
                use href="#n" {}
                @if !is_good { g.(self.state.class()) transform="translate(-6 -5)" { (self.state.shape()) } }
                text x="11" y="18" clip-path="url(#l)" { (shorten_type(&self.name)) }
                @if !figures.is_empty() { text.r x="194" y="33" { (figures) } }
                text.t x="11" y="33" clip-path=(clip) { (shorten_name(&self.label, room)) }
            }
        }
    }
}

/// Returns one path with an arrowhead at the end of each edge. An SVG marker would appear only once
/// per path, and edges share paths.
fn arrowheads(layout: &GraphLayout) -> String {
    let ends = layout.edges.iter().filter_map(|points| points.last());
    ends.fold(String::new(), |mut path, (x, y)| {
        let _ = write!(path, "M{} {}l-8-4v8z", x.round(), y.round());
        path
    })
}

/// Shortens a component type. Its family is omitted first, because that is the least specific part.
fn shorten_type(name: &str) -> String {
    match name.split_once('.') {
        Some((_, rest)) if name.len() > NAME_MAX => shorten_name(&format!("…{rest}"), NAME_MAX),
        _ => shorten_name(name, NAME_MAX),
    }
}

/// Shortens a name to `length_max` characters by removing its middle, because similar names differ
/// at the end.
fn shorten_name(name: &str, length_max: usize) -> String {
    let length = name.chars().count();
    if length <= length_max {
        return name.to_owned();
    }

    let head = length_max / 3;
    let tail = length_max.saturating_sub(head + 1);
    name.chars()
        .take(head)
        .chain(['…'])
        .chain(name.chars().skip(length - tail))
        .collect()
}

/// Appends a curve through these points that starts and ends horizontally.
fn append_curve(path: &mut String, route: &[(f64, f64)]) {
    let Some(((x, y), rest)) = route.split_first() else {
        return;
    };
    let _ = write!(path, "M{} {}", x.round(), y.round());
    let mut x = x.round();
    let mut y = y.round();
    for (to_x, to_y) in rest {
        let to_x = to_x.round();
        let to_y = to_y.round();
        let middle = ((x + to_x) / 2.0).round();
        let _ = if y == to_y {
            write!(path, "H{to_x}")
        } else {
            write!(path, "C{middle} {y} {middle} {to_y} {to_x} {to_y}")
        };
        x = to_x;
        y = to_y;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::frame::tests::frame;

    fn node(id: &str, to: &[&str]) -> PipelineNode {
        PipelineNode {
            id: id.into(),
            local: id.into(),
            name: "<b>kind</b>".into(),
            label: id.into(),
            rate: Some(12.0),
            sends_to: to.iter().map(|to| (*to).into()).collect(),
            ..PipelineNode::default()
        }
    }

    #[test]
    fn handles_empty_graphs_and_escapes_names() {
        let empty = PipelinePage::default().render(&frame());
        assert!(empty.contains("No components are running."), "{empty}");
        let nodes = vec![node("a", &["b", "gone"]), node("b", &[])];
        let page = PipelinePage {
            nodes,
            search: "\"><i>".into(),
            ..PipelinePage::default()
        };
        let page = page.render(&frame());
        assert!(
            !page.contains("<b>kind") && !page.contains("\"><i>"),
            "{page}"
        );
        assert!(page.contains("0 of 2 components"), "{page}");
        assert!(page.contains("/ui/component/a"), "{page}");
    }

    #[test]
    fn single_modules_are_linked_directly() {
        let with = |id: &str, modules: &[&str]| PipelineNode {
            modules: modules.iter().map(|module| (*module).into()).collect(),
            ..node(id, &[])
        };
        let pipeline = PipelinePage {
            nodes: vec![with("one", &["one"]), with("all", &["all/1", "all/2"])],
            ..PipelinePage::default()
        };
        let page = pipeline.render(&frame());
        assert_eq!(page.matches("/ui/graph/one\"").count(), 2, "{page}");
        assert!(
            page.contains("(2 modules)") && !page.contains("/ui/graph/all"),
            "{page}"
        );
    }

    #[test]
    fn large_graphs_stay_small() {
        let id = |number: usize| format!("prometheus.remote_write.team_{number}");
        let nodes = (0..500).map(|number| match number % 5 {
            4 => node(&id(number), &[]),
            _ => node(&id(number), &[&id(number + 1)]),
        });
        let pipeline = PipelinePage {
            nodes: nodes.collect(),
            ..PipelinePage::default()
        };
        let page = pipeline.render(&frame());
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(page.as_bytes()).unwrap();
        let bytes = encoder.finish().unwrap().len();
        assert!(bytes < 50_000, "{bytes} of {}", page.len());
        assert!(page.contains("class=\"bands\"") && page.contains("<details>"));
        assert_eq!(page.matches("<use href=\"#n\"").count(), 500);
    }

    #[test]
    fn search_for_a_state_finds_only_that_state() {
        for state in DisplayState::ALL {
            let component = PipelineNode {
                state,
                message: "unhealthy upstream".into(),
                ..node("loki.write.a", &[])
            };
            for sought in DisplayState::ALL {
                let search = format!("Loki {}", sought.word());
                assert_eq!(component.matches(&search), sought == state, "{search}");
            }
            assert!(component.matches("upstream") && !component.matches("otelcol"));
        }
    }
}
