//! What a memcached server tells of itself, as `memcached_exporter` shows it.

use std::{collections::BTreeMap, time::Duration};

use protos::prometheus::{MetricKind, exposition::Exposition};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    sync::Mutex,
    time::{Instant, timeout},
};

use crate::{
    dial::{Dialer, Stream, limited},
    page::{Labels, Page},
    said::Said,
};

/// Bytes of one answer: there are some 60 lines for each of at most 63 classes of slabs.
const ANSWER_BYTES: u64 = 4 << 20;

/// Statistics by name.
type Stats = BTreeMap<String, String>;

// Tables of statistics, each with its metric, whether that only grows, and what it means.

/// Of the server as a whole.
const SERVER: &str = "
uptime uptime_seconds counter Seconds since the server started.
time time_seconds gauge The server's clock, in seconds since 1970.
rusage_user process_user_cpu_seconds_total counter Processor time of the server.
rusage_system process_system_cpu_seconds_total counter Processor time of the kernel for the server.
bytes current_bytes gauge Bytes that items take.
limit_maxbytes limit_bytes gauge Bytes that items may take.
curr_items current_items gauge Items that are there.
total_items items_total counter Items that were stored so far.
bytes_read read_bytes_total counter Bytes that came in.
bytes_written written_bytes_total counter Bytes that went out.
curr_connections current_connections gauge Connections that are open.
total_connections connections_total counter Connections so far.
rejected_connections connections_rejected_total counter Connections that were refused, as there were too many.
conn_yields connections_yielded_total counter Connections that had to let others go first.
listen_disabled_num connections_listener_disabled_total counter Times that nobody was let in, as there were too many connections.
evictions items_evicted_total counter Items that had to make room for others.
reclaimed items_reclaimed_total counter Items that took the room of expired ones.
evicted_active items_evicted_active_total counter Items that had to go though they were used lately.
evicted_unfetched items_evicted_unfetched_total counter Items that had to go before anybody asked for them.
expired_unfetched items_expired_unfetched_total counter Items that expired before anybody asked for them.
store_too_large item_too_large_total counter Items that were too large.
store_no_memory item_no_memory_total counter Items for which there was no memory.
direct_reclaims direct_reclaims_total counter Times that a request had to make room by itself.
get_expired get_expired_total counter Questions for items that had expired.
get_flushed get_flushed_total counter Questions for items that were gone with all others.
slabs_moved slabs_moved_total counter Pages that went to another class.
slab_reassign_running slab_reassign_running gauge Whether pages go to other classes now.
lru_crawler_starts lru_crawler_starts_total counter Times that expired items were looked for.
crawler_items_checked lru_crawler_items_checked_total counter Items that were looked at for that.
crawler_reclaimed lru_crawler_reclaimed_total counter Expired items that were found so.
moves_to_cold lru_crawler_moves_to_cold_total counter Items that came to those that are hardly used.
moves_to_warm lru_crawler_moves_to_warm_total counter Items that came back from those that are hardly used.
moves_within_lru lru_crawler_moves_within_lru_total counter Items that were used again and stayed where they are.
accepting_conns accepting_connections gauge Whether connections are let in.
";

/// Of the storage on disks, if the server has it.
const EXTSTORE: &str = "
extstore_compact_lost extstore_compact_lost_total counter Items that were lost while pages were put together, as they were in use.
extstore_compact_rescues extstore_compact_rescued_total counter Items that were kept while pages were put together.
extstore_compact_skipped extstore_compact_skipped_total counter Items that were dropped while pages were put together, as nobody used them.
extstore_page_allocs extstore_pages_allocated_total counter Pages that were taken into use.
extstore_page_evictions extstore_pages_evicted_total counter Pages that had to make room for others.
extstore_page_reclaims extstore_pages_reclaimed_total counter Empty pages that were freed.
extstore_pages_free extstore_pages_free gauge Pages without items.
extstore_pages_used extstore_pages_used gauge Pages with items.
extstore_objects_evicted extstore_objects_evicted_total counter Items on disk that had to make room for others.
extstore_objects_read extstore_objects_read_total counter Items that were read from disk.
extstore_objects_written extstore_objects_written_total counter Items that were written to disk.
extstore_objects_used extstore_objects_used gauge Items that are on disk.
extstore_bytes_evicted extstore_bytes_evicted_total counter Bytes on disk that had to make room for others.
extstore_bytes_written extstore_bytes_written_total counter Bytes that were written to disk.
extstore_bytes_read extstore_bytes_read_total counter Bytes that were read from disk.
extstore_bytes_used extstore_bytes_used counter Bytes that items take on disk.
extstore_bytes_fragmented extstore_bytes_fragmented gauge Bytes of used pages in which there is no item.
extstore_limit_maxbytes extstore_bytes_limit gauge Bytes that items may take on disk.
extstore_io_queue extstore_io_queue_depth gauge Items that wait for the disk.
";

/// Of the items in a class of slabs.
const ITEMS: &str = "
number slab_current_items gauge Items of a class.
age slab_items_age_seconds gauge Age of the oldest item of a class.
crawler_reclaimed slab_items_crawler_reclaimed_total counter Expired items that were looked for and found.
evicted slab_items_evicted_total counter Items that had to make room for others.
evicted_nonzero slab_items_evicted_nonzero_total counter Items that had to make room for others and were to expire.
evicted_time slab_items_evicted_time_seconds counter For how long the last item that had to make room was not used.
evicted_unfetched slab_items_evicted_unfetched_total counter Items that had to make room and were never asked for.
expired_unfetched slab_items_expired_unfetched_total counter Items that expired and were never asked for.
outofmemory slab_items_outofmemory_total counter Times that there was no room for an item.
reclaimed slab_items_reclaimed_total counter Items that took the room of expired ones.
tailrepairs slab_items_tailrepairs_total counter Times that a class had to be repaired.
mem_requested slab_mem_requested_bytes counter Bytes that the items of a class need.
moves_to_cold slab_items_moves_to_cold counter Items that came to those that are hardly used.
moves_to_warm slab_items_moves_to_warm counter Items that came back from those that are hardly used.
moves_within_lru slab_items_moves_within_lru counter Items that were used again and stayed where they are.
number_hot slab_hot_items gauge Items that are new.
number_warm slab_warm_items gauge Items that are used.
number_cold slab_cold_items gauge Items that are hardly used.
number_temp slab_temporary_items gauge Items that expire soon.
age_hot slab_hot_age_seconds gauge Age of the oldest item that is new.
age_warm slab_warm_age_seconds gauge Age of the oldest item that is used.
";

/// Of a class of slabs.
const SLABS: &str = "
chunk_size slab_chunk_size_bytes gauge Bytes of each place for an item.
chunks_per_page slab_chunks_per_page gauge Places of each page.
total_pages slab_current_pages gauge Pages of a class.
total_chunks slab_current_chunks gauge Places of a class.
used_chunks slab_chunks_used gauge Places that have an item.
free_chunks slab_chunks_free gauge Places that have none.
free_chunks_end slab_chunks_free_end gauge Places at the end of the last page that have none.
mem_requested slab_mem_requested_bytes gauge Bytes that the items of a class need.
";

/// Settings of a server that looks for expired items by itself.
const CRAWLER: &str = "
lru_crawler lru_crawler_enabled gauge Whether expired items are looked for.
lru_crawler_sleep lru_crawler_sleep gauge Microseconds between two items that are looked at.
lru_crawler_tocrawl lru_crawler_to_crawl gauge Items of a class that are looked at each time.
lru_maintainer_thread lru_crawler_maintainer_thread gauge Whether items are moved by how much they are used.
hot_lru_pct lru_crawler_hot_percent gauge Share of a class that new items may take.
warm_lru_pct lru_crawler_warm_percent gauge Share of a class that used items may take.
hot_max_factor lru_crawler_hot_max_factor gauge Age of new items by that of hardly used ones.
warm_max_factor lru_crawler_warm_max_factor gauge Age of used items by that of hardly used ones.
";

/// Commands that find an item or not.
const COMMANDS: [&str; 6] = ["get", "delete", "incr", "decr", "cas", "touch"];

/// Looks at a server.
#[derive(Debug)]
pub struct Memcached {
    dialer: Dialer,
    place: String,
    limit: Duration,
    /// The connection of the last look. Who looks meanwhile waits for it.
    kept: Mutex<Option<Connection>>,
    said: Said,
}

impl Memcached {
    /// For the server at a host and port, or at the path of a socket. Each question may take so long.
    pub fn new(dialer: Dialer, place: String, limit: Duration) -> Self {
        Self {
            dialer,
            place,
            limit: limited(limit),
            kept: Mutex::default(),
            said: Said::default(),
        }
    }

    /// Writes what there is to be seen now; if the server does not answer, that.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let mut page = Page::new(exposition);
        let asked = self.ask().await;
        let why = asked.as_ref().err();
        if self.said.is_news("server", why.map(String::as_str)) {
            let (place, why) = (&self.place, why.map_or("", String::as_str));
            tracing::warn!("metrics of memcached at {place} are missing: {why}");
        }
        let is_up = f64::from(u8::from(asked.is_ok()));
        page.gauge("memcached_up", "Whether the server answers.", &[], is_up);
        if let Ok(report) = asked {
            report.write(&mut page);
        }
    }

    async fn ask(&self) -> Result<Report, String> {
        let mut kept = self.kept.lock().await;
        if let Some(mut connection) = kept.take() {
            // The server may have closed it since; one that hangs is not asked twice.
            let begun = Instant::now();
            match connection.report(self.limit).await {
                Ok(report) => {
                    *kept = Some(connection);
                    return Ok(report);
                }
                Err(why) if begun.elapsed() >= self.limit => return Err(why),
                Err(_) => {}
            }
        }
        let stream = self.dialer.dial(&self.place, self.limit).await?;
        let mut connection = Connection(BufReader::new(stream));
        let report = connection.report(self.limit).await?;
        *kept = Some(connection);
        Ok(report)
    }
}

struct Connection(BufReader<Stream>);

impl std::fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Connection")
    }
}

impl Connection {
    async fn report(&mut self, limit: Duration) -> Result<Report, String> {
        let asked = async {
            Ok(Report {
                server: self.stats("stats").await?,
                settings: self.stats("stats settings").await?,
                slabs: self.stats("stats slabs").await?,
                items: self.stats("stats items").await?,
            })
        };
        let asked = timeout(limit, asked).await;
        asked.unwrap_or_else(|_| Err(format!("it did not answer within {limit:?}")))
    }

    /// The answer to a question: lines such as `STAT uptime 7`, and `END`.
    async fn stats(&mut self, question: &str) -> Result<Stats, String> {
        let failed = |error: std::io::Error| format!("the connection broke: {error}");
        let request = format!("{question}\r\n");
        self.0.write_all(request.as_bytes()).await.map_err(failed)?;
        self.0.flush().await.map_err(failed)?;
        let mut stats = Stats::new();
        let mut answer = (&mut self.0).take(ANSWER_BYTES);
        loop {
            let mut line = Vec::new();
            answer.read_until(b'\n', &mut line).await.map_err(failed)?;
            let line = String::from_utf8_lossy(&line);
            match line.trim_end().split_once(' ') {
                None if line.starts_with("END") => return Ok(stats),
                Some(("STAT", stat)) => {
                    let (name, value) = stat.split_once(' ').unwrap_or((stat, ""));
                    stats.insert(name.to_owned(), value.to_owned());
                }
                _ if answer.limit() == 0 => {
                    return Err(format!("its answer has more than {ANSWER_BYTES} bytes"));
                }
                _ if line.is_empty() => return Err("it closed the connection".to_owned()),
                _ => return Err(format!("it answered {:?} to {question}", line.trim_end())),
            }
        }
    }
}

/// What a server said.
#[derive(Debug, Default)]
struct Report {
    server: Stats,
    settings: Stats,
    slabs: Stats,
    items: Stats,
}

impl Report {
    fn write(&self, page: &mut Page) {
        let server = &self.server;
        let version = server.get("version").map_or("", String::as_str);
        page.info(
            "memcached_version",
            "The server's version.",
            &[("version", version)],
        );
        rows(server, SERVER, &[], page);
        if server.contains_key("extstore_limit_maxbytes") {
            rows(server, EXTSTORE, &[], page);
        }
        commands(
            server,
            &["hit", "miss"],
            "memcached_commands_total",
            &[],
            page,
        );
        if let Some(flushes) = number(server, "cmd_flush") {
            let labels = [("command", "flush"), ("status", "hit")];
            page.counter("memcached_commands_total", COMMANDS_HELP, &labels, flushes);
        }

        let help = "Connections that may be open.";
        if let Some(max) = number(&self.settings, "maxconns") {
            page.gauge("memcached_max_connections", help, &[], max);
        }
        if self
            .settings
            .get("lru_crawler")
            .is_some_and(|is_on| is_on == "yes")
        {
            rows(&self.settings, CRAWLER, &[], page);
        }

        for (slab, stats) in by_slab(&self.items, "items:") {
            let labels = [("slab", &*slab)];
            rows(&stats, ITEMS, &labels, page);
            for (name, lru) in [
                ("hits_to_hot", "hot"),
                ("hits_to_warm", "warm"),
                ("hits_to_cold", "cold"),
                ("hits_to_temp", "temporary"),
            ] {
                if let Some(hits) = number(&stats, name) {
                    let labels = [("slab", &*slab), ("lru", lru)];
                    let help = "Items that were found, by how much they are used.";
                    page.counter("memcached_slab_lru_hits_total", help, &labels, hits);
                }
            }
        }
        if let Some(bytes) = number(&self.slabs, "total_malloced") {
            page.gauge(
                "memcached_malloced_bytes",
                "Bytes of all slabs.",
                &[],
                bytes,
            );
        }
        for (slab, stats) in by_slab(&self.slabs, "") {
            let labels = [("slab", &*slab)];
            rows(&stats, SLABS, &labels, page);
            commands(
                &stats,
                &["hit"],
                "memcached_slab_commands_total",
                &labels,
                page,
            );
        }
    }
}

/// What the metrics of commands are.
const COMMANDS_HELP: &str = "Commands, by whether they found an item.";

fn commands(stats: &Stats, outcomes: &[&str], metric: &str, labels: Labels, page: &mut Page) {
    let mut write = |command: &str, status: &str, count: f64| {
        let mut labels = labels.to_vec();
        labels.extend([("command", command), ("status", status)]);
        page.counter(metric, COMMANDS_HELP, &labels, count);
    };
    for command in COMMANDS {
        for outcome in outcomes {
            let plural = if *outcome == "hit" { "hits" } else { "misses" };
            if let Some(count) = number(stats, &format!("{command}_{plural}")) {
                write(command, outcome, count);
            }
        }
    }
    if let Some(count) = number(stats, "cas_badval") {
        write("cas", "badval", count);
    }
    // The server counts each cas that got so far as a set, too.
    let with_cas = ["cas_hits", "cas_badval"].into_iter();
    let missed = outcomes.contains(&"miss").then_some("cas_misses");
    let cas = with_cas
        .chain(missed)
        .map(|name| number(stats, name))
        .sum::<Option<f64>>();
    if let (Some(sets), Some(cas)) = (number(stats, "cmd_set"), cas) {
        write("set", "hit", sets - cas);
    }
}

/// Writes those statistics of a table that are there.
fn rows(stats: &Stats, table: &str, labels: Labels, page: &mut Page) {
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
        if let Some(value) = number(stats, stat) {
            page.sample(&format!("memcached_{metric}"), help, kind, labels, value);
        }
    }
}

fn number(stats: &Stats, name: &str) -> Option<f64> {
    match stats.get(name)?.as_str() {
        "yes" => Some(1.0),
        "no" => Some(0.0),
        value => value.parse().ok(),
    }
}

/// The statistics of each class: `items:1:number`, or without a prefix `1:chunk_size`.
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

    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::dial::{Dialling, LIMIT};

    /// What memcached 1.6.18 says, shortened.
    fn answer(question: &str) -> &'static str {
        match question {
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

    async fn serve(stream: DuplexStream, questions: usize) {
        let mut stream = BufReader::new(stream);
        for _ in 0..questions {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            stream
                .write_all(answer(line.trim()).as_bytes())
                .await
                .unwrap();
        }
    }

    async fn shown(memcached: &Memcached) -> String {
        let mut page = Exposition::new();
        memcached.collect(&mut page).await;
        page.finish()
    }

    #[tokio::test]
    async fn a_server_is_shown_as_memcached_exporter_shows_it() {
        static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
        let dialer = Dialer::new(|_| -> Dialling {
            let (server, client) = duplex(1 << 12);
            CONNECTIONS.fetch_add(1, Ordering::Relaxed);
            // Two looks, and then it closes the connection.
            tokio::spawn(serve(server, 8));
            Box::pin(async { Ok(Box::new(client) as Stream) })
        });
        let memcached = Memcached::new(dialer, "cache:11211".to_owned(), LIMIT);
        for connections in [1, 1, 2] {
            let text = shown(&memcached).await;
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
    async fn a_server_that_is_not_there_is_down() {
        let dialer = Dialer::new(|_| Box::pin(async { Err("nobody is there".to_owned()) }));
        let memcached = Memcached::new(dialer, "cache:11211".to_owned(), LIMIT);
        assert!(shown(&memcached).await.ends_with("\nmemcached_up 0\n"));
    }
}
