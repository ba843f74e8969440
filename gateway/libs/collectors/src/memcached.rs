//! Collects memcached statistics, named as in `memcached_exporter`.

use std::{collections::BTreeMap, time::Duration};

use decoders::memcached::{ResponseError, Stats, read_stats};
use protos::prometheus::{MetricKind, exposition::Exposition};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    sync::Mutex,
    time::{Instant, timeout},
};

use crate::{
    dial::{DialError, Dialer, Stream, cap_timeout},
    log_once::LogOnce,
    page::{ExpositionWriter, Labels},
};

// Each table row has a statistic, its metric name, the metric type and the HELP text.

/// Server-wide statistics.
const SERVER: &str = "
uptime uptime_seconds counter Seconds since the server started.
time time_seconds gauge Unix time on the server.
rusage_user process_user_cpu_seconds_total counter User CPU time of the server, in seconds.
rusage_system process_system_cpu_seconds_total counter System CPU time of the server, in seconds.
bytes current_bytes gauge Memory used by items, in bytes.
limit_maxbytes limit_bytes gauge Memory limit for items, in bytes.
curr_items current_items gauge Number of items currently stored.
total_items items_total counter Number of items stored since startup.
bytes_read read_bytes_total counter Bytes received.
bytes_written written_bytes_total counter Bytes sent.
curr_connections current_connections gauge Number of open connections.
total_connections connections_total counter Number of connections accepted.
rejected_connections connections_rejected_total counter Connections rejected at the connection limit.
conn_yields connections_yielded_total counter Times a connection yielded after reaching its request limit.
listen_disabled_num connections_listener_disabled_total counter Times the listener was disabled at the connection limit.
evictions items_evicted_total counter Items evicted to free memory.
reclaimed items_reclaimed_total counter Items stored in the memory of expired items.
evicted_active items_evicted_active_total counter Evicted items that were recently used.
evicted_unfetched items_evicted_unfetched_total counter Evicted items that were never fetched.
expired_unfetched items_expired_unfetched_total counter Expired items that were never fetched.
store_too_large item_too_large_total counter Items that were too large.
store_no_memory item_no_memory_total counter Items for which there was no memory.
direct_reclaims direct_reclaims_total counter Times a worker thread had to reclaim memory itself.
get_expired get_expired_total counter Gets of expired items.
get_flushed get_flushed_total counter Gets of flushed items.
slabs_moved slabs_moved_total counter Slab pages moved between classes.
slab_reassign_running slab_reassign_running gauge Whether slab reassignment is in progress.
lru_crawler_starts lru_crawler_starts_total counter Runs of the LRU crawler.
crawler_items_checked lru_crawler_items_checked_total counter Items checked by the LRU crawler.
crawler_reclaimed lru_crawler_reclaimed_total counter Items freed by the LRU crawler.
moves_to_cold lru_crawler_moves_to_cold_total counter Items moved to the cold LRU.
moves_to_warm lru_crawler_moves_to_warm_total counter Items moved to the warm LRU.
moves_within_lru lru_crawler_moves_within_lru_total counter Items moved within their LRU.
accepting_conns accepting_connections gauge Whether the server accepts connections.
";

/// Statistics of extstore, the optional disk storage.
const EXTSTORE: &str = "
extstore_compact_lost extstore_compact_lost_total counter Items that were lost during compaction because they were locked.
extstore_compact_rescues extstore_compact_rescued_total counter Items that were kept during compaction.
extstore_compact_skipped extstore_compact_skipped_total counter Items that were dropped during compaction because they were inactive.
extstore_page_allocs extstore_pages_allocated_total counter Pages allocated.
extstore_page_evictions extstore_pages_evicted_total counter Pages evicted.
extstore_page_reclaims extstore_pages_reclaimed_total counter Empty pages that were freed.
extstore_pages_free extstore_pages_free gauge Pages without items.
extstore_pages_used extstore_pages_used gauge Pages with items.
extstore_objects_evicted extstore_objects_evicted_total counter Items evicted from disk.
extstore_objects_read extstore_objects_read_total counter Items that were read from disk.
extstore_objects_written extstore_objects_written_total counter Items that were written to disk.
extstore_objects_used extstore_objects_used gauge Items that are on disk.
extstore_bytes_evicted extstore_bytes_evicted_total counter Bytes evicted from disk.
extstore_bytes_written extstore_bytes_written_total counter Bytes that were written to disk.
extstore_bytes_read extstore_bytes_read_total counter Bytes that were read from disk.
extstore_bytes_used extstore_bytes_used counter Disk space used by items, in bytes.
extstore_bytes_fragmented extstore_bytes_fragmented gauge Unused bytes in allocated pages.
extstore_limit_maxbytes extstore_bytes_limit gauge Disk space limit, in bytes.
extstore_io_queue extstore_io_queue_depth gauge Items in the disk I/O queue.
";

/// Item statistics per slab class.
const ITEMS: &str = "
number slab_current_items gauge Items of a class.
age slab_items_age_seconds gauge Age of the oldest item of a class.
crawler_reclaimed slab_items_crawler_reclaimed_total counter Items freed by the LRU crawler.
evicted slab_items_evicted_total counter Items evicted to free memory.
evicted_nonzero slab_items_evicted_nonzero_total counter Evicted items that had an expiry time.
evicted_time slab_items_evicted_time_seconds counter Idle time of the last evicted item, in seconds.
evicted_unfetched slab_items_evicted_unfetched_total counter Evicted items that were never fetched.
expired_unfetched slab_items_expired_unfetched_total counter Expired items that were never fetched.
outofmemory slab_items_outofmemory_total counter Times an item could not be stored for lack of memory.
reclaimed slab_items_reclaimed_total counter Items stored in the memory of expired items.
tailrepairs slab_items_tailrepairs_total counter Times that a class had to be repaired.
mem_requested slab_mem_requested_bytes counter Bytes that the items of a class need.
moves_to_cold slab_items_moves_to_cold counter Items moved to the cold LRU.
moves_to_warm slab_items_moves_to_warm counter Items moved to the warm LRU.
moves_within_lru slab_items_moves_within_lru counter Items moved within their LRU.
number_hot slab_hot_items gauge Items in the hot LRU.
number_warm slab_warm_items gauge Items in the warm LRU.
number_cold slab_cold_items gauge Items in the cold LRU.
number_temp slab_temporary_items gauge Items in the temporary LRU.
age_hot slab_hot_age_seconds gauge Age of the oldest item in the hot LRU.
age_warm slab_warm_age_seconds gauge Age of the oldest item in the warm LRU.
";

/// Statistics per slab class.
const SLABS: &str = "
chunk_size slab_chunk_size_bytes gauge Size of each chunk, in bytes.
chunks_per_page slab_chunks_per_page gauge Chunks per page.
total_pages slab_current_pages gauge Pages of a class.
total_chunks slab_current_chunks gauge Chunks allocated to the class.
used_chunks slab_chunks_used gauge Chunks in use.
free_chunks slab_chunks_free gauge Free chunks.
free_chunks_end slab_chunks_free_end gauge Free chunks at the end of the last page.
mem_requested slab_mem_requested_bytes gauge Bytes that the items of a class need.
";

/// Settings of the LRU crawler.
const CRAWLER: &str = "
lru_crawler lru_crawler_enabled gauge Whether the LRU crawler is enabled.
lru_crawler_sleep lru_crawler_sleep gauge Pause of the LRU crawler between items, in microseconds.
lru_crawler_tocrawl lru_crawler_to_crawl gauge Maximum items per class in a crawler run.
lru_maintainer_thread lru_crawler_maintainer_thread gauge Whether the LRU maintainer thread is enabled.
hot_lru_pct lru_crawler_hot_percent gauge Percentage of a class reserved for the hot LRU.
warm_lru_pct lru_crawler_warm_percent gauge Percentage of a class reserved for the warm LRU.
hot_max_factor lru_crawler_hot_max_factor gauge Age limit of the hot LRU relative to the cold LRU.
warm_max_factor lru_crawler_warm_max_factor gauge Age limit of the warm LRU relative to the cold LRU.
";

/// Commands that have hit and miss counts.
const COMMANDS: [&str; 6] = ["get", "delete", "incr", "decr", "cas", "touch"];

/// The statistics could not be fetched.
#[derive(Debug, thiserror::Error)]
enum StatsError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Response(#[from] ResponseError),
}

/// The memcached collector.
#[derive(Debug)]
pub struct MemcachedCollector {
    dialer: Dialer,
    address: String,
    limit: Duration,
    /// The connection, reused across collections. Concurrent collections wait for it.
    idle_connection: Mutex<Option<MemcachedConnection>>,
    error_log: LogOnce,
}

impl MemcachedCollector {
    /// Creates a collector for `host:port` or a Unix socket path. `limit` is the request timeout.
    pub fn new(dialer: Dialer, address: String, limit: Duration) -> Self {
        Self {
            dialer,
            address,
            limit: cap_timeout(limit),
            idle_connection: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Collects and writes all metrics. If that fails, only `memcached_up` is written.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let mut page = ExpositionWriter::new(exposition);
        let result = self.fetch_stats().await;
        let error = result.as_ref().err().map(ToString::to_string);
        if self.error_log.should_log("server", error.as_deref()) {
            let address = &self.address;
            let error = error.unwrap_or_default();
            tracing::warn!("failed to collect metrics from memcached at {address}: {error}");
        }
        let is_up = f64::from(u8::from(result.is_ok()));
        page.gauge("memcached_up", "Whether the server responded.", &[], is_up);
        if let Ok(report) = result {
            report.write(&mut page);
        }
    }

    async fn fetch_stats(&self) -> Result<StatsReport, StatsError> {
        let mut idle = self.idle_connection.lock().await;
        if let Some(mut connection) = idle.take() {
            // The server may have closed the connection, so reconnect on an error, but not after a
            // timeout.
            let started_at = Instant::now();
            match connection.report(self.limit).await {
                Ok(report) => {
                    *idle = Some(connection);
                    return Ok(report);
                }
                Err(error) if started_at.elapsed() >= self.limit => return Err(error),
                Err(_) => {}
            }
        }
        let stream = self.dialer.dial(&self.address, self.limit).await?;
        let mut connection = MemcachedConnection(BufReader::new(stream));
        let report = connection.report(self.limit).await?;
        *idle = Some(connection);
        Ok(report)
    }
}

struct MemcachedConnection(BufReader<Stream>);

impl std::fmt::Debug for MemcachedConnection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Connection")
    }
}

impl MemcachedConnection {
    async fn report(&mut self, limit: Duration) -> Result<StatsReport, StatsError> {
        let result = async {
            Ok(StatsReport {
                server: self.stats("stats").await?,
                settings: self.stats("stats settings").await?,
                slabs: self.stats("stats slabs").await?,
                items: self.stats("stats items").await?,
            })
        };
        let result = timeout(limit, result).await;
        result.unwrap_or(Err(StatsError::Timeout(limit)))
    }

    /// Sends a `stats` command and reads its response.
    async fn stats(&mut self, command: &str) -> Result<Stats, StatsError> {
        let request = format!("{command}\r\n");
        self.0.write_all(request.as_bytes()).await?;
        self.0.flush().await?;
        Ok(read_stats(&mut self.0, command).await?)
    }
}

/// The responses to all `stats` commands.
#[derive(Debug, Default)]
struct StatsReport {
    server: Stats,
    settings: Stats,
    slabs: Stats,
    items: Stats,
}

impl StatsReport {
    fn write(&self, page: &mut ExpositionWriter) {
        let server = &self.server;
        let version = server.get("version").map_or("", String::as_str);
        page.info(
            "memcached_version",
            "Version of the server.",
            &[("version", version)],
        );
        write_table(server, SERVER, &[], page);
        if server.contains_key("extstore_limit_maxbytes") {
            write_table(server, EXTSTORE, &[], page);
        }
        write_commands(
            server,
            &["hit", "miss"],
            "memcached_commands_total",
            &[],
            page,
        );
        if let Some(flushes) = parse_stat(server, "cmd_flush") {
            let labels = [("command", "flush"), ("status", "hit")];
            page.counter("memcached_commands_total", COMMANDS_HELP, &labels, flushes);
        }

        let help = "Maximum number of connections.";
        if let Some(max) = parse_stat(&self.settings, "maxconns") {
            page.gauge("memcached_max_connections", help, &[], max);
        }
        if self
            .settings
            .get("lru_crawler")
            .is_some_and(|is_on| is_on == "yes")
        {
            write_table(&self.settings, CRAWLER, &[], page);
        }

        for (slab, stats) in by_slab(&self.items, "items:") {
            let labels = [("slab", &*slab)];
            write_table(&stats, ITEMS, &labels, page);
            for (name, lru) in [
                ("hits_to_hot", "hot"),
                ("hits_to_warm", "warm"),
                ("hits_to_cold", "cold"),
                ("hits_to_temp", "temporary"),
            ] {
                if let Some(hits) = parse_stat(&stats, name) {
                    let labels = [("slab", &*slab), ("lru", lru)];
                    let help = "Number of hits by LRU segment.";
                    page.counter("memcached_slab_lru_hits_total", help, &labels, hits);
                }
            }
        }
        if let Some(bytes) = parse_stat(&self.slabs, "total_malloced") {
            page.gauge(
                "memcached_malloced_bytes",
                "Memory allocated to slabs, in bytes.",
                &[],
                bytes,
            );
        }
        for (slab, stats) in by_slab(&self.slabs, "") {
            let labels = [("slab", &*slab)];
            write_table(&stats, SLABS, &labels, page);
            write_commands(
                &stats,
                &["hit"],
                "memcached_slab_commands_total",
                &labels,
                page,
            );
        }
    }
}

/// HELP text of the command metrics.
const COMMANDS_HELP: &str = "Number of commands by type and outcome.";

fn write_commands(
    stats: &Stats,
    outcomes: &[&str],
    metric: &str,
    labels: Labels,
    page: &mut ExpositionWriter,
) {
    let mut write = |command: &str, status: &str, count: f64| {
        let mut labels = labels.to_vec();
        labels.extend([("command", command), ("status", status)]);
        page.counter(metric, COMMANDS_HELP, &labels, count);
    };

    for command in COMMANDS {
        for outcome in outcomes {
            let plural = if *outcome == "hit" { "hits" } else { "misses" };
            if let Some(count) = parse_stat(stats, &format!("{command}_{plural}")) {
                write(command, outcome, count);
            }
        }
    }
    if let Some(count) = parse_stat(stats, "cas_badval") {
        write("cas", "badval", count);
    }

    // The server also counts these CAS commands as sets.
    let with_cas = ["cas_hits", "cas_badval"].into_iter();
    let missed = outcomes.contains(&"miss").then_some("cas_misses");
    let cas = with_cas
        .chain(missed)
        .map(|name| parse_stat(stats, name))
        .sum::<Option<f64>>();
    if let (Some(sets), Some(cas)) = (parse_stat(stats, "cmd_set"), cas) {
        write("set", "hit", sets - cas);
    }
}

/// Writes the statistics of a table that the server reported.
fn write_table(stats: &Stats, table: &str, labels: Labels, page: &mut ExpositionWriter) {
    for row in table.lines() {
        let mut words = row.splitn(4, ' ');
        let (Some(stat), Some(metric), Some(kind), Some(help)) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            continue;
        };
        let kind = match kind {
            "counter" => MetricKind::Counter,
            _ => MetricKind::Gauge,
        };
        if let Some(value) = parse_stat(stats, stat) {
            page.sample(&format!("memcached_{metric}"), help, kind, labels, value);
        }
    }
}

fn parse_stat(stats: &Stats, name: &str) -> Option<f64> {
    match stats.get(name)?.as_str() {
        "yes" => Some(1.0),
        "no" => Some(0.0),
        value => value.parse().ok(),
    }
}

/// Groups statistics such as `items:1:number` or `1:chunk_size` by slab class.
fn by_slab(stats: &Stats, prefix: &str) -> BTreeMap<String, Stats> {
    let mut slabs: BTreeMap<String, Stats> = BTreeMap::new();
    for (name, value) in stats {
        let name = name
            .strip_prefix(prefix)
            .and_then(|name| name.split_once(':'));
        if let Some((slab, name)) = name {
            let stats = slabs.entry(slab.to_owned()).or_default();
            stats.insert(name.to_owned(), value.clone());
        }
    }
    slabs
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncBufReadExt, DuplexStream, duplex};

    use super::*;
    use crate::dial::{DialFuture, LIMIT};

    /// Shortened responses of memcached 1.6.18.
    fn respond_to(command: &str) -> &'static str {
        match command {
            "stats" => {
                "STAT uptime 2\r\nSTAT version 1.6.18\r\nSTAT rusage_user 0.006313\r\nSTAT bytes 61\r\n\
                 STAT get_hits 1\r\nSTAT get_misses 3\r\nSTAT cmd_set 5\r\nSTAT cas_misses 1\r\n\
                 STAT cas_hits 0\r\nSTAT cas_badval 1\r\nSTAT cmd_flush 2\r\nEND\r\n"
            }
            "stats settings" => {
                "STAT maxconns 1024\r\nSTAT lru_crawler yes\r\nSTAT lru_crawler_sleep 100\r\nEND\r\n"
            }
            "stats slabs" => {
                "STAT 1:chunk_size 96\r\nSTAT 1:get_hits 1\r\nSTAT 1:cmd_set 5\r\nSTAT 1:cas_hits 0\r\n\
                 STAT 1:cas_badval 1\r\nSTAT active_slabs 1\r\nSTAT total_malloced 1048576\r\nEND\r\n"
            }
            "stats items" => {
                "STAT items:1:number 1\r\nSTAT items:1:mem_requested 61\r\nSTAT items:1:hits_to_hot 1\r\nEND\r\n"
            }
            _ => "ERROR\r\n",
        }
    }

    async fn serve_stats(stream: DuplexStream, command_count: usize) {
        let mut stream = BufReader::new(stream);
        for _ in 0..command_count {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            stream
                .write_all(respond_to(line.trim()).as_bytes())
                .await
                .unwrap();
        }
    }

    async fn scrape_page(memcached: &MemcachedCollector) -> String {
        let mut page = Exposition::new();
        memcached.collect(&mut page).await;
        page.finish()
    }

    #[tokio::test]
    async fn metrics_match_memcached_exporter() {
        static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
        let dialer = Dialer::new(|_| -> DialFuture {
            let (server, client) = duplex(1 << 12);
            CONNECTIONS.fetch_add(1, Ordering::Relaxed);
            // The server closes the connection after two collections.
            tokio::spawn(serve_stats(server, 8));
            Box::pin(async { Ok(Box::new(client) as Stream) })
        });

        let memcached = MemcachedCollector::new(dialer, "cache:11211".to_owned(), LIMIT);

        for connections in [1, 1, 2] {
            let text = scrape_page(&memcached).await;
            for line in [
                "memcached_up 1",
                "memcached_version{version=\"1.6.18\"} 1",
                "# TYPE memcached_uptime_seconds counter",
                "memcached_process_user_cpu_seconds_total 0.006313",
                "memcached_commands_total{command=\"get\",status=\"miss\"} 3",
                "memcached_commands_total{command=\"set\",status=\"hit\"} 3",
                "memcached_commands_total{command=\"cas\",status=\"badval\"} 1",
                "memcached_commands_total{command=\"flush\",status=\"hit\"} 2",
                "memcached_max_connections 1024",
                "memcached_lru_crawler_enabled 1",
                "memcached_malloced_bytes 1048576",
                "memcached_slab_chunk_size_bytes{slab=\"1\"} 96",
                "memcached_slab_commands_total{slab=\"1\",command=\"set\",status=\"hit\"} 4",
                "memcached_slab_mem_requested_bytes{slab=\"1\"} 61",
                "memcached_slab_lru_hits_total{slab=\"1\",lru=\"hot\"} 1",
            ] {
                assert!(
                    text.contains(&format!("{line}\n")),
                    "{line} is missing in {text}"
                );
            }
            assert_eq!(CONNECTIONS.load(Ordering::Relaxed), connections);
        }
    }

    #[tokio::test]
    async fn unreachable_server_is_down() {
        let dialer = Dialer::new(|_| Box::pin(async { Err("connection refused".into()) }));
        let memcached = MemcachedCollector::new(dialer, "cache:11211".to_owned(), LIMIT);
        assert!(
            scrape_page(&memcached)
                .await
                .ends_with("\nmemcached_up 0\n")
        );
    }
}
