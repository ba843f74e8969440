//! Tests with shortened server responses.

use std::time::Duration;

use protos::prometheus::exposition::Exposition;

use super::{ElasticsearchCollector, ElasticsearchOptions};
use crate::web::testing::mock_transport;

const ABOUT: &str = r#"{"cluster_name": "shop", "cluster_uuid": "u",
    "version": {"number": "8.15.0", "build_hash": "h", "build_date": "d", "lucene_version": "9.11.1"}}"#;
const HEALTH: &str = r#"{"cluster_name": "shop", "status": "yellow", "active_shards": 7,
    "task_max_waiting_in_queue_millis": 12}"#;
const NODES: &str = r#"{"cluster_name": "shop", "nodes": {"id": {
    "name": "n1", "host": "10.0.0.1", "roles": ["data_hot", "cluster_manager"], "http": {"current_open": 1},
    "os": {"cpu": {"load_average": {"1m": 0.5}, "percent": 3}},
    "indices": {"indexing": {"is_throttled": true, "index_time_in_millis": 1500}},
    "jvm": {"gc": {"collectors": {"young": {"collection_count": 4, "collection_time_in_millis": 20}}}},
    "breakers": {"request": {"tripped": 2}},
    "thread_pool": {"write": {"queue": 5}},
    "fs": {"data": [{"mount": "/ (x)", "path": "/data", "free_in_bytes": 9}],
        "io_stats": {"devices": [{"device_name": "sda", "operations": 8}]}}
    }}}"#;
const INDICES: &str = r#"{"indices": {"logs": {
    "primaries": {"docs": {"count": 3}}, "total": {"docs": {"count": 6}, "search": {"query_time_in_millis": 250}},
    "shards": {"0": [{"routing": {"node": "id", "primary": true}, "docs": {"count": 3}}]}}}}"#;
const SNAPSHOTS: &str = r#"{"snapshots": [
    {"state": "SUCCESS", "version": "8.15.0", "start_time_in_millis": 1700000000999},
    {"state": "FAILED", "version": "8.15.0", "start_time_in_millis": 1700000100000, "indices": ["logs"],
        "failures": [{}], "shards": {"total": 2, "failed": 1, "successful": 1}}]}"#;
const SETTINGS: &str = r#"{"persistent": {"cluster": {"routing": {"allocation": {"enable": "none"}}}},
    "transient": {}, "defaults": {"cluster": {"max_shards_per_node": "1000",
        "routing": {"allocation": {"enable": "all"}}}}}"#;
const OF_INDICES: &str = r#"{"logs": {"settings": {"index": {"blocks": {"read_only_allow_delete": "true"}}}},
    "big": {"settings": {"index": {"mapping": {"total_fields": {"limit": "2000"}}}}}}"#;

fn enable_all() -> ElasticsearchOptions {
    ElasticsearchOptions {
        node: Some("_local".to_owned()),
        indices: true,
        shards: true,
        aliases: true,
        index_settings: true,
        cluster_settings: true,
        snapshots: true,
        snapshot_policies: true,
        data_streams: true,
        about_interval: Duration::from_secs(300),
        timeout: Duration::from_secs(5),
    }
}

#[tokio::test]
async fn metrics_match_elasticsearch_exporter() {
    let web = mock_transport(&[
        ("/", 200, ABOUT),
        ("/_cluster/health", 200, HEALTH),
        ("/_nodes/_local/stats", 200, NODES),
        (
            "/_all/_stats?ignore_unavailable=true&level=shards",
            200,
            INDICES,
        ),
        ("/_alias", 200, r#"{"logs": {"aliases": {"all": {}}}}"#),
        ("/_snapshot", 200, r#"{"my repo": {}, "broken": {}}"#),
        ("/_snapshot/my%20repo/_all", 200, SNAPSHOTS),
        ("/_slm/status", 200, r#"{"operation_mode": "RUNNING"}"#),
        (
            "/_slm/stats",
            200,
            r#"{"retention_deletion_time_millis": 1400, "policy_stats": [{"policy": "daily", "snapshots_taken": 2}]}"#,
        ),
        ("/_cluster/settings?include_defaults=true", 200, SETTINGS),
        ("/_all/_settings", 200, OF_INDICES),
        (
            "/_data_stream/*/_stats",
            200,
            r#"{"data_streams": [{"data_stream": "s", "backing_indices": 2}]}"#,
        ),
    ]);

    let server = ElasticsearchCollector::new(web, "http://es:9200".to_owned(), enable_all());
    let mut page = Exposition::new();
    server.collect(&mut page).await;
    let text = page.finish();

    let node = "cluster=\"shop\",host=\"10.0.0.1\",name=\"n1\",es_master_node=\"true\",es_data_node=\"true\",\
                es_ingest_node=\"false\",es_client_node=\"true\"";
    let snapshot = "repository=\"my repo\",state=\"FAILED\",version=\"8.15.0\"";
    for line in [
        "clusterinfo_version_info{cluster=\"shop\",cluster_uuid=\"u\",build_date=\"d\",build_hash=\"h\",\
         version=\"8.15.0\",lucene_version=\"9.11.1\"} 1",
        "clusterinfo_up{url=\"http://es:9200\"} 1",
        "cluster_health_up 1",
        "cluster_health_status{cluster=\"shop\",color=\"yellow\"} 1",
        "cluster_health_status{cluster=\"shop\",color=\"red\"} 0",
        "cluster_health_task_max_waiting_in_queue_millis{cluster=\"shop\"} 12",
        "nodes_roles{cluster=\"shop\",host=\"10.0.0.1\",name=\"n1\",role=\"data_hot\"} 1",
        &format!("os_load1{{{node}}} 0.5"),
        &format!("indices_indexing_is_throttled{{{node}}} 1"),
        &format!("indices_indexing_index_time_seconds_total{{{node}}} 1.5"),
        &format!("jvm_gc_collection_seconds_sum{{{node},gc=\"young\"}} 0.02"),
        &format!("jvm_memory_pool_max_bytes{{{node},pool=\"old\"}} 0"),
        &format!("breakers_tripped{{{node},breaker=\"request\"}} 2"),
        &format!("thread_pool_queue_count{{{node},type=\"write\"}} 5"),
        &format!("filesystem_data_free_bytes{{{node},mount=\"/ (x)\",path=\"/data\"}} 9"),
        &format!("filesystem_io_stats_device_operations_count{{{node},device=\"sda\"}} 8"),
        "indices_docs_primary{index=\"logs\",cluster=\"shop\"} 3",
        "index_stats_search_query_time_seconds_total{index=\"logs\",cluster=\"shop\"} 0.25",
        "indices_shards_docs{index=\"logs\",shard=\"0\",node=\"id\",primary=\"true\",cluster=\"shop\"} 3",
        "indices_aliases{index=\"logs\",alias=\"all\",cluster=\"shop\"} 1",
        "snapshot_stats_number_of_snapshots{repository=\"my repo\"} 2",
        "snapshot_stats_latest_snapshot_timestamp_seconds{repository=\"my repo\"} 1700000000",
        &format!("snapshot_stats_snapshot_number_of_failures{{{snapshot}}} 1"),
        &format!("snapshot_stats_snapshot_failed_shards{{{snapshot}}} 1"),
        "slm_stats_operation_mode{operation_mode=\"RUNNING\"} 1",
        "slm_stats_retention_deletion_time_seconds 1.4",
        "slm_stats_snapshots_taken_total{policy=\"daily\"} 2",
        "clustersettings_stats_shard_allocation_enabled 3",
        "clustersettings_stats_max_shards_per_node 1000",
        "indices_settings_stats_read_only_indices 1",
        "indices_settings_total_fields{index=\"big\"} 2000",
        "indices_settings_total_fields{index=\"logs\"} 1000",
        "data_stream_backing_indices_total{data_stream=\"s\"} 2",
    ] {
        let line = format!("\nelasticsearch_{line}\n");
        assert!(text.contains(&line), "{line} is missing in {text}");
    }
}

#[tokio::test]
async fn failed_request_omits_only_its_metrics() {
    let web = mock_transport(&[
        ("/_cluster/health", 200, "<html>"),
        ("/_nodes/_local/stats", 200, NODES),
    ]);
    let options = ElasticsearchOptions {
        indices: false,
        shards: false,
        ..enable_all()
    };
    let server = ElasticsearchCollector::new(web, "http://es:9200".to_owned(), options);
    let mut page = Exposition::new();
    server.collect(&mut page).await;
    server.collect(&mut page).await;
    let text = page.finish();
    for line in [
        "clusterinfo_up{url=\"http://es:9200\"} 0",
        "cluster_health_up 0",
        "cluster_health_json_parse_failures 2",
        "node_stats_up 1",
        "node_stats_total_scrapes 2",
        "slm_stats_up 0",
        "slm_stats_json_parse_failures 0",
        "clustersettings_stats_max_shards_per_node 0",
    ] {
        let line = format!("\nelasticsearch_{line}\n");
        assert!(text.contains(&line), "{line} is missing in {text}");
    }
    assert!(!text.contains("index_stats"), "{text}");
}
