//! Converts strftime timestamp formats to Go layouts.

use crate::body::{BlockBody, list, quote};

/// Maps strftime directives to Go layout elements.
const LAYOUT: &[(&str, &str)] = &[
    ("%Y", "2006"),
    ("%y", "06"),
    ("%m", "01"),
    ("%d", "02"),
    ("%e", "_2"),
    ("%j", "002"),
    ("%b", "Jan"),
    ("%h", "Jan"),
    ("%B", "January"),
    ("%a", "Mon"),
    ("%A", "Monday"),
    ("%H", "15"),
    ("%I", "03"),
    ("%M", "04"),
    ("%S", "05"),
    ("%p", "PM"),
    ("%Z", "MST"),
    ("%F", "2006-01-02"),
    ("%D", "01/02/06"),
    ("%T", "15:04:05"),
    ("%R", "15:04"),
    // Go parses fractional seconds without a layout element.
    (".%L", ""),
    (",%L", ""),
    (".%f", ""),
    (",%f", ""),
    (".%N", ""),
    ("%.f", ""),
    ("%.3f", ""),
    ("%.6f", ""),
    ("%.9f", ""),
];

/// UTC offset layouts: `+02:00` or `Z`, and `+0200`.
const ZONES: [&str; 2] = ["Z07:00", "-0700"];

/// Adds a stage that sets the timestamp from an extracted value. Returns `false` if the format is
/// unsupported.
pub(crate) fn add_stage(source: &str, format: &str, stages: &mut BlockBody) -> bool {
    let Some((first, others)) = list_layouts(format) else {
        return false;
    };
    let mut stage = BlockBody::default();
    stage.set("source", quote(source));
    stage.set("format", quote(&first));
    if !others.is_empty() {
        let others: Vec<_> = others.iter().map(|layout| quote(layout)).collect();
        stage.set("fallback_formats", list(&others));
    }
    stage.set("action_on_failure", quote("skip"));
    stages.block("stage.timestamp", stage);
    true
}

/// Returns the most likely layout for a format and its fallbacks.
fn list_layouts(format: &str) -> Option<(String, Vec<String>)> {
    match format {
        "%s" => return Some(("Unix".to_owned(), Vec::new())),
        "%+" => return Some(("RFC3339Nano".to_owned(), Vec::new())),
        _ => {}
    }

    let mut layout = String::new();
    let mut rest = format;
    let mut zone = None;
    while let Some(character) = rest.chars().next() {
        if let Some((mark, go)) = LAYOUT.iter().find(|(mark, _)| rest.starts_with(mark)) {
            layout.push_str(go);
            rest = &rest[mark.len()..];
        } else if let Some(after) = rest.strip_prefix("%z").or(rest.strip_prefix("%:z")) {
            // Only one offset is allowed.
            zone.replace(layout.len()).is_none().then_some(())?;
            rest = after;
        } else if character == '%' || character.is_ascii_digit() {
            // An unsupported directive, or a digit that Go would read as a layout element.
            return None;
        } else {
            layout.push(character);
            rest = &rest[character.len_utf8()..];
        }
    }

    let Some(at) = zone else {
        return Some((layout, Vec::new()));
    };
    let [first, second] = ZONES.map(|zone| {
        let (before, after) = layout.split_at(at);
        format!("{before}{zone}{after}")
    });
    Some((first, vec![second]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_become_layouts() {
        for (format, expected, other) in [
            ("%s", "Unix", None),
            ("%+", "RFC3339Nano", None),
            ("%b %d %H:%M:%S", "Jan 02 15:04:05", None),
            ("%Y-%m-%d %H:%M:%S,%L", "2006-01-02 15:04:05", None),
            (
                "%d/%b/%Y:%H:%M:%S %z",
                "02/Jan/2006:15:04:05 Z07:00",
                Some("02/Jan/2006:15:04:05 -0700"),
            ),
            (
                "%Y-%m-%dT%H:%M:%S%.3f%:z",
                "2006-01-02T15:04:05Z07:00",
                Some("2006-01-02T15:04:05-0700"),
            ),
        ] {
            let (first, others) = list_layouts(format).unwrap();
            assert_eq!(
                (&*first, others.first().map(|text| &**text)),
                (expected, other)
            );
        }
        for format in ["%Q", "%Y 1", "%z%z", "%"] {
            assert_eq!(list_layouts(format), None, "{format}");
        }
    }
}
