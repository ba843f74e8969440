//! Collects metrics from SNMP devices, compatible with `snmp_exporter` and its `snmp.yml`.

mod auth;
mod client;
mod config;
mod samples;
mod scrape;
mod value;
mod yaml;

use std::{sync::Arc, time::Duration};

use async_snmp::EngineCache;
use futures::{StreamExt, stream};
use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;

pub use self::client::{AddressError, DeviceError};
pub use self::config::{Compile, ConfigError, SnmpConfig};
use self::{
    auth::AuthConfig,
    client::DeviceAddress,
    config::{SnmpModule, WalkParams},
    samples::SeenSeries,
    scrape::ScrapedModule,
};
use crate::{files::count, page::ExpositionWriter};

/// Where to get modules that are not built in.
const MORE_MODULES: &str = "the snmp.yml of https://github.com/prometheus/snmp_exporter/releases";

/// A request is invalid, or none of its modules could be scraped.
#[derive(Debug, thiserror::Error)]
pub enum ScrapeError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("unknown auth {name:?}: expected one of {known}")]
    UnknownAuth { name: String, known: String },
    #[error(
        "unknown module {name:?}: expected one of {known}. For more modules, set \
                 config_file to {MORE_MODULES}"
    )]
    UnknownModule { name: String, known: String },
    #[error("module {name}: {source}")]
    Module { name: String, source: DeviceError },
    #[error("{}", crate::join_errors(.0))]
    AllFailed(Vec<Self>),
}

/// Scrapes SNMP devices.
#[derive(Debug)]
pub struct SnmpCollector {
    config: SnmpConfig,
    concurrency: usize,
    /// Caches discovered SNMPv3 engines to avoid a discovery on every scrape.
    engines: Arc<EngineCache>,
}

/// The device to scrape and the modules to use.
#[derive(Clone, Debug, Default)]
pub struct ScrapeRequest {
    /// The address: `host`, `host:port` or `tcp://host:port`.
    pub device: String,
    /// Names of modules.
    pub modules: Vec<String>,
    /// The name of the credentials.
    pub auth: String,
    /// Overrides the context name of the credentials.
    pub context: Option<String>,
    /// Overrides the request settings of the modules.
    pub settings: ScrapeSettings,
}

/// Optional per-device request settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrapeSettings {
    /// Number of objects per GETBULK request.
    pub max_repetitions: Option<u32>,
    /// Number of retries per request.
    pub retries: Option<u32>,
    /// Timeout per request.
    pub timeout: Option<Duration>,
    /// Whether to accept responses from an address other than the target's.
    pub takes_any_source: bool,
}

impl SnmpConfig {
    /// Returns the built-in modules, with credentials for the community `public`.
    ///
    /// # Errors
    /// If the embedded file is invalid, which a test rules out.
    pub fn built_in(compile: Compile) -> Result<Self, ConfigError> {
        Self::parse(include_str!("snmp/modules.yml"), compile)
    }
}

impl SnmpCollector {
    /// Creates the collector. Up to `concurrency` modules are scraped at once per device.
    pub fn new(config: SnmpConfig, concurrency: usize) -> Self {
        Self {
            config,
            concurrency: concurrency.max(1),
            engines: Arc::new(EngineCache::new()),
        }
    }

    /// Scrapes a device and writes its metrics.
    ///
    /// # Errors
    /// If a module or auth name is unknown, or every module fails. If only some modules fail, their
    /// metrics are omitted and their `snmp_scrape_success` is 0.
    pub async fn collect(
        &self,
        request: &ScrapeRequest,
        exposition: &mut Exposition,
    ) -> Result<(), ScrapeError> {
        let address = DeviceAddress::parse(&request.device)?;
        let auth = self.auth(&request.auth)?;
        let modules = request
            .modules
            .iter()
            .map(|name| Ok((name, self.module(name)?)));
        let modules = modules.collect::<Result<Vec<_>, ScrapeError>>()?;

        let scrapes = modules.iter().map(|(name, module)| {
            let requests = module.requests.with(&request.settings);
            let address = &address;
            let context = request.context.as_deref();
            let engines = self.engines.clone();
            async move {
                let started_at = Instant::now();
                let scraped = module
                    .scrape(address, auth, context, &requests, engines)
                    .await;
                (*name, *module, started_at, scraped)
            }
        });
        let mut scrapes = stream::iter(scrapes.collect::<Vec<_>>()).buffered(self.concurrency);

        let mut page = ExpositionWriter::new(exposition);
        let mut written = SeenSeries::default();
        let mut errors = Vec::new();
        let mut any_succeeded = false;
        while let Some((name, module, started_at, scraped)) = scrapes.next().await {
            let labels = [("module", name.as_str())];
            let help = "Whether the module was scraped successfully.";
            let success = f64::from(u8::from(scraped.is_ok()));
            page.gauge("snmp_scrape_success", help, &labels, success);
            match scraped {
                Ok(scraped) => {
                    any_succeeded = true;
                    module.write_metrics(&scraped.objects, &mut written, &mut page);
                    scraped.write_metrics(started_at, &labels, &mut page);
                }
                Err(error) => errors.push(ScrapeError::Module {
                    name: name.clone(),
                    source: error,
                }),
            }
        }

        if !any_succeeded {
            return Err(ScrapeError::AllFailed(errors));
        }
        if !errors.is_empty() {
            let error = crate::join_errors(&errors);
            crate::partial_errors::record(&error);
            tracing::warn!(
                device = request.device,
                "failed to scrape some modules: {error}"
            );
        }
        Ok(())
    }

    fn auth(&self, name: &str) -> Result<&AuthConfig, ScrapeError> {
        let known = || self.config.auths().collect::<Vec<_>>().join(", ");
        let found = self.config.auths.get(name);
        found
            .map(|auth| &**auth)
            .ok_or_else(|| ScrapeError::UnknownAuth {
                name: name.to_owned(),
                known: known(),
            })
    }

    fn module(&self, name: &str) -> Result<&SnmpModule, ScrapeError> {
        let known = || self.config.modules().collect::<Vec<_>>().join(", ");
        let found = self.config.modules.get(name);
        found
            .map(|module| &**module)
            .ok_or_else(|| ScrapeError::UnknownModule {
                name: name.to_owned(),
                known: known(),
            })
    }

    /// Validates the address, modules and credentials of a request.
    ///
    /// # Errors
    /// Reports the first unknown name and lists the known ones.
    pub fn check(&self, request: &ScrapeRequest) -> Result<(), ScrapeError> {
        DeviceAddress::parse(&request.device)?;
        self.auth(&request.auth)?;
        let mut modules = request.modules.iter();
        modules.try_for_each(|name| self.module(name).map(drop))
    }
}

impl WalkParams {
    fn with(&self, settings: &ScrapeSettings) -> Self {
        Self {
            max_repetitions: settings.max_repetitions.unwrap_or(self.max_repetitions),
            retries: settings.retries.unwrap_or(self.retries),
            timeout: settings.timeout.unwrap_or(self.timeout),
            takes_any_source: settings.takes_any_source || self.takes_any_source,
            takes_any_order: self.takes_any_order,
        }
    }
}

impl ScrapedModule {
    fn write_metrics(
        &self,
        started_at: Instant,
        labels: &[(&str, &str)],
        page: &mut ExpositionWriter,
    ) {
        for (name, help, value) in [
            (
                "snmp_scrape_walk_duration_seconds",
                "Time spent querying the device in seconds.",
                self.duration.as_secs_f64(),
            ),
            (
                "snmp_scrape_packets_sent",
                "Number of packets sent, including retries.",
                count(self.sent),
            ),
            (
                "snmp_scrape_packets_retried",
                "Number of packets that were retries.",
                count(self.sent_again),
            ),
            (
                "snmp_scrape_pdus_returned",
                "Number of objects returned by the device.",
                count(self.given),
            ),
            (
                "snmp_scrape_duration_seconds",
                "Time spent querying the device and processing its responses in seconds.",
                started_at.elapsed().as_secs_f64(),
            ),
        ] {
            page.gauge(name, help, labels, value);
        }
    }
}

#[cfg(test)]
mod tests;
