//! Takes metrics that others send by StatsD, and shows them as `statsd_exporter` does.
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
//! Tags of DogStatsD, InfluxDB, Librato and SignalFX become labels. The mapping file is that of `statsd_exporter`.
//! What was counted is in memory only: it begins anew when the process or this component does.

mod receive;

use std::{fs, path::Path, sync::Arc, time::Duration};

use collectors::statsd::{Mappings, Statsd, Tags};
use common::watch::{Detector, Watch};
use engine::{graph::ComponentContext, net::listener::has_port, telemetry::Query};
use protos::prometheus::exposition::Exposition;

use super::MetricsSource;

/// Where to listen, and what is made of what comes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How many names it is remembered for what the mapping file says of them.
    #[attr(default = 1000)]
    cache_size: i64,
    /// `lru` or `random`. Has no effect: all are forgotten together when there are too many.
    #[attr(default = "lru")]
    cache_type: String,
    /// Has no effect: events count at once.
    #[attr(default = "200ms")]
    event_flush_interval: Duration,
    /// Has no effect, as `event_flush_interval`.
    #[attr(default = 1000)]
    event_flush_threshold: i64,
    /// Has no effect, as `event_flush_interval`.
    #[attr(default = 10000)]
    event_queue_size: i64,
    /// Where connections are taken, `host:port`; nowhere if it is empty.
    #[attr(default = ":9125")]
    listen_tcp: String,
    /// Where datagrams are taken, `host:port`; nowhere if it is empty.
    #[attr(default = ":9125")]
    listen_udp: String,
    /// Path of a socket for datagrams.
    #[attr(default)]
    listen_unixgram: String,
    /// Path of a file that says which names become which metrics. What changes in it counts at once.
    #[attr(file, default)]
    mapping_config_path: String,
    /// Whether the tags of `name:1|c|#tag:value` become labels.
    #[attr(default = true)]
    parse_dogstatsd_tags: bool,
    /// Whether the tags of `name,tag=value:1|c` become labels.
    #[attr(default = true)]
    parse_influxdb_tags: bool,
    /// Whether the tags of `name#tag=value:1|c` become labels.
    #[attr(default = true)]
    parse_librato_tags: bool,
    /// Whether the tags of `name[tag=value]:1|c` become labels.
    #[attr(default = true)]
    parse_signalfx_tags: bool,
    /// Bytes of datagrams that the kernel holds while they wait, as far as it allows them. When it is 0, these are
    /// 1 MiB.
    #[attr(default)]
    read_buffer: i64,
    /// Another server of StatsD, `host:port`, that gets all lines, too.
    #[attr(default)]
    relay_addr: String,
    /// Bytes of a datagram for that server, at most.
    #[attr(default = 1400)]
    relay_packet_length: i64,
    /// Permissions of the socket at `listen_unixgram`, as `chmod` takes them.
    #[attr(default = "755")]
    unix_socket_mode: String,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        let places = [
            ("listen_udp", &self.listen_udp),
            ("listen_tcp", &self.listen_tcp),
            ("relay_addr", &self.relay_addr),
        ];
        for (name, place) in places {
            if !place.is_empty() && !has_port(place) {
                return Err((name, format!("{place:?} is not host:port, as :9125 is")));
            }
        }
        if [&self.listen_udp, &self.listen_tcp, &self.listen_unixgram]
            .into_iter()
            .all(String::is_empty)
        {
            let why = "is empty, as are listen_tcp and listen_unixgram: set one of them";
            return Err(("listen_udp", why.to_owned()));
        }
        if self.listen_unixgram.starts_with('@') {
            let why = "is an abstract socket, which cannot be listened on: name a path";
            return Err(("listen_unixgram", why.to_owned()));
        }
        if !["lru", "random"].contains(&&*self.cache_type) {
            return Err(("cache_type", "must be lru or random".to_owned()));
        }
        match self.mode() {
            Some(_) => Ok(()),
            None => {
                let why = format!("{:?} is no mode, as 755 is", self.unix_socket_mode);
                Err(("unix_socket_mode", why))
            }
        }
    }

    fn mode(&self) -> Option<u32> {
        let mode = u32::from_str_radix(&self.unix_socket_mode, 8).ok();
        mode.filter(|mode| *mode <= 0o7777)
    }

    /// What the mapping file says; nothing if there is none.
    fn mapping_text(&self) -> Result<String, String> {
        match &*self.mapping_config_path {
            "" => Ok(String::new()),
            path => fs::read_to_string(path)
                .map_err(|error| format!("cannot read the mapping file {path}: {error}")),
        }
    }

    fn mappings(&self, text: &str) -> Result<Mappings, String> {
        let path = &self.mapping_config_path;
        Mappings::parse(text).map_err(|why| format!("in the mapping file {path}, {why}"))
    }
}

/// How often it is looked whether the mapping file has changed, where the system does not tell.
const MAPPINGS_INTERVAL: Duration = Duration::from_secs(60);

/// A server of StatsD.
#[derive(Debug)]
pub struct Server {
    arguments: Arguments,
    id: Arc<str>,
    /// What the mapping file said.
    mapping_text: String,
    statsd: Arc<Statsd>,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "statsd";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let tags = Tags {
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
            statsd: Arc::new(Statsd::new(tags, mappings, remembered)),
            arguments,
        })
    }

    /// The component's id, as Alloy has it: what is measured is not this machine.
    fn instance(&self) -> String {
        self.id.to_string()
    }

    async fn run(&self, ctx: &ComponentContext) -> Result<(), String> {
        tokio::select! {
            ended = receive::run(&self.arguments, &self.statsd, ctx) => ended,
            () = self.follow_mappings() => Ok(()),
        }
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.statsd.collect(page);
        Ok(())
    }
}

impl Server {
    /// Takes over what changes in the mapping file. A mistake in it is said once, and changes nothing.
    async fn follow_mappings(&self) {
        let path = Path::new(&self.arguments.mapping_config_path);
        if path.as_os_str().is_empty() {
            return std::future::pending().await;
        }
        let mut watch = Watch::new(&self.id, path, Detector::FileSystem, MAPPINGS_INTERVAL);
        let mut known = Ok(self.mapping_text.clone());
        loop {
            watch.changed().await;
            let found = self.arguments.mapping_text();
            if found == known {
                continue;
            }
            let text = found.clone();
            match text.and_then(|text| self.arguments.mappings(&text)) {
                Ok(mappings) => self.statsd.map(mappings),
                Err(why) => {
                    let component = &*self.id;
                    tracing::warn!(component, "the mappings stay as they were: {why}");
                }
            }
            known = found;
        }
    }
}
