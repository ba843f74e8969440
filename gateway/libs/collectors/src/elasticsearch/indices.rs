//! Index metrics, from `/_all/_stats` and `/_alias`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, value::RawValue};

use super::rows::{parse_mappings, text_at, write_metrics};
use crate::page::ExpositionWriter;

const INDEX: &str = "\
primaries.docs.count indices_docs_primary gauge - Documents, in primary shards.
total.docs.count indices_docs_total gauge - Documents, in all shards.
primaries.docs.deleted indices_deleted_docs_primary gauge - Deleted documents not yet merged away, in primary shards.
total.docs.deleted indices_deleted_docs_total gauge - Deleted documents not yet merged away, in all shards.
primaries.store.size_in_bytes indices_store_size_bytes_primary gauge - Size of the index in bytes, in primary shards.
total.store.size_in_bytes indices_store_size_bytes_total gauge - Size of the index in bytes, in all shards.
primaries.segments.count indices_segment_count_primary gauge - Segments, in primary shards.
total.segments.count indices_segment_count_total gauge - Segments, in all shards.
primaries.segments.memory_in_bytes indices_segment_memory_bytes_primary gauge - Memory used by segments, in primary shards.
total.segments.memory_in_bytes indices_segment_memory_bytes_total gauge - Memory used by segments, in all shards.
primaries.segments.terms_memory_in_bytes indices_segment_terms_memory_primary gauge - Memory used by terms, in primary shards.
total.segments.terms_memory_in_bytes indices_segment_terms_memory_total gauge - Memory used by terms, in all shards.
primaries.segments.stored_fields_memory_in_bytes indices_segment_fields_memory_bytes_primary gauge - Memory used by stored fields, in primary shards.
total.segments.stored_fields_memory_in_bytes indices_segment_fields_memory_bytes_total gauge - Memory used by stored fields, in all shards.
primaries.segments.term_vectors_memory_in_bytes indices_segment_term_vectors_memory_primary_bytes gauge - Memory used by term vectors, in primary shards.
total.segments.term_vectors_memory_in_bytes indices_segment_term_vectors_memory_total_bytes gauge - Memory used by term vectors, in all shards.
primaries.segments.norms_memory_in_bytes indices_segment_norms_memory_bytes_primary gauge - Memory used by norms, in primary shards.
total.segments.norms_memory_in_bytes indices_segment_norms_memory_bytes_total gauge - Memory used by norms, in all shards.
primaries.segments.points_memory_in_bytes indices_segment_points_memory_bytes_primary gauge - Memory used by points, in primary shards.
total.segments.points_memory_in_bytes indices_segment_points_memory_bytes_total gauge - Memory used by points, in all shards.
primaries.segments.doc_values_memory_in_bytes indices_segment_doc_values_memory_bytes_primary gauge - Memory used by doc values, in primary shards.
total.segments.doc_values_memory_in_bytes indices_segment_doc_values_memory_bytes_total gauge - Memory used by doc values, in all shards.
primaries.segments.index_writer_memory_in_bytes indices_segment_index_writer_memory_bytes_primary gauge - Memory used by the index writer, in primary shards.
total.segments.index_writer_memory_in_bytes indices_segment_index_writer_memory_bytes_total gauge - Memory used by the index writer, in all shards.
primaries.segments.version_map_memory_in_bytes indices_segment_version_map_memory_bytes_primary gauge - Memory used by the version map, in primary shards.
total.segments.version_map_memory_in_bytes indices_segment_version_map_memory_bytes_total gauge - Memory used by the version map, in all shards.
primaries.segments.fixed_bit_set_memory_in_bytes indices_segment_fixed_bit_set_memory_bytes_primary gauge - Memory used by fixed bit sets, in primary shards.
total.segments.fixed_bit_set_memory_in_bytes indices_segment_fixed_bit_set_memory_bytes_total gauge - Memory used by fixed bit sets, in all shards.
primaries.completion.size_in_bytes indices_completion_bytes_primary gauge - Memory used by the completion suggester, in primary shards.
total.completion.size_in_bytes indices_completion_bytes_total gauge - Memory used by the completion suggester, in all shards.
total.search.query_time_in_millis index_stats_search_query_time_seconds_total counter - Seconds spent on queries.
total.search.query_current search_active_queries gauge - Queries in progress.
total.search.query_total index_stats_search_query_total counter - Queries.
total.search.fetch_time_in_millis index_stats_search_fetch_time_seconds_total counter - Seconds spent on the fetch phase.
total.search.fetch_total index_stats_search_fetch_total counter - Search fetch operations.
total.search.scroll_time_in_millis index_stats_search_scroll_time_seconds_total counter - Seconds for which scrolls were open.
total.search.scroll_current index_stats_search_scroll_current gauge - Scrolls that are open.
total.search.scroll_total index_stats_search_scroll_total counter - Scrolls that were completed.
total.search.suggest_time_in_millis index_stats_search_suggest_time_seconds_total counter - Seconds spent on suggestions.
total.search.suggest_total index_stats_search_suggest_total counter - Suggest requests.
total.indexing.index_time_in_millis index_stats_indexing_index_time_seconds_total counter - Seconds spent on indexing.
total.indexing.index_current index_stats_index_current gauge - Documents that are being indexed.
total.indexing.index_total index_stats_indexing_index_total counter - Documents that were indexed.
total.indexing.delete_time_in_millis index_stats_indexing_delete_time_seconds_total counter - Seconds spent on deleting documents.
total.indexing.delete_total index_stats_indexing_delete_total counter - Documents that were deleted.
total.indexing.noop_update_total index_stats_indexing_noop_update_total counter - Updates that changed nothing.
total.indexing.throttle_time_in_millis index_stats_indexing_throttle_time_seconds_total counter - Seconds for which indexing was throttled.
total.get.time_in_millis index_stats_get_time_seconds_total counter - Seconds spent on getting documents.
total.get.total index_stats_get_total counter - Get operations.
total.merges.total_time_in_millis index_stats_merge_time_seconds_total counter - Seconds spent on merges.
total.merges.total index_stats_merge_total counter - Merges of segments.
total.merges.total_throttled_time_in_millis index_stats_merge_throttle_time_seconds_total counter - Seconds for which merges were throttled.
total.merges.total_stopped_time_in_millis index_stats_merge_stopped_time_seconds_total counter - Seconds for which large merges were paused for smaller ones.
total.merges.total_auto_throttle_in_bytes index_stats_merge_auto_throttle_bytes_total counter - Merge throttle rate, in bytes per second.
total.refresh.total_time_in_millis index_stats_refresh_time_seconds_total counter - Seconds spent on refreshes.
total.refresh.total index_stats_refresh_total counter - Refreshes.
total.flush.total_time_in_millis index_stats_flush_time_seconds_total counter - Seconds spent on flushes.
total.flush.total index_stats_flush_total counter - Flushes.
total.warmer.total_time_in_millis index_stats_warmer_time_seconds_total counter - Seconds spent on warming up.
total.warmer.total index_stats_warmer_total counter - Warmer operations.
total.query_cache.memory_size_in_bytes index_stats_query_cache_memory_bytes_total counter - Memory used by the query cache.
total.query_cache.cache_size index_stats_query_cache_size gauge - Queries in the cache.
total.query_cache.hit_count index_stats_query_cache_hits_total counter - Query cache hits.
total.query_cache.miss_count index_stats_query_cache_misses_total counter - Query cache misses.
total.query_cache.cache_count index_stats_query_cache_caches_total counter - Queries added to the cache.
total.query_cache.evictions index_stats_query_cache_evictions_total counter - Evictions from the query cache.
total.request_cache.memory_size_in_bytes index_stats_request_cache_memory_bytes_total counter - Memory used by the request cache.
total.request_cache.hit_count index_stats_request_cache_hits_total counter - Request cache hits.
total.request_cache.miss_count index_stats_request_cache_misses_total counter - Request cache misses.
total.request_cache.evictions index_stats_request_cache_evictions_total counter - Evictions from the request cache.
total.fielddata.memory_size_in_bytes index_stats_fielddata_memory_bytes_total counter - Memory used by the field data cache.
total.fielddata.evictions index_stats_fielddata_evictions_total counter - Evictions from the field data cache.
";

const SHARD: &str = "\
docs.count indices_shards_docs gauge - Documents in a shard.
docs.deleted indices_shards_docs_deleted gauge - Deleted documents not yet merged away in a shard.
store.size_in_bytes indices_shards_store_size_in_bytes gauge - Size of the shard in bytes.
";

/// The response of `/_all/_stats`. Each index is parsed only when it is written, because a cluster
/// can have thousands.
#[derive(Debug, Deserialize)]
pub(super) struct IndexStats {
    #[serde(default)]
    indices: BTreeMap<String, Box<RawValue>>,
}

/// The response of `/_alias`, by index.
pub(super) type Aliases = BTreeMap<String, Value>;

impl IndexStats {
    /// Writes the metrics of each index, and of its shards if they were requested.
    pub(super) fn write(&self, cluster: &str, page: &mut ExpositionWriter) {
        let index_rows = parse_mappings(INDEX);
        let shard_rows = parse_mappings(SHARD);
        for (index, found) in &self.indices {
            // This cannot fail: the whole response was valid JSON.
            let Ok(found) = serde_json::from_str::<Value>(found.get()) else {
                continue;
            };
            let labels = [("index", &**index), ("cluster", cluster)];
            write_metrics(&found, &index_rows, &labels, page);
            let shards = found.get("shards").and_then(Value::as_object);
            for (number, copies) in shards.into_iter().flatten() {
                for copy in copies.as_array().into_iter().flatten() {
                    let is_primary = copy.pointer("/routing/primary") == Some(&Value::Bool(true));
                    let labels = [
                        ("index", &**index),
                        ("shard", number),
                        ("node", text_at(copy, &["routing", "node"])),
                        ("primary", if is_primary { "true" } else { "false" }),
                        ("cluster", cluster),
                    ];
                    write_metrics(copy, &shard_rows, &labels, page);
                }
            }
        }
    }
}

/// Writes the aliases of each index.
pub(super) fn write_aliases(aliases: &Aliases, cluster: &str, page: &mut ExpositionWriter) {
    for (index, found) in aliases {
        let names = found.get("aliases").and_then(Value::as_object);
        for name in names.into_iter().flat_map(|names| names.keys()) {
            let labels = [("index", &**index), ("alias", name), ("cluster", cluster)];
            let help = "Alias of an index.";
            page.info("elasticsearch_indices_aliases", help, &labels);
        }
    }
}
