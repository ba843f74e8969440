//! Exposes `pg_settings`, converted to seconds and bytes.

use protos::prometheus::{MetricKind, exposition::Exposition};

use crate::sql::ResultSet;

/// Selects numeric and boolean settings, except two from managed services that only claim to be
/// numeric.
pub(super) const QUERY: &str = "SELECT name, setting, unit, vartype FROM pg_settings
    WHERE vartype IN ('bool', 'integer', 'real')
        AND name NOT IN ('sync_commit_cancel_wait', 'google_dataplex.max_messages')";

/// Each unit, its base unit, and the conversion factor.
const UNITS: [(&str, &str, f64); 10] = [
    ("ms", "seconds", 1e-3),
    ("min", "seconds", 60.0),
    ("s", "seconds", 1.0),
    ("h", "seconds", 3600.0),
    ("d", "seconds", 86400.0),
    ("kB", "bytes", 1024.0),
    ("MB", "bytes", 1_048_576.0),
    ("GB", "bytes", 1_073_741_824.0),
    ("TB", "bytes", 1_099_511_627_776.0),
    ("B", "bytes", 1.0),
];

pub(super) fn write_settings(rows: &ResultSet, server: &str, page: &mut Exposition) {
    for row in &rows.rows {
        let [Some(name), Some(setting), unit, Some(kind)] = &row[..] else {
            continue;
        };
        let value = match kind.as_str() {
            "bool" => Some((f64::from(u8::from(setting == "on")), "")),
            _ => to_base_unit(setting, unit.as_deref().unwrap_or_default()),
        };
        let Some((value, unit)) = value else {
            tracing::debug!("skipping the setting {name}: unknown value or unit");
            continue;
        };
        let mut metric = format!("pg_settings_{}", name.replace(['.', '-'], "_"));
        if !unit.is_empty() {
            metric = format!("{metric}_{unit}");
        }
        let help = format!("Value of the setting {name}.");
        page.family(&metric, &help, MetricKind::Gauge)
            .sample("", &[("server", server)], value);
    }
}

/// Converts a value to its base unit. A unit can have a multiplier, as in `8kB`. The special value
/// -1 is not converted.
fn to_base_unit(setting: &str, unit: &str) -> Option<(f64, &'static str)> {
    // Amazon Aurora appends units to some values.
    let digits = setting.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let value: f64 = digits.trim_end().parse().ok()?;
    if unit.is_empty() {
        return Some((value, ""));
    }
    let at = unit.find(|character: char| !character.is_ascii_digit())?;
    let (times, word) = unit.split_at(at);
    let times: f64 = match times {
        "" => 1.0,
        times => times.parse().ok()?,
    };
    let (_, plain, size) = UNITS.iter().find(|(known, _, _)| *known == word)?;
    match value {
        -1.0 => Some((value, plain)),
        _ if *size < 1.0 => Some((value * times / 1000.0, plain)),
        _ => Some((value * times * size, plain)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_use_base_units() {
        let rows = ResultSet::from_table(
            &[],
            &[
                &["shared_buffers", "16384", "8kB", "integer"],
                &["checkpoint_warning", "30", "s", "integer"],
                &["bgwriter_delay", "200", "ms", "integer"],
                &["log_min_duration_statement", "-1", "ms", "integer"],
                &["auto_explain.log-timing", "on", "-", "bool"],
                &["seq_page_cost", "1.5", "-", "real"],
                &["wal_segment_size", "16777216", "B", "integer"],
                &["rds.odd", "15 kB", "kB", "integer"],
                &["strange", "1", "furlongs", "integer"],
            ],
        );

        let mut page = Exposition::new();
        write_settings(&rows, "s", &mut page);
        let text = page.finish();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            [
                "pg_settings_auto_explain_log_timing{server=\"s\"} 1",
                "pg_settings_bgwriter_delay_seconds{server=\"s\"} 0.2",
                "pg_settings_checkpoint_warning_seconds{server=\"s\"} 30",
                "pg_settings_log_min_duration_statement_seconds{server=\"s\"} -1",
                "pg_settings_rds_odd_bytes{server=\"s\"} 15360",
                "pg_settings_seq_page_cost{server=\"s\"} 1.5",
                "pg_settings_shared_buffers_bytes{server=\"s\"} 134217728",
                "pg_settings_wal_segment_size_bytes{server=\"s\"} 16777216",
            ]
        );
    }
}
