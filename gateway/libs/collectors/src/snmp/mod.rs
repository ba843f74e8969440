//! Devices that speak SNMP, as Prometheus's snmp_exporter shows them, by the same `snmp.yml`.

mod auth;
mod client;
mod config;
mod samples;
mod scrape;
mod text;
mod yaml;

use std::{sync::Arc, time::Duration};

use async_snmp::EngineCache;
use futures::{StreamExt, stream};
use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;

pub use self::config::{Compile, Config};
use self::{
    auth::Auth,
    client::Place,
    config::{Module, Requests},
    samples::Written,
    scrape::Scraped,
};
use crate::{files::count, page::Page};

/// Where the modules are that are not built in.
const MORE_MODULES: &str = "the snmp.yml of https://github.com/prometheus/snmp_exporter/releases";

/// Asks devices.
#[derive(Debug)]
pub struct Snmp {
    config: Config,
    concurrency: usize,
    /// What is known of devices that speak version 3, so that they are not asked for it each time.
    engines: Arc<EngineCache>,
}

/// What is asked of which device.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Where it is: `host`, `host:port`, `tcp://host:port`.
    pub device: String,
    /// Names of modules.
    pub modules: Vec<String>,
    /// The name of the credentials.
    pub auth: String,
    /// A context in place of the one that the credentials have.
    pub context: Option<String>,
    /// Settings in place of those that the modules have.
    pub settings: Settings,
}

/// Settings that are given for a device; each can be absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Objects that are asked for at once.
    pub max_repetitions: Option<u32>,
    /// How often a question is asked again.
    pub retries: Option<u32>,
    /// How long an answer may take.
    pub timeout: Option<Duration>,
    /// Whether an answer may come from another address than the one that was asked.
    pub takes_any_source: bool,
}

impl Config {
    /// The modules that are there without a file, with credentials for the community `public`.
    ///
    /// # Errors
    /// Never, as a test reads them.
    pub fn built_in(compile: Compile) -> Result<Self, String> {
        Self::parse(include_str!("modules.yml"), compile)
    }
}

impl Snmp {
    /// With these modules and credentials, asking up to `concurrency` modules of a device at once.
    pub fn new(config: Config, concurrency: usize) -> Self {
        Self {
            config,
            concurrency: concurrency.max(1),
            engines: Arc::new(EngineCache::new()),
        }
    }

    /// Asks a device, and writes what it says.
    ///
    /// # Errors
    /// If a name is unknown, or nothing at all could be found out. A module that fails beside others is
    /// missing by itself, and `snmp_scrape_success` says so.
    pub async fn collect(
        &self,
        request: &Request,
        exposition: &mut Exposition,
    ) -> Result<(), String> {
        let place = Place::parse(&request.device)?;
        let auth = self.auth(&request.auth)?;
        let modules = request
            .modules
            .iter()
            .map(|name| Ok((name, self.module(name)?)));
        let modules = modules.collect::<Result<Vec<_>, String>>()?;
        let scrapes = modules.iter().map(|(name, module)| {
            let requests = module.requests.with(&request.settings);
            let (place, context) = (&place, request.context.as_deref());
            let engines = self.engines.clone();
            async move {
                let begun = Instant::now();
                let scraped = module
                    .scrape(place, auth, context, &requests, engines)
                    .await;
                (*name, *module, begun, scraped)
            }
        });
        let mut scrapes = stream::iter(scrapes.collect::<Vec<_>>()).buffered(self.concurrency);
        let mut page = Page::new(exposition);
        let mut written = Written::default();
        let (mut faults, mut is_answered) = (Vec::new(), false);
        while let Some((name, module, begun, scraped)) = scrapes.next().await {
            let labels = [("module", name.as_str())];
            let help = "Whether a device has answered all that a module asks.";
            let success = f64::from(u8::from(scraped.is_ok()));
            page.gauge("snmp_scrape_success", help, &labels, success);
            match scraped {
                Ok(scraped) => {
                    is_answered = true;
                    module.show(&scraped.objects, &mut written, &mut page);
                    scraped.show(begun, &labels, &mut page);
                }
                Err(why) => faults.push(format!("module {name}: {why}")),
            }
        }
        let why = faults.join("; ");
        match is_answered {
            false => Err(why),
            true if why.is_empty() => Ok(()),
            true => {
                tracing::warn!(device = request.device, "a part is missing: {why}");
                Ok(())
            }
        }
    }

    fn auth(&self, name: &str) -> Result<&Auth, String> {
        let known = || self.config.auths().collect::<Vec<_>>().join(", ");
        let found = self.config.auths.get(name);
        found
            .map(|auth| &**auth)
            .ok_or_else(|| format!("there is no auth {name:?}; there are {}", known()))
    }

    fn module(&self, name: &str) -> Result<&Module, String> {
        let known = || self.config.modules().collect::<Vec<_>>().join(", ");
        let found = self.config.modules.get(name);
        found.map(|module| &**module).ok_or_else(|| {
            format!(
                "there is no module {name:?}; there are {}. More are in {MORE_MODULES}: name the file in \
                 config_file",
                known()
            )
        })
    }

    /// Whether all modules and credentials of a request are known.
    ///
    /// # Errors
    /// The first name that is not, with those that are.
    pub fn check(&self, request: &Request) -> Result<(), String> {
        Place::parse(&request.device)?;
        self.auth(&request.auth)?;
        let mut modules = request.modules.iter();
        modules.try_for_each(|name| self.module(name).map(drop))
    }
}

impl Requests {
    fn with(&self, settings: &Settings) -> Self {
        Self {
            max_repetitions: settings.max_repetitions.unwrap_or(self.max_repetitions),
            retries: settings.retries.unwrap_or(self.retries),
            timeout: settings.timeout.unwrap_or(self.timeout),
            takes_any_source: settings.takes_any_source || self.takes_any_source,
            takes_any_order: self.takes_any_order,
        }
    }
}

impl Scraped {
    fn show(&self, begun: Instant, labels: &[(&str, &str)], page: &mut Page) {
        for (name, help, value) in [
            (
                "snmp_scrape_walk_duration_seconds",
                "How long a device took to answer.",
                self.duration.as_secs_f64(),
            ),
            (
                "snmp_scrape_packets_sent",
                "Messages that were sent, with those that were sent again.",
                count(self.sent),
            ),
            (
                "snmp_scrape_packets_retried",
                "Messages that were sent again.",
                count(self.sent_again),
            ),
            (
                "snmp_scrape_pdus_returned",
                "Objects that a device has given.",
                count(self.given),
            ),
            (
                "snmp_scrape_duration_seconds",
                "How long it took to ask a device and to read its answers.",
                begun.elapsed().as_secs_f64(),
            ),
        ] {
            page.gauge(name, help, labels, value);
        }
    }
}

#[cfg(test)]
mod tests;
