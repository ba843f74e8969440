//! Collects metrics from switches, printers and other devices over SNMP. Compatible with
//! `snmp_exporter`.
//!
//! ```alloy
//! prometheus.exporter.snmp "network" {
//!     target "switch" {
//!         address = "192.168.1.2"
//!         module  = "system,if_mib"
//!     }
//! }
//!
//! prometheus.scrape "network" {
//!     targets    = prometheus.exporter.snmp.network.targets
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
//! A *module* defines the objects to query, and an *auth* defines the credentials. The built-in
//! modules are `system`, `if_mib`, `ip_mib`, `hrSystem`, `hrStorage`, `hrDevice`, `hrSWRun`,
//! `hrSWRunPerf`, `hrSWInstalled`, `ucd_la_table`, `ucd_memory`, `ucd_system_stats`, `printer_mib`
//! and `ups_mib`. The built-in auths are `public_v1` and `public_v2`. For vendor modules, set
//! `config_file` to the `snmp.yml` from [snmp_exporter's
//! releases](https://github.com/prometheus/snmp_exporter/releases). With
//! `config_merge_strategy = "merge"`, a file can contain only auths:
//!
//! ```yaml
//! auths:
//!   monitor:
//!     version: 3
//!     username: monitor
//!     security_level: authPriv
//!     auth_protocol: SHA256
//!     password: ...
//!     priv_protocol: AES
//!     priv_password: ...
//! ```
//!
//! For slow devices, raise `scrape_timeout` in `prometheus.scrape`.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, SystemTime},
};

use collectors::{
    BoxError,
    snmp::{ScrapeRequest, ScrapeSettings, SnmpCollector, SnmpConfig},
};
use engine::{
    discovery::Target,
    graph::{ArgumentChange, ComponentContext, ComponentError, ComponentUpdate},
    relabel,
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use support::{ArgumentError, ArgumentWarning};
use syntax::OptionalSecret;
use tokio::sync::watch;

use super::MetricsSource;

/// The default module.
const MODULE: &str = "if_mib";

/// The default auth.
const AUTH: &str = "public_v2";

/// Keys of `targets` that configure the query and do not become labels.
const SETTINGS: [&str; 8] = [
    "name",
    "module",
    "auth",
    "walk_params",
    "snmp_context",
    "address",
    "__address__",
    "target",
];

/// Arguments of `prometheus.exporter.snmp`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Number of modules to query concurrently per device.
    #[attr(default = 1)]
    concurrency: usize,
    /// Inline modules and auths, in the format of `snmp.yml`.
    #[attr(default)]
    config: Option<OptionalSecret>,
    /// Path to a file with modules and auths. The file is read when the component starts.
    #[attr(file, default)]
    config_file: String,
    /// Paths to several files with modules and auths. If a name is defined more than once, the last
    /// definition wins.
    #[attr(file, default)]
    config_files: Vec<String>,
    /// Whether the configured modules and auths `replace` the built-in ones or `merge` with them.
    #[attr(default)]
    config_merge_strategy: ConfigMergeStrategy,
    /// Devices to query, as maps with the keys `name`, `address` (or `__address__`), `module`,
    /// `auth`, `walk_params` and `snmp_context`. Other keys become labels.
    #[attr(default)]
    targets: Vec<Target>,
    /// A device to query.
    #[block(default)]
    target: Vec<TargetBlock>,
    /// Named walk settings, which devices select with `walk_params`.
    #[block(default)]
    walk_param: Vec<WalkParam>,
}

/// How configured modules and auths combine with the built-in ones.
#[derive(syntax::Keyword, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConfigMergeStrategy {
    /// Use only the configured ones.
    #[default]
    Replace,
    /// Add the configured ones to the built-in ones.
    Merge,
}

/// A device to query.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct TargetBlock {
    #[label]
    name: String,
    /// Address of the device: `host` or `host:port`, optionally prefixed with `tcp://`.
    #[attr]
    address: String,
    /// Name of the auth to use. Defaults to `public_v2`.
    #[attr(default)]
    auth: String,
    /// Labels to add to the device's metrics.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Comma-separated modules to query. Defaults to `if_mib`.
    #[attr(default)]
    module: String,
    /// Overrides the SNMP context of the auth.
    #[attr(default)]
    snmp_context: String,
    /// Label of the `walk_param` block to use.
    #[attr(default)]
    walk_params: String,
}

/// Named walk settings. Unset arguments keep the module's values.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct WalkParam {
    #[label]
    name: String,
    /// Number of objects to request per GETBULK. Most modules use 25.
    #[attr]
    max_repetitions: Option<u32>,
    /// Number of retries per request. Most modules use 3.
    #[attr]
    retries: Option<u32>,
    /// Timeout for each request. Most modules use `5s`.
    #[attr]
    timeout: Option<Duration>,
    /// Accepts responses from an address other than the one queried.
    #[attr(default)]
    use_unconnected_udp_socket: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let given = [
            ("config", self.config.is_some()),
            ("config_file", !self.config_file.is_empty()),
            ("config_files", !self.config_files.is_empty()),
        ];
        let mut given = given.into_iter().filter(|(_, is_given)| *is_given);
        if let (Some((first, _)), Some((second, _))) = (given.next(), given.next()) {
            return Err(ArgumentError::new(
                second,
                format!("and {first} are mutually exclusive"),
            ));
        }

        if !self.targets.is_empty() && !self.target.is_empty() {
            let why = "and target blocks are mutually exclusive";
            return Err(ArgumentError::new("targets", why));
        }

        for target in &self.targets {
            for (names, missing) in [
                (&["name"][..], "a name"),
                (&["address", "__address__"], "an address"),
            ] {
                if names
                    .iter()
                    .all(|name| target.get(name).unwrap_or_default().is_empty())
                {
                    return Err(ArgumentError::new(
                        "targets",
                        format!("has an entry without {missing}"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Warns about devices with an unknown module, auth or walk settings. Configuration files are
    /// not checked here.
    fn warnings(&self) -> Vec<ArgumentWarning> {
        let has_files = !self.config_file.is_empty() || !self.config_files.is_empty();
        let Some(snmp) = self.config().ok().filter(|_| !has_files) else {
            return Vec::new();
        };
        let snmp = SnmpCollector::new(snmp, 1);
        let list = self.list();
        let checked = self.devices().into_iter().filter_map(|device| {
            let request = ScrapeRequest {
                device: device.address,
                modules: split_modules(&device.module),
                auth: auth_or_default(&device.auth),
                ..ScrapeRequest::default()
            };
            let settings = self.settings(&device.walk_params).map(drop);
            let why = settings
                .and_then(|()| snmp.check(&request).map_err(|error| error.to_string()))
                .err()?;
            Some((list, format!("{:?} cannot be queried: {why}", device.name)))
        });
        checked.collect()
    }

    /// Name of the argument that lists the devices.
    fn list(&self) -> &'static str {
        if self.target.is_empty() {
            "targets"
        } else {
            "target"
        }
    }

    /// Returns the devices from either `target` blocks or `targets`.
    fn devices(&self) -> Vec<TargetBlock> {
        if !self.target.is_empty() {
            return self.target.clone();
        }
        let devices = self.targets.iter().map(|target| {
            let of = |name: &str| target.get(name).unwrap_or_default().to_owned();
            let others = target.iter().filter(|(name, _)| !SETTINGS.contains(name));
            TargetBlock {
                name: of("name"),
                address: match target.get("address") {
                    Some(address) => address.to_owned(),
                    None => of("__address__"),
                },
                auth: of("auth"),
                labels: others
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
                module: of("module"),
                snmp_context: of("snmp_context"),
                walk_params: of("walk_params"),
            }
        });
        devices.collect()
    }

    /// Looks up walk settings. An empty name selects the defaults.
    fn settings(&self, name: &str) -> Result<ScrapeSettings, String> {
        if name.is_empty() {
            return Ok(ScrapeSettings::default());
        }
        let found = self.walk_param.iter().find(|it| it.name == name);
        let found = found.ok_or_else(|| format!("unknown walk_param {name:?}"))?;
        Ok(ScrapeSettings {
            // As in Alloy, 0 means unset.
            max_repetitions: found.max_repetitions.filter(|number| *number > 0),
            retries: found.retries,
            timeout: found.timeout.filter(|timeout| !timeout.is_zero()),
            takes_any_source: found.use_unconnected_udp_socket,
        })
    }

    fn files(&self) -> impl Iterator<Item = &String> {
        let file = Some(&self.config_file).filter(|path| !path.is_empty());
        file.into_iter().chain(&self.config_files)
    }

    fn file_times(&self) -> Vec<Option<SystemTime>> {
        self.files()
            .map(|path| fs::metadata(path).ok()?.modified().ok())
            .collect()
    }

    /// Loads the configured modules and auths, and applies the merge strategy.
    fn config(&self) -> Result<SnmpConfig, String> {
        let mut given = SnmpConfig::default();
        if let Some(text) = &self.config {
            let read = SnmpConfig::parse(text.expose(), &compile_regex);
            given = read.map_err(|why| format!("config: {why}"))?;
        }
        for path in self.files() {
            let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
            given.merge(
                SnmpConfig::parse(&text, &compile_regex).map_err(|why| format!("{path}: {why}"))?,
            );
        }
        match self.config_merge_strategy {
            ConfigMergeStrategy::Replace if !given.is_empty() => Ok(given),
            _ => {
                let mut all =
                    SnmpConfig::built_in(&compile_regex).map_err(|error| error.to_string())?;
                all.merge(given);
                Ok(all)
            }
        }
    }
}

fn compile_regex(source: &str) -> Result<Regex, BoxError> {
    Ok(relabel::search(source)?)
}

/// Queries an SNMP device for each scrape.
#[derive(Debug)]
pub struct SnmpSource {
    arguments: Arguments,
    devices: watch::Sender<Vec<TargetBlock>>,
    /// The modification times of the configuration files when they were read.
    file_times: Vec<Option<SystemTime>>,
    id: String,
    snmp: SnmpCollector,
}

impl SnmpSource {
    /// Builds a request from the scrape's URL parameters.
    fn request(&self, query: &ScrapeQuery) -> Result<ScrapeRequest, String> {
        let parameter = |name: &str| {
            let mut values = query.all(name).filter(|value| !value.is_empty());
            match (values.next(), values.next()) {
                (_, Some(_)) => Err(format!("the {name} parameter must be specified only once")),
                (value, None) => Ok(value.unwrap_or_default().to_owned()),
            }
        };
        let target = parameter("target")?;
        if target.is_empty() {
            return Err("the target parameter is required".to_owned());
        }
        let devices = self.devices.borrow();
        let device = devices.iter().find(|device| device.name == target);
        let context = parameter("snmp_context")?;
        Ok(ScrapeRequest {
            device: device.map_or(target, |device| device.address.clone()),
            modules: split_modules(&parameter("module")?),
            auth: auth_or_default(&parameter("auth")?),
            context: Some(context).filter(|context| !context.is_empty()),
            settings: self.arguments.settings(&parameter("walk_params")?)?,
        })
    }
}

/// Splits a comma-separated list of modules.
fn split_modules(list: &str) -> Vec<String> {
    let names = list.split(',').map(str::trim);
    let names: Vec<String> = names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    if names.is_empty() {
        vec![MODULE.to_owned()]
    } else {
        names
    }
}

fn auth_or_default(name: &str) -> String {
    let name = if name.is_empty() { AUTH } else { name };
    name.to_owned()
}

impl MetricsSource for SnmpSource {
    type Arguments = Arguments;

    const JOB: &'static str = "snmp";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            devices: watch::Sender::new(arguments.devices()),
            file_times: arguments.file_times(),
            id: ctx.id().to_string(),
            snmp: SnmpCollector::new(arguments.config()?, arguments.concurrency),
            arguments,
        })
    }

    fn instance(&self) -> String {
        self.id.clone()
    }

    fn targets(&self, own: Target) -> Vec<Target> {
        device_targets(&self.devices.borrow(), &own)
    }

    fn update_targets(
        &self,
        change: &ArgumentChange<'_, Arguments>,
        own: &Target,
    ) -> Option<(ComponentUpdate, Vec<Target>)> {
        let is_limited = change.is_limited_to(|arguments| &mut arguments.targets)
            || change.is_limited_to(|arguments| &mut arguments.target);
        // A new device may need a module or an auth that was just added to a file.
        if !is_limited || change.new.file_times() != self.file_times {
            return None;
        }
        let devices = change.new.devices();
        let targets = device_targets(&devices, own);
        Some((ComponentUpdate::send(&self.devices, devices), targets))
    }

    async fn run(&self, ctx: &ComponentContext) -> Result<(), ComponentError> {
        match super::exposure::warn_while_exposed(ctx, || true).await {}
    }

    async fn collect(
        &self,
        query: &ScrapeQuery,
        page: &mut Exposition,
    ) -> Result<(), ComponentError> {
        let request = self.request(query)?;
        Ok(self.snmp.collect(&request, page).await?)
    }
}

/// Returns a scrape target for each device.
fn device_targets(devices: &[TargetBlock], own: &Target) -> Vec<Target> {
    let targets = devices.iter().map(|device| {
        let job = own.get("job").unwrap_or_default();
        let job = format!("{job}/{}", device.name);
        let labels = device.labels.iter();
        let labels = labels.map(|(name, value)| (name.clone(), value.clone()));
        let own = own
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let parameters = device.parameters().into_iter();
        let parameters = parameters.map(|(name, value)| (format!("__param_{name}"), value));
        // If two labels have the same name, the last one wins.
        let labels = labels.chain(own).chain(parameters);
        Target::new(labels.chain([("job".to_owned(), job)]))
    });
    targets.collect()
}

impl TargetBlock {
    /// The URL parameters that select this device in a scrape.
    fn parameters(&self) -> Vec<(String, String)> {
        let parameters = [
            ("target", &self.address),
            ("name", &self.name),
            ("module", &self.module),
            ("walk_params", &self.walk_params),
            ("snmp_context", &self.snmp_context),
            ("auth", &self.auth),
        ];
        let given = parameters
            .into_iter()
            .filter(|(_, value)| !value.is_empty());
        given
            .map(|(name, value)| (name.to_owned(), value.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    #[test]
    fn target_blocks_and_list_are_equivalent() {
        let blocks = r#"
            target "switch" {
                address = "10.0.0.1"
                module  = "system,if_mib"
                labels  = { env = "dev" }
            }"#;
        let list = r#"
            targets = [{
                name = "switch", "__address__" = "10.0.0.1", module = "system,if_mib", env = "dev",
            }]"#;
        let blocks = decode::<Arguments>(blocks);
        let list = decode::<Arguments>(list);
        let devices = blocks.unwrap().devices();
        assert_eq!(devices, list.unwrap().devices());
        let parameters = devices[0].parameters();
        let parameters: Vec<_> = parameters.iter().map(|(a, b)| (&**a, &**b)).collect();
        assert_eq!(
            parameters,
            [
                ("target", "10.0.0.1"),
                ("name", "switch"),
                ("module", "system,if_mib")
            ]
        );
    }

    #[test]
    fn rejects_invalid_arguments() {
        for (text, expected) in [
            (r#"config = "a: b" config_file = "c""#, "mutually exclusive"),
            (r#"targets = [{ address = "a" }]"#, "without a name"),
            (r#"targets = [{ name = "a" }]"#, "without an address"),
            (r#"config_merge_strategy = "both""#, "merge"),
        ] {
            let error =
                decode::<Arguments>(&text.replace(" config_file", "\n config_file")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn warns_about_unknown_module_auth_and_walk_param() {
        let target = |more| format!("target \"a\" {{\n address = \"10.0.0.1\"\n {more}\n }}");
        assert!(warnings::<Arguments>(&target("")).is_empty());
        for (more, expected) in [
            (
                r#"module = "mikrotik""#,
                "https://github.com/prometheus/snmp_exporter/releases",
            ),
            (r#"auth = "mine""#, "public_v2"),
            (r#"walk_params = "slow""#, "unknown walk_param \"slow\""),
        ] {
            let found = warnings::<Arguments>(&target(more)).join("\n");
            assert!(found.contains(expected), "{found}");
        }
    }
}
