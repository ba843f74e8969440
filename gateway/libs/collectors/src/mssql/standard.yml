# The default queries, in sql_exporter's format. A named instance prefixes its counter objects with its name, as in
# "MSSQL$NAME:Buffer Manager", so objects are matched by suffix.
collector_name: mssql_standard

metrics:
  - metric_name: mssql_local_time_seconds
    type: gauge
    help: Current time on the server in Unix seconds.
    values: [now]
    # Computed in minutes, because 32-bit seconds overflow in 2038 and SQL Server 2014 lacks DATEDIFF_BIG.
    query: |
      SELECT DATEDIFF(minute, '19700101', now) * 60.0 + DATEPART(second, now) AS now
      FROM (SELECT GETUTCDATE() AS now) AS clock
  - metric_name: mssql_connections
    type: gauge
    help: Number of connections by database.
    key_labels: [db]
    values: [connections]
    # Group by name, because system connections have database ID 0, which resolves to the current database.
    query: |
      SELECT DB_NAME(dbid) AS db, COUNT(*) AS connections FROM sys.sysprocesses GROUP BY DB_NAME(dbid)
  - metric_name: mssql_deadlocks_total
    type: counter
    help: Number of lock requests that ended in a deadlock.
    values: [deadlocks]
    query_ref: counters
  - metric_name: mssql_user_errors_total
    type: counter
    help: Number of user errors.
    values: [user_errors]
    query_ref: counters
  - metric_name: mssql_kill_connection_errors_total
    type: counter
    help: Number of errors that made the server close the connection.
    values: [kill_errors]
    query_ref: counters
  - metric_name: mssql_page_life_expectancy_seconds
    type: gauge
    help: How long an unreferenced page stays in the buffer pool, in seconds.
    values: [page_life]
    query_ref: counters
  - metric_name: mssql_batch_requests_total
    type: counter
    help: Number of command batches received.
    values: [batches]
    query_ref: counters
  - metric_name: mssql_buffer_cache_hit_ratio
    type: gauge
    help: Percentage of page requests served from the buffer cache.
    values: [buffer_hits]
    query_ref: counters
  - metric_name: mssql_checkpoint_pages_sec
    type: gauge
    help: Number of pages flushed to disk by checkpoints.
    values: [checkpoint_pages]
    query_ref: counters
  - metric_name: mssql_log_growths_total
    type: counter
    help: Number of times the database's transaction log was expanded.
    key_labels: [db]
    values: [growths]
    query: |
      SELECT RTRIM(instance_name) AS db, cntr_value AS growths FROM sys.dm_os_performance_counters
      WHERE counter_name = 'Log Growths' AND instance_name <> '_Total'
  - metric_name: mssql_io_stall_seconds_total
    type: counter
    help: Time spent waiting for I/O on the database's files in seconds.
    key_labels: [db]
    value_label: operation
    values: [read, write]
    # The last ID is that of the internal resource database.
    query: |
      SELECT DB_NAME(database_id) AS db, SUM(io_stall_read_ms) / 1000.0 AS [read],
        SUM(io_stall_write_ms) / 1000.0 AS [write]
      FROM sys.dm_io_virtual_file_stats(NULL, NULL) WHERE database_id <> 32767 GROUP BY database_id
  - metric_name: mssql_resident_memory_bytes
    type: gauge
    help: Resident memory of the server process in bytes.
    values: [resident]
    query_ref: process
  - metric_name: mssql_virtual_memory_bytes
    type: gauge
    help: Committed virtual memory of the server process in bytes.
    values: [committed]
    query_ref: process
  - metric_name: mssql_available_commit_memory_bytes
    type: gauge
    help: Memory still available to the server process in bytes.
    values: [available]
    query_ref: process
  - metric_name: mssql_memory_utilization_percentage
    type: gauge
    help: Percentage of the server's committed memory that is resident.
    values: [utilization]
    query_ref: process
  - metric_name: mssql_page_fault_count_total
    type: counter
    help: Number of page faults of the server process.
    values: [faults]
    query_ref: process
  - metric_name: mssql_server_total_memory_bytes
    type: gauge
    help: Memory committed by the server's memory manager in bytes.
    values: [has]
    query_ref: managed
  - metric_name: mssql_server_target_memory_bytes
    type: gauge
    help: Target size of the server's memory manager in bytes.
    values: [wants]
    query_ref: managed
  - metric_name: mssql_os_memory
    type: gauge
    help: Physical memory of the host in bytes.
    value_label: state
    values: [used, available]
    query: |
      SELECT (total_physical_memory_kb - available_physical_memory_kb) * 1024 AS used,
        available_physical_memory_kb * 1024 AS available FROM sys.dm_os_sys_memory
  - metric_name: mssql_os_page_file
    type: gauge
    help: Page file size of the host in bytes.
    value_label: state
    values: [used, available]
    query: |
      SELECT (total_page_file_kb - available_page_file_kb) * 1024 AS used,
        available_page_file_kb * 1024 AS available FROM sys.dm_os_sys_memory

queries:
  - query_name: counters
    query: |
      SELECT
        MAX(CASE WHEN counter_name = 'Number of Deadlocks/sec' AND instance_name = '_Total' THEN cntr_value END)
          AS deadlocks,
        MAX(CASE WHEN counter_name = 'Errors/sec' AND instance_name = 'User Errors' THEN cntr_value END)
          AS user_errors,
        MAX(CASE WHEN counter_name = 'Errors/sec' AND instance_name = 'Kill Connection Errors' THEN cntr_value END)
          AS kill_errors,
        MAX(CASE WHEN counter_name = 'Batch Requests/sec' THEN cntr_value END) AS batches,
        MAX(CASE WHEN counter_name = 'Page life expectancy' AND object_name LIKE '%:Buffer Manager%'
          THEN cntr_value END) AS page_life,
        MAX(CASE WHEN counter_name = 'Checkpoint pages/sec' THEN cntr_value END) AS checkpoint_pages,
        100.0 * MAX(CASE WHEN counter_name = 'Buffer cache hit ratio' AND object_name LIKE '%:Buffer Manager%'
          THEN cntr_value END)
          / NULLIF(MAX(CASE WHEN counter_name = 'Buffer cache hit ratio base'
            AND object_name LIKE '%:Buffer Manager%' THEN cntr_value END), 0) AS buffer_hits
      FROM sys.dm_os_performance_counters
  - query_name: process
    query: |
      SELECT physical_memory_in_use_kb * 1024 AS resident, virtual_address_space_committed_kb * 1024 AS committed,
        available_commit_limit_kb * 1024 AS available, memory_utilization_percentage AS utilization,
        page_fault_count AS faults
      FROM sys.dm_os_process_memory
  - query_name: managed
    query: SELECT committed_kb * 1024 AS has, committed_target_kb * 1024 AS wants FROM sys.dm_os_sys_info
