//! Cluster-wide metrics: health, cluster settings, index settings and data streams.

use std::collections::BTreeMap;

use serde_json::Value;

use super::rows::{parse_mappings, text_at, write_metrics};
use crate::page::ExpositionWriter;

const HEALTH: &str = "\
active_primary_shards cluster_health_active_primary_shards gauge - Number of active primary shards.
active_shards cluster_health_active_shards gauge - Number of active shards, including replicas.
delayed_unassigned_shards cluster_health_delayed_unassigned_shards gauge - Number of shards whose allocation is delayed.
initializing_shards cluster_health_initializing_shards gauge - Number of initializing shards.
number_of_data_nodes cluster_health_number_of_data_nodes gauge - Number of data nodes.
number_of_in_flight_fetch cluster_health_number_of_in_flight_fetch gauge - Number of shard information requests in flight.
task_max_waiting_in_queue_millis cluster_health_task_max_waiting_in_queue_millis gauge - Milliseconds for which the oldest task has waited.
number_of_nodes cluster_health_number_of_nodes gauge - Number of nodes.
number_of_pending_tasks cluster_health_number_of_pending_tasks gauge - Number of pending cluster state changes.
relocating_shards cluster_health_relocating_shards gauge - Number of relocating shards.
unassigned_shards cluster_health_unassigned_shards gauge - Number of unassigned shards.
";

const STREAM: &str = "\
backing_indices data_stream_backing_indices_total counter - Number of backing indices of the data stream.
store_size_bytes data_stream_store_size_bytes counter - Size of the data stream, in bytes.
";

/// Writes the response of `/_cluster/health`.
pub(super) fn write_health(response: &Value, page: &mut ExpositionWriter) {
    let cluster = ("cluster", text_at(response, &["cluster_name"]));
    write_metrics(response, &parse_mappings(HEALTH), &[cluster], page);
    for color in ["green", "yellow", "red"] {
        let is_current = text_at(response, &["status"]) == color;
        let help = "Whether the cluster health has the given color.";
        let labels = [cluster, ("color", color)];
        let is_current = f64::from(u8::from(is_current));
        page.gauge(
            "elasticsearch_cluster_health_status",
            help,
            &labels,
            is_current,
        );
    }
}

/// Writes the response of `/_cluster/settings`, or zeros if the request failed.
pub(super) fn write_settings(response: Option<&Value>, page: &mut ExpositionWriter) {
    // Ordered by precedence.
    let setting = |path: &str| {
        let mut levels = ["transient", "persistent", "defaults"].into_iter();
        levels.find_map(|level| {
            response?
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
    let help = "Shard allocation setting: 0 all, 1 primaries, 2 new primaries, 3 none.";
    let name = "elasticsearch_clustersettings_stats_shard_allocation_enabled";
    page.gauge(name, help, &[], allocation);
    let max = setting("max_shards_per_node").and_then(|max| max.parse().ok());
    let help = "Maximum number of shards per node.";
    let name = "elasticsearch_clustersettings_stats_max_shards_per_node";
    page.gauge(name, help, &[], max.unwrap_or(0.0));
}

/// Writes the response of `/_all/_settings`. If the request failed, no indices are reported.
pub(super) fn write_index_settings(
    response: Option<&BTreeMap<String, Value>>,
    page: &mut ExpositionWriter,
) {
    let mut read_only = 0.0;
    for (index, settings) in response.into_iter().flatten() {
        let setting = |path: &str| settings.pointer(&format!("/settings/index/{path}"));
        // Elasticsearch sets this itself when a disk is nearly full.
        let block = setting("blocks/read_only_allow_delete");
        if block.and_then(Value::as_str) == Some("true") {
            read_only += 1.0;
        }
        let limit = setting("mapping/total_fields/limit").and_then(Value::as_str);
        let limit = limit.and_then(|limit| limit.parse().ok());
        let help = "Maximum number of fields in the index.";
        let name = "elasticsearch_indices_settings_total_fields";
        page.gauge(name, help, &[("index", index)], limit.unwrap_or(FIELDS));
    }
    let help = "Number of read-only indices, usually caused by nearly full disks.";
    let name = "elasticsearch_indices_settings_stats_read_only_indices";
    page.gauge(name, help, &[], read_only);
}

/// Elasticsearch's default field limit.
const FIELDS: f64 = 1000.0;

/// Writes the response of `/_data_stream/*/_stats`.
pub(super) fn write_streams(response: &Value, page: &mut ExpositionWriter) {
    let rows = parse_mappings(STREAM);
    let streams = response.get("data_streams").and_then(Value::as_array);
    for stream in streams.into_iter().flatten() {
        let name = text_at(stream, &["data_stream"]);
        write_metrics(stream, &rows, &[("data_stream", name)], page);
    }
}
