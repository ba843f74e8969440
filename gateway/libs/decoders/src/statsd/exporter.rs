//! Parses StatsD lines (`name:value|type|@rate|#tags`) and their tag extensions.

use std::collections::BTreeMap;

/// Maximum number of events per sample, which corresponds to a sample rate of one in a million.
const TIMES_MAX: f64 = 1e6;

/// The enabled tag formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagFormats {
    /// `name:1|c|#tag:value,other:value`.
    pub dogstatsd: bool,
    /// `name,tag=value,other=value:1|c`.
    pub influxdb: bool,
    /// `name#tag=value,other=value:1|c`.
    pub librato: bool,
    /// `name[tag=value,other=value]:1|c`.
    pub signalfx: bool,
}

/// The type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    Counter,
    Gauge,
    /// A relative gauge update.
    Change,
    /// A timer, histogram or distribution observation.
    Observer,
}

/// A parsed sample.
#[derive(Clone, Debug, PartialEq)]
pub struct StatsdEvent {
    pub name: String,
    pub kind: EventKind,
    pub value: f64,
    /// The number of occurrences, derived from the sample rate.
    pub times: u64,
    pub labels: BTreeMap<String, String>,
}

/// The parser's counters.
#[derive(Clone, Debug, Default)]
pub struct ParseCounts {
    pub samples: f64,
    /// Samples that have tags.
    pub tags: f64,
    pub tag_errors: f64,
    /// Invalid samples by reason.
    pub invalid: BTreeMap<&'static str, f64>,
}

impl ParseCounts {
    fn invalid(&mut self, reason: &'static str) {
        *self.invalid.entry(reason).or_default() += 1.0;
    }
}

/// Parses a line, counting errors in `counts`.
pub fn parse_line(line: &[u8], tags: TagFormats, counts: &mut ParseCounts) -> Vec<StatsdEvent> {
    if line.is_empty() {
        return Vec::new();
    }

    let parts = std::str::from_utf8(line).ok();
    let Some((name, rest)) = parts
        .and_then(|line| line.split_once(':'))
        .filter(|(name, _)| !name.is_empty())
    else {
        counts.invalid("malformed_line");
        return Vec::new();
    };

    let mut labels = BTreeMap::new();
    let name = tags.extract_tags(name, &mut labels, counts);
    let has_own_tags = rest.contains("|#");
    if has_own_tags && !labels.is_empty() {
        counts.invalid("mixed_tagging_styles");
        return Vec::new();
    }

    let Some((values, suffix)) = rest.split_once('|') else {
        counts.invalid("not_enough_parts_after_colon");
        return Vec::new();
    };
    let kind = suffix.split('|').next().unwrap_or_default();
    // DogStatsD clients pack several values into one line (`name:1:2:3|ms`). Others repeat
    // everything but the name (`name:1|c:2|c`).
    let samples: Vec<(&str, &str)> = if values.contains(':') {
        if !matches!(kind, "ms" | "h" | "d") {
            counts.invalid("invalid_extended_aggregate_type");
            return Vec::new();
        }
        values.split(':').map(|value| (value, suffix)).collect()
    } else if has_own_tags {
        vec![(values, suffix)]
    } else {
        let samples = rest.split(':');
        samples
            .map(|sample| sample.split_once('|').unwrap_or((sample, "")))
            .collect()
    };

    let mut events = Vec::new();
    for (value, suffix) in samples {
        counts.samples += 1.0;
        match tags.sample(&name, value, suffix, &mut labels, counts) {
            Ok(event) => events.extend(event),
            Err(reason) => counts.invalid(reason),
        }
    }
    events
}

impl TagFormats {
    fn sample(
        self,
        name: &str,
        value: &str,
        suffix: &str,
        labels: &mut BTreeMap<String, String>,
        counts: &mut ParseCounts,
    ) -> Result<Option<StatsdEvent>, &'static str> {
        let parts: Vec<&str> = suffix.split('|').collect();
        let (kind, more) = parts.split_first().ok_or("malformed_component")?;
        if kind.is_empty() || more.len() > 2 || more.iter().any(|part| part.is_empty()) {
            return Err("malformed_component");
        }

        let is_change = value.starts_with(['+', '-']);
        let mut value: f64 = value.parse().map_err(|_| "malformed_value")?;

        let mut times = 1.0;
        for part in more {
            if let Some(rate) = part.strip_prefix('@') {
                let rate = match rate.parse::<f64>() {
                    Ok(rate) if rate > 0.0 && rate.is_finite() => rate,
                    Ok(0.0) => 1.0,
                    _ => {
                        counts.invalid("invalid_sample_factor");
                        1.0
                    }
                };
                match *kind {
                    "c" => value /= rate,
                    "ms" | "h" | "d" => times = (1.0 / rate).trunc().min(TIMES_MAX),
                    _ => {}
                }
            } else if let Some(list) = part.strip_prefix('#') {
                if self.dogstatsd {
                    let list = list
                        .split(',')
                        .map(|tag| tag.strip_prefix('#').unwrap_or(tag));
                    add_tags(list, ':', labels, counts);
                }
            } else {
                counts.invalid("invalid_sample_factor");
            }
        }
        if !labels.is_empty() {
            counts.tags += 1.0;
        }

        let (kind, value) = match *kind {
            "c" => (EventKind::Counter, value),
            "g" if is_change => (EventKind::Change, value),
            "g" => (EventKind::Gauge, value),
            // Convert to seconds, the Prometheus base unit.
            "ms" => (EventKind::Observer, value / 1e3),
            "h" | "d" => (EventKind::Observer, value),
            _ => return Err("illegal_event"),
        };
        // A NaN or infinity would corrupt the sum permanently.
        if kind != EventKind::Gauge && !value.is_finite() {
            return Err("malformed_value");
        }
        Ok((times >= 1.0).then(|| StatsdEvent {
            name: name.to_owned(),
            kind,
            value,
            times: times as u64,
            labels: labels.clone(),
        }))
    }

    /// Moves the tags embedded in `name` to `labels` and returns the remaining name.
    fn extract_tags(
        self,
        name: &str,
        labels: &mut BTreeMap<String, String>,
        counts: &mut ParseCounts,
    ) -> String {
        if self.signalfx && name.contains(['[', ']']) {
            let inner = name.split_once('[').and_then(|(before, rest)| {
                let (tags, after) = rest.split_once(']')?;
                Some((before, tags, after))
            });
            return match inner {
                Some((before, tags, after)) => {
                    add_tags(tags.split(','), '=', labels, counts);
                    format!("{before}{after}")
                }
                None => {
                    counts.tag_errors += 1.0;
                    name.to_owned()
                }
            };
        }
        let begins_tags =
            |character: char| character == '#' && self.librato || character == ',' && self.influxdb;
        match name.split_once(begins_tags) {
            Some((name, tags)) => {
                add_tags(tags.split(','), '=', labels, counts);
                name.to_owned()
            }
            None => name.to_owned(),
        }
    }
}

/// Adds tags as labels.
fn add_tags<'a>(
    tags: impl Iterator<Item = &'a str>,
    separator: char,
    labels: &mut BTreeMap<String, String>,
    counts: &mut ParseCounts,
) {
    let mut tags = tags.peekable();
    while let Some(tag) = tags.next() {
        // A trailing comma is allowed.
        if tag.is_empty() && tags.peek().is_none() {
            return;
        }
        match tag.split_once(separator) {
            // The `__` prefix is reserved by Prometheus.
            Some((name, value))
                if !name.is_empty()
                    && !value.is_empty()
                    && !sanitize_name(name).starts_with("__") =>
            {
                labels.insert(sanitize_name(name), value.to_owned());
            }
            _ => counts.tag_errors += 1.0,
        }
    }
}

/// Replaces invalid characters with underscores, collapsing consecutive dashes.
pub fn sanitize_name(name: &str) -> String {
    let mut sanitized = String::with_capacity(name.len() + 1);
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        sanitized.push('_');
    }
    let mut last = ' ';
    for character in name.chars() {
        if character.is_ascii_alphanumeric() || character == '_' {
            sanitized.push(character);
        } else if character != '-' || last != '-' {
            sanitized.push('_');
        }
        last = character;
    }
    sanitized
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALL: TagFormats = TagFormats {
        dogstatsd: true,
        influxdb: true,
        librato: true,
        signalfx: true,
    };

    /// Formats events as `name{labels} kind value`, followed by `* times` if repeated.
    fn render_events(line: &str, tags: TagFormats) -> (Vec<String>, ParseCounts) {
        let mut counts = ParseCounts::default();
        let events = parse_line(line.as_bytes(), tags, &mut counts)
            .into_iter()
            .map(|event| {
                let labels = event
                    .labels
                    .iter()
                    .map(|(name, value)| format!("{name}={value}"));
                let labels = labels.collect::<Vec<_>>().join(",");
                let times = match event.times {
                    1 => String::new(),
                    times => format!(" * {times}"),
                };
                format!(
                    "{}{{{labels}}} {:?} {}{times}",
                    event.name, event.kind, event.value
                )
            });
        (events.collect(), counts)
    }

    /// The expected values come from `statsd_exporter` 0.28.
    #[test]
    fn parses_lines_like_statsd_exporter() {
        for (line, events) in [
            ("a.b:2|c", vec!["a.b{} Counter 2"]),
            ("a:2|c|@0.2", vec!["a{} Counter 10"]),
            ("a:+2|g", vec!["a{} Change 2"]),
            ("a:-2|g", vec!["a{} Change -2"]),
            ("a:2|g|@0.1", vec!["a{} Gauge 2"]),
            ("a:200|ms", vec!["a{} Observer 0.2"]),
            ("a:200|h|@0.1", vec!["a{} Observer 200 * 10"]),
            ("a:200|d|@2", vec![]),
            ("a:1|c:2|g", vec!["a{} Counter 1", "a{} Gauge 2"]),
            (
                "a:1:2|ms|#x:y",
                vec!["a{x=y} Observer 0.001", "a{x=y} Observer 0.002"],
            ),
            ("a:1|c|#x:y,#z:1:2", vec!["a{x=y,z=1:2} Counter 1"]),
            ("a:1|c|#x:y|@0.5", vec!["a{x=y} Counter 2"]),
            ("a,x=y,1z=2:1|c", vec!["a{_1z=2,x=y} Counter 1"]),
            ("a#x=y,:1|c", vec!["a{x=y} Counter 1"]),
            ("a[x=y].b:1|c", vec!["a.b{x=y} Counter 1"]),
            ("a[x=y,z]:1|c", vec!["a{x=y} Counter 1"]),
        ] {
            assert_eq!(render_events(line, ALL).0, events, "{line}");
        }
        let none = TagFormats {
            dogstatsd: false,
            influxdb: false,
            librato: false,
            signalfx: false,
        };
        assert_eq!(
            render_events("a,x=y:1|c|#x:y", none).0,
            ["a,x=y{} Counter 1"]
        );
    }

    #[test]
    fn counts_invalid_samples() {
        for (line, reason) in [
            ("a", "malformed_line"),
            (":1|c", "malformed_line"),
            ("a:1", "not_enough_parts_after_colon"),
            ("a,x=y:1|c|#x:y", "mixed_tagging_styles"),
            ("a:1:2|c", "invalid_extended_aggregate_type"),
            ("a:x|c", "malformed_value"),
            ("a:nan|c", "malformed_value"),
            ("a:1|c|", "malformed_component"),
            ("a:1|c|@1|#a:b|c", "malformed_component"),
            ("a:1|s", "illegal_event"),
            ("a:1|c|@x", "invalid_sample_factor"),
        ] {
            let (_, counts) = render_events(line, ALL);
            assert_eq!(counts.invalid.get(reason), Some(&1.0), "{line}: {counts:?}");
        }
        for (line, errors) in [("a[x:1|c", 1.0), ("a]x[:1|c", 1.0), ("a:1|c|#x,:y,z:", 3.0)] {
            assert_eq!(render_events(line, ALL).1.tag_errors, errors, "{line}");
        }
    }

    #[test]
    fn sanitizes_names() {
        for (name, expected) in [
            ("a.b-c", "a_b_c"),
            ("a--b", "a_b"),
            ("1.é", "_1__"),
            ("a_b", "a_b"),
        ] {
            assert_eq!(sanitize_name(name), expected);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_lines_yield_valid_label_names(
            name in r"[aä1.,=#\[\]]{0,10}",
            samples in r"(:[-+]?(1|1e308|NaN|ä)?\|(c|g|ms|s)?(\|@(0|-1|0\.1|1e-300))?){1,2}",
            tags in r"(\|#[aä1.,:|]{0,8})?",
        ) {
            let line = [name, samples, tags].concat();
            for event in parse_line(line.as_bytes(), ALL, &mut ParseCounts::default()) {
                for label in event.labels.keys() {
                    prop_assert!(label.starts_with(|first: char| !first.is_ascii_digit()));
                    prop_assert!(label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'));
                }
            }
        }
    }
}
