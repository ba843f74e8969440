//! Receives StatsD metrics and exposes them as Prometheus metrics. Compatible with
//! `statsd_exporter`.
//!
//! ```alloy
//! prometheus.exporter.statsd "applications" {
//!     listen_udp = "0.0.0.0:9125"
//!     listen_tcp = ""
//! }
//!
//! prometheus.scrape "applications" {
//!     targets    = prometheus.exporter.statsd.applications.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! DogStatsD, InfluxDB, Librato and SignalFX tags become labels. The mapping file has the format of
//! `statsd_exporter`. Values are kept only in memory, and reset when the process or the component
//! restarts.

mod receive;

use std::{fs, path::Path, sync::Arc, time::Duration};

use collectors::statsd::{MetricMapper, StatsdAggregator, TagFormats};
use engine::{
    batch::Tenant,
    graph::{ComponentContext, ComponentError},
    net::{ListenAddress, listener::has_port},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{
    ArgumentError,
    watch::{ChangeDetector, PathWatcher},
};

use super::MetricsSource;

/// Arguments of `prometheus.exporter.statsd`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Maximum number of metric names in the mapping cache.
    #[attr(default = 1000)]
    cache_size: i64,
    /// `lru` or `random`. Has no effect: the whole cache is cleared when it is full.
    #[attr(default = "lru")]
    cache_type: String,
    /// How often to flush queued events.
    #[attr(default = "200ms", unused = "events are applied immediately")]
    event_flush_interval: Duration,
    /// Number of queued events that causes a flush.
    #[attr(default = 1000, unused = "events are applied immediately")]
    event_flush_threshold: i64,
    /// Size of the event queue.
    #[attr(default = 10000, unused = "events are applied immediately")]
    event_queue_size: i64,
    /// TCP address to listen on, as `host:port`. An empty string disables TCP.
    #[attr(default = ":9125")]
    listen_tcp: String,
    /// UDP address to listen on, as `host:port`. An empty string disables UDP.
    #[attr(default = ":9125")]
    listen_udp: String,
    /// Path of a Unix datagram socket to listen on.
    #[attr(default)]
    listen_unixgram: String,
    /// Path to a file that maps StatsD names to Prometheus metrics. The file is reloaded when it
    /// changes.
    #[attr(file, default)]
    mapping_config_path: String,
    /// Parses DogStatsD tags: `name:1|c|#tag:value`.
    #[attr(default = true)]
    parse_dogstatsd_tags: bool,
    /// Parses InfluxDB tags: `name,tag=value:1|c`.
    #[attr(default = true)]
    parse_influxdb_tags: bool,
    /// Parses Librato tags: `name#tag=value:1|c`.
    #[attr(default = true)]
    parse_librato_tags: bool,
    /// Parses SignalFX tags: `name[tag=value]:1|c`.
    #[attr(default = true)]
    parse_signalfx_tags: bool,
    /// Size of the UDP receive buffer in bytes, up to the kernel's limit. 0 means 1 MiB.
    #[attr(default)]
    read_buffer: i64,
    /// Address of another StatsD server to relay all lines to, as `host:port`.
    #[attr(default)]
    relay_addr: String,
    /// Maximum size of a relayed UDP packet, in bytes.
    #[attr(default = 1400)]
    relay_packet_length: i64,
    /// Permissions of the `listen_unixgram` socket, in octal.
    #[attr(default = "755")]
    unix_socket_mode: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let addresses = [
            ("listen_udp", &self.listen_udp),
            ("listen_tcp", &self.listen_tcp),
            ("relay_addr", &self.relay_addr),
        ];
        for (name, address) in addresses {
            if !address.is_empty() && !has_port(address) {
                return Err(ArgumentError::new(
                    name,
                    format!("{address:?} is not host:port, such as :9125"),
                ));
            }
        }

        if [&self.listen_udp, &self.listen_tcp, &self.listen_unixgram]
            .into_iter()
            .all(String::is_empty)
        {
            let why = "must be set if listen_tcp and listen_unixgram are empty";
            return Err(ArgumentError::new("listen_udp", why));
        }
        if self.listen_unixgram.starts_with('@') {
            let why = "must be a file path: abstract sockets are not supported";
            return Err(ArgumentError::new("listen_unixgram", why));
        }

        if !["lru", "random"].contains(&&*self.cache_type) {
            return Err(ArgumentError::new("cache_type", "must be lru or random"));
        }
        match self.mode() {
            Some(_) => Ok(()),
            None => {
                let why = format!(
                    "{:?} is not an octal mode, such as 755",
                    self.unix_socket_mode
                );
                Err(ArgumentError::new("unix_socket_mode", why))
            }
        }
    }

    fn mode(&self) -> Option<u32> {
        let mode = u32::from_str_radix(&self.unix_socket_mode, 8).ok();
        mode.filter(|mode| *mode <= 0o7777)
    }

    /// Reads the mapping file. Returns an empty string if none is configured.
    fn mapping_text(&self) -> Result<String, String> {
        match &*self.mapping_config_path {
            "" => Ok(String::new()),
            path => fs::read_to_string(path)
                .map_err(|error| format!("cannot read the mapping file {path}: {error}")),
        }
    }

    fn mappings(&self, text: &str) -> Result<MetricMapper, String> {
        let path = &self.mapping_config_path;
        MetricMapper::parse(text).map_err(|why| format!("invalid mapping file {path}: {why}"))
    }
}

/// Interval for polling the mapping file, in case a file system notification is missed.
const MAPPINGS_INTERVAL: Duration = Duration::from_secs(60);

/// A StatsD server.
#[derive(Debug)]
pub struct StatsdServer {
    arguments: Arguments,
    id: Arc<str>,
    /// Contents of the mapping file at startup.
    mapping_text: String,
    statsd: Arc<StatsdAggregator>,
}

impl MetricsSource for StatsdServer {
    type Arguments = Arguments;

    const JOB: &'static str = "statsd";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let tags = TagFormats {
            dogstatsd: arguments.parse_dogstatsd_tags,
            influxdb: arguments.parse_influxdb_tags,
            librato: arguments.parse_librato_tags,
            signalfx: arguments.parse_signalfx_tags,
        };
        let remembered = usize::try_from(arguments.cache_size).unwrap_or_default();
        let mapping_text = arguments.mapping_text()?;
        let mappings = arguments.mappings(&mapping_text)?;
        Ok(Self {
            id: ctx.id().clone(),
            mapping_text,
            statsd: Arc::new(
                StatsdAggregator::new(tags, mappings, remembered)
                    .within(ctx.state_charge(&Tenant::default())),
            ),
            arguments,
        })
    }

    /// The component ID, as in Alloy, because the metrics do not describe this host.
    fn instance(&self) -> String {
        self.id.to_string()
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        receive::addresses(&self.arguments)
            .into_iter()
            .flatten()
            .collect()
    }

    async fn run(&self, ctx: &ComponentContext) -> Result<(), ComponentError> {
        tokio::select! {
            ended = receive::run_listeners(&self.arguments, &self.statsd, ctx) => ended,
            () = self.follow_mappings() => Ok(()),
        }
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.statsd.collect(page);
        Ok(())
    }
}

impl StatsdServer {
    /// Reloads the mapping file when it changes. An invalid file is logged once and ignored.
    async fn follow_mappings(&self) {
        let path = Path::new(&self.arguments.mapping_config_path);
        if path.as_os_str().is_empty() {
            return std::future::pending().await;
        }
        let mut watch = PathWatcher::new(
            &self.id,
            path,
            ChangeDetector::FileSystem,
            MAPPINGS_INTERVAL,
        );

        let mut previous = Ok(self.mapping_text.clone());
        loop {
            watch.changed().await;
            let current = self.arguments.mapping_text();
            if current == previous {
                continue;
            }

            let text = current.clone();
            match text.and_then(|text| self.arguments.mappings(&text)) {
                Ok(mappings) => self.statsd.map(mappings),
                Err(why) => {
                    let component = &*self.id;
                    tracing::warn!(
                        component,
                        "failed to reload the mapping file; keeping the \
                        previous mappings: {why}"
                    );
                }
            }
            previous = current;
        }
    }
}
