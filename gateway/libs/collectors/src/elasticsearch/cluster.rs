//! What the cluster tells as a whole: its health, its settings, those of the indices, and its data streams.

use std::collections::BTreeMap;

use serde_json::Value;

use super::rows::{rows, show, text};
use crate::page::Page;

const HEALTH: &str = "\
active_primary_shards cluster_health_active_primary_shards gauge - Primary shards that work.
active_shards cluster_health_active_shards gauge - Shards that work, with replicas.
delayed_unassigned_shards cluster_health_delayed_unassigned_shards gauge - Shards that wait for their node to come back.
initializing_shards cluster_health_initializing_shards gauge - Shards that are being made.
number_of_data_nodes cluster_health_number_of_data_nodes gauge - Nodes with data.
number_of_in_flight_fetch cluster_health_number_of_in_flight_fetch gauge - Questions about shards that are under way.
task_max_waiting_in_queue_millis cluster_health_task_max_waiting_in_queue_millis gauge - Milliseconds for which the oldest task has waited.
number_of_nodes cluster_health_number_of_nodes gauge - Nodes.
number_of_pending_tasks cluster_health_number_of_pending_tasks gauge - Changes of the cluster that wait.
relocating_shards cluster_health_relocating_shards gauge - Shards that move to another node.
unassigned_shards cluster_health_unassigned_shards gauge - Shards that no node has.
";

const STREAM: &str = "\
backing_indices data_stream_backing_indices_total counter - Indices behind a data stream.
store_size_bytes data_stream_store_size_bytes counter - Bytes of a data stream.
";

/// Shows an answer to `/_cluster/health`.
pub(super) fn write_health(answer: &Value, page: &mut Page) {
    let cluster = ("cluster", text(answer, &["cluster_name"]));
    show(answer, &rows(HEALTH), &[cluster], page);
    for color in ["green", "yellow", "red"] {
        let is_so = text(answer, &["status"]) == color;
        let help = "Whether this is how the cluster is.";
        let labels = [cluster, ("color", color)];
        let is_so = f64::from(u8::from(is_so));
        page.gauge("elasticsearch_cluster_health_status", help, &labels, is_so);
    }
}

/// Shows an answer to `/_cluster/settings`, or zeros if there is none.
pub(super) fn write_settings(answer: Option<&Value>, page: &mut Page) {
    // What was set last counts first.
    let setting = |path: &str| {
        let mut levels = ["transient", "persistent", "defaults"].into_iter();
        levels.find_map(|level| {
            answer?
                .pointer(&format!("/{level}/cluster/{path}"))?
                .as_str()
        })
    };
    let allocation = match setting("routing/allocation/enable") {
        Some("primaries") => 1.0,
        Some("new_primaries") => 2.0,
        Some("none") => 3.0,
        _ => 0.0,
    };
    let help =
        "Which shards may be given to nodes: all are 0, primaries 1, new primaries 2, none 3.";
    let name = "elasticsearch_clustersettings_stats_shard_allocation_enabled";
    page.gauge(name, help, &[], allocation);
    let max = setting("max_shards_per_node").and_then(|max| max.parse().ok());
    let help = "Shards that a node may have.";
    let name = "elasticsearch_clustersettings_stats_max_shards_per_node";
    page.gauge(name, help, &[], max.unwrap_or(0.0));
}

/// Shows an answer to `/_all/_settings`, or that nothing is known of indices if there is none.
pub(super) fn write_index_settings(answer: Option<&BTreeMap<String, Value>>, page: &mut Page) {
    let mut read_only = 0.0;
    for (index, found) in answer.into_iter().flatten() {
        let of_index = |path: &str| found.pointer(&format!("/settings/index/{path}"));
        // Elasticsearch sets this itself when a disk is nearly full.
        let block = of_index("blocks/read_only_allow_delete");
        if block.and_then(Value::as_str) == Some("true") {
            read_only += 1.0;
        }
        let limit = of_index("mapping/total_fields/limit").and_then(Value::as_str);
        let limit = limit.and_then(|limit| limit.parse().ok());
        let help = "Fields that an index may have.";
        let name = "elasticsearch_indices_settings_total_fields";
        page.gauge(name, help, &[("index", index)], limit.unwrap_or(FIELDS));
    }
    let help = "Indices that take no writes, as when disks are nearly full.";
    let name = "elasticsearch_indices_settings_stats_read_only_indices";
    page.gauge(name, help, &[], read_only);
}

/// Fields that an index may have where nobody says otherwise.
const FIELDS: f64 = 1000.0;

/// Shows an answer to `/_data_stream/*/_stats`.
pub(super) fn write_streams(answer: &Value, page: &mut Page) {
    let rows = rows(STREAM);
    let streams = answer.get("data_streams").and_then(Value::as_array);
    for stream in streams.into_iter().flatten() {
        let name = text(stream, &["data_stream"]);
        show(stream, &rows, &[("data_stream", name)], page);
    }
}
