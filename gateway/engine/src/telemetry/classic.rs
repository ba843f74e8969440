//! The classic Prometheus text format, for clients that do not request OpenMetrics.

use std::fmt::Write;

/// The content type of the output of [`classic`].
pub const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Whether an `Accept` header prefers OpenMetrics.
pub fn wants_open_metrics(accept: &str) -> bool {
    let quality = |kind: &str| {
        let entries = accept.split(',').filter_map(|entry| {
            let mut parts = entry.split(';').map(str::trim);
            let is_match = parts.next()?.eq_ignore_ascii_case(kind);
            let quality = parts.find_map(|part| part.strip_prefix("q="));
            let quality = quality.map_or(Some(1.0), |quality| quality.parse::<f32>().ok());
            quality.filter(|_| is_match)
        });
        entries.fold(0.0, f32::max)
    };

    let open_metrics = quality("application/openmetrics-text");
    open_metrics > 0.0 && open_metrics >= quality("text/plain")
}

/// Converts OpenMetrics to the classic format. Counter families take the name of their series, and
/// units, exemplars and creation timestamps are omitted.
pub fn classic(open_metrics: &str) -> String {
    let mut page = String::with_capacity(open_metrics.len());
    let mut help = None;
    for line in open_metrics.lines() {
        let mut words = line.splitn(4, ' ');
        let words = [words.next(), words.next(), words.next(), words.next()];
        match words {
            [Some("#"), Some("HELP"), Some(name), text] => {
                help = Some((name, text.unwrap_or_default()));
            }
            [Some("#"), Some("TYPE"), Some(name), Some(kind)] => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    "stateset" => ("", "gauge"),
                    _ => ("", kind),
                };
                if let Some((family, text)) = help.take()
                    && family == name
                {
                    let text = text.replace("\\\"", "\"");
                    let _ = writeln!(page, "# HELP {name}{suffix} {text}");
                }
                let _ = writeln!(page, "# TYPE {name}{suffix} {kind}");
            }
            [Some("#"), ..] => {}
            _ => {
                let (series, rest) = line.split_at(end_of_series(line));
                let value = rest.split(" # ").next().unwrap_or_default();
                let name = series.split('{').next().unwrap_or_default();
                if !name.ends_with("_created") {
                    let _ = writeln!(page, "{series}{value}");
                }
            }
        }
    }
    page
}

/// The offset at which a series' name and labels end. Quoted values may contain any character.
fn end_of_series(line: &str) -> usize {
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (offset, character) in line.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            ' ' if !is_quoted => return offset,
            _ => {}
        }
    }
    line.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_to_the_classic_format() {
        let open_metrics = "# HELP lines Lines of \\\"all\\\".\n# TYPE lines counter\n\
                    lines_total{text=\"a } # {b=\\\"\"} 5 # {id=\"x\"} 1.0 2.0\nlines_created 7\n\
                    # TYPE build info\nbuild_info{v=\"1\"} 1\n\
                    # TYPE size_bytes gauge\n# UNIT size_bytes bytes\nsize_bytes 3\n\
                    # TYPE other unknown\nother 1\n# EOF\n";
        assert_eq!(
            classic(open_metrics),
            "# HELP lines_total Lines of \"all\".\n# TYPE lines_total counter\n\
             lines_total{text=\"a } # {b=\\\"\"} 5\n# TYPE build_info gauge\nbuild_info{v=\"1\"} 1\n\
             # TYPE size_bytes gauge\nsize_bytes 3\n# TYPE other untyped\nother 1\n"
        );
    }

    #[test]
    fn accept_header_selects_the_format() {
        for (accept, expected) in [
            ("", false),
            ("*/*", false),
            ("text/plain;version=0.0.4", false),
            (
                "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.4,*/*;q=0.1",
                true,
            ),
            (
                "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5",
                true,
            ),
            ("application/openmetrics-text;q=0.1, text/plain", false),
            ("application/openmetrics-text;q=0", false),
        ] {
            assert_eq!(wants_open_metrics(accept), expected, "{accept}");
        }
    }
}
