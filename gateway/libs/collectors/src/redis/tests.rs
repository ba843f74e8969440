//! Tests against a scripted server that replies like Redis 7.0.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex};

use super::*;
use crate::dial::{DialFuture, LIMIT, Stream};

const INFO: &str = "\
# Server
redis_version:7.0.15
redis_mode:standalone
uptime_in_seconds:100
hz:10
# Memory
used_memory:1024
total_system_memory:4096
used_memory:1024
mem_fragmentation_ratio:1.5
# Stats
total_connections_received:3
latest_fork_usec:500
# Replication
role:master
connected_slaves:1
slave0:ip=10.0.0.2,port=6379,state=online,offset=7,lag=1
master_repl_offset:8
# CPU
used_cpu_sys:0.25
# Commandstats
cmdstat_get:calls=2,usec=30,usec_per_call=15.00,rejected_calls=0,failed_calls=1
cmdstat_config|get:calls=1,usec=8,usec_per_call=8.00,rejected_calls=0,failed_calls=0
# Errorstats
errorstat_ERR:count=4
# Latencystats
latency_percentiles_usec_get:p50=8.031,p99=22.015,p99.9=22.015
# Cluster
cluster_enabled:0
# Keyspace
db0:keys=5,expires=1,avg_ttl=2000,subexpiry=3
";

/// A mock server's replies and the commands it received.
struct ReplyScript {
    respond: fn(&str) -> String,
    commands: Mutex<Vec<String>>,
    connections: AtomicUsize,
}

fn encode_string(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn encode_array(items: &[String]) -> String {
    format!("*{}\r\n{}", items.len(), items.concat())
}

fn string_array(items: &[&str]) -> String {
    encode_array(
        &items
            .iter()
            .map(|item| encode_string(item))
            .collect::<Vec<_>>(),
    )
}

fn respond_as_master(command: &str) -> String {
    match command {
        "PING" => "+PONG\r\n".to_owned(),
        "AUTH me secret" | "CLIENT SETNAME redis_exporter" | "SELECT 0" | "SELECT 1" => {
            "+OK\r\n".to_owned()
        }
        "INFO ALL" => encode_string(INFO),
        "CONFIG GET *" => {
            let limits = "normal 0 0 0 slave 268435456 67108864 60";
            string_array(&[
                "databases",
                "2",
                "maxclients",
                "10000",
                "client-output-buffer-limit",
                limits,
            ])
        }
        "LATENCY LATEST" => encode_array(&[format!(
            "*4\r\n{}:1700\r\n:20\r\n:30\r\n",
            encode_string("command")
        )]),
        "LATENCY HISTOGRAM" => {
            let buckets = "*4\r\n:8\r\n:1\r\n:16\r\n:2\r\n";
            let get = format!(
                "*4\r\n{}:2\r\n{}{buckets}",
                encode_string("calls"),
                encode_string("histogram_usec")
            );
            encode_array(&[encode_string("get"), get])
        }
        "SLOWLOG LEN" => ":1\r\n".to_owned(),
        "SLOWLOG GET 1" => "*1\r\n*3\r\n:6\r\n:1700\r\n:20138\r\n".to_owned(),
        "SCAN 0 MATCH key* COUNT 10" => {
            encode_array(&[encode_string("7"), string_array(&["key1", "key2"])])
        }
        "SCAN 7 MATCH key* COUNT 10" => {
            encode_array(&[encode_string("0"), string_array(&["key2", "key3"])])
        }
        "TYPE key1" | "TYPE key2" => "+string\r\n".to_owned(),
        "TYPE key3" => "+list\r\n".to_owned(),
        "STRLEN key1" | "LLEN key3" => ":4\r\n".to_owned(),
        "STRLEN key2" => ":9\r\n".to_owned(),
        "GET key1" => encode_string("12.5"),
        "GET key2" => encode_string("HYLL.....\0"),
        "PFCOUNT key2" => ":42\r\n".to_owned(),
        command if command.starts_with("MEMORY USAGE") => ":64\r\n".to_owned(),
        command if command.starts_with("EVAL return 1") => string_array(&["jobs", "3"]),
        command if command.starts_with("EVAL ") => {
            let group = format!("*3\r\n{}:3\r\n:192\r\n", encode_string("key"));
            encode_array(&[encode_string("0"), encode_array(&[group])])
        }
        command => format!("-ERR unknown command '{command}'\r\n"),
    }
}

impl ReplyScript {
    fn new(respond: fn(&str) -> String) -> Arc<Self> {
        Arc::new(Self {
            respond,
            commands: Mutex::default(),
            connections: AtomicUsize::new(0),
        })
    }

    fn dialer(self: &Arc<Self>) -> Dialer {
        let script = self.clone();
        Dialer::new(move |_| -> DialFuture {
            let (server, client) = duplex(1 << 16);
            script.connections.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(script.clone().serve(server));
            Box::pin(async move { Ok(Box::new(client) as Stream) })
        })
    }

    async fn serve(self: Arc<Self>, stream: DuplexStream) {
        let mut stream = BufReader::new(stream);
        while let Some(command) = read_command(&mut stream).await {
            let reply = (self.respond)(&command);
            self.commands.lock().push(command);
            if reply.is_empty() {
                return;
            }
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    }

    fn options(self: &Arc<Self>) -> RedisOptions {
        RedisOptions {
            dialer: self.dialer(),
            address: RedisAddress::parse("redis://me:secret@cache").unwrap(),
            user: String::new(),
            password: PasswordSource::None,
            namespace: "redis".to_owned(),
            config_command: Some("CONFIG".to_owned()),
            check_keys: Vec::new(),
            check_single_keys: Vec::new(),
            check_streams: Vec::new(),
            check_single_streams: Vec::new(),
            count_keys: Vec::new(),
            key_groups: Vec::new(),
            key_groups_max: 100,
            page: 10,
            key_values: true,
            scripts: Vec::new(),
            timeout: Duration::from_secs(15),
            set_name: true,
            is_tile38: false,
            is_cluster: false,
            clients: false,
            client_ports: false,
            ping: false,
            system: false,
        }
    }
}

/// Reads the next command as space-separated words, or `None` at the end of the stream.
async fn read_command(stream: &mut BufReader<DuplexStream>) -> Option<String> {
    let mut line = String::new();
    stream.read_line(&mut line).await.ok()?;
    let mut words = Vec::new();
    for _ in 0..line.trim().strip_prefix('*')?.parse().ok()? {
        line.clear();
        stream.read_line(&mut line).await.ok()?;
        let mut word = vec![0; line.trim().strip_prefix('$')?.parse::<usize>().ok()? + 2];
        stream.read_exact(&mut word).await.ok()?;
        words.push(String::from_utf8(word).ok()?.trim_end().to_owned());
    }
    Some(words.join(" "))
}

async fn scrape_page(redis: &RedisCollector) -> String {
    let mut page = Exposition::new();
    redis.collect(&mut page).await;
    page.finish()
}

fn assert_has_lines(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(
            text.contains(&format!("{line}\n")),
            "{line} is missing in {text}"
        );
    }
}

#[tokio::test]
async fn metrics_match_redis_exporter() {
    let script = ReplyScript::new(respond_as_master);
    let redis = RedisCollector::new(RedisOptions {
        check_keys: KeyPattern::parse("key*").unwrap(),
        count_keys: KeyPattern::parse("key*").unwrap(),
        key_groups: vec!["^(key)".to_owned()],
        scripts: vec![("jobs.lua".to_owned(), "return 1".to_owned())],
        ..script.options()
    });
    let text = scrape_page(&redis).await;
    assert_has_lines(
        &text,
        &[
            "redis_up 1",
            "redis_exporter_last_scrape_error{err=\"\"} 0",
            "redis_memory_used_bytes 1024",
            "# TYPE redis_connections_received_total counter",
            "redis_latest_fork_seconds 0.0005",
            "redis_uptime_in_seconds 100",
            "redis_connected_slave_lag_seconds{slave_ip=\"10.0.0.2\",slave_port=\"6379\",slave_state=\"online\"} 1",
            "redis_commands_duration_seconds_total{cmd=\"get\"} 0.00003",
            "redis_commands_failed_calls_total{cmd=\"get\"} 1",
            "redis_errors_total{err=\"ERR\"} 4",
            "redis_latency_percentiles_usec{cmd=\"get\",quantile=\"99.9\"} 22.015",
            "redis_latency_percentiles_usec_sum{cmd=\"get\"} 30",
            "redis_db_keys{db=\"db0\"} 5",
            "redis_db_avg_ttl_seconds{db=\"db0\"} 2",
            "redis_db_keys_with_expiring_items{db=\"db0\"} 3",
            "redis_config_maxclients 10000",
            "redis_config_client_output_buffer_limit_bytes{class=\"slave\",limit=\"soft\"} 67108864",
            "redis_latency_spike_duration_seconds{event_name=\"command\"} 0.02",
            "redis_commands_latencies_usec_bucket{cmd=\"get\",le=\"16\"} 2",
            "redis_commands_latencies_usec_bucket{cmd=\"get\",le=\"+Inf\"} 2",
            "redis_last_slow_execution_duration_seconds 0.020138",
            "redis_key_size{db=\"db0\",key=\"key2\"} 42",
            "redis_key_size{db=\"db0\",key=\"key3\"} 4",
            "redis_key_value{db=\"db0\",key=\"key1\"} 12.5",
            "redis_keys_count{db=\"db0\",key=\"key*\"} 4",
            "redis_key_group_count{db=\"db1\",key_group=\"key\"} 3",
            "redis_script_values{key=\"jobs\",filename=\"jobs.lua\"} 3",
        ],
    );
    assert!(!text.contains("secret") && !text.contains("total_system_memory"));
    let twice = text.matches("\nredis_memory_used_bytes ");
    assert_eq!(twice.count(), 1);

    // The authenticated, named connection is reused.
    assert_has_lines(
        &scrape_page(&redis).await,
        &["redis_exporter_scrapes_total 2"],
    );
    assert_eq!(script.connections.load(Ordering::Relaxed), 1);
    let commands = script.commands.lock();
    let logins = commands
        .iter()
        .filter(|command| command.starts_with("AUTH"));
    assert_eq!(logins.count(), 1);
}

#[tokio::test]
async fn denied_command_omits_only_its_metrics() {
    let script = ReplyScript::new(|command| match command {
        "INFO" => encode_string("# Server\nuptime_in_seconds:1\n"),
        "AUTH me secret" => "+OK\r\n".to_owned(),
        _ => "-NOPERM no permissions\r\n".to_owned(),
    });
    let text = scrape_page(&RedisCollector::new(script.options())).await;
    assert_has_lines(&text, &["redis_up 1", "redis_uptime_in_seconds 1"]);
}

#[tokio::test]
async fn distinguishes_wrong_password_from_lost_connection() {
    let refuses = ReplyScript::new(|_| "-WRONGPASS invalid username-password pair\r\n".to_owned());
    let text = scrape_page(&RedisCollector::new(refuses.options())).await;
    let error = "err=\"WRONGPASS invalid username-password pair\"} 1";
    assert_has_lines(&text, &["redis_up 0"]);
    assert!(text.contains(error) && !text.contains("secret"), "{text}");

    // The server closes the connection during each scrape. The next scrape must still work.
    let closes = ReplyScript::new(|command| match command {
        "SLOWLOG LEN" => String::new(),
        command => respond_as_master(command),
    });
    let redis = RedisCollector::new(closes.options());
    for _ in 0..2 {
        let text = scrape_page(&redis).await;
        assert_has_lines(&text, &["redis_up 1", "redis_memory_used_bytes 1024"]);
        assert!(text.contains("err=\"the server closed the connection\"} 1"));
    }
    assert_eq!(closes.connections.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn hung_server_is_reported_down_within_scrape_timeout() {
    let redis = RedisCollector::new(RedisOptions {
        dialer: Dialer::new(|_| {
            Box::pin(async {
                let (server, client) = duplex(1 << 10);
                tokio::spawn(async move {
                    let _held = server;
                    std::future::pending::<()>().await;
                });
                Ok(Box::new(client) as Stream)
            })
        }),
        ..ReplyScript::new(respond_as_master).options()
    });
    let started_at = Instant::now();
    assert_has_lines(&scrape_page(&redis).await, &["redis_up 0"]);
    assert!(started_at.elapsed() < Duration::from_secs(9));
}

#[tokio::test]
async fn cluster_keys_are_read_from_their_node() {
    // Each node serves its own key and redirects the others.
    let script = ReplyScript::new(|command| match command {
        "CLUSTER SLOTS" => {
            let range = |first, port| {
                let node = format!("*2\r\n{}:{port}\r\n", encode_string("10.0.0.1"));
                format!("*3\r\n:{first}\r\n:{first}\r\n{node}")
            };
            encode_array(&[range(0, 7001), range(1, 7002)])
        }
        "TYPE key1" => "-MOVED 1 10.0.0.1:7002\r\n".to_owned(),
        command => respond_as_master(command),
    });

    let mut options = script.options();
    let member = ReplyScript::new(respond_as_master);
    let first = options.dialer.clone();
    options.dialer = Dialer::new(move |endpoint| -> DialFuture {
        let member = member.dialer();
        let first = first.clone();
        let endpoint = endpoint.to_owned();
        Box::pin(async move {
            let dialer = if endpoint.ends_with("7002") {
                member
            } else {
                first
            };
            Ok(dialer.dial(&endpoint, LIMIT).await?)
        })
    });

    let redis = RedisCollector::new(RedisOptions {
        is_cluster: true,
        check_single_keys: KeyPattern::parse("key1").unwrap(),
        count_keys: KeyPattern::parse("key*").unwrap(),
        ..options
    });
    assert_has_lines(
        &scrape_page(&redis).await,
        &[
            "redis_key_value{db=\"db0\",key=\"key1\"} 12.5",
            "redis_keys_count{db=\"db0\",key=\"key*\"} 8",
        ],
    );
}

#[test]
fn cluster_fields_repeated_in_info_are_exposed_once() {
    let info = info::InfoReply::new("# Cluster Info\r\ncluster_state:ok\r\n".to_owned());
    let cluster = info::InfoReply::new("cluster_state:ok\r\ncluster_known_nodes:3\r\n".to_owned());
    let mut exposition = Exposition::new();
    let mut metrics = RedisMetrics::new(&mut exposition, "redis");
    info.write(0, false, &mut metrics);
    cluster.write_plain(&info, &mut metrics);
    let text = exposition.finish();
    for line in [
        "\nredis_cluster_state 1\n",
        "\nredis_cluster_known_nodes 3\n",
    ] {
        assert_eq!(text.matches(line).count(), 1, "{text}");
    }
}
