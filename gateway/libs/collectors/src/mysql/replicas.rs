//! Replication metrics. Their column names depend on the server version.

use protos::prometheus::{MetricKind, exposition::Exposition};

use super::status::parse_number;
use crate::{page::ExpositionWriter, sql::ResultSet};

/// Returns the first non-empty value among these columns.
fn first_value<'a>(rows: &ResultSet, row: &'a [Option<String>], names: &[&str]) -> &'a str {
    let mut values = names.iter().filter_map(|name| rows.value(row, name));
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

/// Writes `SHOW SLAVE STATUS`, or `SHOW REPLICA STATUS` since MySQL 8.4. The latter is exposed
/// under both old and new names.
pub(super) fn write_sources(rows: &ResultSet, page: &mut Exposition) {
    const HELP: &str = "A value of SHOW SLAVE STATUS.";
    for row in &rows.rows {
        let labels = [
            (
                "master_host",
                first_value(rows, row, &["Master_Host", "Source_Host"]),
            ),
            (
                "master_uuid",
                first_value(rows, row, &["Master_UUID", "Source_UUID"]),
            ),
            ("channel_name", first_value(rows, row, &["Channel_Name"])),
            (
                "connection_name",
                first_value(rows, row, &["Connection_name"]),
            ),
        ];
        for (name, value) in rows.columns.iter().zip(row) {
            let Some(value) = value.as_deref().and_then(parse_number) else {
                continue;
            };
            let name = name.to_lowercase();
            let old = name.replace("source", "master").replace("replica", "slave");
            let names = [Some(&name), Some(&old).filter(|old| **old != name)];
            for name in names.into_iter().flatten() {
                let name = format!("mysql_slave_status_{name}");
                page.family(&name, HELP, MetricKind::Unknown)
                    .sample("", &labels, value);
            }
        }
        for name in ["Gtid_IO_Pos", "Gtid_Slave_Pos"] {
            for position in first_value(rows, row, &[name]).split(',') {
                let [domain, server, sequence] = position.split('-').collect::<Vec<_>>()[..] else {
                    continue;
                };
                let Ok(sequence) = sequence.parse() else {
                    continue;
                };
                let own = [("domain_id", domain), ("server_id", server)];
                let labels: Vec<_> = labels.into_iter().chain(own).collect();
                let name = format!("mysql_slave_status_{}", name.to_lowercase());
                page.family(&name, HELP, MetricKind::Gauge)
                    .sample("", &labels, sequence);
            }
        }
    }
}

/// Writes `SHOW SLAVE HOSTS`, or `SHOW REPLICAS` since MySQL 8.4.
pub(super) fn write_hosts(rows: &ResultSet, page: &mut Exposition) {
    for row in &rows.rows {
        let labels = [
            ("server_id", first_value(rows, row, &["Server_id"])),
            ("slave_host", first_value(rows, row, &["Host"])),
            ("port", first_value(rows, row, &["Port"])),
            (
                "master_id",
                first_value(rows, row, &["Master_id", "Source_Id"]),
            ),
            (
                "slave_uuid",
                first_value(rows, row, &["Slave_UUID", "Replica_UUID"]),
            ),
        ];
        ExpositionWriter::new(page).info(
            "mysql_heartbeat_mysql_slave_hosts_info",
            "A replica that is registered with this server.",
            &labels,
        );
    }
}

/// Writes the members of a replication group, with all columns as labels.
pub(super) fn write_members(rows: &ResultSet, page: &mut Exposition) {
    for row in &rows.rows {
        let names: Vec<String> = rows
            .columns
            .iter()
            .map(|name| name.to_lowercase())
            .collect();
        let labels = names.iter().zip(row);
        let labels: Vec<(&str, &str)> = labels
            .map(|(name, value)| (name.as_str(), value.as_deref().unwrap_or_default()))
            .collect();
        let name = "mysql_perf_schema_replication_group_member_info";
        ExpositionWriter::new(page).info(name, "A member of the replication group.", &labels);
    }
}

/// `SHOW BINARY LOGS`.
pub(super) fn binary_logs(rows: &ResultSet, page: &mut Exposition) {
    let Some([Some(last), ..]) = rows.rows.last().map(Vec::as_slice) else {
        return;
    };
    let sizes = rows
        .rows
        .iter()
        .filter_map(|row| row.get(1)?.as_deref()?.parse::<f64>().ok());
    let number = last
        .rsplit('.')
        .next()
        .and_then(|number| number.parse().ok());

    let mut page = ExpositionWriter::new(page);
    page.gauge(
        "mysql_binlog_size_bytes",
        "Total size of the binary logs, in bytes.",
        &[],
        sizes.sum(),
    );
    page.gauge(
        "mysql_binlog_files",
        "Number of binary log files.",
        &[],
        rows.rows.len() as f64,
    );
    page.gauge(
        "mysql_binlog_file_number",
        "Sequence number of the current binary log file.",
        &[],
        number.unwrap_or(0.0),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render_samples(write: fn(&ResultSet, &mut Exposition), rows: &ResultSet) -> Vec<String> {
        let mut page = Exposition::new();
        write(rows, &mut page);
        let text = page.finish();
        text.lines()
            .filter(|line| !line.starts_with('#'))
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn replica_status_uses_old_and_new_names() {
        let columns = [
            "Source_Host",
            "Replica_IO_Running",
            "Seconds_Behind_Source",
            "Source_Log_File",
        ];
        let rows = ResultSet::from_table(&columns, &[&["db1", "Yes", "-", "binlog.000003"]]);
        let labels =
            "{master_host=\"db1\",master_uuid=\"\",channel_name=\"\",connection_name=\"\"}";
        assert_eq!(
            render_samples(write_sources, &rows),
            [
                format!("mysql_slave_status_replica_io_running{labels} 1"),
                format!("mysql_slave_status_slave_io_running{labels} 1"),
            ]
        );
    }

    #[test]
    fn mariadb_gtid_positions_by_domain() {
        let columns = [
            "Connection_name",
            "Master_Host",
            "Seconds_Behind_Master",
            "Gtid_IO_Pos",
        ];
        let rows = ResultSet::from_table(&columns, &[&["main", "db1", "4", "0-1-100,1-2-7"]]);
        let labels =
            "{master_host=\"db1\",master_uuid=\"\",channel_name=\"\",connection_name=\"main\"";
        assert_eq!(
            render_samples(write_sources, &rows),
            [
                format!(
                    "mysql_slave_status_gtid_io_pos{labels},domain_id=\"0\",server_id=\"1\"}} 100"
                ),
                format!(
                    "mysql_slave_status_gtid_io_pos{labels},domain_id=\"1\",server_id=\"2\"}} 7"
                ),
                format!("mysql_slave_status_seconds_behind_master{labels}}} 4"),
            ]
        );
    }

    #[test]
    fn sums_binary_log_sizes() {
        let rows = ResultSet::from_table(
            &["Log_name", "File_size"],
            &[&["binlog.000009", "100"], &["binlog.000010", "50"]],
        );
        assert_eq!(
            render_samples(binary_logs, &rows),
            [
                "mysql_binlog_file_number 10",
                "mysql_binlog_files 2",
                "mysql_binlog_size_bytes 150"
            ]
        );
    }
}
