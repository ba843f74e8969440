# What is shown where the configuration names no queries, in the form that sql_exporter has for them. A named instance
# calls its counters "MSSQL$NAME:Buffer Manager", so objects are looked for by their ends.
collector_name: mssql_standard

metrics:
  - metric_name: mssql_local_time_seconds
    type: gauge
    help: The server's clock, in seconds since 1970.
    values: [now]
    # In minutes, for a number of 32 bits will not hold the seconds after 2038, and SQL Server 2014 has no larger one here.
    query: |
      SELECT DATEDIFF(minute, '19700101', now) * 60.0 + DATEPART(second, now) AS now
      FROM (SELECT GETUTCDATE() AS now) AS clock
  - metric_name: mssql_connections
    type: gauge
    help: Connections by database.
    key_labels: [db]
    values: [connections]
    # By name: the server's own connections have the database 0, which is called as the one that is asked.
    query: |
      SELECT DB_NAME(dbid) AS db, COUNT(*) AS connections FROM sys.sysprocesses GROUP BY DB_NAME(dbid)
  - metric_name: mssql_deadlocks_total
    type: counter
    help: Locks that could not be had because two waited for each other.
    values: [deadlocks]
    query_ref: counters
  - metric_name: mssql_user_errors_total
    type: counter
    help: Errors of users.
    values: [user_errors]
    query_ref: counters
  - metric_name: mssql_kill_connection_errors_total
    type: counter
    help: Errors for which the server closed the connection.
    values: [kill_errors]
    query_ref: counters
  - metric_name: mssql_page_life_expectancy_seconds
    type: gauge
    help: Seconds for which a page stays in memory that nobody asks for.
    values: [page_life]
    query_ref: counters
  - metric_name: mssql_batch_requests_total
    type: counter
    help: Batches of commands.
    values: [batches]
    query_ref: counters
  - metric_name: mssql_buffer_cache_hit_ratio
    type: gauge
    help: Pages that were in memory when somebody asked for them, in percent.
    values: [buffer_hits]
    query_ref: counters
  - metric_name: mssql_checkpoint_pages_sec
    type: gauge
    help: Pages that checkpoints wrote to the disk.
    values: [checkpoint_pages]
    query_ref: counters
  - metric_name: mssql_log_growths_total
    type: counter
    help: Times that a database's log had to grow.
    key_labels: [db]
    values: [growths]
    query: |
      SELECT RTRIM(instance_name) AS db, cntr_value AS growths FROM sys.dm_os_performance_counters
      WHERE counter_name = 'Log Growths' AND instance_name <> '_Total'
  - metric_name: mssql_io_stall_seconds_total
    type: counter
    help: Seconds for which users waited for the files of a database.
    key_labels: [db]
    value_label: operation
    values: [read, write]
    # The last number is that of the server's own resources.
    query: |
      SELECT DB_NAME(database_id) AS db, SUM(io_stall_read_ms) / 1000.0 AS [read],
        SUM(io_stall_write_ms) / 1000.0 AS [write]
      FROM sys.dm_io_virtual_file_stats(NULL, NULL) WHERE database_id <> 32767 GROUP BY database_id
  - metric_name: mssql_resident_memory_bytes
    type: gauge
    help: The server's memory.
    values: [resident]
    query_ref: process
  - metric_name: mssql_virtual_memory_bytes
    type: gauge
    help: The server's address space that it may use.
    values: [committed]
    query_ref: process
  - metric_name: mssql_available_commit_memory_bytes
    type: gauge
    help: Memory that the server could still get.
    values: [available]
    query_ref: process
  - metric_name: mssql_memory_utilization_percentage
    type: gauge
    help: Share of the server's memory that is not swapped out, in percent.
    values: [utilization]
    query_ref: process
  - metric_name: mssql_page_fault_count_total
    type: counter
    help: Page faults of the server.
    values: [faults]
    query_ref: process
  - metric_name: mssql_server_total_memory_bytes
    type: gauge
    help: Memory that the server's own management has.
    values: [has]
    query_ref: managed
  - metric_name: mssql_server_target_memory_bytes
    type: gauge
    help: Memory that the server's own management wants.
    values: [wants]
    query_ref: managed
  - metric_name: mssql_os_memory
    type: gauge
    help: The machine's memory.
    value_label: state
    values: [used, available]
    query: |
      SELECT (total_physical_memory_kb - available_physical_memory_kb) * 1024 AS used,
        available_physical_memory_kb * 1024 AS available FROM sys.dm_os_sys_memory
  - metric_name: mssql_os_page_file
    type: gauge
    help: What the machine can swap out.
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
