//! Metric names from the first version of `mongodb_exporter`, which many dashboards still use.

use super::samples::FlattenedSample;

/// Each row has a metric name, its legacy name, a label rename (`new=old` or `-`), and label value
/// renames.
const RENAMED: &str = "\
ss_asserts asserts_total assert_type=type
ss_connections connections conn_type=state
ss_connections_totalCreated connections_metrics_created_total -
ss_extra_info_page_faults extra_info_page_faults_total -
ss_dur_journaledMB mongod_durability_journaled_megabytes -
ss_dur_commits mongod_durability_commits -
ss_backgroundFlushing_average_ms mongod_background_flushing_average_milliseconds -
ss_globalLock_currentQueue mongod_global_lock_current_queue count_type=type readers=reader writers=writer
start instance_local_time -
ss_uptime mongod_instance_uptime_seconds -
ss_uptime instance_uptime_seconds -
ss_metrics_cursor_open mongod_metrics_cursor_open csr_type=state
ss_metrics_cursor_timedOut mongod_metrics_cursor_timed_out_total -
ss_metrics_getLastError_wtime_num mongod_metrics_get_last_error_wtime_num_total -
ss_metrics_getLastError_wtimeouts mongod_metrics_get_last_error_wtimeouts_total -
ss_metrics_getLastError_wtime_totalMillis mongod_metrics_get_last_error_wtime_total_milliseconds -
ss_metrics_record_moves mongod_metrics_record_moves_total -
ss_metrics_repl_apply_batches_num mongod_metrics_repl_apply_batches_num_total -
ss_metrics_repl_apply_batches_totalMillis mongod_metrics_repl_apply_batches_total_milliseconds -
ss_metrics_repl_apply_ops mongod_metrics_repl_apply_ops_total -
ss_metrics_repl_buffer_count mongod_metrics_repl_buffer_count -
ss_metrics_repl_buffer_maxSizeBytes mongod_metrics_repl_buffer_max_size_bytes -
ss_metrics_repl_buffer_sizeBytes mongod_metrics_repl_buffer_size_bytes -
ss_metrics_repl_executor_unsignaledEvents mongod_metrics_repl_executor_unsignaled_events -
ss_metrics_repl_network_bytes mongod_metrics_repl_network_bytes_total -
ss_metrics_repl_network_getmores_num mongod_metrics_repl_network_getmores_num_total -
ss_metrics_repl_network_getmores_totalMillis mongod_metrics_repl_network_getmores_total_milliseconds -
ss_metrics_repl_network_ops mongod_metrics_repl_network_ops_total -
ss_metrics_repl_network_readersCreated mongod_metrics_repl_network_readers_created_total -
ss_metrics_ttl_deletedDocuments mongod_metrics_ttl_deleted_documents_total -
ss_metrics_ttl_passes mongod_metrics_ttl_passes_total -
ss_metrics_document mongod_metrics_document_total doc_op_type=state
ss_network_numRequests network_metrics_num_requests_total -
ss_opcountersRepl mongod_op_counters_repl_total legacy_op_type=type
ss_opcounters op_counters_total legacy_op_type=type
ss_opLatencies_ops mongod_op_latencies_ops_total op_type=type commands=command reads=read writes=write
ss_opLatencies_latency mongod_op_latencies_latency_total op_type=type commands=command reads=read writes=write
ss_wt_cache_maximum_bytes_configured mongod_wiredtiger_cache_max_bytes -
ss_wt_cache_percentage_overhead mongod_wiredtiger_cache_overhead_percent -
ss_wt_concurrentTransactions_available mongod_wiredtiger_concurrent_transactions_available_tickets -
ss_wt_concurrentTransactions_out mongod_wiredtiger_concurrent_transactions_out_tickets -
ss_wt_concurrentTransactions_totalTickets mongod_wiredtiger_concurrent_transactions_total_tickets -
ss_wt_log_records_processed_by_log_scan mongod_wiredtiger_log_records_scanned_total -
ss_wt_session_open_cursor_count mongod_wiredtiger_session_open_cursors_total -
ss_wt_session_open_session_count mongod_wiredtiger_session_open_sessions_total -
ss_wt_txn_transaction_checkpoint_total_time_msecs mongod_wiredtiger_transactions_checkpoint_milliseconds_total -
ss_wt_checkpoint_total_time_msecs mongod_wiredtiger_transactions_checkpoint_milliseconds_total -
ss_wt_txn_transaction_checkpoint_currently_running mongod_wiredtiger_transactions_running_checkpoints -
ss_wt_checkpoint_currently_running mongod_wiredtiger_transactions_running_checkpoints -
ss_tcmalloc_tcmalloc_thread_cache_free ss_tcmalloc_tcmalloc_thread_cache_free_bytes -
dbstats_collections mongod_db_collections_total -
dbstats_dataSize mongod_db_data_size_bytes -
dbstats_indexSize mongod_db_index_size_bytes -
dbstats_indexes mongod_db_indexes_total -
dbstats_objects mongod_db_objects_total -
";

/// Metrics that the first version merged under a label. Each row has the name prefix, the legacy
/// name, the label, and its value for each suffix.
const JOINED: &str = "\
ss_globalLock_activeClients mongod_global_lock_client type readers=reader writers=writer total=total
ss_mem memory type mapped=mapped mappedWithJournal=mapped_with_journal resident=resident virtual=virtual
ss_metrics_operation mongod_metrics_operation_total state scanAndOrder=scanAndOrder writeConflicts=writeConflicts
ss_metrics_queryExecutor mongod_metrics_query_executor_total state scanned=scanned scannedObjects=scanned_objects
ss_wt_txn_transactions mongod_wiredtiger_transactions_total type begins=begins checkpoints=checkpoints committed=committed rolled_back=rolled_back
ss_wt_block_manager mongod_wiredtiger_blockmanager_bytes_total type bytes_read=read mapped_bytes_read=read_mapped bytes_written=written
ss_wt_cache_bytes mongod_wiredtiger_cache_bytes type currently_in_the_cache=total
ss_wt_cache mongod_wiredtiger_cache_bytes_total type bytes_read_into_cache=read bytes_written_from_cache=written
ss_wt_cache mongod_wiredtiger_cache_pages type pages_currently_held_in_the_cache=total tracked_dirty_pages_in_the_cache=dirty
ss_wt_cache mongod_wiredtiger_cache_pages_total type pages_read_into_cache=read pages_written_from_cache=written
ss_wt_log mongod_wiredtiger_log_records_total type log_records_compressed=compressed log_records_not_compressed=uncompressed
ss_wt_log mongod_wiredtiger_log_bytes_total type log_bytes_of_payload_data=payload log_bytes_written=unwritten
ss_wt_log mongod_wiredtiger_log_operations_total type log_read_operations=read log_write_operations=write log_scan_operations=scan log_scan_records_requiring_two_reads=scan_double log_sync_operations=sync log_sync_dir_operations=sync_dir log_flush_operations=flush
ss_wt_txn_transaction_checkpoint mongod_wiredtiger_transactions_checkpoint_milliseconds type min_time_msecs=min max_time_msecs=max
ss_wt_checkpoint mongod_wiredtiger_transactions_checkpoint_milliseconds type min_time_msecs=min max_time_msecs=max
";

/// Like [`JOINED`], but the merged metric replaces the original.
const REPLACED: &str = "\
ss_opLatencies ss_opLatencies_ops op_type commands_ops=commands reads_ops=reads transactions_ops=transactions writes_ops=writes
ss_opLatencies ss_opLatencies_latency op_type commands_latency=commands reads_latency=reads transactions_latency=transactions writes_latency=writes
ss_wt_concurrentTransactions ss_wt_concurrentTransactions_out txn_rw read_out=read write_out=write
ss_wt_concurrentTransactions ss_wt_concurrentTransactions_available txn_rw read_available=read write_available=write
ss_wt_concurrentTransactions ss_wt_concurrentTransactions_totalTickets txn_rw read_totalTickets=read write_totalTickets=write
";

/// Applies [`REPLACED`] to a sample.
pub(super) fn apply_replacements(sample: FlattenedSample) -> FlattenedSample {
    let replaced = apply_joins(REPLACED, &sample).next();
    replaced.unwrap_or(sample)
}

/// Returns the legacy equivalents of a sample.
pub(super) fn to_legacy_samples(sample: &FlattenedSample) -> Vec<FlattenedSample> {
    apply_renames(sample)
        .chain(apply_joins(JOINED, sample))
        .collect()
}

fn apply_renames(sample: &FlattenedSample) -> impl Iterator<Item = FlattenedSample> {
    let name = sample.name.strip_prefix("mongodb_").unwrap_or_default();
    RENAMED.lines().filter_map(move |row| {
        let mut words = row.split(' ');
        if words.next() != Some(name) {
            return None;
        }
        let mut old = sample.clone();
        old.name = format!("mongodb_{}", words.next()?);
        let (label, old_label) = words.next()?.split_once('=').unwrap_or_default();
        for (name, value) in &mut old.labels {
            if *name == label {
                *name = old_label;
            }
            let mut others = words.clone().filter_map(|word| word.split_once('='));
            if let Some((_, other)) = others.find(|(word, _)| word == value) {
                other.clone_into(value);
            }
        }
        Some(old)
    })
}

fn apply_joins(
    table: &'static str,
    sample: &FlattenedSample,
) -> impl Iterator<Item = FlattenedSample> {
    let name = sample.name.strip_prefix("mongodb_").unwrap_or_default();
    table.lines().filter_map(move |row| {
        let mut words = row.split(' ');
        let end = name.strip_prefix(words.next()?)?.strip_prefix('_')?;
        let old = words.next()?;
        let label = words.next()?;
        let mut ends = words.filter_map(|word| word.split_once('='));
        let (_, value) = ends.find(|(known, _)| *known == end)?;
        Some(FlattenedSample {
            name: format!("mongodb_{old}"),
            labels: vec![(label, value.to_owned())],
            ..sample.clone()
        })
    })
}
