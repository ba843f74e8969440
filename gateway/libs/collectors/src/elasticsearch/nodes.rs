//! Node metrics, from `/_nodes/stats`.

use serde_json::Value;

use super::rows::{parse_mappings, text_at, write_metrics};
use crate::page::ExpositionWriter;

const NODE: &str = "\
os.cpu.load_average.1m os_load1 gauge - Load average of the host over a minute.
os.cpu.load_average.5m os_load5 gauge - Load average of the host over five minutes.
os.cpu.load_average.15m os_load15 gauge - Load average of the host over fifteen minutes.
os.cpu.percent os_cpu_percent gauge - CPU usage of the host, in percent.
os.mem.free_in_bytes os_mem_free_bytes gauge - The host's free memory.
os.mem.used_in_bytes os_mem_used_bytes gauge - The host's used memory.
os.mem.actual_free_in_bytes os_mem_actual_free_bytes gauge - The host's free memory with caches, before version 5.
os.mem.actual_used_in_bytes os_mem_actual_used_bytes gauge - The host's used memory without caches, before version 5.
indices.fielddata.memory_size_in_bytes indices_fielddata_memory_size_bytes gauge - Memory used by the field data cache.
indices.fielddata.evictions indices_fielddata_evictions counter - Evictions from the field data cache.
indices.completion.size_in_bytes indices_completion_size_in_bytes counter - Memory used by the completion suggester.
indices.filter_cache.memory_size_in_bytes indices_filter_cache_memory_size_bytes gauge - Memory used by the filter cache, before version 2.
indices.filter_cache.evictions indices_filter_cache_evictions counter - Evictions from the filter cache, before version 2.
indices.query_cache.memory_size_in_bytes indices_query_cache_memory_size_bytes gauge - Memory used by the query cache.
indices.query_cache.evictions indices_query_cache_evictions counter - Evictions from the query cache.
indices.query_cache.total_count indices_query_cache_total counter - Query cache lookups.
indices.query_cache.cache_size indices_query_cache_cache_size gauge - Queries in the cache.
indices.query_cache.cache_count indices_query_cache_cache_total counter - Queries added to the cache.
indices.query_cache.hit_count indices_query_cache_count counter cache=hit Query cache hits.
indices.query_cache.miss_count indices_query_miss_count counter cache=miss Query cache misses.
indices.request_cache.memory_size_in_bytes indices_request_cache_memory_size_bytes gauge - Memory used by the request cache.
indices.request_cache.evictions indices_request_cache_evictions counter - Evictions from the request cache.
indices.request_cache.hit_count indices_request_cache_count counter cache=hit Request cache hits.
indices.request_cache.miss_count indices_request_miss_count counter cache=miss Request cache misses.
indices.translog.operations indices_translog_operations counter - Operations in the transaction log.
indices.translog.size_in_bytes indices_translog_size_in_bytes counter - Bytes of the transaction log.
indices.get.time_in_millis indices_get_time_seconds counter - Seconds spent on getting documents.
indices.get.total indices_get_total counter - Get operations.
indices.get.missing_time_in_millis indices_get_missing_time_seconds counter - Seconds spent on gets of missing documents.
indices.get.missing_total indices_get_missing_total counter - Gets of missing documents.
indices.get.exists_time_in_millis indices_get_exists_time_seconds counter - Seconds spent on gets of existing documents.
indices.get.exists_total indices_get_exists_total counter - Gets of existing documents.
indices.refresh.total_time_in_millis indices_refresh_time_seconds_total counter - Seconds spent on refreshes.
indices.refresh.total indices_refresh_total counter - Refreshes.
indices.search.query_time_in_millis indices_search_query_time_seconds counter - Seconds spent on queries.
indices.search.query_total indices_search_query_total counter - Queries.
indices.search.fetch_time_in_millis indices_search_fetch_time_seconds counter - Seconds spent on the fetch phase.
indices.search.fetch_total indices_search_fetch_total counter - Search fetch operations.
indices.search.suggest_total indices_search_suggest_total counter - Suggest requests.
indices.search.suggest_time_in_millis indices_search_suggest_time_seconds counter - Seconds spent on suggestions.
indices.search.scroll_total indices_search_scroll_total counter - Scrolls that were completed.
indices.search.scroll_time_in_millis indices_search_scroll_time_seconds counter - Seconds for which scrolls were open.
indices.docs.count indices_docs gauge - Documents on the node.
indices.docs.deleted indices_docs_deleted gauge - Deleted documents not yet merged away on the node.
indices.store.size_in_bytes indices_store_size_bytes gauge - Bytes of the indices on the node.
indices.store.throttle_time_in_millis indices_store_throttle_time_seconds_total counter - Seconds for which writing was throttled.
indices.segments.memory_in_bytes indices_segments_memory_bytes gauge - Memory used by segments.
indices.segments.count indices_segments_count gauge - Segments.
indices.segments.terms_memory_in_bytes indices_segments_terms_memory_in_bytes gauge - Memory used by terms.
indices.segments.index_writer_memory_in_bytes indices_segments_index_writer_memory_in_bytes gauge - Memory used by the index writer.
indices.segments.norms_memory_in_bytes indices_segments_norms_memory_in_bytes gauge - Memory used by norms.
indices.segments.stored_fields_memory_in_bytes indices_segments_stored_fields_memory_in_bytes gauge - Memory used by stored fields.
indices.segments.doc_values_memory_in_bytes indices_segments_doc_values_memory_in_bytes gauge - Memory used by doc values.
indices.segments.fixed_bit_set_memory_in_bytes indices_segments_fixed_bit_set_memory_in_bytes gauge - Memory used by fixed bit sets.
indices.segments.term_vectors_memory_in_bytes indices_segments_term_vectors_memory_in_bytes gauge - Memory used by term vectors.
indices.segments.points_memory_in_bytes indices_segments_points_memory_in_bytes gauge - Memory used by points.
indices.segments.version_map_memory_in_bytes indices_segments_version_map_memory_in_bytes gauge - Memory used by the version map.
indices.flush.total indices_flush_total counter - Flushes.
indices.flush.total_time_in_millis indices_flush_time_seconds counter - Seconds spent on flushes.
indices.warmer.total indices_warmer_total counter - Warmer operations.
indices.warmer.total_time_in_millis indices_warmer_time_seconds_total counter - Seconds spent on warming up.
indices.indexing.index_time_in_millis indices_indexing_index_time_seconds_total counter - Seconds spent on indexing.
indices.indexing.index_total indices_indexing_index_total counter - Documents that were indexed.
indices.indexing.delete_time_in_millis indices_indexing_delete_time_seconds_total counter - Seconds spent on deleting documents.
indices.indexing.delete_total indices_indexing_delete_total counter - Documents that were deleted.
indices.indexing.is_throttled indices_indexing_is_throttled gauge - Whether indexing is throttled.
indices.indexing.throttle_time_in_millis indices_indexing_throttle_time_seconds_total counter - Seconds for which indexing was throttled.
indices.merges.total indices_merges_total counter - Merges of segments.
indices.merges.current indices_merges_current gauge - Merges in progress.
indices.merges.current_size_in_bytes indices_merges_current_size_in_bytes gauge - Bytes of the merges in progress.
indices.merges.total_docs indices_merges_docs_total counter - Documents that were merged.
indices.merges.total_size_in_bytes indices_merges_total_size_bytes_total counter - Bytes that were merged.
indices.merges.total_time_in_millis indices_merges_total_time_seconds_total counter - Seconds spent on merges.
indices.merges.total_throttled_time_in_millis indices_merges_total_throttled_time_seconds_total counter - Seconds for which merges were throttled.
jvm.mem.heap_used_in_bytes jvm_memory_used_bytes gauge area=heap Memory that the JVM uses.
jvm.mem.non_heap_used_in_bytes jvm_memory_used_bytes gauge area=non-heap Memory that the JVM uses.
jvm.mem.heap_max_in_bytes jvm_memory_max_bytes gauge area=heap Memory that the JVM may use.
jvm.mem.heap_committed_in_bytes jvm_memory_committed_bytes gauge area=heap Memory committed by the JVM.
jvm.mem.non_heap_committed_in_bytes jvm_memory_committed_bytes gauge area=non-heap Memory committed by the JVM.
jvm.mem.pools.young.used_in_bytes jvm_memory_pool_used_bytes gauge pool=young Memory that a pool uses.
jvm.mem.pools.young.max_in_bytes jvm_memory_pool_max_bytes counter pool=young Memory that a pool may use.
jvm.mem.pools.young.peak_used_in_bytes jvm_memory_pool_peak_used_bytes counter pool=young Peak memory usage of the pool.
jvm.mem.pools.young.peak_max_in_bytes jvm_memory_pool_peak_max_bytes counter pool=young Peak memory limit of the pool.
jvm.mem.pools.survivor.used_in_bytes jvm_memory_pool_used_bytes gauge pool=survivor Memory that a pool uses.
jvm.mem.pools.survivor.max_in_bytes jvm_memory_pool_max_bytes counter pool=survivor Memory that a pool may use.
jvm.mem.pools.survivor.peak_used_in_bytes jvm_memory_pool_peak_used_bytes counter pool=survivor Peak memory usage of the pool.
jvm.mem.pools.survivor.peak_max_in_bytes jvm_memory_pool_peak_max_bytes counter pool=survivor Peak memory limit of the pool.
jvm.mem.pools.old.used_in_bytes jvm_memory_pool_used_bytes gauge pool=old Memory that a pool uses.
jvm.mem.pools.old.max_in_bytes jvm_memory_pool_max_bytes counter pool=old Memory that a pool may use.
jvm.mem.pools.old.peak_used_in_bytes jvm_memory_pool_peak_used_bytes counter pool=old Peak memory usage of the pool.
jvm.mem.pools.old.peak_max_in_bytes jvm_memory_pool_peak_max_bytes counter pool=old Peak memory limit of the pool.
jvm.buffer_pools.direct.used_in_bytes jvm_buffer_pool_used_bytes gauge type=direct Memory used by the JVM's buffers.
jvm.buffer_pools.mapped.used_in_bytes jvm_buffer_pool_used_bytes gauge type=mapped Memory used by the JVM's buffers.
jvm.uptime_in_millis jvm_uptime_seconds gauge type=mapped Seconds since the JVM started.
process.cpu.percent process_cpu_percent gauge - CPU usage of the server process, in percent.
process.mem.resident_in_bytes process_mem_resident_size_bytes gauge - Resident memory of the server process.
process.mem.share_in_bytes process_mem_share_size_bytes gauge - Shared memory of the server process.
process.mem.total_virtual_in_bytes process_mem_virtual_size_bytes gauge - Virtual memory of the server process.
process.open_file_descriptors process_open_files_count gauge - Open file descriptors.
process.max_file_descriptors process_max_files_descriptors gauge - File descriptor limit.
process.cpu.total_in_millis process_cpu_seconds_total counter - CPU time of the server.
transport.rx_count transport_rx_packets_total counter - Messages from other nodes.
transport.rx_size_in_bytes transport_rx_size_bytes_total counter - Bytes from other nodes.
transport.tx_count transport_tx_packets_total counter - Messages to other nodes.
transport.tx_size_in_bytes transport_tx_size_bytes_total counter - Bytes to other nodes.
";

const COLLECTOR: &str = "\
collection_count jvm_gc_collection_seconds_count counter - Garbage collections.
collection_time_in_millis jvm_gc_collection_seconds_sum counter - Seconds spent on garbage collection.
";

const BREAKER: &str = "\
estimated_size_in_bytes breakers_estimated_size_bytes gauge - Memory usage estimated by the circuit breaker.
limit_size_in_bytes breakers_limit_size_bytes gauge - Memory limit of the circuit breaker.
tripped breakers_tripped counter - Number of times the circuit breaker tripped.
overhead breakers_overhead counter - Overhead factor of the circuit breaker.
";

const THREAD_POOL: &str = "\
completed thread_pool_completed_count counter - Tasks that a pool completed.
rejected thread_pool_rejected_count counter - Tasks that a pool rejected.
active thread_pool_active_count gauge - Active threads.
largest thread_pool_largest_count gauge - Peak number of threads.
queue thread_pool_queue_count gauge - Queued tasks.
threads thread_pool_threads_count gauge - Threads.
";

const DATA: &str = "\
available_in_bytes filesystem_data_available_bytes gauge - Bytes available to the server.
free_in_bytes filesystem_data_free_bytes gauge - Free bytes, including those reserved for root.
total_in_bytes filesystem_data_size_bytes gauge - Bytes of the filesystem.
";

const DEVICE: &str = "\
operations filesystem_io_stats_device_operations_count counter - Operations of a disk.
read_operations filesystem_io_stats_device_read_operations_count counter - Reads of a disk.
write_operations filesystem_io_stats_device_write_operations_count counter - Writes of a disk.
read_kilobytes filesystem_io_stats_device_read_size_kilobytes_sum counter - Kilobytes read from a disk.
write_kilobytes filesystem_io_stats_device_write_size_kilobytes_sum counter - Kilobytes written to a disk.
";

/// Writes the response of `/_nodes/stats`.
pub(super) fn write_nodes(response: &Value, page: &mut ExpositionWriter) {
    let cluster = text_at(response, &["cluster_name"]);
    let tables = [NODE, COLLECTOR, BREAKER, THREAD_POOL, DATA, DEVICE].map(parse_mappings);
    let [node_rows, collectors, breakers, pools, data, devices] = &tables;
    for (_, node) in members_at(response, &["nodes"]) {
        let roles = NodeRoles::from_node(node);
        let node_labels = [
            ("cluster", cluster),
            ("host", text_at(node, &["host"])),
            ("name", text_at(node, &["name"])),
        ];
        for role in &roles.0 {
            let [cluster, host, name] = node_labels;
            let labels = [cluster, host, name, ("role", *role)];
            page.info("elasticsearch_nodes_roles", "Role of a node.", &labels);
        }

        let labels: Vec<_> = node_labels.into_iter().chain(roles.labels()).collect();
        write_metrics(node, node_rows, &labels, page);

        let with_label = |name, value| {
            let own = [(name, value)];
            labels.iter().copied().chain(own).collect::<Vec<_>>()
        };
        for (path, name, table) in [
            (&["jvm", "gc", "collectors"][..], "gc", collectors),
            (&["breakers"], "breaker", breakers),
            (&["thread_pool"], "type", pools),
        ] {
            for (key, stats) in members_at(node, path) {
                write_metrics(stats, table, &with_label(name, key), page);
            }
        }

        for stats in elements_at(node, &["fs", "data"]) {
            let mut labels = with_label("mount", text_at(stats, &["mount"]));
            labels.push(("path", text_at(stats, &["path"])));
            write_metrics(stats, data, &labels, page);
        }
        for stats in elements_at(node, &["fs", "io_stats", "devices"]) {
            let device = text_at(stats, &["device_name"]);
            write_metrics(stats, devices, &with_label("device", device), page);
        }
    }
}

/// The roles of a node.
struct NodeRoles<'a>(Vec<&'a str>);

impl<'a> NodeRoles<'a> {
    fn from_node(node: &'a Value) -> Self {
        let named = elements_at(node, &["roles"]).filter_map(Value::as_str);
        let mut roles: Vec<&str> = named
            .map(|role| match role {
                // OpenSearch's name for the master role.
                "cluster_manager" => "master",
                role => role,
            })
            .collect();
        let mut is_client = true;
        if roles.is_empty() {
            // Before version 5, roles are node attributes.
            for (role, setting) in members_at(node, &["attributes"]) {
                let is_enabled = setting.as_str() != Some("false");
                match role {
                    "client" => is_client = is_enabled,
                    "master" | "data" | "ingest" if is_enabled => roles.push(role),
                    _ => {}
                }
            }
        }
        let serves_http = members_at(node, &["http"]).next().is_some();
        if is_client && serves_http {
            roles.push("client");
        }
        roles.sort();
        roles.dedup();
        Self(roles)
    }

    fn labels(&self) -> [(&'static str, &'static str); 4] {
        let has = |wanted: &str| self.0.contains(&wanted);
        // Data tiers such as `data_hot` and `data_content` count as the data role.
        let has_data = self.0.iter().any(|role| role.starts_with("data"));
        let word = |is_enabled| if is_enabled { "true" } else { "false" };
        [
            ("es_master_node", word(has("master"))),
            ("es_data_node", word(has_data)),
            ("es_ingest_node", word(has("ingest"))),
            ("es_client_node", word(has("client"))),
        ]
    }
}

fn members_at<'a>(json: &'a Value, path: &[&str]) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let json = path.iter().try_fold(json, |json, name| json.get(name));
    let json = json.and_then(Value::as_object).into_iter().flatten();
    json.map(|(name, value)| (name.as_str(), value))
}

fn elements_at<'a>(json: &'a Value, path: &[&str]) -> impl Iterator<Item = &'a Value> {
    let json = path.iter().try_fold(json, |json, name| json.get(name));
    json.and_then(Value::as_array).into_iter().flatten()
}
