//! Compact formatting of numbers, sizes and times.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;

const THOUSANDS: [(f64, &str); 4] = [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")];
const BYTES: [(f64, &str); 4] = [
    (1_099_511_627_776.0, "TiB"),
    (1_073_741_824.0, "GiB"),
    (1_048_576.0, "MiB"),
    (1024.0, "KiB"),
];

/// Durations from this length on are shown as "forever".
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86400);

/// `950`, `12.3k`, `4.56M`
pub fn short(number: f64) -> String {
    let unit = THOUSANDS.iter().find(|(size, _)| number >= size * 0.9995);
    match unit {
        Some((size, name)) => format!("{}{name}", three_digits(number / size)),
        None if number > 0.0 && number < 9.95 => three_digits((number * 10.0).round() / 10.0),
        // The sum of no rates is negative zero.
        None if number == 0.0 => "0".to_owned(),
        None => format!("{number:.0}"),
    }
}

/// `12,345,678`
pub(crate) fn whole(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats an item count with the signal's unit, such as `12 spans`.
pub(crate) fn items(number: u64, signal: &str) -> String {
    let (one, many) = item_names(signal);
    format!("{} {}", whole(number), if number == 1 { one } else { many })
}

/// Returns the singular and plural name of a signal's items.
pub(crate) fn item_names(signal: &str) -> (&'static str, &'static str) {
    match signal {
        "logs" => ("log record", "log records"),
        "metrics" => ("sample", "samples"),
        "profiles" => ("profile", "profiles"),
        "traces" => ("span", "spans"),
        _ => ("item", "items"),
    }
}

/// `512 B`, `1.50 MiB`
pub fn bytes(number: u64) -> String {
    let number = number as f64;
    match BYTES.iter().find(|(size, _)| number >= *size) {
        Some((size, name)) => format!("{} {name}", three_digits(number / size)),
        None => format!("{number:.0} B"),
    }
}

/// `25 %`, `0.4 %`
pub fn percent(fraction: f64) -> String {
    match fraction * 100.0 {
        percent if percent < 0.1 => "less than 0.1 %".to_owned(),
        percent => format!("{} %", short(percent)),
    }
}

/// `part` as a percentage of `whole`, unless that is 0.
pub fn share(part: u64, whole: u64) -> Option<String> {
    (whole > 0).then(|| match part {
        0 => "0 %".to_owned(),
        _ => percent(part as f64 / whole as f64),
    })
}

fn three_digits(number: f64) -> String {
    let text = match number {
        _ if number >= 99.95 => format!("{number:.0}"),
        _ if number >= 9.995 => format!("{number:.1}"),
        _ => format!("{number:.2}"),
    };
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

/// `350 ms`, `12 s`, `3 min`, `2 h 5 min`, `4 days`
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86400;
    match () {
        () if duration >= FOREVER => "forever".to_owned(),
        () if days >= 3 => format!("{} days", whole(days)),
        () if hours >= 10 => format!("{hours} h"),
        () if hours >= 1 && !minutes.is_multiple_of(60) => {
            format!("{hours} h {} min", minutes % 60)
        }
        () if hours >= 1 => format!("{hours} h"),
        () if minutes >= 1 => format!("{minutes} min"),
        () if seconds >= 1 => format!("{seconds} s"),
        () => format!("{} ms", duration.as_millis()),
    }
}

/// Formats a short duration, such as `850 ns`, `12.3 µs` or `1.25 s`. From one minute on, it uses
/// [`duration`].
pub(crate) fn brief(nanoseconds: u64) -> String {
    let time = nanoseconds as f64;
    match nanoseconds {
        0..1_000 => format!("{nanoseconds} ns"),
        1_000..1_000_000 => format!("{} µs", three_digits(time / 1e3)),
        1_000_000..1_000_000_000 => format!("{} ms", three_digits(time / 1e6)),
        1_000_000_000..60_000_000_000 => format!("{} s", three_digits(time / 1e9)),
        _ => duration(Duration::from_nanos(nanoseconds)),
    }
}

/// Converts Unix nanoseconds to a time.
pub(crate) fn at(nanoseconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanoseconds)
}

/// Formats the time of day, such as `12:00:05.250`.
pub(crate) fn clock(time: SystemTime) -> String {
    timestamp(time).strftime("%T%.3f").to_string()
}

/// Returns the time since `then`, or zero if it is in the future.
pub(crate) fn since(now: SystemTime, then: SystemTime) -> Duration {
    now.duration_since(then).unwrap_or_default()
}

/// `2026-01-31 12:00:05 UTC`
pub(crate) fn moment(time: SystemTime) -> String {
    timestamp(time).strftime("%F %T UTC").to_string()
}

/// Clamps a time to the years 1970 to 9999, because clients can send any timestamp.
fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::try_from(time.max(SystemTime::UNIX_EPOCH)).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers() {
        for (number, expected) in [
            (0.0, "0"),
            (0.04, "0"),
            (0.25, "0.3"),
            (7.0, "7"),
            (950.0, "950"),
            (1000.0, "1k"),
            (12_345.0, "12.3k"),
            (999_960.0, "1M"),
            (4_560_000.0, "4.56M"),
        ] {
            assert_eq!(short(number), expected, "{number}");
        }
        assert_eq!(whole(1_234_567), "1,234,567");
        assert_eq!(
            (items(1, "traces"), items(2000, "logs")),
            ("1 span".into(), "2,000 log records".into())
        );
        assert_eq!(
            (bytes(512), bytes(1_572_864)),
            ("512 B".into(), "1.5 MiB".into())
        );
    }

    #[test]
    fn formats_durations_and_times() {
        for (seconds, expected) in [
            (0, "0 ms"),
            (59, "59 s"),
            (180, "3 min"),
            (7500, "2 h 5 min"),
            (100_000, "27 h"),
            (400_000, "4 days"),
        ] {
            assert_eq!(duration(Duration::from_secs(seconds)), expected);
        }
        for (seconds, expected) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_797_738_306, "2026-12-20 03:45:06 UTC"),
        ] {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            assert_eq!(moment(time), expected);
        }
        for (nanoseconds, expected) in [
            (850, "850 ns"),
            (12_340, "12.3 µs"),
            (350_000_000, "350 ms"),
            (1_250_000_000, "1.25 s"),
            (90_000_000_000, "1 min"),
        ] {
            assert_eq!(brief(nanoseconds), expected);
        }
        assert_eq!(clock(at(951_782_400_250_000_000)), "00:00:00.250");
        assert_eq!(clock(at(0)), "00:00:00.000");
        assert_eq!(clock(at(59_999_999_999)), "00:00:59.999");
        let far = SystemTime::UNIX_EPOCH + Duration::from_millis(u64::MAX);
        assert!(moment(far).starts_with("9999-12-"));
    }
}
