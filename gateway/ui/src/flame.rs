//! Renders profiles as flame graphs, with callers above their callees.

use std::collections::HashMap;

use maud::{Markup, html};

use crate::{
    batch::{CallNode, ProfileView},
    chart::tenths,
    units,
    value::labels,
};

/// The total width, and the height of one frame.
const WIDTH: f64 = 1000.0;
const HEIGHT: usize = 18;

/// Narrower frames are omitted.
const WIDTH_MIN: f64 = 1.0;

/// Approximate width of a character.
const LETTER: f64 = 6.4;

/// Maximum stack depth that is drawn.
const DEPTH_MAX: usize = 40;

/// Number of frame colours in the style sheet.
const COLOURS: usize = 4;

/// Number of functions in the text summary.
const NAMED: usize = 3;

pub(crate) fn draw(profile: &ProfileView) -> Markup {
    let whole = &profile.whole;
    let mut boxes = Vec::new();
    let mut left = 0.0;
    for call in &whole.calls {
        lay_out_frames(call, whole.value, left, 0, &mut boxes);
        left += width(call, whole.value);
    }

    let depth = boxes.iter().map(|found| found.depth + 1).max();
    let height = depth.unwrap_or_default() * HEIGHT;
    html! {
        div.item {
            p {
                @if profile.kind.is_empty() { "Profile, " (units::bytes(profile.size)) }
                @else { b { (profile.kind) } ", " (format_amount(whole.value, &profile.unit)) ", " (units::bytes(profile.size)) }
            }
            (labels(&profile.labels))
            @if height > 0 {
                p.note { "Highest self value: " (top_functions(whole)) }
                div.scroll {
                    svg.flame viewBox={ "0 0 " (WIDTH) " " (height) } role="img" aria-label="Flame graph" {
                        @for found in &boxes { (found.draw(&profile.unit, whole.value)) }
                    }
                }
            }
        }
    }
}

/// A frame with its position.
struct PlacedFrame<'a> {
    call: &'a CallNode,
    left: f64,
    width: f64,
    depth: usize,
}

fn width(call: &CallNode, whole: u64) -> f64 {
    call.value as f64 / whole.max(1) as f64 * WIDTH
}

fn lay_out_frames<'a>(
    call: &'a CallNode,
    whole: u64,
    left: f64,
    depth: usize,
    boxes: &mut Vec<PlacedFrame<'a>>,
) {
    let width = width(call, whole);
    if width < WIDTH_MIN || depth == DEPTH_MAX {
        return;
    }
    boxes.push(PlacedFrame {
        call,
        left,
        width,
        depth,
    });
    let mut left = left;
    for inner in &call.calls {
        lay_out_frames(inner, whole, left, depth + 1, boxes);
        left += self::width(inner, whole);
    }
}

impl PlacedFrame<'_> {
    fn draw(&self, unit: &str, whole: u64) -> Markup {
        let name = display_name(&self.call.name);
        // The package path is the least informative part.
        let short = name.rsplit('/').next().unwrap_or(name);
        let room = ((self.width - 6.0) / LETTER).max(0.0) as usize;
        let is_cut = short.chars().count() > room;
        let shown: String = short
            .chars()
            .take(room - usize::from(is_cut && room > 0))
            .collect();
        let top = self.depth * HEIGHT;
        let value = self.call.value;
        let share = value as f64 / whole.max(1) as f64 * 100.0;
        let colour = name.bytes().map(usize::from).sum::<usize>() % COLOURS;
        html! {
            g.{ "f" (colour) } {
                title { (name) ", " (format_amount(value, unit)) ", " (format!("{share:.1} %")) }
                rect x=(tenths(self.left)) y=(top) width=(tenths(self.width)) height=(HEIGHT - 1) {}
                @if room > 2 {
                    text x=(tenths(self.left + 3.0)) y=(top + HEIGHT - 5) { (shown) @if is_cut { "…" } }
                }
            }
        }
    }
}

fn display_name(name: &str) -> &str {
    match name {
        "" => "(unnamed)",
        name => name,
    }
}

/// Lists the functions with the highest self values.
fn top_functions(whole: &CallNode) -> String {
    let mut own = HashMap::<&str, u64>::new();
    let mut open = vec![whole];
    while let Some(call) = open.pop() {
        let inside = call.calls.iter().map(|call| call.value).sum::<u64>();
        *own.entry(display_name(&call.name)).or_default() += call.value.saturating_sub(inside);
        open.extend(&call.calls);
    }
    let mut own: Vec<(&str, u64)> = own.into_iter().filter(|(_, value)| *value > 0).collect();
    own.sort_by(|(one, a), (other, b)| b.cmp(a).then(one.cmp(other)));
    let share = |value: u64| value as f64 / whole.value.max(1) as f64 * 100.0;
    let named = own.iter().take(NAMED);
    let named = named.map(|(name, value)| format!("{name} {:.0} %", share(*value)));
    named.collect::<Vec<_>>().join(", ")
}

fn format_amount(value: u64, unit: &str) -> String {
    match unit {
        "nanoseconds" => units::brief(value),
        "bytes" => units::bytes(value),
        unit => format!("{} {unit}", units::short(value as f64)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_width_is_proportional_to_value() {
        let call = |name: &str, value, calls| CallNode {
            name: name.into(),
            value,
            calls,
        };
        let inner = vec![
            call("a/<read>", 30, Vec::new()),
            call("b/write", 50, Vec::new()),
        ];
        let profile = ProfileView {
            kind: "cpu".into(),
            unit: "nanoseconds".into(),
            whole: call("", 100, vec![call("main", 100, inner)]),
            ..ProfileView::default()
        };
        let page = draw(&profile).into_string();
        for expected in [
            r#"viewBox="0 0 1000 36""#,
            r#"<rect x="0" y="0" width="1000" height="17">"#,
            r#"<rect x="300" y="18" width="500" height="17">"#,
            "&lt;read&gt;</text>",
            "b/write 50 %, a/&lt;read&gt; 30 %, main 20 %",
        ] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
    }
}
