//! Probes endpoints for availability and latency, like `blackbox_exporter`.

mod address;
mod certificate;
mod dns;
mod grpc;
mod http;
mod icmp;
mod modules;
mod query_response;
mod report;
mod settings;
mod tcp;
mod tls;

use std::{pin::Pin, time::Duration};

use protos::prometheus::exposition::Exposition;
use tokio::time::{Instant, timeout};

pub use modules::ProbeModules;

use self::{
    modules::ProbeModule,
    report::{ProbeGauge, ProbeReport},
};
use crate::BoxError;

const SUCCESS: ProbeGauge = ProbeGauge::new("probe_success", "Whether the probe succeeded.");
const DURATION: ProbeGauge = ProbeGauge::new(
    "probe_duration_seconds",
    "Total duration of the probe, in seconds.",
);

/// The module used if none is specified.
pub const DEFAULT_MODULE: &str = "http_2xx";

/// Scrape timeout to assume if the scraper does not send one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// A probe request is invalid. The messages are blackbox_exporter's.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRequestError {
    #[error("Unknown module {0:?}")]
    UnknownModule(String),
    #[error("Unknown prober {0:?}")]
    UnknownProber(String),
    #[error("Target parameter is missing")]
    NoTarget,
    #[error(
        "host header defined both in module configuration ({given}) and with \
                         URL-parameter 'hostname' ({hostname})"
    )]
    HostConflict { given: String, hostname: String },
}

/// The reason a probe reported `probe_success 0`.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("timed out after {limit:?} {step}")]
    Timeout { limit: Duration, step: String },
    #[error(transparent)]
    Failed(BoxError),
}

/// The parameters of one probe.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProbeRequest<'a> {
    /// The module's name; [`DEFAULT_MODULE`] if it is empty.
    pub module: &'a str,
    /// A URL, a host or `host:port`, depending on the prober.
    pub target: &'a str,
    /// Overrides the `Host` header and the TLS server name.
    pub hostname: &'a str,
    /// The scrape timeout, if known.
    pub scrape_timeout: Option<Duration>,
}

impl ProbeModules {
    /// Runs a probe and writes its metrics. `offset` is subtracted from the scrape timeout. Returns
    /// the reason if the probe failed.
    ///
    /// # Errors
    /// Fails if the target is missing, or the module or prober is unknown.
    pub async fn probe(
        &self,
        request: ProbeRequest<'_>,
        offset: Duration,
        page: &mut Exposition,
    ) -> Result<Option<ProbeError>, InvalidRequestError> {
        let name = match request.module {
            "" => DEFAULT_MODULE,
            name => name,
        };
        let module = self.get(name);
        let module = module.ok_or_else(|| InvalidRequestError::UnknownModule(name.to_owned()))?;
        if request.target.is_empty() {
            return Err(InvalidRequestError::NoTarget);
        }
        let module = module.with_hostname(request.hostname)?;

        let time = choose_timeout(request.scrape_timeout, module.timeout, offset);
        let started_at = Instant::now();
        let mut report = ProbeReport::default();
        report.set(&SUCCESS, 0.0);
        // Boxed because the future is large.
        let probing: Pin<Box<dyn Future<Output = _> + Send + '_>> =
            Box::pin(module.probe(request.target, &mut report));
        let probed = timeout(time, probing).await;
        let probed = match probed {
            Ok(probed) => probed?.map_err(ProbeError::Failed),
            Err(_) => Err(ProbeError::Timeout {
                limit: time,
                step: report.step().to_string(),
            }),
        };

        report.set(&DURATION, started_at.elapsed().as_secs_f64());
        report.set(&SUCCESS, f64::from(u8::from(probed.is_ok())));
        report.write(page);
        Ok(probed.err())
    }
}

impl ProbeModule {
    /// Applies the `hostname` parameter to a copy of the module.
    fn with_hostname(&self, hostname: &str) -> Result<Self, InvalidRequestError> {
        let mut module = self.clone();
        if hostname.is_empty() {
            return Ok(module);
        }
        match &*self.prober {
            "http" => {
                let headers = &mut module.http.headers;
                let is_host = |name: &String| name.eq_ignore_ascii_case("host");
                let given = headers.iter().find(|(name, _)| is_host(name));
                if let Some((_, given)) = given.filter(|(_, given)| *given != hostname) {
                    return Err(InvalidRequestError::HostConflict {
                        given: given.to_owned(),
                        hostname: hostname.to_owned(),
                    });
                }
                headers.retain(|name, _| !is_host(name));
                headers.insert("Host".to_owned(), hostname.to_owned());
            }
            "tcp" if module.tcp.tls_config.server_name.is_empty() => {
                module.tcp.tls_config.server_name = hostname.to_owned();
            }
            _ => {}
        }
        Ok(module)
    }

    async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<Result<(), BoxError>, InvalidRequestError> {
        Ok(match &*self.prober {
            "http" => self.http.probe(target, report).await.map_err(Into::into),
            "tcp" => self.tcp.probe(target, report).await.map_err(Into::into),
            "icmp" => self.icmp.probe(target, report).await.map_err(Into::into),
            "dns" => self.dns.probe(target, report).await.map_err(Into::into),
            "grpc" => self.grpc.probe(target, report).await.map_err(Into::into),
            "unix" => self.unix.probe(target, report).await.map_err(Into::into),
            prober => return Err(InvalidRequestError::UnknownProber(prober.to_owned())),
        })
    }
}

/// The probe timeout: the scrape timeout minus the offset, capped by the module's timeout.
fn choose_timeout(
    scrape_timeout: Option<Duration>,
    module_timeout: Duration,
    offset: Duration,
) -> Duration {
    let scrape_timeout = scrape_timeout.filter(|scrape_timeout| !scrape_timeout.is_zero());
    let scrape_timeout = scrape_timeout.unwrap_or(DEFAULT_TIMEOUT);
    match scrape_timeout.checked_sub(offset) {
        Some(left) if module_timeout.is_zero() => left,
        Some(left) => left.min(module_timeout),
        // The offset exceeds the scrape timeout, so ignore it.
        None if module_timeout.is_zero() => scrape_timeout,
        None => module_timeout,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_timeout_fits_in_scrape_timeout() {
        let table = [
            (Some(10.0), 0.0, 0.5, 9.5),
            (Some(10.0), 5.0, 0.5, 5.0),
            (Some(10.0), 15.0, 0.5, 9.5),
            (Some(0.2), 5.0, 0.5, 5.0),
            (Some(0.2), 0.0, 0.5, 0.2),
            (Some(0.0), 0.0, 0.5, 119.5),
            (None, 0.0, 0.5, 119.5),
            (None, 30.0, 0.5, 30.0),
        ];
        for (scrape_timeout, own, offset, expected) in table {
            let seconds = Duration::from_secs_f64;
            let found = choose_timeout(scrape_timeout.map(seconds), seconds(own), seconds(offset));
            assert_eq!(
                found,
                seconds(expected),
                "{scrape_timeout:?} {own} {offset}"
            );
        }
    }
}
