//! Collects client, memory, command, replication and key metrics from Redis, Valkey, KeyDB,
//! Dragonfly or Tile38. Compatible with `redis_exporter`.
//!
//! ```alloy
//! prometheus.exporter.redis "cache" {
//!     redis_addr = "localhost:6379"
//! }
//!
//! prometheus.scrape "cache" {
//!     targets    = prometheus.exporter.redis.cache.targets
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
//! `redis_up` is 0 while the server does not respond. If the server rejects a command, as managed
//! services do with `CONFIG`, the error is logged once and the metrics that need it are omitted.
//! One connection is reused across scrapes.

use std::{fs, time::Duration};

use collectors::redis::{
    KeyListError, KeyPattern, PasswordSource, RedisAddress, RedisCollector, RedisOptions, account,
};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, ArgumentWarning, blocks::http_client::TlsConfig};
use syntax::Secret;

use super::{MetricsSource, certificate_pair, dial::build_dialer};

/// Arguments of `prometheus.exporter.redis`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Lua patterns that group keys for counting. The captures of the first matching pattern form
    /// the group name.
    #[attr(default)]
    check_key_groups: Vec<String>,
    /// Number of keys per `SCAN` for key groups and patterns. The server is blocked while it
    /// processes a batch.
    #[attr(default = 10000)]
    check_key_groups_batch_size: i64,
    /// Keys or key patterns whose size and value to expose, such as `db3=session:*`. The database
    /// defaults to `db0`.
    #[attr(default)]
    check_keys: Vec<String>,
    /// Like `check_keys`, but the names are literal and not patterns.
    #[attr(default)]
    check_single_keys: Vec<String>,
    /// Like `check_streams`, but the names are literal and not patterns.
    #[attr(default)]
    check_single_streams: Vec<String>,
    /// Streams or stream patterns to expose with their consumer groups and consumers, in the format
    /// of `check_keys`.
    #[attr(default)]
    check_streams: Vec<String>,
    /// Name of the `CONFIG` command, if the server renames it. Set to `-` to skip the command.
    #[attr(default = "CONFIG")]
    config_command: String,
    /// Timeout for connecting and for each command. Capped at four seconds, so that the scrape can
    /// still report a failure.
    #[attr(default = "15s")]
    connection_timeout: Duration,
    /// Patterns whose matching keys to count, in the format of `check_keys`.
    #[attr(default)]
    count_keys: Vec<String>,
    /// Exposes metrics for each connected client.
    #[attr(default)]
    export_client_list: bool,
    /// Adds the port to client metrics, which creates separate series for each connection.
    #[attr(default)]
    export_client_port: bool,
    /// Exposes the values of checked keys. Strings are limited to 2048 bytes, the label value limit
    /// of common backends.
    #[attr(default = true)]
    export_key_values: bool,
    /// Exposes the total memory of the server's host.
    #[attr(default)]
    incl_system_metrics: bool,
    /// Has no effect: use `prometheus.exporter.self` for Corten's own metrics.
    #[attr(default)]
    include_exporter_metrics: bool,
    /// Looks up checked keys and streams across the whole Redis Cluster.
    #[attr(default)]
    is_cluster: bool,
    /// Collects Tile38 metrics.
    #[attr(default)]
    is_tile38: bool,
    /// Maximum number of key groups to expose. The groups with the least memory are aggregated as
    /// `overflow`.
    #[attr(default = 100)]
    max_distinct_key_groups: i64,
    /// Prefix of the metric names.
    #[attr(default = "redis")]
    namespace: String,
    /// Measures the latency of a `PING`.
    #[attr(default)]
    ping_on_connect: bool,
    /// Address of the server: `host:port`, `redis://user:password@host:port/database`, `rediss://`
    /// for TLS, or `unix:///path`.
    #[attr]
    redis_addr: String,
    /// Whether to omit Go runtime metrics.
    #[attr(default, unused = "only Redis metrics are exposed")]
    redis_metrics_only: bool,
    /// Password, unless `redis_addr` contains one.
    #[attr]
    redis_password: Option<Secret>,
    /// Path to a file with the password. The file is read for each connection.
    #[attr(file, default)]
    redis_password_file: String,
    /// Path to a JSON file that maps addresses to passwords: `{"redis://host:6379": "..."}`.
    #[attr(file, default)]
    redis_password_map_file: String,
    /// Username, unless `redis_addr` contains one.
    #[attr(default)]
    redis_user: String,
    /// Comma-separated paths to Lua scripts that return names and values to expose.
    #[attr(default)]
    script_path: String,
    /// Paths to Lua scripts, as an alternative to `script_path`.
    #[attr(default)]
    script_paths: Vec<String>,
    /// Sets the connection's client name to `redis_exporter`.
    #[attr(default = true)]
    set_client_name: bool,
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks.
    #[attr(default)]
    skip_tls_verification: bool,
    /// Path to the CA certificates to verify the server with. Defaults to the system's CAs.
    #[attr(file, default)]
    tls_ca_cert_file: String,
    /// Path to the client certificate.
    #[attr(file, default)]
    tls_client_cert_file: String,
    /// Path to the private key of the client certificate.
    #[attr(file, default)]
    tls_client_key_file: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        RedisAddress::parse(&self.redis_addr)
            .map_err(|error| ArgumentError::new("redis_addr", error))?;
        for (name, list) in self.keys() {
            parse_key_patterns(list).map_err(|error| ArgumentError::new(name, error))?;
        }
        let both = |other: &str| format!("and {other} are mutually exclusive");
        if !self.script_path.is_empty() && !self.script_paths.is_empty() {
            return Err(ArgumentError::new("script_path", both("script_paths")));
        }
        if !self.redis_password_file.is_empty() && !self.redis_password_map_file.is_empty() {
            return Err(ArgumentError::new(
                "redis_password_file",
                both("redis_password_map_file"),
            ));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut found = Vec::new();
        let cert = &*self.tls_client_cert_file;
        let key = &*self.tls_client_key_file;
        if cert.is_empty() != key.is_empty() {
            let why = "and tls_client_key_file have no effect unless both are set";
            found.push(("tls_client_cert_file", why.to_owned()));
        }
        for (name, list) in self.keys() {
            let given = list.iter().flat_map(|text| text.split(','));
            let given = given.filter(|text| !text.is_empty()).count();
            if parse_key_patterns(list).is_ok_and(|keys| keys.len() < given) {
                found.push((
                    name,
                    "has an entry without a key, which is skipped".to_owned(),
                ));
            }
        }
        if self.include_exporter_metrics {
            let why = "has no effect: use prometheus.exporter.self for the metrics of this process";
            found.push(("include_exporter_metrics", why.to_owned()));
        }
        found
    }

    /// The arguments that list keys, with their names.
    fn keys(&self) -> [(&'static str, &[String]); 5] {
        [
            ("check_keys", &self.check_keys),
            ("check_single_keys", &self.check_single_keys),
            ("check_streams", &self.check_streams),
            ("check_single_streams", &self.check_single_streams),
            ("count_keys", &self.count_keys),
        ]
    }

    fn password(&self) -> PasswordSource {
        let given = self.redis_password.as_ref().map_or("", Secret::expose);
        match (&*self.redis_password_file, &*self.redis_password_map_file) {
            ("", "") if given.is_empty() => PasswordSource::None,
            ("", "") => PasswordSource::Text(given.to_owned()),
            ("", map) => PasswordSource::Map(map.into(), given.to_owned()),
            (file, _) => PasswordSource::File(file.into()),
        }
    }

    /// Reads the scripts, and returns the path and source of each.
    fn scripts(&self) -> Result<Vec<(String, String)>, String> {
        let paths = self.script_paths.iter().chain([&self.script_path]);
        let paths = paths
            .flat_map(|paths| paths.split(','))
            .filter(|path| !path.is_empty());
        let scripts = paths.map(|path| match fs::read_to_string(path) {
            Ok(script) => Ok((path.to_owned(), script)),
            Err(error) => Err(format!("cannot read the script {path}: {error}")),
        });
        scripts.collect()
    }

    fn options(&self) -> Result<RedisOptions, ComponentError> {
        let address =
            RedisAddress::parse(&self.redis_addr).map_err(|why| format!("redis_addr {why}"))?;
        let (cert_file, key_file) =
            certificate_pair(&self.tls_client_cert_file, &self.tls_client_key_file);
        let tls = address.is_encrypted().then(|| TlsConfig {
            ca_file: self.tls_ca_cert_file.clone(),
            cert_file,
            key_file,
            insecure_skip_verify: self.skip_tls_verification,
            ..TlsConfig::default()
        });

        let password = self.password();
        // Fail early if a password file is unreadable. It is read again for each connection.
        account(&address, &self.redis_user, &password)?;

        Ok(RedisOptions {
            dialer: build_dialer(tls.as_ref())?,
            address,
            user: self.redis_user.clone(),
            password,
            namespace: self.namespace.clone(),
            config_command: match &*self.config_command {
                "-" => None,
                "" => Some("CONFIG".to_owned()),
                command => Some(command.to_owned()),
            },
            check_keys: parse_key_patterns(&self.check_keys)?,
            check_single_keys: parse_key_patterns(&self.check_single_keys)?,
            check_streams: parse_key_patterns(&self.check_streams)?,
            check_single_streams: parse_key_patterns(&self.check_single_streams)?,
            count_keys: parse_key_patterns(&self.count_keys)?,
            key_groups: self.check_key_groups.clone(),
            key_groups_max: usize::try_from(self.max_distinct_key_groups).unwrap_or_default(),
            page: self.check_key_groups_batch_size,
            key_values: self.export_key_values,
            scripts: self.scripts()?,
            timeout: self.connection_timeout,
            set_name: self.set_client_name,
            is_tile38: self.is_tile38,
            is_cluster: self.is_cluster,
            clients: self.export_client_list,
            client_ports: self.export_client_port,
            ping: self.ping_on_connect,
            system: self.incl_system_metrics,
        })
    }
}

fn parse_key_patterns(list: &[String]) -> Result<Vec<KeyPattern>, KeyListError> {
    let keys: Result<Vec<_>, _> = list.iter().map(|text| KeyPattern::parse(text)).collect();
    Ok(keys?.into_iter().flatten().collect())
}

/// Collects metrics from one Redis server.
#[derive(Debug)]
pub struct RedisSource {
    instance: String,
    redis: RedisCollector,
}

impl MetricsSource for RedisSource {
    type Arguments = Arguments;

    const JOB: &'static str = "redis";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let options = arguments.options()?;
        Ok(Self {
            instance: options.address.to_string(),
            redis: RedisCollector::new(options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.redis.collect(page).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    #[test]
    fn rejects_invalid_arguments() {
        for (text, why) in [
            ("", "redis_addr"),
            ("redis_addr = \"\"", "must name a server"),
            ("redis_addr = \"a\"\ncheck_keys = [\"x=y\"]", "check_keys"),
            (
                "redis_addr = \"a\"\nscript_path = \"a\"\nscript_paths = [\"b\"]",
                "mutually exclusive",
            ),
        ] {
            let error = decode::<Arguments>(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
        let text = "redis_addr = \"a\"\ncount_keys = [\"db0=\"]\ninclude_exporter_metrics = true\n\
                    tls_client_key_file = \"a\"";
        assert_eq!(warnings::<Arguments>(text).len(), 3);
    }

    #[test]
    fn missing_files_fail_at_startup() {
        for (text, why) in [
            (
                "redis_password_file = \"/nowhere/password\"",
                "/nowhere/password",
            ),
            ("script_path = \"/nowhere/a.lua\"", "/nowhere/a.lua"),
        ] {
            let arguments = decode::<Arguments>(&format!("redis_addr = \"a\"\n{text}")).unwrap();
            let error = arguments.options().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
