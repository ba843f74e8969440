//! What the indices tell: `/_all/_stats`, and `/_alias`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, value::RawValue};

use super::rows::{rows, show, text};
use crate::page::Page;

const INDEX: &str = "\
primaries.docs.count indices_docs_primary gauge - Documents, in primary shards.
total.docs.count indices_docs_total gauge - Documents, in all shards.
primaries.docs.deleted indices_deleted_docs_primary gauge - Deleted documents that still take room, in primary shards.
total.docs.deleted indices_deleted_docs_total gauge - Deleted documents that still take room, in all shards.
primaries.store.size_in_bytes indices_store_size_bytes_primary gauge - Bytes of the index, in primary shards.
total.store.size_in_bytes indices_store_size_bytes_total gauge - Bytes of the index, in all shards.
primaries.segments.count indices_segment_count_primary gauge - Segments, in primary shards.
total.segments.count indices_segment_count_total gauge - Segments, in all shards.
primaries.segments.memory_in_bytes indices_segment_memory_bytes_primary gauge - Memory of segments, in primary shards.
total.segments.memory_in_bytes indices_segment_memory_bytes_total gauge - Memory of segments, in all shards.
primaries.segments.terms_memory_in_bytes indices_segment_terms_memory_primary gauge - Memory of terms, in primary shards.
total.segments.terms_memory_in_bytes indices_segment_terms_memory_total gauge - Memory of terms, in all shards.
primaries.segments.stored_fields_memory_in_bytes indices_segment_fields_memory_bytes_primary gauge - Memory of stored fields, in primary shards.
total.segments.stored_fields_memory_in_bytes indices_segment_fields_memory_bytes_total gauge - Memory of stored fields, in all shards.
primaries.segments.term_vectors_memory_in_bytes indices_segment_term_vectors_memory_primary_bytes gauge - Memory of term vectors, in primary shards.
total.segments.term_vectors_memory_in_bytes indices_segment_term_vectors_memory_total_bytes gauge - Memory of term vectors, in all shards.
primaries.segments.norms_memory_in_bytes indices_segment_norms_memory_bytes_primary gauge - Memory of norms, in primary shards.
total.segments.norms_memory_in_bytes indices_segment_norms_memory_bytes_total gauge - Memory of norms, in all shards.
primaries.segments.points_memory_in_bytes indices_segment_points_memory_bytes_primary gauge - Memory of points, in primary shards.
total.segments.points_memory_in_bytes indices_segment_points_memory_bytes_total gauge - Memory of points, in all shards.
primaries.segments.doc_values_memory_in_bytes indices_segment_doc_values_memory_bytes_primary gauge - Memory of the documents' values, in primary shards.
total.segments.doc_values_memory_in_bytes indices_segment_doc_values_memory_bytes_total gauge - Memory of the documents' values, in all shards.
primaries.segments.index_writer_memory_in_bytes indices_segment_index_writer_memory_bytes_primary gauge - Memory of who writes the index, in primary shards.
total.segments.index_writer_memory_in_bytes indices_segment_index_writer_memory_bytes_total gauge - Memory of who writes the index, in all shards.
primaries.segments.version_map_memory_in_bytes indices_segment_version_map_memory_bytes_primary gauge - Memory of the documents' versions, in primary shards.
total.segments.version_map_memory_in_bytes indices_segment_version_map_memory_bytes_total gauge - Memory of the documents' versions, in all shards.
primaries.segments.fixed_bit_set_memory_in_bytes indices_segment_fixed_bit_set_memory_bytes_primary gauge - Memory of fixed bit sets, in primary shards.
total.segments.fixed_bit_set_memory_in_bytes indices_segment_fixed_bit_set_memory_bytes_total gauge - Memory of fixed bit sets, in all shards.
primaries.completion.size_in_bytes indices_completion_bytes_primary gauge - Memory of the completion suggester, in primary shards.
total.completion.size_in_bytes indices_completion_bytes_total gauge - Memory of the completion suggester, in all shards.
total.search.query_time_in_millis index_stats_search_query_time_seconds_total counter - Seconds spent on queries.
total.search.query_current search_active_queries gauge - Queries under way.
total.search.query_total index_stats_search_query_total counter - Queries.
total.search.fetch_time_in_millis index_stats_search_fetch_time_seconds_total counter - Seconds spent on fetching what was found.
total.search.fetch_total index_stats_search_fetch_total counter - Times that what was found was fetched.
total.search.scroll_time_in_millis index_stats_search_scroll_time_seconds_total counter - Seconds for which scrolls were open.
total.search.scroll_current index_stats_search_scroll_current gauge - Scrolls that are open.
total.search.scroll_total index_stats_search_scroll_total counter - Scrolls that were completed.
total.search.suggest_time_in_millis index_stats_search_suggest_time_seconds_total counter - Seconds spent on suggestions.
total.search.suggest_total index_stats_search_suggest_total counter - Suggestions that were asked for.
total.indexing.index_time_in_millis index_stats_indexing_index_time_seconds_total counter - Seconds spent on indexing.
total.indexing.index_current index_stats_index_current gauge - Documents that are being indexed.
total.indexing.index_total index_stats_indexing_index_total counter - Documents that were indexed.
total.indexing.delete_time_in_millis index_stats_indexing_delete_time_seconds_total counter - Seconds spent on deleting documents.
total.indexing.delete_total index_stats_indexing_delete_total counter - Documents that were deleted.
total.indexing.noop_update_total index_stats_indexing_noop_update_total counter - Updates that changed nothing.
total.indexing.throttle_time_in_millis index_stats_indexing_throttle_time_seconds_total counter - Seconds for which indexing was slowed down.
total.get.time_in_millis index_stats_get_time_seconds_total counter - Seconds spent on getting documents.
total.get.total index_stats_get_total counter - Documents that were asked for by id.
total.merges.total_time_in_millis index_stats_merge_time_seconds_total counter - Seconds spent on merges.
total.merges.total index_stats_merge_total counter - Merges of segments.
total.merges.total_throttled_time_in_millis index_stats_merge_throttle_time_seconds_total counter - Seconds for which merges were slowed down.
total.merges.total_stopped_time_in_millis index_stats_merge_stopped_time_seconds_total counter - Seconds for which large merges stood still, so that small ones could end.
total.merges.total_auto_throttle_in_bytes index_stats_merge_auto_throttle_bytes_total counter - Bytes a second to which merges are slowed down.
total.refresh.total_time_in_millis index_stats_refresh_time_seconds_total counter - Seconds spent on refreshes.
total.refresh.total index_stats_refresh_total counter - Refreshes.
total.flush.total_time_in_millis index_stats_flush_time_seconds_total counter - Seconds spent on flushes.
total.flush.total index_stats_flush_total counter - Flushes.
total.warmer.total_time_in_millis index_stats_warmer_time_seconds_total counter - Seconds spent on warming up.
total.warmer.total index_stats_warmer_total counter - Times that segments were warmed up.
total.query_cache.memory_size_in_bytes index_stats_query_cache_memory_bytes_total counter - Memory of the query cache.
total.query_cache.cache_size index_stats_query_cache_size gauge - Queries in the cache.
total.query_cache.hit_count index_stats_query_cache_hits_total counter - Times that the query cache had the answer.
total.query_cache.miss_count index_stats_query_cache_misses_total counter - Times that the query cache lacked the answer.
total.query_cache.cache_count index_stats_query_cache_caches_total counter - Queries that came into the cache.
total.query_cache.evictions index_stats_query_cache_evictions_total counter - Entries that had to leave the query cache.
total.request_cache.memory_size_in_bytes index_stats_request_cache_memory_bytes_total counter - Memory of the request cache.
total.request_cache.hit_count index_stats_request_cache_hits_total counter - Times that the request cache had the answer.
total.request_cache.miss_count index_stats_request_cache_misses_total counter - Times that the request cache lacked the answer.
total.request_cache.evictions index_stats_request_cache_evictions_total counter - Entries that had to leave the request cache.
total.fielddata.memory_size_in_bytes index_stats_fielddata_memory_bytes_total counter - Memory of the field data cache.
total.fielddata.evictions index_stats_fielddata_evictions_total counter - Entries that had to leave the field data cache.
";

const SHARD: &str = "\
docs.count indices_shards_docs gauge - Documents in a shard.
docs.deleted indices_shards_docs_deleted gauge - Deleted documents that still take room in a shard.
store.size_in_bytes indices_shards_store_size_in_bytes gauge - Bytes of a shard.
";

/// An answer to `/_all/_stats`. Clusters have thousands of indices: each is taken apart only when it is shown.
#[derive(Debug, Deserialize)]
pub(super) struct Indices {
    #[serde(default)]
    indices: BTreeMap<String, Box<RawValue>>,
}

/// The indices in an answer to `/_alias`, with their other names.
pub(super) type Aliases = BTreeMap<String, Value>;

impl Indices {
    /// Shows them, and what is known of each shard where that was asked for.
    pub(super) fn write(&self, cluster: &str, page: &mut Page) {
        let (index_rows, shard_rows) = (rows(INDEX), rows(SHARD));
        for (index, found) in &self.indices {
            // It is JSON, or the whole answer would not have been read.
            let Ok(found) = serde_json::from_str::<Value>(found.get()) else {
                continue;
            };
            let labels = [("index", &**index), ("cluster", cluster)];
            show(&found, &index_rows, &labels, page);
            let shards = found.get("shards").and_then(Value::as_object);
            for (number, copies) in shards.into_iter().flatten() {
                for copy in copies.as_array().into_iter().flatten() {
                    let is_primary = copy.pointer("/routing/primary") == Some(&Value::Bool(true));
                    let labels = [
                        ("index", &**index),
                        ("shard", number),
                        ("node", text(copy, &["routing", "node"])),
                        ("primary", if is_primary { "true" } else { "false" }),
                        ("cluster", cluster),
                    ];
                    show(copy, &shard_rows, &labels, page);
                }
            }
        }
    }
}

/// Shows which other names indices have.
pub(super) fn write_aliases(aliases: &Aliases, cluster: &str, page: &mut Page) {
    for (index, found) in aliases {
        let names = found.get("aliases").and_then(Value::as_object);
        for name in names.into_iter().flat_map(|names| names.keys()) {
            let labels = [("index", &**index), ("alias", name), ("cluster", cluster)];
            let help = "Other names of indices.";
            page.info("elasticsearch_indices_aliases", help, &labels);
        }
    }
}
