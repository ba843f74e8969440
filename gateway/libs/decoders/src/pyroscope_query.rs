//! The parameters of a request to Pyroscope's `/ingest`.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// Parameters, taken apart.
#[derive(Debug, PartialEq, Eq)]
pub struct IngestQuery {
    /// The service name and labels, unparsed.
    pub name: String,
    /// The other parameters, URL-encoded. They always include the time range, because delivery may
    /// be delayed.
    pub rest: String,
    /// Whether the client sent a start time.
    pub has_time: bool,
}

/// Parses the parameters of a request received at Unix time `now`.
pub fn parse_ingest(query: &str, now: u64) -> IngestQuery {
    let mut name = String::new();
    let mut rest = Vec::new();
    let mut times = [("from", None), ("until", None)];
    for part in query.split('&').filter(|part| !part.is_empty()) {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        let key = percent_decode_value(key);
        if key == "name" {
            name = percent_decode_value(value).into_owned();
        } else if let Some((_, time)) = times.iter_mut().find(|(of, _)| key == *of) {
            *time = Some(percent_decode_value(value).into_owned()).filter(|time| !time.is_empty());
        } else {
            rest.push(part.to_owned());
        }
    }
    let has_time = times[0].1.is_some();
    for (key, time) in times {
        let time = time.map_or_else(|| now.to_string(), |time| absolute_time(time, now));
        rest.push(format!("{key}={time}"));
    }
    IngestQuery {
        name,
        rest: rest.join("&"),
        has_time,
    }
}

fn percent_decode_value(text: &str) -> Cow<'_, str> {
    let text = text.replace('+', " ");
    let decoded = percent_decode_str(&text).decode_utf8_lossy();
    Cow::Owned(decoded.into_owned())
}

/// Converts a relative time such as `now-10min` to Unix time, so that delayed delivery does not
/// shift it. Unknown values mean now, as in Pyroscope.
fn absolute_time(time: String, now: u64) -> String {
    if time.bytes().all(|byte| byte.is_ascii_digit()) {
        return time;
    }
    let (_, mut offset) = time.split_once('-').unwrap_or_default();
    let mut ago = 0_u64;
    while let Some(unit) = offset.find(|character: char| !character.is_ascii_digit()) {
        let (number, behind) = offset.split_at(unit);
        let end = behind.find(|character: char| character.is_ascii_digit());
        let (unit, next) = behind.split_at(end.unwrap_or(behind.len()));
        let number: u64 = number.parse().unwrap_or_default();
        ago = ago.saturating_add(number.saturating_mul(unit_seconds(unit)));
        offset = next;
    }
    now.saturating_sub(ago).to_string()
}

/// Returns the seconds in a unit, which is matched by prefix.
fn unit_seconds(unit: &str) -> u64 {
    const DAY: u64 = 24 * 60 * 60;
    let units = [
        ("s", 1),
        ("mon", 30 * DAY),
        ("M", 30 * DAY),
        ("m", 60),
        ("h", 60 * 60),
        ("d", DAY),
        ("w", 7 * DAY),
        ("y", 365 * DAY),
    ];
    let known = units.iter().find(|(name, _)| unit.starts_with(name));
    known.map_or(0, |(_, seconds)| *seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_taken_out_and_the_time_is_always_there() {
        let found = parse_ingest("format=jfr&name=a%2Fb%7Bx%3D1%7D&spyName=java%20spy", 100);
        let expected = IngestQuery {
            name: "a/b{x=1}".to_owned(),
            rest: "format=jfr&spyName=java%20spy&from=100&until=100".to_owned(),
            has_time: false,
        };
        assert_eq!(found, expected);
        let found = parse_ingest("from=1790000000&until=now&name=a+b", 100);
        assert_eq!((&*found.name, found.has_time), ("a b", true));
        assert_eq!(found.rest, "from=1790000000&until=100");
    }

    #[test]
    fn relative_times_become_absolute() {
        for (time, expected) in [
            ("1790000000123", "1790000000123"),
            ("now", "1000000"),
            ("now-10s", "999990"),
            ("now-1h30min", "994600"),
            ("-1d", "913600"),
            ("now-5x", "1000000"),
            ("now-99999999999999999999y", "1000000"),
            ("now-9y9y", "0"),
        ] {
            assert_eq!(
                absolute_time(time.to_owned(), 1_000_000),
                expected,
                "{time}"
            );
        }
    }

    #[test]
    fn percent_encoded_time_keys_are_recognised() {
        let found = parse_ingest("%66rom=now-10s&unti%6C=now", 100);
        assert_eq!((&*found.rest, found.has_time), ("from=90&until=100", true));
    }
}
