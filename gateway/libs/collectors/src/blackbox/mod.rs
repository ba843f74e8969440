//! Looks at others from outside, as Prometheus's blackbox exporter does: whether they answer, how fast, and with
//! what.

mod address;
mod certificate;
mod dialogue;
mod dns;
mod grpc;
mod http;
mod icmp;
mod modules;
mod report;
mod settings;
mod tcp;
mod tls;

use std::{pin::Pin, time::Duration};

use protos::prometheus::exposition::Exposition;
use tokio::time::{Instant, timeout};

pub use modules::Modules;

use self::{
    modules::Module,
    report::{Gauge, Report},
};

const SUCCESS: Gauge = Gauge::new(
    "probe_success",
    "Displays whether or not the probe was a success",
);
const DURATION: Gauge = Gauge::new(
    "probe_duration_seconds",
    "Returns how long the probe took to complete in seconds",
);

/// The module that counts where none is named.
pub const DEFAULT_MODULE: &str = "http_2xx";

/// How long a scraper waits who does not say it.
const PATIENCE: Duration = Duration::from_secs(120);

/// What is to be probed, and how.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// The module's name; [`DEFAULT_MODULE`] if it is empty.
    pub module: &'a str,
    /// Who is asked: a URL, a host, a host and a port, by the prober.
    pub target: &'a str,
    /// What the target is called in requests, where that is not its address.
    pub hostname: &'a str,
    /// How long the scraper waits, as far as it says.
    pub patience: Option<Duration>,
}

impl Modules {
    /// Probes, and writes what was found. `offset` is what is left of the scraper's patience for the way back.
    /// Gives why the probe has failed, if it has.
    ///
    /// # Errors
    /// If there is nothing to probe, or no way to do it.
    pub async fn probe(
        &self,
        request: Request<'_>,
        offset: Duration,
        page: &mut Exposition,
    ) -> Result<Option<String>, String> {
        let name = match request.module {
            "" => DEFAULT_MODULE,
            name => name,
        };
        let module = self.get(name);
        let module = module.ok_or_else(|| format!("Unknown module {name:?}"))?;
        if request.target.is_empty() {
            return Err("Target parameter is missing".to_owned());
        }
        let module = module.called(request.hostname)?;
        let time = time(request.patience, module.timeout, offset);
        let (begun, mut report) = (Instant::now(), Report::default());
        report.set(&SUCCESS, 0.0);
        // Boxed, as a probe that waits is large.
        let probing: Pin<Box<dyn Future<Output = _> + Send + '_>> =
            Box::pin(module.probe(request.target, &mut report));
        let probed = timeout(time, probing).await;
        let probed = match probed {
            Ok(probed) => probed?,
            Err(_) => Err(format!("it did not end within {time:?}, {}", report.step())),
        };
        report.set(&DURATION, begun.elapsed().as_secs_f64());
        report.set(&SUCCESS, f64::from(u8::from(probed.is_ok())));
        report.write(page);
        Ok(probed.err())
    }
}

impl Module {
    /// The module for a target that has a name of its own.
    fn called(&self, hostname: &str) -> Result<Self, String> {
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
                    return Err(format!(
                        "host header defined both in module configuration ({given}) and with \
                         URL-parameter 'hostname' ({hostname})"
                    ));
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

    async fn probe(&self, target: &str, report: &mut Report) -> Result<Result<(), String>, String> {
        Ok(match &*self.prober {
            "http" => self.http.probe(target, report).await,
            "tcp" => self.tcp.probe(target, report).await,
            "icmp" => self.icmp.probe(target, report).await,
            "dns" => self.dns.probe(target, report).await,
            "grpc" => self.grpc.probe(target, report).await,
            "unix" => self.unix.probe(target, report).await,
            prober => return Err(format!("Unknown prober {prober:?}")),
        })
    }
}

/// How long a probe may take: what the scraper's patience leaves, or less if the module says so.
fn time(patience: Option<Duration>, own: Duration, offset: Duration) -> Duration {
    let patience = patience.filter(|patience| !patience.is_zero());
    let patience = patience.unwrap_or(PATIENCE);
    match patience.checked_sub(offset) {
        Some(left) if own.is_zero() => left,
        Some(left) => left.min(own),
        // Too little is left for the way back. The module's own time counts, or what there is.
        None if own.is_zero() => patience,
        None => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_ends_before_the_scraper_goes() {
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
        for (patience, own, offset, expected) in table {
            let seconds = Duration::from_secs_f64;
            let found = time(patience.map(seconds), seconds(own), seconds(offset));
            assert_eq!(found, seconds(expected), "{patience:?} {own} {offset}");
        }
    }
}
