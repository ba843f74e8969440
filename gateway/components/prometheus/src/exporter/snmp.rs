//! Shows what switches, printers and other devices tell by SNMP, as snmp_exporter does.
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
//! A *module* says what a device is asked, an *auth* how it lets one in. Without a file there are the modules
//! `system`, `if_mib`, `ip_mib`, `hrSystem`, `hrStorage`, `hrDevice`, `hrSWRun`, `hrSWRunPerf`, `hrSWInstalled`,
//! `ucd_la_table`, `ucd_memory`, `ucd_system_stats`, `printer_mib` and `ups_mib`, and the auths `public_v1` and
//! `public_v2`. Modules for the devices of many makers are in the `snmp.yml` of
//! [snmp_exporter's releases](https://github.com/prometheus/snmp_exporter/releases): name that file in `config_file`.
//! With `config_merge_strategy = "merge"`, a file can have auths alone:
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
//! A device that takes long needs a `scrape_timeout` in `prometheus.scrape` to match.

use std::{collections::BTreeMap, fs, time::Duration};

use collectors::snmp::{Config, Request, Settings, Snmp};
use engine::{discovery::Target, graph::ComponentContext, relabel, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use syntax::OptionalSecret;

use super::MetricsSource;

/// The module that is asked where none is named.
const MODULE: &str = "if_mib";

/// The credentials where none are named.
const AUTH: &str = "public_v2";

/// Labels of `targets` that say how a device is asked, and are none of its metrics.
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

/// Which devices are asked what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// How many modules a device is asked for at once.
    #[attr(default = 1)]
    concurrency: usize,
    /// Modules and auths, as the text of a `snmp.yml`.
    #[attr(default)]
    config: Option<OptionalSecret>,
    /// A file with modules and auths; `config_files` takes several. It is read when the component starts.
    #[attr(file, default)]
    config_file: String,
    /// Files with modules and auths. Where several have a name, the last one counts.
    #[attr(file, default)]
    config_files: Vec<String>,
    /// Whether these take the place of the modules and auths that are there without them (`replace`), or come beside
    /// them (`merge`).
    #[attr(default)]
    config_merge_strategy: Strategy,
    /// Devices, as maps with `name`, `address` (or `__address__`), `module`, `auth`, `walk_params` and
    /// `snmp_context`. All else in them becomes labels.
    #[attr(default)]
    targets: Vec<Target>,
    /// A device.
    #[block(default)]
    target: Vec<Device>,
    /// Settings for devices that name them in `walk_params`.
    #[block(default)]
    walk_param: Vec<WalkParam>,
}

/// What given modules do to those that are there without them.
#[derive(syntax::Keyword, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// They take their place.
    #[default]
    Replace,
    /// They come beside them.
    Merge,
}

/// A device.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Device {
    #[label]
    name: String,
    /// Where it is: `host`, `host:port`, or the same behind `tcp://`.
    #[attr]
    address: String,
    /// The credentials; `public_v2` if there are none.
    #[attr(default)]
    auth: String,
    /// Labels that all its metrics get.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// What it is asked, separated by commas; `if_mib` if there is nothing.
    #[attr(default)]
    module: String,
    /// A context in place of the one that the credentials have.
    #[attr(default)]
    snmp_context: String,
    /// The label of a `walk_param`.
    #[attr(default)]
    walk_params: String,
}

/// Settings for some devices. What is not set is as the module has it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct WalkParam {
    #[label]
    name: String,
    /// How many objects a device is asked for at once; 25 in most modules.
    #[attr]
    max_repetitions: Option<u32>,
    /// How often a question is asked again; 3 in most modules.
    #[attr]
    retries: Option<u32>,
    /// How long an answer may take; `5s` in most modules.
    #[attr]
    timeout: Option<Duration>,
    /// Whether answers may come from another address than the one that was asked.
    #[attr(default)]
    use_unconnected_udp_socket: bool,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        let given = [
            ("config", self.config.is_some()),
            ("config_file", !self.config_file.is_empty()),
            ("config_files", !self.config_files.is_empty()),
        ];
        let mut given = given.into_iter().filter(|(_, is_given)| *is_given);
        if let (Some((first, _)), Some((second, _))) = (given.next(), given.next()) {
            return Err((
                second,
                format!("cannot be there beside {first}: give one of them"),
            ));
        }
        if !self.targets.is_empty() && !self.target.is_empty() {
            let why = "cannot be there beside blocks of the name target: give one of them";
            return Err(("targets", why.to_owned()));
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
                    return Err(("targets", format!("has one without {missing}")));
                }
            }
        }
        Ok(())
    }

    /// Modules and auths that no device can be asked by. What is in files is not looked at here.
    fn warnings(&self) -> Vec<Wrong> {
        let has_files = !self.config_file.is_empty() || !self.config_files.is_empty();
        let Some(snmp) = self.config().ok().filter(|_| !has_files) else {
            return Vec::new();
        };
        let snmp = Snmp::new(snmp, 1);
        let list = self.list();
        let checked = self.devices().into_iter().filter_map(|device| {
            let request = Request {
                device: device.address,
                modules: modules(&device.module),
                auth: auth(&device.auth),
                ..Request::default()
            };
            let settings = self.settings(&device.walk_params).map(drop);
            let why = settings.and_then(|()| snmp.check(&request)).err()?;
            Some((list, format!("{:?} cannot be asked: {why}", device.name)))
        });
        checked.collect()
    }

    /// What the devices are given by.
    fn list(&self) -> &'static str {
        match self.target.is_empty() {
            true => "targets",
            false => "target",
        }
    }

    /// The devices, in whichever way they are given.
    fn devices(&self) -> Vec<Device> {
        if !self.target.is_empty() {
            return self.target.clone();
        }
        let devices = self.targets.iter().map(|target| {
            let of = |name: &str| target.get(name).unwrap_or_default().to_owned();
            let others = target.iter().filter(|(name, _)| !SETTINGS.contains(name));
            Device {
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

    /// The settings of this name; the usual ones for no name.
    fn settings(&self, name: &str) -> Result<Settings, String> {
        if name.is_empty() {
            return Ok(Settings::default());
        }
        let found = self.walk_param.iter().find(|it| it.name == name);
        let found = found.ok_or_else(|| format!("there is no walk_param {name:?}"))?;
        Ok(Settings {
            // As in Alloy, 0 is not set.
            max_repetitions: found.max_repetitions.filter(|number| *number > 0),
            retries: found.retries,
            timeout: found.timeout.filter(|timeout| !timeout.is_zero()),
            takes_any_source: found.use_unconnected_udp_socket,
        })
    }

    /// Modules and auths that are given, together with those that are there.
    fn config(&self) -> Result<Config, String> {
        let mut given = Config::default();
        if let Some(text) = &self.config {
            let read = Config::parse(text.expose(), &compile);
            given = read.map_err(|why| format!("config: {why}"))?;
        }
        let file = Some(&self.config_file).filter(|path| !path.is_empty());
        for path in file.into_iter().chain(&self.config_files) {
            let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
            given.merge(Config::parse(&text, &compile).map_err(|why| format!("{path}: {why}"))?);
        }
        match self.config_merge_strategy {
            Strategy::Replace if !given.is_empty() => Ok(given),
            _ => {
                let mut all = Config::built_in(&compile)?;
                all.merge(given);
                Ok(all)
            }
        }
    }
}

fn compile(source: &str) -> Result<Regex, String> {
    relabel::search(source).map_err(|error| error.to_string())
}

/// Devices that are asked when a scraper wants to know.
#[derive(Debug)]
pub struct Network {
    arguments: Arguments,
    devices: Vec<Device>,
    id: String,
    snmp: Snmp,
}

impl Network {
    /// What a scraper asks for.
    fn request(&self, query: &Query) -> Result<Request, String> {
        let parameter = |name: &str| {
            let mut values = query.all(name).filter(|value| !value.is_empty());
            match (values.next(), values.next()) {
                (_, Some(_)) => Err(format!("the parameter {name} must be there once")),
                (value, None) => Ok(value.unwrap_or_default().to_owned()),
            }
        };
        let target = parameter("target")?;
        if target.is_empty() {
            return Err("the parameter target must say which device is asked".to_owned());
        }
        let device = self.devices.iter().find(|device| device.name == target);
        let context = parameter("snmp_context")?;
        Ok(Request {
            device: device.map_or(target, |device| device.address.clone()),
            modules: modules(&parameter("module")?),
            auth: auth(&parameter("auth")?),
            context: Some(context).filter(|context| !context.is_empty()),
            settings: self.arguments.settings(&parameter("walk_params")?)?,
        })
    }
}

/// The names of modules in a list.
fn modules(list: &str) -> Vec<String> {
    let names = list.split(',').map(str::trim);
    let names: Vec<String> = names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    match names.is_empty() {
        true => vec![MODULE.to_owned()],
        false => names,
    }
}

fn auth(name: &str) -> String {
    let name = if name.is_empty() { AUTH } else { name };
    name.to_owned()
}

impl MetricsSource for Network {
    type Arguments = Arguments;

    const JOB: &'static str = "snmp";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        Ok(Self {
            devices: arguments.devices(),
            id: ctx.id().to_string(),
            snmp: Snmp::new(arguments.config()?, arguments.concurrency),
            arguments,
        })
    }

    fn instance(&self) -> String {
        self.id.clone()
    }

    fn targets(&self, own: Target) -> Vec<Target> {
        let targets = self.devices.iter().map(|device| {
            let job = own.get("job").unwrap_or_default();
            let job = format!("{job}/{}", device.name);
            let labels = device.labels.iter();
            let labels = labels.map(|(name, value)| (name.clone(), value.clone()));
            let own = own
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            let parameters = device.parameters().into_iter();
            let parameters = parameters.map(|(name, value)| (format!("__param_{name}"), value));
            // Of two labels with one name the last counts.
            let labels = labels.chain(own).chain(parameters);
            Target::new(labels.chain([("job".to_owned(), job)]))
        });
        targets.collect()
    }

    async fn collect(&self, query: &Query, page: &mut Exposition) -> Result<(), String> {
        let request = self.request(query)?;
        self.snmp.collect(&request, page).await
    }
}

impl Device {
    /// By which parameters a scraper asks for it.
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
    use common::testing::{decode, warnings};

    use super::*;

    #[test]
    fn devices_are_given_in_two_ways() {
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
        let (blocks, list) = (decode::<Arguments>(blocks), decode::<Arguments>(list));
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
    fn what_cannot_be_meant_is_refused() {
        for (text, expected) in [
            (r#"config = "a: b" config_file = "c""#, "give one of them"),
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
    fn a_module_that_is_not_there_is_named_with_where_it_is() {
        let target = |more| format!("target \"a\" {{\n address = \"10.0.0.1\"\n {more}\n }}");
        assert!(warnings::<Arguments>(&target("")).is_empty());
        for (more, expected) in [
            (
                r#"module = "mikrotik""#,
                "https://github.com/prometheus/snmp_exporter/releases",
            ),
            (r#"auth = "mine""#, "public_v2"),
            (r#"walk_params = "slow""#, "there is no walk_param \"slow\""),
        ] {
            let found = warnings::<Arguments>(&target(more)).join("\n");
            assert!(found.contains(expected), "{found}");
        }
    }
}
