//! Reads the `INFO` statistics of a Redis or Valkey server, every 10 seconds by default.
//!
//! ```alloy
//! otelcol.receiver.redis "default" {
//!     endpoint = "redis:6379"
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::collections::BTreeMap;

use collectors::{dial::Stream, redis::query_info};
use engine::{
    graph::{ComponentError, ErrorContext},
    net::dial::{DialSettings, Dialer},
};
use http::Uri;
use otelcol_shared::blocks::ClientTlsBlock;
use support::{ArgumentError, clock, sharding::ClusteringBlock};
use syntax::Secret;
use tokio::net::UnixStream;

use crate::polling::{
    endpoint::{SocketTransport, host_and_port},
    ownership::Ownership,
    scrape::{PointValue, Scrape, ScrapedResource},
    scraper::{MetricsScraper, PodScraper, ScrapeArguments},
};

/// Arguments of `otelcol.receiver.redis`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// The `host:port` of the server, or the path of its Unix socket.
    #[attr]
    endpoint: String,
    /// How to connect to `endpoint`.
    #[attr(default = SocketTransport::Tcp)]
    transport: SocketTransport,
    /// The ACL user. It is sent only together with a password.
    #[attr(default)]
    username: String,
    /// The password.
    #[attr]
    password: Option<Secret>,
    #[squash]
    scrape: ScrapeArguments,
    /// Enables TLS.
    #[block]
    tls: Option<ClientTlsBlock>,
    /// Runs the receiver on only one node of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
}

pub(crate) struct RedisScraper {
    arguments: Arguments,
    /// `None` for a Unix socket.
    tcp: Option<(Dialer, Uri)>,
}

/// One run of the server. Its start is computed once, because uptime has only whole seconds.
#[derive(Default)]
pub(crate) struct ServerRun {
    id: String,
    uptime: u64,
    start_time: Option<u64>,
}

impl PodScraper for RedisScraper {
    fn for_pod(arguments: Arguments) -> Result<Self, ComponentError> {
        Self::new(arguments)
    }
}

impl MetricsScraper for RedisScraper {
    type Arguments = Arguments;
    type State = ServerRun;

    const CATALOG: &'static str = include_str!("../../catalog/redis.txt");
    const SCOPE: &'static str = "redisreceiver";
    const MONITORS_SERVICE: bool = true;

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn ownership(arguments: &Arguments) -> Ownership {
        Ownership::from_clustering(arguments.clustering.as_ref())
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let tls = arguments.tls.as_ref().filter(|tls| !tls.insecure);
        let tcp = match arguments.transport {
            SocketTransport::Unix if tls.is_some() => {
                return Err(ArgumentError::new("tls", "is not supported on a Unix socket").into());
            }
            SocketTransport::Unix => None,
            SocketTransport::Tcp => {
                host_and_port(&arguments.endpoint)?;
                let scheme = if tls.is_some() { "https" } else { "http" };
                let dialer = Dialer::new(DialSettings {
                    tls: tls.map(|tls| tls.client(&[])).transpose()?,
                    server_name: tls.and_then(ClientTlsBlock::server_name),
                    ..DialSettings::default()
                });
                let address = format!("{scheme}://{}/", arguments.endpoint);
                Some((dialer, address.parse::<Uri>().context("endpoint")?))
            }
        };
        Ok(Self { arguments, tcp })
    }

    async fn scrape(&self, run: &mut ServerRun, scrape: &mut Scrape) -> Result<(), ComponentError> {
        let Arguments {
            endpoint,
            username,
            password,
            ..
        } = &self.arguments;
        let stream: Stream = match &self.tcp {
            Some((dialer, address)) => Box::new(dialer.dial(address, None).await?),
            None => Box::new(
                UnixStream::connect(endpoint)
                    .await
                    .with_context(|| format!("cannot connect to {endpoint}"))?,
            ),
        };
        let password = password.as_ref().map_or("", Secret::expose);
        let info = query_info(stream, username, password, scrape.timeout)
            .await
            .context("failed to query Redis")?;
        let (host, port) = host_and_port(endpoint).unwrap_or((endpoint.as_str(), ""));
        record_info(
            &info,
            run,
            scrape.resource(&[("server.address", host), ("server.port", port)]),
        );
        Ok(())
    }
}

fn record_info(info: &str, run: &mut ServerRun, resource: &mut ScrapedResource) {
    let fields: BTreeMap<&str, &str> = info
        .lines()
        .filter_map(|line| line.split_once(':'))
        .collect();
    let text = |key: &str| fields.get(key).copied().unwrap_or("unknown");
    if let Ok(uptime) = text("uptime_in_seconds").parse::<u64>() {
        if run.id != text("run_id") || uptime < run.uptime {
            run.id = text("run_id").to_owned();
            run.start_time = clock::nanoseconds().checked_sub(uptime.saturating_mul(1_000_000_000));
        }
        run.uptime = uptime;
    }

    resource.start_time = run.start_time;
    resource.set("redis.version", text("redis_version"));
    resource.record_group("info", &[], |key| PointValue::parse(text(key)));
    if let Some(role) = fields.get("role") {
        let role = if *role == "master" {
            "primary"
        } else {
            "replica"
        };
        resource.record("redis.role", 1_i64, &[("role", role)]);
    }

    for (name, list) in &fields {
        let read = |key: &str| PointValue::parse(list_value(list, key)?);
        if let Some(database) = name.strip_prefix("db") {
            resource.record_group("keyspace", &[("db", database)], read);
        } else if let Some(command) = name.strip_prefix("cmdstat_") {
            resource.record_group("command", &[("cmd", command)], read);
        } else if let Some(command) = name.strip_prefix("latency_percentiles_usec_") {
            resource.record_group("latency", &[("cmd", command)], |key| {
                Some(PointValue::Double(
                    list_value(list, key)?.parse::<f64>().ok()? / 1e6,
                ))
            });
        }
    }
}

/// Looks up a key in a list such as `keys=3,expires=1`.
fn list_value<'a>(list: &'a str, key: &str) -> Option<&'a str> {
    list.split(',')
        .find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::polling::testing::{assert_lines, build_scraper, format_scrape};

    const ARGUMENTS: &str = "endpoint = \"redis:6379\"\nmetrics = {\"redis.cmd.latency\" = true}";

    #[test]
    fn info_becomes_metrics() {
        let (_, mut scrape) = build_scraper::<RedisScraper>(ARGUMENTS).unwrap();
        let info = "# Server\r\nredis_version:7.2.0\r\nused_cpu_sys:2\r\ndb3:keys=5,expires=1\r\n\
                    latency_percentiles_usec_get:p99.9=500000,p99=250000\r\n";
        record_info(info, &mut ServerRun::default(), scrape.resource(&[]));
        assert_lines(
            &format_scrape(scrape),
            &[
                "{redis.version=7.2.0} redis.cpu.time{state=sys} 2.0",
                "redis.db.keys{db=3} 5",
                "redis.cmd.latency{cmd=get,percentile=p99} 0.25",
            ],
        );
    }

    #[test]
    fn start_time_changes_only_when_the_server_restarts() {
        let (_, mut scrape) = build_scraper::<RedisScraper>(ARGUMENTS).unwrap();
        let mut run = ServerRun::default();
        let [first, second, restarted] =
            [("a", 9000), ("a", 9010), ("b", 1)].map(|(id, uptime)| {
                let resource = scrape.resource(&[]);
                record_info(
                    &format!("run_id:{id}\nuptime_in_seconds:{uptime}"),
                    &mut run,
                    resource,
                );
                resource.start_time.unwrap()
            });
        assert!(first == second && second < restarted);
    }
}
