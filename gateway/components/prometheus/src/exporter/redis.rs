//! Shows the metrics of a Redis server, as `redis_exporter` does: clients, memory, commands, replication, and keys
//! that are worth watching. Valkey, KeyDB, Dragonfly and Tile38 answer the same questions.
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
//! `redis_up` is 0 while the server does not answer. Where it refuses a command, as hosted ones do with `CONFIG`,
//! the metrics that need it are missing, and the log says so once. One connection is kept from scrape to scrape.

use std::{fs, time::Duration};

use collectors::redis::{Address, Key, Options, Password, Redis, account};
use common::blocks::http_client::TlsConfig;
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::{MetricsSource, dial::dialer, pair};

/// Which server is asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Patterns of Lua by which keys are counted in groups: what the parentheses of the first one that matches
    /// catch is the group's name.
    #[attr(default)]
    check_key_groups: Vec<String>,
    /// How many keys are looked at at once for groups and patterns: the server does nothing else meanwhile.
    #[attr(default = 10000)]
    check_key_groups_batch_size: i64,
    /// Keys whose size and value are shown, or patterns for them: `db3=session:*`, where `db0` can be left out.
    #[attr(default)]
    check_keys: Vec<String>,
    /// The same for keys whose names have the letters of patterns.
    #[attr(default)]
    check_single_keys: Vec<String>,
    /// The same for streams.
    #[attr(default)]
    check_single_streams: Vec<String>,
    /// Streams that are shown with their groups and consumers, or patterns for them, as in `check_keys`.
    #[attr(default)]
    check_streams: Vec<String>,
    /// What the command `CONFIG` is called, if the server has it under another name. `-` is to do without it.
    #[attr(default = "CONFIG")]
    config_command: String,
    /// How long a connection, and each command, may take: at most four seconds, so that there is an answer for the
    /// scrape in any case.
    #[attr(default = "15s")]
    connection_timeout: Duration,
    /// Patterns whose keys are counted, as in `check_keys`.
    #[attr(default)]
    count_keys: Vec<String>,
    /// Whether the server's clients are shown, one by one.
    #[attr(default)]
    export_client_list: bool,
    /// Whether they are shown with their ports: each connection has series of its own then.
    #[attr(default)]
    export_client_port: bool,
    /// Whether the values of checked keys are shown; texts up to 2048 bytes, as backends take no longer labels.
    #[attr(default = true)]
    export_key_values: bool,
    /// Whether the memory of the machine is shown, too.
    #[attr(default)]
    incl_system_metrics: bool,
    /// Has no effect: the metrics of Corten itself are those of `prometheus.exporter.self`.
    #[attr(default)]
    include_exporter_metrics: bool,
    /// Whether checked keys and streams are looked for in the whole cluster that the server is in.
    #[attr(default)]
    is_cluster: bool,
    /// Whether the server is Tile38.
    #[attr(default)]
    is_tile38: bool,
    /// Groups of keys that are shown; those that take less memory are added up as `overflow`.
    #[attr(default = 100)]
    max_distinct_key_groups: i64,
    /// What the metrics' names begin with.
    #[attr(default = "redis")]
    namespace: String,
    /// Whether the time that a `PING` takes is shown.
    #[attr(default)]
    ping_on_connect: bool,
    /// The server: `host:port`, `redis://user:password@host:port/database`, `rediss://` for TLS, or the socket
    /// `unix:///path`.
    #[attr]
    redis_addr: String,
    /// Needs no setting: there are never others.
    #[attr(default)]
    redis_metrics_only: bool,
    /// The password, where `redis_addr` has none.
    #[attr]
    redis_password: Option<Secret>,
    /// Path of a file with the password, read for each connection.
    #[attr(file, default)]
    redis_password_file: String,
    /// Path of a file with a JSON object that has passwords by address: `{"redis://host:6379": "..."}`.
    #[attr(file, default)]
    redis_password_map_file: String,
    /// The user, where `redis_addr` has none.
    #[attr(default)]
    redis_user: String,
    /// Path of a script of Lua that returns names and numbers, with commas between several.
    #[attr(default)]
    script_path: String,
    /// Paths of several such scripts.
    #[attr(default)]
    script_paths: Vec<String>,
    /// Whether the connection is called `redis_exporter` in the server's list of clients.
    #[attr(default = true)]
    set_client_name: bool,
    /// Whether any server is believed to be the right one: whoever is on the way can then read and change what is
    /// sent.
    #[attr(default)]
    skip_tls_verification: bool,
    /// Path of a file with the authorities that may vouch for the server; the system's if none is set.
    #[attr(file, default)]
    tls_ca_cert_file: String,
    /// Path of the certificate that is shown to the server.
    #[attr(file, default)]
    tls_client_cert_file: String,
    /// Path of the certificate's key.
    #[attr(file, default)]
    tls_client_key_file: String,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        Address::parse(&self.redis_addr).map_err(|why| ("redis_addr", why))?;
        for (name, list) in self.keys() {
            keys(list).map_err(|why| (name, why))?;
        }
        let both = |other: &str| format!("and {other} are both set, keep one of them");
        if !self.script_path.is_empty() && !self.script_paths.is_empty() {
            return Err(("script_path", both("script_paths")));
        }
        if !self.redis_password_file.is_empty() && !self.redis_password_map_file.is_empty() {
            return Err(("redis_password_file", both("redis_password_map_file")));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<Wrong> {
        let mut found = Vec::new();
        let (cert, key) = (&*self.tls_client_cert_file, &*self.tls_client_key_file);
        if cert.is_empty() != key.is_empty() {
            let why = "and tls_client_key_file have no effect without each other";
            found.push(("tls_client_cert_file", why.to_owned()));
        }
        for (name, list) in self.keys() {
            let given = list.iter().flat_map(|text| text.split(','));
            let given = given.filter(|text| !text.is_empty()).count();
            if keys(list).is_ok_and(|keys| keys.len() < given) {
                found.push((
                    name,
                    "has something without a key, which is skipped".to_owned(),
                ));
            }
        }
        if self.include_exporter_metrics {
            let why = "has no effect: use prometheus.exporter.self for the metrics of this process";
            found.push(("include_exporter_metrics", why.to_owned()));
        }
        found
    }

    /// The lists of keys.
    fn keys(&self) -> [(&'static str, &[String]); 5] {
        [
            ("check_keys", &self.check_keys),
            ("check_single_keys", &self.check_single_keys),
            ("check_streams", &self.check_streams),
            ("check_single_streams", &self.check_single_streams),
            ("count_keys", &self.count_keys),
        ]
    }

    fn password(&self) -> Password {
        let given = self.redis_password.as_ref().map_or("", Secret::expose);
        match (&*self.redis_password_file, &*self.redis_password_map_file) {
            ("", "") if given.is_empty() => Password::None,
            ("", "") => Password::Text(given.to_owned()),
            ("", map) => Password::Map(map.into(), given.to_owned()),
            (file, _) => Password::File(file.into()),
        }
    }

    /// The scripts, with their paths.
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

    fn options(&self) -> Result<Options, String> {
        let address =
            Address::parse(&self.redis_addr).map_err(|why| format!("redis_addr {why}"))?;
        let (cert_file, key_file) = pair(&self.tls_client_cert_file, &self.tls_client_key_file);
        let tls = address.is_encrypted().then(|| TlsConfig {
            ca_file: self.tls_ca_cert_file.clone(),
            cert_file,
            key_file,
            insecure_skip_verify: self.skip_tls_verification,
            ..TlsConfig::default()
        });
        let password = self.password();
        // Files are read for each connection; here it is only seen whether they can be.
        account(&address, &self.redis_user, &password)?;
        Ok(Options {
            dialer: dialer(tls.as_ref())?,
            address,
            user: self.redis_user.clone(),
            password,
            namespace: self.namespace.clone(),
            config_command: match &*self.config_command {
                "-" => None,
                "" => Some("CONFIG".to_owned()),
                command => Some(command.to_owned()),
            },
            check_keys: keys(&self.check_keys)?,
            check_single_keys: keys(&self.check_single_keys)?,
            check_streams: keys(&self.check_streams)?,
            check_single_streams: keys(&self.check_single_streams)?,
            count_keys: keys(&self.count_keys)?,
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

fn keys(list: &[String]) -> Result<Vec<Key>, String> {
    let keys: Result<Vec<_>, _> = list.iter().map(|text| Key::parse(text)).collect();
    Ok(keys?.into_iter().flatten().collect())
}

/// A server.
#[derive(Debug)]
pub struct Server {
    instance: String,
    redis: Redis,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "redis";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let options = arguments.options()?;
        Ok(Self {
            instance: options.address.to_string(),
            redis: Redis::new(options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.redis.collect(page).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use common::testing::{decode, warnings};

    use super::*;

    #[test]
    fn wrong_arguments_are_named() {
        for (text, why) in [
            ("", "redis_addr"),
            ("redis_addr = \"\"", "must name a server"),
            ("redis_addr = \"a\"\ncheck_keys = [\"x=y\"]", "check_keys"),
            (
                "redis_addr = \"a\"\nscript_path = \"a\"\nscript_paths = [\"b\"]",
                "keep one",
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
    fn files_are_missed_at_once() {
        for (text, why) in [
            (
                "redis_password_file = \"/nowhere/password\"",
                "/nowhere/password",
            ),
            ("script_path = \"/nowhere/a.lua\"", "/nowhere/a.lua"),
        ] {
            let arguments = decode::<Arguments>(&format!("redis_addr = \"a\"\n{text}")).unwrap();
            let error = arguments.options().unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
