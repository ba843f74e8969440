//! Renders traces as waterfall charts.

use std::collections::{HashMap, HashSet};

use maud::{Markup, html};

use crate::{batch::SpanView, chart::tenths, units, value::labels};

/// Width of the timeline.
const WIDTH: f64 = 1000.0;

/// Minimum bar width, so that zero-length spans stay visible.
const WIDTH_MIN: f64 = 4.0;

/// Maximum indentation level.
const LEVELS_MAX: usize = 12;

/// Renders the traces in the order of their first spans.
pub(crate) fn draw(spans: &[SpanView]) -> Markup {
    let mut traces: Vec<(&str, Vec<&SpanView>)> = Vec::new();
    for span in spans {
        match traces.iter_mut().find(|(id, _)| *id == span.trace) {
            Some((_, known)) => known.push(span),
            None => traces.push((&span.trace, vec![span])),
        }
    }
    html! { @for (id, spans) in &traces { (render_waterfall(id, spans)) } }
}

fn render_waterfall(id: &str, spans: &[&SpanView]) -> Markup {
    let start = spans.iter().map(|span| span.start).min();
    let end = spans.iter().map(|span| span.end).max();
    let start = start.unwrap_or_default();
    let end = end.unwrap_or_default();
    let duration = end.saturating_sub(start);
    let x_position = |time: u64| {
        let since = time.clamp(start, end.max(start)) - start;
        since as f64 / duration.max(1) as f64 * WIDTH
    };

    html! {
        div.item {
            p { "Trace " b { (id) } ", " (units::brief(duration)) }
            table.spans {
                thead { tr { th { "Span" } th { "Timeline" } th.number { "Duration" } } }
                tbody {
                    @for (level, span) in order_spans(spans) {
                        @let left = x_position(span.start).min(WIDTH - WIDTH_MIN);
                        @let width = (x_position(span.end) - left).max(WIDTH_MIN);
                        tr {
                            td {
                                div.deep {
                                    @for _ in 0..level.min(LEVELS_MAX) { i {} }
                                    details {
                                        summary {
                                            b { (span.name) } " " small { (span.service) }
                                            @if span.is_error { " " b.error { "failed" } }
                                        }
                                        (labels(&span.labels))
                                    }
                                }
                            }
                            td {
                                svg.span viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true" {
                                    rect.failed[span.is_error] x=(tenths(left)) width=(tenths(width)) height="10" {}
                                }
                            }
                            td.number { (units::brief(span.end.saturating_sub(span.start))) }
                        }
                    }
                }
            }
        }
    }
}

/// Orders spans depth-first with their levels, and siblings by start time. A span with a missing
/// parent, and the first span of a cycle, become roots.
fn order_spans<'a>(spans: &[&'a SpanView]) -> Vec<(usize, &'a SpanView)> {
    let mut sorted = spans.to_vec();
    sorted.sort_by_key(|span| span.start);
    let ids: HashSet<&str> = sorted.iter().map(|span| &*span.id).collect();
    let mut inside: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, span) in sorted.iter().enumerate().rev() {
        inside.entry(&span.parent).or_default().push(at);
    }
    let is_top = |at: &usize| !ids.contains(&*sorted[*at].parent);
    let tops = (0..sorted.len()).filter(is_top).chain(0..sorted.len());
    let mut ordered = Vec::new();
    let mut seen = vec![false; sorted.len()];
    for top in tops {
        let mut open = vec![(0, top)];
        while let Some((level, at)) = open.pop() {
            if !std::mem::replace(&mut seen[at], true) {
                ordered.push((level, sorted[at]));
                let next = inside.get(&*sorted[at].id).into_iter().flatten();
                open.extend(next.map(|at| (level + 1, *at)));
            }
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(id: &str, parent: &str, start: u64, end: u64) -> SpanView {
        SpanView {
            id: id.into(),
            parent: parent.into(),
            name: format!("<{id}>"),
            start,
            end,
            ..SpanView::default()
        }
    }

    #[test]
    fn children_follow_their_parents() {
        let spans = [
            span("c", "b", 30, 40),
            span("a", "", 0, 100),
            span("d", "a", 50, 60),
            span("b", "a", 20, 45),
            span("x", "y", 70, 70),
            span("y", "x", 80, 90),
            span("z", "gone", 95, 99),
        ];
        let spans: Vec<&SpanView> = spans.iter().collect();
        let found = order_spans(&spans);
        let found: Vec<(usize, &str)> = found.iter().map(|(level, it)| (*level, &*it.id)).collect();
        let expected = [
            (0, "a"),
            (1, "b"),
            (2, "c"),
            (1, "d"),
            (0, "z"),
            (0, "x"),
            (1, "y"),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn bars_stay_within_the_timeline() {
        let page = draw(&[span("a", "", 0, 1000), span("b", "a", 1000, 0)]).into_string();
        assert!(page.contains("&lt;a&gt;"), "{page}");
        assert!(page.contains(r#"x="0" width="1000""#), "{page}");
        assert!(page.contains(r#"x="996" width="4""#), "{page}");
    }
}
