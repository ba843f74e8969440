//! Metrics from `information_schema` tables whose columns or rows vary by server.

use std::collections::BTreeMap;

use protos::prometheus::{MetricKind, exposition::Exposition};

use super::status::write_buffer_pages;
use crate::{
    page::ExpositionWriter,
    sql::{ResultSet, format_bound},
};

/// Columns whose metric name is not the column name plus `_total`.
const NAMES: [(&str, &str, MetricKind); 5] = [
    (
        "total_connections",
        "total_connections",
        MetricKind::Counter,
    ),
    (
        "concurrent_connections",
        "concurrent_connections",
        MetricKind::Gauge,
    ),
    (
        "connected_time",
        "connected_time_seconds_total",
        MetricKind::Counter,
    ),
    ("busy_time", "busy_seconds_total", MetricKind::Counter),
    ("cpu_time", "cpu_time_seconds_total", MetricKind::Counter),
];

/// Columns that are counters.
const COUNTERS: [&str; 21] = [
    "access_denied",
    "binlog_bytes_written",
    "bytes_received",
    "bytes_sent",
    "commit_transactions",
    "denied_connections",
    "empty_queries",
    "lost_connections",
    "max_statement_time_exceeded",
    "other_commands",
    "rollback_transactions",
    "rows_deleted",
    "rows_fetched",
    "rows_inserted",
    "rows_read",
    "rows_sent",
    "rows_updated",
    "select_commands",
    "table_rows_read",
    "total_ssl_connections",
    "update_commands",
];

/// `client_statistics`.
pub(super) fn write_clients(rows: &ResultSet, page: &mut Exposition) {
    write_statistics(rows, "client", page);
}

/// `user_statistics`.
pub(super) fn write_users(rows: &ResultSet, page: &mut Exposition) {
    write_statistics(rows, "user", page);
}

/// Writes a statistics table. The first column becomes the label.
fn write_statistics(rows: &ResultSet, label: &str, page: &mut Exposition) {
    for row in &rows.rows {
        let Some((Some(owner), values)) = row.split_first() else {
            continue;
        };
        for (column, value) in rows.columns.iter().skip(1).zip(values) {
            let Some(value) = value.as_deref().and_then(|value| value.parse().ok()) else {
                continue;
            };
            let column = column.to_lowercase();
            // mysqld_exporter treats this column as a counter only for clients.
            let is_odd = label == "user" && column == "max_statement_time_exceeded";
            let (name, kind) = match NAMES.iter().find(|(known, ..)| *known == column) {
                Some((_, name, kind)) => ((*name).to_owned(), *kind),
                None if COUNTERS.contains(&&*column) && !is_odd => {
                    (format!("{column}_total"), MetricKind::Counter)
                }
                None => (column, MetricKind::Unknown),
            };
            let name = format!("mysql_info_schema_{label}_statistics_{name}");
            let help = format!("Statistic per {label}.");
            page.family(&name, &help, kind)
                .sample("", &[(label, owner)], value);
        }
    }
}

/// Writes `innodb_metrics`: name, subsystem, type, comment, count and enabled status.
pub(super) fn innodb_metrics(rows: &ResultSet, page: &mut Exposition) {
    const PREFIX: &str = "mysql_info_schema_innodb_metrics";
    let mut page = ExpositionWriter::new(page);
    for row in &rows.rows {
        let cell = |name: &str| rows.value(row, name);
        let is_on = cell("status") == Some("enabled") || cell("enabled") == Some("1");
        let value = cell("count").and_then(|value| value.parse::<f64>().ok());
        let (true, Some(name), Some(subsystem), Some(value)) =
            (is_on, cell("name"), cell("subsystem"), value)
        else {
            continue;
        };
        let help = cell("comment").unwrap_or_default();

        let io = ["read", "written"].into_iter().find_map(|way| {
            let kind = name
                .strip_prefix("buffer_page_")?
                .strip_prefix(way)?
                .strip_prefix('_')?;
            Some((way, kind))
        });

        if subsystem == "buffer_page_io" {
            if let Some((way, kind)) = io {
                let name = format!("{PREFIX}_buffer_page_{way}_total");
                page.counter(
                    &name,
                    "Buffer pages read or written.",
                    &[("type", kind)],
                    value,
                );
            }
        } else if let Some(state) = name
            .strip_prefix("buffer_pool_pages_")
            .filter(|_| subsystem == "buffer")
        {
            write_buffer_pages(&mut page, &format!("{PREFIX}_buffer_pool"), state, value);
        } else if matches!(cell("type"), Some("counter" | "status_counter")) && value >= 0.0 {
            page.counter(
                &format!("{PREFIX}_{subsystem}_{name}_total"),
                help,
                &[],
                value,
            );
        } else {
            page.gauge(&format!("{PREFIX}_{subsystem}_{name}"), help, &[], value);
        }
    }
}

/// Writes `query_response_time`: upper bound, query count and total seconds per bucket.
pub(super) fn response_times(rows: &ResultSet, name: &str, page: &mut Exposition) {
    if rows.rows.is_empty() {
        return;
    }
    let mut count = 0.0;
    let mut sum = 0.0;
    let name = format!("mysql_info_schema_{name}query_response_time_seconds");
    let mut family = page.family(
        &name,
        "Histogram of query response times, in seconds.",
        MetricKind::Histogram,
    );
    for row in &rows.rows {
        let number = |at: usize| row.get(at)?.as_deref()?.trim().parse::<f64>().ok();
        count += number(1).unwrap_or(0.0);
        sum += number(2).unwrap_or(0.0);
        // The overflow row has text instead of a bound.
        if let Some(longest) = number(0) {
            family.sample("_bucket", &[("le", &format_bound(longest))], count);
        }
    }
    family
        .sample("_bucket", &[("le", "+Inf")], count)
        .sample("_sum", &[], sum)
        .sample("_count", &[], count);
}

/// `processlist`: user, host, command, state, threads, seconds.
pub(super) fn write_processes(
    rows: &ResultSet,
    by_user: bool,
    by_host: bool,
    page: &mut Exposition,
) {
    let mut states: BTreeMap<[String; 2], (f64, f64)> = BTreeMap::new();
    let mut users = BTreeMap::new();
    let mut hosts = BTreeMap::new();
    for row in &rows.rows {
        let text = |at: usize| row.get(at).and_then(Option::as_deref).unwrap_or_default();
        let number = |at| text(at).parse().unwrap_or(0.0);
        let state = states
            .entry([plain_state(text(2)), plain_state(text(3))])
            .or_default();
        state.0 += number(4);
        state.1 += number(5);
        *users.entry(text(0)).or_insert(0.0) += number(4);
        let host = Some(text(1)).filter(|host| !host.is_empty());
        *hosts.entry(host.unwrap_or("unknown")).or_insert(0.0) += number(4);
    }

    let mut page = ExpositionWriter::new(page);
    for ([command, state], (threads, seconds)) in &states {
        let labels: &[(&str, &str)] = &[("command", command), ("state", state)];
        page.gauge(
            "mysql_info_schema_processlist_threads",
            "Number of threads by command and state.",
            labels,
            *threads,
        );
        page.gauge(
            "mysql_info_schema_processlist_seconds",
            "Total time that threads have been in the state, in seconds.",
            labels,
            *seconds,
        );
    }

    let mut each = |wanted, by, label, samples: BTreeMap<&str, f64>| {
        let name = format!("mysql_info_schema_processlist_processes_by_{by}");
        for (value, threads) in samples.into_iter().filter(|_| wanted) {
            page.gauge(
                &name,
                "Number of threads by user or host.",
                &[(label, value)],
                threads,
            );
        }
    };
    each(by_user, "user", "mysql_user", users);
    each(by_host, "host", "client_host", hosts);
}

/// Converts a state to a label value as mysqld_exporter does.
fn plain_state(state: &str) -> String {
    match state
        .to_lowercase()
        .replace([';', ',', ':', '.', '(', ')'], "")
        .replace([' ', '-'], "_")
    {
        state if state.is_empty() => "unknown".to_owned(),
        state => state,
    }
}

/// `rocksdb_perf_context`: database, table, partition, name, value.
pub(super) fn write_rocksdb(rows: &ResultSet, page: &mut Exposition) {
    for row in &rows.rows {
        let [schema, table, part, Some(name), Some(value)] = &row[..] else {
            continue;
        };
        let text = |value: &'_ Option<String>| value.clone().unwrap_or_default();
        let values = [text(schema), text(table), text(part)];
        let labels = [
            ("schema", &*values[0]),
            ("table", &*values[1]),
            ("part", &*values[2]),
        ];
        if let Ok(value) = value.parse() {
            let name = format!(
                "mysql_info_schema_rocksdb_perf_context_{}",
                name.to_lowercase()
            );
            ExpositionWriter::new(page).counter(
                &name,
                "RocksDB performance counter of a table.",
                &labels,
                value,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render_samples(write: impl Fn(&mut Exposition)) -> Vec<String> {
        let mut page = Exposition::new();
        write(&mut page);
        let text = page.finish();
        text.lines()
            .filter(|line| !line.starts_with("# HELP"))
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn statistic_types_match_mysqld_exporter() {
        let columns = [
            "USER",
            "TOTAL_CONNECTIONS",
            "BUSY_TIME",
            "ROWS_READ",
            "NEW_COLUMN",
        ];
        let rows = ResultSet::from_table(&columns, &[&["app", "3", "1.5", "9", "1"]]);
        assert_eq!(
            render_samples(|page| write_users(&rows, page)),
            [
                "# TYPE mysql_info_schema_user_statistics_busy_seconds_total counter",
                "mysql_info_schema_user_statistics_busy_seconds_total{user=\"app\"} 1.5",
                "# TYPE mysql_info_schema_user_statistics_new_column untyped",
                "mysql_info_schema_user_statistics_new_column{user=\"app\"} 1",
                "# TYPE mysql_info_schema_user_statistics_rows_read_total counter",
                "mysql_info_schema_user_statistics_rows_read_total{user=\"app\"} 9",
                "# TYPE mysql_info_schema_user_statistics_total_connections counter",
                "mysql_info_schema_user_statistics_total_connections{user=\"app\"} 3",
            ]
        );
    }

    #[test]
    fn response_times_are_a_histogram() {
        let rows = ResultSet::from_table(
            &[],
            &[
                &["0.000010", "4", "0.02"],
                &["1.0", "1", "0.5"],
                &["TOO LONG", "1", "TOO LONG"],
            ],
        );
        assert_eq!(
            render_samples(|page| response_times(&rows, "", page)),
            [
                "# TYPE mysql_info_schema_query_response_time_seconds histogram",
                "mysql_info_schema_query_response_time_seconds_bucket{le=\"1e-05\"} 4",
                "mysql_info_schema_query_response_time_seconds_bucket{le=\"1\"} 5",
                "mysql_info_schema_query_response_time_seconds_bucket{le=\"+Inf\"} 6",
                "mysql_info_schema_query_response_time_seconds_sum 0.52",
                "mysql_info_schema_query_response_time_seconds_count 6",
            ]
        );
    }

    #[test]
    fn threads_are_counted_by_state_user_and_host() {
        let rows = ResultSet::from_table(
            &[],
            &[
                &["app", "10.0.0.1", "Query", "Sending data", "2", "5"],
                &["app", "", "Sleep", "", "1", "60"],
            ],
        );
        let samples = render_samples(|page| write_processes(&rows, true, false, page));
        let samples: Vec<&str> = samples
            .iter()
            .map(String::as_str)
            .filter(|line| !line.starts_with('#'))
            .collect();
        assert_eq!(
            samples,
            [
                "mysql_info_schema_processlist_processes_by_user{mysql_user=\"app\"} 3",
                "mysql_info_schema_processlist_seconds{command=\"query\",state=\"sending_data\"} 5",
                "mysql_info_schema_processlist_seconds{command=\"sleep\",state=\"unknown\"} 60",
                "mysql_info_schema_processlist_threads{command=\"query\",state=\"sending_data\"} 2",
                "mysql_info_schema_processlist_threads{command=\"sleep\",state=\"unknown\"} 1",
            ]
        );
    }

    #[test]
    fn innodb_metrics_are_grouped_into_families() {
        let columns = ["NAME", "SUBSYSTEM", "COUNT", "TYPE", "COMMENT", "STATUS"];
        let rows = ResultSet::from_table(
            &columns,
            &[
                &[
                    "lock_timeouts",
                    "lock",
                    "3",
                    "counter",
                    "Lock timeouts",
                    "enabled",
                ],
                &[
                    "buffer_page_read_index_leaf",
                    "buffer_page_io",
                    "7",
                    "counter",
                    "",
                    "enabled",
                ],
                &[
                    "buffer_pool_pages_dirty",
                    "buffer",
                    "2",
                    "value",
                    "",
                    "enabled",
                ],
                &["off", "lock", "3", "counter", "", "disabled"],
            ],
        );

        let samples = render_samples(|page| innodb_metrics(&rows, page));
        let samples: Vec<&str> = samples
            .iter()
            .map(String::as_str)
            .filter(|line| !line.starts_with('#'))
            .collect();
        assert_eq!(
            samples,
            [
                "mysql_info_schema_innodb_metrics_buffer_page_read_total{type=\"index_leaf\"} 7",
                "mysql_info_schema_innodb_metrics_buffer_pool_dirty_pages 2",
                "mysql_info_schema_innodb_metrics_lock_lock_timeouts_total 3",
            ]
        );
    }
}
