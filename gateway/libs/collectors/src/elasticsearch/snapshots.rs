//! Metrics of snapshots and snapshot lifecycle policies.

use serde_json::Value;

use super::rows::{number_at, parse_mappings, text_at, write_metrics};
use crate::page::ExpositionWriter;

const LAST: &str = "\
shards.total snapshot_stats_snapshot_total_shards gauge - Shards of the last snapshot.
shards.failed snapshot_stats_snapshot_failed_shards gauge - Failed shards in the last snapshot.
shards.successful snapshot_stats_snapshot_successful_shards gauge - Successful shards in the last snapshot.
";

const ALL_POLICIES: &str = "\
retention_runs slm_stats_retention_runs_total counter - Retention runs.
retention_failed slm_stats_retention_failed_total counter - Retention runs that failed.
retention_timed_out slm_stats_retention_timed_out_total counter - Retention runs that timed out.
retention_deletion_time_millis slm_stats_retention_deletion_time_seconds gauge - Seconds spent on deleting old snapshots.
total_snapshots_taken slm_stats_total_snapshots_taken_total counter - Snapshots that policies created.
total_snapshots_failed slm_stats_total_snapshots_failed_total counter - Snapshots that policies failed to create.
total_snapshots_deleted slm_stats_total_snapshots_deleted_total counter - Snapshots that policies deleted.
total_snapshot_deletion_failures slm_stats_total_snapshot_deletion_failures_total counter - Snapshots that policies could not delete.
";

const POLICY: &str = "\
snapshots_taken slm_stats_snapshots_taken_total counter - Snapshots that a policy created.
snapshots_failed slm_stats_snapshots_failed_total counter - Snapshots that a policy failed to create.
snapshots_deleted slm_stats_snapshots_deleted_total counter - Snapshots that a policy deleted.
snapshot_deletion_failures slm_stats_snapshot_deletion_failures_total counter - Snapshots that a policy could not delete.
";

/// Writes the response of `/_snapshot/REPOSITORY/_all`.
pub(super) fn write_snapshots(repository: &str, response: &Value, page: &mut ExpositionWriter) {
    let snapshots = response.get("snapshots").and_then(Value::as_array);
    let snapshots = snapshots.map_or(&[][..], Vec::as_slice);
    let start_time = |snapshot: &Value| read_seconds(snapshot, "start_time_in_millis");
    let is_usable =
        |snapshot: &&Value| matches!(text_at(snapshot, &["state"]), "SUCCESS" | "PARTIAL");
    let latest = snapshots.iter().rev().find(is_usable);
    let labels = [("repository", repository)];
    let mut gauge = |name: &str, help: &str, labels: &[(&str, &str)], value| {
        page.gauge(
            &format!("elasticsearch_snapshot_stats_{name}"),
            help,
            labels,
            value,
        );
    };
    let count = |total: Option<usize>| total.unwrap_or_default() as f64;
    gauge(
        "number_of_snapshots",
        "Snapshots.",
        &labels,
        count(Some(snapshots.len())),
    );
    let help = "Unix time at which the oldest snapshot started.";
    let oldest = snapshots.first().map_or(0.0, start_time);
    gauge("oldest_snapshot_timestamp", help, &labels, oldest);
    let help = "Unix time at which the latest successful or partial snapshot started.";
    let latest = latest.map_or(0.0, start_time);
    gauge("latest_snapshot_timestamp_seconds", help, &labels, latest);

    let Some(last) = snapshots.last() else {
        return;
    };
    let labels = [
        ("repository", repository),
        ("state", text_at(last, &["state"])),
        ("version", text_at(last, &["version"])),
    ];
    let length = |name: &str| count(last.get(name).and_then(Value::as_array).map(Vec::len));
    let help = "Indices in the last snapshot.";
    gauge(
        "snapshot_number_of_indices",
        help,
        &labels,
        length("indices"),
    );
    let help = "Number of failures in the last snapshot.";
    gauge(
        "snapshot_number_of_failures",
        help,
        &labels,
        length("failures"),
    );
    let help = "Unix time at which the last snapshot started.";
    gauge(
        "snapshot_start_time_timestamp",
        help,
        &labels,
        start_time(last),
    );
    let help = "Unix time at which the last snapshot finished.";
    let ended = read_seconds(last, "end_time_in_millis");
    gauge("snapshot_end_time_timestamp", help, &labels, ended);
    write_metrics(last, &parse_mappings(LAST), &labels, page);
}

/// Converts a millisecond field to whole seconds.
fn read_seconds(snapshot: &Value, name: &str) -> f64 {
    (number_at(snapshot, &[name]) / 1e3).trunc()
}

/// Writes the responses of `/_slm/status` and `/_slm/stats`.
pub(super) fn write_policies(status: &Value, stats: &Value, page: &mut ExpositionWriter) {
    for mode in ["RUNNING", "STOPPING", "STOPPED"] {
        let is_current = text_at(status, &["operation_mode"]) == mode;
        let help = "Whether snapshot lifecycle management is in the given mode.";
        let labels = [("operation_mode", mode)];
        let is_current = f64::from(u8::from(is_current));
        page.gauge(
            "elasticsearch_slm_stats_operation_mode",
            help,
            &labels,
            is_current,
        );
    }
    write_metrics(stats, &parse_mappings(ALL_POLICIES), &[], page);
    let policies = stats.get("policy_stats").and_then(Value::as_array);
    let rows = parse_mappings(POLICY);
    for policy in policies.into_iter().flatten() {
        let labels = [("policy", text_at(policy, &["policy"]))];
        write_metrics(policy, &rows, &labels, page);
    }
}
