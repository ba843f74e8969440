//! Probes endpoints over HTTP, TCP, ICMP, DNS and gRPC. Compatible with `blackbox_exporter`.
//!
//! ```alloy
//! prometheus.exporter.blackbox "default" {
//!     config = "{ modules: { http_2xx: { prober: http, timeout: 5s } } }"
//!
//!     target {
//!         name    = "shop"
//!         address = "https://shop.example"
//!         module  = "http_2xx"
//!     }
//! }
//!
//! prometheus.scrape "probes" {
//!     targets    = prometheus.exporter.blackbox.default.targets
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
//! Modules use the format described in the `CONFIGURATION.md` of `blackbox_exporter`, including
//! `http_headers` for `http`, `expect_bytes` and `labels` in the `query_response` of `tcp`,
//! `metadata` for `grpc`, and the `unix` prober. When a probe starts to fail, the reason is logged.
//!
//! Certificate metrics are exposed even if verification fails, so an expiry alert keeps firing
//! after the certificate has expired. TLS versions before 1.2, CBC cipher suites and RSA keys
//! shorter than 2048 bits are not supported. A server certificate marked `CA:TRUE` must be trusted
//! itself, or be signed directly by a trusted CA.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use collectors::blackbox::{DEFAULT_MODULE, ProbeError, ProbeModules, ProbeRequest};
use engine::{
    discovery::Target,
    graph::{ArgumentChange, ComponentContext, ComponentError, ComponentUpdate},
    telemetry::ScrapeQuery,
};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, ArgumentWarning};
use syntax::OptionalSecret;

use super::MetricsSource;

/// Maximum number of failing probes tracked to log each failure once. Clients of the admin server
/// can probe arbitrary targets, so this needs a limit.
const FAILING_MAX: usize = 10_000;

/// Arguments of `prometheus.exporter.blackbox`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Inline `blackbox_exporter` configuration in YAML, which defines the modules.
    #[attr(default)]
    config: OptionalSecret,
    /// Path to a `blackbox_exporter` configuration file. The file is reloaded when it changes.
    #[attr(file, default)]
    config_file: String,
    /// Time to subtract from the scrape timeout to get the probe timeout.
    #[attr(default = "500ms")]
    probe_timeout_offset: Duration,
    /// Targets to probe, as an alternative to `target` blocks. Each needs a `name` and an `address`
    /// (or `__address__`), and can have a `module`. Other keys become labels.
    #[attr(default)]
    targets: Vec<Target>,
    /// A target to probe.
    #[block(name = "target")]
    blocks: Vec<ProbeTarget>,
}

/// A target to probe.
#[derive(syntax::Arguments, Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProbeTarget {
    /// URL, host or `host:port` to probe, depending on the module's prober.
    #[attr]
    address: String,
    /// Labels to add to the target's metrics.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Module to probe with. Defaults to `http_2xx`.
    #[attr(default)]
    module: String,
    /// Name of the target, which is appended to the `job` label.
    #[attr]
    name: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let config = self.config.expose();
        let file = &self.config_file;
        if !config.is_empty() && !file.is_empty() {
            let why = "and config_file are mutually exclusive";
            return Err(ArgumentError::new("config", why));
        }
        if config.is_empty() && file.is_empty() {
            return Err(ArgumentError::new("config", "or config_file must be set"));
        }
        self.inline()?;

        if !self.blocks.is_empty() && !self.targets.is_empty() {
            let why = "and target blocks are mutually exclusive";
            return Err(ArgumentError::new("targets", why));
        }
        for target in &self.targets {
            if target.get("name").is_none() {
                return Err(ArgumentError::new("targets", "must all have a name"));
            }
            if target_address(target).is_none() {
                let why = "must all have an address or an __address__ label";
                return Err(ArgumentError::new("targets", why));
            }
        }

        let mut probed = self.probed().into_iter();
        if probed.any(|probed| probed.name.is_empty() || probed.address.is_empty()) {
            let why = "needs a name and an address that are not empty";
            return Err(ArgumentError::new(self.list(), why));
        }
        Ok(())
    }

    /// Name of the argument that lists the targets.
    fn list(&self) -> &'static str {
        if self.blocks.is_empty() {
            "targets"
        } else {
            "target"
        }
    }

    /// Parses the modules in `config`.
    fn inline(&self) -> Result<ProbeModules, ArgumentError> {
        ProbeModules::read(self.config.expose()).map_err(|error| {
            let why = match (self.config.is_secret, error.line) {
                (true, Some(line)) => {
                    format!(
                        "error in line {line} (details are hidden because the value is a \
                         secret)"
                    )
                }
                (true, None) => {
                    "parse error (details are hidden because the value is a secret)".to_owned()
                }
                (false, _) => error.to_string(),
            };
            let why = format!("is an invalid blackbox_exporter config: {why}");
            ArgumentError::new("config", why)
        })
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        match self.inline() {
            Ok(modules) if self.config_file.is_empty() => self.target_warnings(&modules),
            _ => Vec::new(),
        }
    }

    /// Returns warnings about individual targets. These do not prevent probing the others.
    fn target_warnings(&self, modules: &ProbeModules) -> Vec<ArgumentWarning> {
        let known: Vec<&str> = modules.names().collect();
        let mut warnings = Vec::new();
        let mut seen = BTreeSet::new();

        for probed in self.probed() {
            let module = match &*probed.module {
                "" => DEFAULT_MODULE,
                module => module,
            };
            let name = &probed.name;
            if !known.contains(&module) {
                let known = known.join(", ");
                let why = format!(
                    "{name:?} has the unknown module {module:?}; available modules: {known}"
                );
                warnings.push((self.list(), why));
            }
            if modules.has_unknown_prober(module) {
                let why = format!(
                    "{name:?} uses the module {module:?}, whose prober is not http, tcp, unix, icmp, dns or grpc"
                );
                warnings.push((self.list(), why));
            }
            if seen.contains(&probed) {
                let why = format!("{name:?} is a duplicate and is probed only once");
                warnings.push((self.list(), why));
            }
            seen.insert(probed);
        }
        warnings
    }

    /// Builds the exported targets. A target's labels do not override the component's common
    /// labels.
    fn targets(&self, own: &Target) -> Vec<Target> {
        let probed = self.probed().into_iter().map(|probed| {
            let mut labels = probed.labels;
            let own = own.iter();
            labels.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let job = format!("integrations/{}/{}", BlackboxSource::JOB, probed.name);
            labels.insert("job".to_owned(), job);
            labels.insert("__param_target".to_owned(), probed.address);
            if !probed.module.is_empty() {
                labels.insert("__param_module".to_owned(), probed.module);
            }
            Target::new(labels)
        });
        probed.collect()
    }

    fn probed(&self) -> Vec<ProbeTarget> {
        if !self.blocks.is_empty() {
            return self.blocks.clone();
        }
        let text = |target: &Target, name| target.get(name).unwrap_or_default().to_owned();
        let probed = self.targets.iter().map(|target| ProbeTarget {
            name: text(target, "name"),
            address: target_address(target).unwrap_or_default().to_owned(),
            module: text(target, "module"),
            labels: target
                .iter()
                .filter(|(name, _)| !matches!(*name, "name" | "address" | "__address__" | "module"))
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        });
        probed.collect()
    }
}

fn target_address(target: &Target) -> Option<&str> {
    target.get("address").or_else(|| target.get("__address__"))
}

/// Runs a probe for each scrape.
#[derive(Debug)]
pub struct BlackboxSource {
    arguments: Arc<Mutex<Arguments>>,
    id: Arc<str>,
    loaded: Mutex<LoadedModules>,
    /// Module and target of each probe that is currently failing.
    failing: Arc<Mutex<BTreeSet<(String, String)>>>,
}

/// The most recently loaded modules.
#[derive(Clone, Debug)]
struct LoadedModules {
    modules: Arc<ProbeModules>,
    /// Modification time of `config_file` when it was loaded.
    written: Option<SystemTime>,
}

impl MetricsSource for BlackboxSource {
    type Arguments = Arguments;

    const JOB: &'static str = "blackbox";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let loaded = match &*arguments.config_file {
            "" => {
                let modules = arguments.inline();
                LoadedModules {
                    modules: Arc::new(modules?),
                    written: None,
                }
            }
            file => {
                let loaded = load_modules(file)?;
                for (argument, doubt) in arguments.target_warnings(&loaded.modules) {
                    tracing::warn!(component = %ctx.id(), "{argument}: {doubt}");
                }
                loaded
            }
        };
        Ok(Self {
            arguments: Arc::new(Mutex::new(arguments)),
            id: ctx.id().clone(),
            loaded: Mutex::new(loaded),
            failing: Arc::default(),
        })
    }

    /// The component ID, as in Alloy. Relabel rules can replace it with `__param_target`.
    fn instance(&self) -> String {
        self.id.to_string()
    }

    fn targets(&self, own: Target) -> Vec<Target> {
        self.arguments.lock().targets(&own)
    }

    fn update_targets(
        &self,
        change: &ArgumentChange<'_, Arguments>,
        own: &Target,
    ) -> Option<(ComponentUpdate, Vec<Target>)> {
        if !change.is_limited_to(|arguments| &mut arguments.targets)
            && !change.is_limited_to(|arguments| &mut arguments.blocks)
        {
            return None;
        }
        let new = change.new.clone();
        let mut warnings = Vec::new();
        if !new.config_file.is_empty() {
            // A new source reports the error of an invalid file.
            let modules = load_modules(&new.config_file).ok()?.modules;
            let logged = BTreeSet::from_iter(change.old.target_warnings(&modules));
            warnings = new.target_warnings(&modules);
            warnings.retain(|warning| !logged.contains(warning));
        }

        let id = self.id.clone();
        let arguments = self.arguments.clone();
        let failing = self.failing.clone();
        let update = ComponentUpdate::new(move || {
            for (argument, warning) in warnings {
                tracing::warn!(component = %id, "{argument}: {warning}");
            }
            let addresses: BTreeSet<_> = new
                .probed()
                .into_iter()
                .map(|probed| probed.address)
                .collect();
            failing
                .lock()
                .retain(|(_, address)| addresses.contains(address));
            *arguments.lock() = new;
        });
        Some((update, change.new.targets(own)))
    }

    async fn run(&self, ctx: &ComponentContext) -> Result<(), ComponentError> {
        match super::exposure::warn_while_exposed(ctx, || {
            self.loaded.lock().modules.has_credentials()
        })
        .await {}
    }

    async fn collect(
        &self,
        query: &ScrapeQuery,
        page: &mut Exposition,
    ) -> Result<(), ComponentError> {
        let text = |name| query.get(name).unwrap_or_default();
        let request = ProbeRequest {
            module: text("module"),
            target: text("target"),
            hostname: text("hostname"),
            scrape_timeout: query.scrape_timeout,
        };
        let offset = self.arguments.lock().probe_timeout_offset;
        let modules = self.modules();
        let failure = modules.probe(request, offset, page).await?;
        self.log_transition(&request, failure);
        Ok(())
    }
}

impl BlackboxSource {
    /// Returns the modules, reloading the file if it changed. If it is invalid, the previous
    /// modules stay in use.
    fn modules(&self) -> Arc<ProbeModules> {
        let mut loaded = self.loaded.lock();
        let file = &self.arguments.lock().config_file.clone();
        if !file.is_empty() && modified_time(file) != loaded.written {
            match load_modules(file) {
                Ok(new) => *loaded = new,
                Err(error) => {
                    tracing::warn!(
                        component = %self.id,
                        "failed to reload the blackbox configuration; keeping the previous modules: {error}"
                    );
                    loaded.written = modified_time(file);
                }
            }
        }
        loaded.modules.clone()
    }

    /// Logs when a probe starts to fail and when it recovers.
    fn log_transition(&self, request: &ProbeRequest, failure: Option<ProbeError>) {
        let mut failing = self.failing.lock();
        let key = (request.module.to_owned(), request.target.to_owned());
        let has_changed = match &failure {
            Some(_) => failing.len() < FAILING_MAX && failing.insert(key),
            None => failing.remove(&key),
        };
        let component = &self.id;
        let module = request.module;
        let probed = without_userinfo(request.target);
        if let Some(why) = &failure {
            collectors::partial_errors::record(format_args!("the probe of {probed} failed: {why}"));
        }
        match failure {
            Some(why) if has_changed => {
                tracing::warn!(%component, module, probed, "probe failed: {why}");
            }
            Some(why) => tracing::debug!(%component, module, probed, "probe failed: {why}"),
            None if has_changed => {
                tracing::info!(%component, module, probed, "probe recovered");
            }
            None => {}
        }
    }
}

/// Removes the username and password from a URL.
fn without_userinfo(target: &str) -> String {
    let (scheme, rest) = target.split_once("://").unwrap_or(("", target));
    let end = rest.find('/').unwrap_or(rest.len());
    match rest[..end].rfind('@') {
        Some(at) => format!("{scheme}://{}", &rest[at + 1..]),
        None => target.to_owned(),
    }
}

fn modified_time(file: &str) -> Option<SystemTime> {
    std::fs::metadata(file)
        .and_then(|about| about.modified())
        .ok()
}

fn load_modules(file: &str) -> Result<LoadedModules, String> {
    let failed = |why: String| format!("failed to load blackbox config from file {file}: {why}");
    // Get the modification time first, so that a concurrent write causes another reload.
    let written = modified_time(file);
    let text = std::fs::read_to_string(file).map_err(|error| failed(error.to_string()))?;
    let modules = ProbeModules::read(&text).map_err(|error| failed(error.to_string()))?;
    Ok(LoadedModules {
        modules: Arc::new(modules),
        written,
    })
}

#[cfg(test)]
mod tests {
    use engine::{
        batch::MemoryBudget,
        services::Services,
        telemetry::{LogHandle, TIMEOUT_HEADER},
    };
    use http::{HeaderMap, HeaderValue, Uri};
    use support::testing::{decode, warnings};

    use super::*;

    const CONFIG: &str = "config = \"modules: { http_2xx: { prober: http } }\"\n";

    /// Matches `internal/component/prometheus/exporter/blackbox` in Alloy.
    #[test]
    fn target_labels_match_alloy() {
        let block = "target {\n name = \"a\"\n address = \"http://a\"\n module = \"http_2xx\"\n \
                     labels = {env = \"dev\", job = \"mine\"}\n}";
        let list = "targets = [{name = \"a\", __address__ = \"http://a\", module = \"http_2xx\", \
                    env = \"dev\", job = \"mine\"}]";
        let own = Target::new([
            ("__address__", "alloy.internal:12345"),
            ("instance", "prometheus.exporter.blackbox.x"),
            ("job", "integrations/blackbox"),
        ]);
        for targets in [block, list] {
            let arguments: Arguments = decode(&format!("{CONFIG}{targets}")).unwrap();
            let targets = arguments.targets(&own);
            let labels: Vec<_> = targets[0].iter().collect();
            let expected = [
                ("__address__", "alloy.internal:12345"),
                ("__param_module", "http_2xx"),
                ("__param_target", "http://a"),
                ("env", "dev"),
                ("instance", "prometheus.exporter.blackbox.x"),
                ("job", "integrations/blackbox/a"),
            ];
            assert_eq!(labels, expected);
            assert_eq!(targets.len(), 1);
        }
    }

    #[test]
    fn rejects_invalid_arguments() {
        let target = "target {\n name = \"a\"\n address = \"b\"\n}\n";
        let table = [
            (target.to_owned(), "config or config_file must be set"),
            (
                format!("{CONFIG}config_file = \"b\""),
                "config and config_file are mutually exclusive",
            ),
            (
                "config = \"modules: { a: { b: 1 } }\"".to_owned(),
                "unknown field `b`",
            ),
            (
                format!("{CONFIG}{target}targets = [{{name = \"a\", address = \"b\"}}]"),
                "mutually exclusive",
            ),
            (
                format!("{CONFIG}targets = [{{address = \"b\"}}]"),
                "must all have a name",
            ),
            (
                format!("{CONFIG}targets = [{{name = \"b\"}}]"),
                "must all have an address",
            ),
            (
                format!("{CONFIG}targets = [{{name = \"\", address = \"b\"}}]"),
                "not empty",
            ),
        ];

        for (text, expected) in table {
            let error = decode::<Arguments>(&text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn credentials_are_removed_from_urls() {
        assert_eq!(without_userinfo("http://a:p@b:1/c@d"), "http://b:1/c@d");
        assert_eq!(without_userinfo("https://b/c@d"), "https://b/c@d");
        assert_eq!(without_userinfo("b:22"), "b:22");
    }

    #[test]
    fn warns_about_unknown_modules_and_duplicates() {
        let target = "target {\n name = \"a\"\n address = \"b\"\n module = \"icmp\"\n}\n";
        let found = warnings::<Arguments>(&format!("{CONFIG}{target}{target}"));
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(
            found[0].contains("unknown module \"icmp\"; available modules: http_2xx"),
            "{found:?}"
        );
        assert!(found[2].contains("\"a\" is a duplicate"), "{found:?}");
    }
    #[tokio::test]
    async fn reloads_changed_config_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let module = |name: &str| format!("modules: {{ {name}: {{ prober: tcp }} }}");
        let write = |text: String, seconds| {
            std::fs::write(file.path(), text).unwrap();
            let written = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            file.as_file().set_modified(written).unwrap();
        };

        write(module("old"), 1);
        let text = format!("config_file = {:?}", file.path());
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("prometheus.exporter.blackbox.x", services);
        let blackbox = BlackboxSource::new(decode(&text).unwrap(), &ctx).unwrap();

        // The kernel completes the handshake without a call to `accept`.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap();
        let scrape = async |module: &str| {
            let url: Uri = format!("/metrics?module={module}&target={target}")
                .parse()
                .unwrap();
            let headers = HeaderMap::from_iter([(TIMEOUT_HEADER, HeaderValue::from_static("9"))]);
            let mut page = Exposition::new();
            let collected = blackbox
                .collect(&ScrapeQuery::from_request(&url, &headers), &mut page)
                .await;
            collected.map(|()| page.finish())
        };

        assert!(scrape("old").await.unwrap().contains("\nprobe_success 1\n"));
        write(module("new"), 2);
        assert!(scrape("new").await.unwrap().contains("\nprobe_success 1\n"));
        assert_eq!(
            scrape("old").await.unwrap_err().to_string(),
            "Unknown module \"old\""
        );
        write("modules: [".to_owned(), 3);
        assert!(scrape("new").await.is_ok(), "the old modules stay");
    }
}
