//! Metrics from `SHOW GLOBAL STATUS` and `SHOW GLOBAL VARIABLES`, whose contents vary by server.

use std::collections::HashSet;

use jiff::civil::DateTime;
use protos::prometheus::{MetricKind, exposition::Exposition};

use crate::{page::ExpositionWriter, sql::ResultSet};

/// Status variables that are grouped under a label: name prefix, metric name and label.
const PARTS: [(&str, &str, &str); 5] = [
    ("com_", "commands_total", "command"),
    ("handler_", "handlers_total", "handler"),
    ("connection_errors_", "connection_errors_total", "error"),
    ("innodb_rows_", "innodb_row_ops_total", "operation"),
    (
        "performance_schema_",
        "performance_schema_lost_total",
        "instrumentation",
    ),
];

/// The slash-separated fields of Galera's latency variable.
const LATENCIES: [&str; 5] = [
    "min_seconds",
    "avg_seconds",
    "max_seconds",
    "stdev",
    "sample_size",
];

/// Returns sanitized names and their values. The first duplicate wins: the `validate_password`
/// component and plugin have variables that differ only by `.` and `_`.
fn list_variables(rows: &ResultSet) -> impl Iterator<Item = (String, &str)> {
    let pairs = rows.rows.iter().filter_map(|row| match &row[..] {
        [Some(name), Some(value), ..] => Some((name, value)),
        _ => None,
    });
    let mut seen = HashSet::new();
    pairs
        .map(|(name, value)| (plain_name(name), value.as_str()))
        .filter(move |(name, _)| seen.insert(name.clone()))
}

/// Sanitizes a variable name for use in a metric name.
pub(super) fn plain_name(name: &str) -> String {
    let character = |character: char| {
        if character.is_ascii_alphanumeric() {
            character.to_ascii_lowercase()
        } else {
            '_'
        }
    };
    name.chars().map(character).collect()
}

/// Returns a variable's value, unless it is empty.
fn find_variable<'a>(rows: &'a ResultSet, name: &str) -> Option<&'a str> {
    let value = list_variables(rows).find(|(known, _)| known == name);
    value
        .map(|(_, value)| value)
        .filter(|value| !value.is_empty())
}

/// Parses a value as a number, including words such as `ON` and timestamps.
pub(super) fn parse_number(text: &str) -> Option<f64> {
    match text.to_lowercase().as_str() {
        "yes" | "on" | "primary" => return Some(1.0),
        "no" | "off" | "disabled" | "connecting" | "non-primary" | "disconnected" => {
            return Some(0.0);
        }
        _ => {}
    }
    let certificate = || {
        let time = text.strip_suffix(" GMT")?;
        DateTime::strptime("%b %e %H:%M:%S %Y", time).ok()
    };
    let time = || {
        DateTime::strptime("%Y-%m-%d %H:%M:%S", text)
            .ok()
            .or_else(certificate)
    };
    text.parse().ok().or_else(|| {
        let time = time()?.in_tz("UTC").ok()?;
        Some(time.timestamp().as_second() as f64)
    })
}

pub(super) fn write_status(rows: &ResultSet, page: &mut Exposition) {
    let mut page = ExpositionWriter::new(page);
    for (name, value) in list_variables(rows) {
        let Some(value) = parse_number(value) else {
            continue;
        };
        if let Some(state) = name.strip_prefix("innodb_buffer_pool_pages_") {
            write_buffer_pages(&mut page, "mysql_global_status_buffer_pool", state, value);
        } else if let Some((part, family, label)) = PARTS
            .iter()
            .find_map(|(start, family, label)| Some((name.strip_prefix(start)?, family, *label)))
        {
            let family = format!("mysql_global_status_{family}");
            page.counter(
                &family,
                "A value of SHOW GLOBAL STATUS.",
                &[(label, part)],
                value,
            );
        } else {
            let name = format!("mysql_global_status_{name}");
            page.untyped(&name, "A value of SHOW GLOBAL STATUS.", &[], value);
        }
    }

    if let Some(local) = find_variable(rows, "wsrep_local_state_uuid") {
        let labels = [
            ("wsrep_local_state_uuid", local),
            (
                "wsrep_cluster_state_uuid",
                find_variable(rows, "wsrep_cluster_state_uuid").unwrap_or_default(),
            ),
            (
                "wsrep_provider_version",
                find_variable(rows, "wsrep_provider_version").unwrap_or_default(),
            ),
        ];
        page.info(
            "mysql_galera_status_info",
            "State UUIDs and provider version of Galera.",
            &labels,
        );
    }

    let latencies = find_variable(rows, "wsrep_evs_repl_latency")
        .unwrap_or_default()
        .split('/');
    let latencies: Vec<f64> = latencies.filter_map(|value| value.parse().ok()).collect();
    if latencies.len() == LATENCIES.len() {
        for (name, value) in LATENCIES.iter().zip(latencies) {
            let name = format!("mysql_galera_evs_repl_latency_{name}");
            page.gauge(
                &name,
                "Replication latency between Galera nodes.",
                &[],
                value,
            );
        }
    }
}

/// Writes buffer pool pages. Dirty pages overlap the other states and the total is their sum, so
/// neither is a `state`.
pub(super) fn write_buffer_pages(
    page: &mut ExpositionWriter<'_>,
    prefix: &str,
    state: &str,
    value: f64,
) {
    match state {
        "total" => {}
        "dirty" => page.gauge(
            &format!("{prefix}_dirty_pages"),
            "Number of dirty buffer pool pages.",
            &[],
            value,
        ),
        "data" | "free" | "misc" | "old" => {
            page.gauge(
                &format!("{prefix}_pages"),
                "Number of buffer pool pages by state.",
                &[("state", state)],
                value,
            );
        }
        operation => page.counter(
            &format!("{prefix}_page_changes_total"),
            "Number of buffer pool page operations.",
            &[("operation", operation)],
            value,
        ),
    }
}

pub(super) fn write_variables(rows: &ResultSet, page: &mut Exposition) {
    let mut page = ExpositionWriter::new(page);
    for (name, value) in list_variables(rows) {
        if let Some(value) = parse_number(value) {
            let name = format!("mysql_global_variables_{name}");
            page.gauge(&name, "A value of SHOW GLOBAL VARIABLES.", &[], value);
        }
    }

    // A version can look like a number.
    let label_value = |name| {
        find_variable(rows, name)
            .filter(|value| parse_number(value).is_none())
            .unwrap_or_default()
    };
    let labels =
        ["innodb_version", "version", "version_comment"].map(|name| (name, label_value(name)));
    page.info("mysql_version_info", "Version of the server.", &labels);

    let isolation = ["transaction_isolation", "tx_isolation"]
        .into_iter()
        .find_map(|name| find_variable(rows, name));
    if let Some(level) = isolation {
        page.info(
            "mysql_transaction_isolation",
            "Default transaction isolation level.",
            &[("level", level)],
        );
    }

    if let Some(name) = find_variable(rows, "wsrep_cluster_name") {
        page.info(
            "mysql_galera_variables_info",
            "Name of the Galera cluster.",
            &[("wsrep_cluster_name", name)],
        );
    }

    if let Some(options) = find_variable(rows, "wsrep_provider_options") {
        let help = "Size of the Galera write-set cache, in bytes.";
        page.gauge(
            "mysql_galera_gcache_size_bytes",
            help,
            &[],
            cache_bytes(options),
        );
    }
}

/// Extracts the size from options such as `...; gcache.size = 128M; ...`.
fn cache_bytes(options: &str) -> f64 {
    let size = options
        .split(';')
        .find_map(|option| option.trim().strip_prefix("gcache.size = "));
    let size = size.unwrap_or_default();
    let (digits, unit) = match size.strip_suffix(['M', 'G']) {
        Some(digits) if size.ends_with('M') => (digits, 1_048_576.0),
        Some(digits) => (digits, 1_073_741_824.0),
        None => (size, 1.0),
    };
    digits.parse::<f64>().map_or(0.0, |value| value * unit)
}

/// Extracts values from the text of `SHOW ENGINE INNODB STATUS`.
pub(super) fn write_innodb(rows: &ResultSet, page: &mut Exposition) {
    let text = rows
        .rows
        .iter()
        .flatten()
        .flatten()
        .next_back()
        .map_or("", |text| text);
    for (phrase, name, help) in [
        (
            "queries inside InnoDB",
            "queries_inside_innodb",
            "Number of queries running in InnoDB.",
        ),
        (
            "queries in queue",
            "queries_in_queue",
            "Number of queries queued for InnoDB.",
        ),
        (
            "read views open inside InnoDB",
            "read_views_open_inside_innodb",
            "Number of open read views in InnoDB.",
        ),
    ] {
        let value = text
            .split(['\n', ','])
            .find_map(|part| part.trim().strip_suffix(phrase)?.trim().parse().ok());
        if let Some(value) = value {
            ExpositionWriter::new(page).gauge(
                &format!("mysql_engine_innodb_{name}"),
                help,
                &[],
                value,
            );
        }
    }
}

/// `SHOW ENGINE TOKUDB STATUS`.
pub(super) fn write_tokudb(rows: &ResultSet, page: &mut Exposition) {
    for row in &rows.rows {
        let [_, Some(name), Some(value), ..] = &row[..] else {
            continue;
        };
        if let Some(value) = parse_number(value) {
            let name = name.to_lowercase().replace(['>', ',', ':', '(', ')'], "");
            let name = name.replace(['+', '/'], "and").replace([' ', '-'], "_");
            let name = format!("mysql_engine_tokudb_{name}");
            let mut family = page.family(
                &name,
                "A value of SHOW ENGINE TOKUDB STATUS.",
                MetricKind::Unknown,
            );
            family.sample("", &[], value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the samples written for `rows`.
    fn render_samples(write: fn(&ResultSet, &mut Exposition), rows: &[&[&str]]) -> Vec<String> {
        let mut page = Exposition::new();
        write(&ResultSet::from_table(&[], rows), &mut page);
        let text = page.finish();
        let samples = text.lines().filter(|line| !line.starts_with("# HELP"));
        samples.map(str::to_owned).collect()
    }

    #[test]
    fn words_and_times_are_numbers() {
        for (text, expected) in [
            ("ON", Some(1.0)),
            ("Disabled", Some(0.0)),
            ("Connecting", Some(0.0)),
            ("non-Primary", Some(0.0)),
            ("1.5", Some(1.5)),
            ("2026-12-20 00:00:00", Some(1_797_724_800.0)),
            ("Dec 20 00:00:00 2026 GMT", Some(1_797_724_800.0)),
            ("Dec  1 00:00:00 2026 GMT", Some(1_796_083_200.0)),
            ("binlog.000012", None),
            ("", None),
        ] {
            assert_eq!(parse_number(text), expected, "{text}");
        }
    }

    #[test]
    fn status_is_grouped_into_families() {
        let rows: &[&[&str]] = &[
            &["Com_select", "5"],
            &["Handler_read_rnd_next", "7"],
            &["Innodb_buffer_pool_pages_data", "10"],
            &["Innodb_buffer_pool_pages_dirty", "2"],
            &["Innodb_buffer_pool_pages_flushed", "3"],
            &["Innodb_buffer_pool_pages_total", "99"],
            &["Threads_running", "1"],
            &["Ssl_cipher", ""],
            &["wsrep_local_state_uuid", "a"],
            &["wsrep_evs_repl_latency", "0.1/0.2/0.3/0.4/5"],
        ];
        assert_eq!(
            render_samples(write_status, rows),
            [
                "# TYPE mysql_galera_evs_repl_latency_avg_seconds gauge",
                "mysql_galera_evs_repl_latency_avg_seconds 0.2",
                "# TYPE mysql_galera_evs_repl_latency_max_seconds gauge",
                "mysql_galera_evs_repl_latency_max_seconds 0.3",
                "# TYPE mysql_galera_evs_repl_latency_min_seconds gauge",
                "mysql_galera_evs_repl_latency_min_seconds 0.1",
                "# TYPE mysql_galera_evs_repl_latency_sample_size gauge",
                "mysql_galera_evs_repl_latency_sample_size 5",
                "# TYPE mysql_galera_evs_repl_latency_stdev gauge",
                "mysql_galera_evs_repl_latency_stdev 0.4",
                "# TYPE mysql_galera_status_info gauge",
                "mysql_galera_status_info{wsrep_local_state_uuid=\"a\",\
                 wsrep_cluster_state_uuid=\"\",wsrep_provider_version=\"\"} 1",
                "# TYPE mysql_global_status_buffer_pool_dirty_pages gauge",
                "mysql_global_status_buffer_pool_dirty_pages 2",
                "# TYPE mysql_global_status_buffer_pool_page_changes_total counter",
                "mysql_global_status_buffer_pool_page_changes_total{operation=\"flushed\"} 3",
                "# TYPE mysql_global_status_buffer_pool_pages gauge",
                "mysql_global_status_buffer_pool_pages{state=\"data\"} 10",
                "# TYPE mysql_global_status_commands_total counter",
                "mysql_global_status_commands_total{command=\"select\"} 5",
                "# TYPE mysql_global_status_handlers_total counter",
                "mysql_global_status_handlers_total{handler=\"read_rnd_next\"} 7",
                "# TYPE mysql_global_status_threads_running untyped",
                "mysql_global_status_threads_running 1",
            ]
        );
    }

    #[test]
    fn variables_give_version_and_settings() {
        let rows: &[&[&str]] = &[
            &["max_connections", "151"],
            &["read_only", "OFF"],
            &["validate_password.length", "8"],
            &["validate_password_length", "9"],
            &["version", "8.0.36"],
            &["version_comment", "MySQL Community Server - GPL"],
            &["transaction_isolation", "REPEATABLE-READ"],
            &[
                "wsrep_provider_options",
                "base_dir = /; gcache.size = 128M; x = 1",
            ],
        ];

        let values = render_samples(write_variables, rows);
        let values: Vec<&str> = values
            .iter()
            .map(String::as_str)
            .filter(|line| !line.starts_with('#'))
            .collect();
        assert_eq!(
            values,
            [
                "mysql_galera_gcache_size_bytes 134217728",
                "mysql_global_variables_max_connections 151",
                "mysql_global_variables_read_only 0",
                "mysql_global_variables_validate_password_length 8",
                "mysql_transaction_isolation{level=\"REPEATABLE-READ\"} 1",
                "mysql_version_info{innodb_version=\"\",version=\"8.0.36\",\
                 version_comment=\"MySQL Community Server - GPL\"} 1",
            ]
        );
    }

    #[test]
    fn parses_innodb_status_text() {
        let text = "ROW OPERATIONS\n0 queries inside InnoDB, 3 queries in queue\n\
                    1 read views open inside InnoDB\n";
        let values = render_samples(write_innodb, &[&["InnoDB", "", text]]);
        assert!(
            values.contains(&"mysql_engine_innodb_queries_in_queue 3".to_owned()),
            "{values:?}"
        );
        assert!(
            values.contains(&"mysql_engine_innodb_read_views_open_inside_innodb 1".to_owned()),
            "{values:?}"
        );
    }
}
