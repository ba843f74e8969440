//! Stand-ins for Mimir, Loki, Tempo and Pyroscope. Each decodes its backend's protocol and reports
//! the numbers of the items to an oracle.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use parking_lot::Mutex;

use super::clients::read_profile;
use crate::{
    CheckLevel, DeliveredItems, DeliveryOracle, DeliveryVerdict, Error, ItemKind, ItemNumber,
    backend::{BackendOptions, MockBackend},
    client::OtlpProtocol,
    generate::convertible,
    oracle::DestinationHandle,
    ports,
    protocols::{loki, pyroscope, remote_write},
    scrape::samples::TARGET_PREFIX,
    sink::{CountingSink, RequestCounts},
};

/// The component that sends to Loki, whose queue the demo watches.
pub(super) const LOKI_EXPORTER: &str = "loki.write.loki";

/// The time of each target's newest scraped sample, in Unix milliseconds, by `instance` label.
type ScrapeTimes = Mutex<HashMap<String, i64>>;

/// A stand-in's description, and the oracle for the items that it must receive.
pub(super) struct StandIn {
    pub(super) name: &'static str,
    pub(super) kind: ItemKind,
    pub(super) protocol: &'static str,
    /// The component that sends to it.
    pub(super) exporter: &'static str,
    pub(super) address: SocketAddr,
    pub(super) oracle: Arc<DeliveryOracle>,
}

/// The four running stand-ins.
pub(super) struct Backends {
    pub(super) all: [StandIn; 4],
    pub(super) loki: Arc<CountingSink>,
    scrapes: Arc<ScrapeTimes>,
    _tempo: MockBackend,
}

impl Backends {
    pub(super) async fn start(run: u32) -> Result<Self, Error> {
        let addresses = ports::free(4)?;
        let describe = |index: usize, name, kind, protocol, exporter| StandIn {
            name,
            kind,
            protocol,
            exporter,
            address: addresses[index],
            oracle: DeliveryOracle::new(run, &[name]),
        };
        let all = [
            describe(
                0,
                "Mimir",
                ItemKind::Metrics,
                "remote write",
                "prometheus.remote_write.mimir",
            ),
            describe(1, "Loki", ItemKind::Logs, "Loki push", LOKI_EXPORTER),
            describe(
                2,
                "Tempo",
                ItemKind::Traces,
                "OTLP/gRPC",
                "otelcol.exporter.otlp.tempo",
            ),
            describe(
                3,
                "Pyroscope",
                ItemKind::Profiles,
                "Connect push",
                "pyroscope.write.pyroscope",
            ),
        ];
        let [mimir, loki, tempo, pyroscope] = &all;

        let scrapes = Arc::<ScrapeTimes>::default();
        let times = Arc::clone(&scrapes);
        mimir.serve(move |body| read_samples(body, &times)).await?;
        pyroscope.serve(read_profiles).await?;
        let loki = loki.serve(read_lines).await?;
        let tempo = MockBackend::start(BackendOptions {
            protocol: OtlpProtocol::Grpc,
            address: tempo.address,
            check: CheckLevel::Verify,
            destination: Some(tempo.destination()?),
        })
        .await?;
        Ok(Self {
            all,
            loki,
            scrapes,
            _tempo: tempo,
        })
    }

    /// Returns the oracle's verdict on each stand-in.
    pub(super) fn verdicts(&self) -> Vec<DeliveryVerdict> {
        let verdicts = self.all.iter().map(|stand_in| stand_in.oracle.verdicts());
        verdicts.flatten().collect()
    }

    /// Returns the number of targets of which Mimir has a sample from `since` (Unix milliseconds)
    /// or later.
    pub(super) fn targets_scraped_since(&self, since: i64) -> usize {
        let scrapes = self.scrapes.lock();
        scrapes.values().filter(|time| **time >= since).count()
    }
}

impl StandIn {
    fn destination(&self) -> Result<DestinationHandle, Error> {
        let destination = self.oracle.destination(self.name);
        destination.ok_or_else(|| Error::new(format!("the oracle does not know {}", self.name)))
    }

    /// Listens for HTTP requests. `read` returns the number of each item in a body, with `None` for
    /// a corrupt item, or returns `None` if the body is malformed.
    async fn serve(
        &self,
        read: impl Fn(&[u8]) -> Option<Vec<Option<ItemNumber>>> + Send + Sync + 'static,
    ) -> Result<Arc<CountingSink>, Error> {
        let destination = self.destination()?;
        let kind = self.kind;
        let count = move |body: &[u8]| {
            let Some(numbers) = read(body) else {
                destination.undecodable();
                return None;
            };
            let delivery = DeliveredItems::from_numbers(numbers);
            destination.accept(kind, None, &delivery);
            Some(RequestCounts {
                items: delivery.items,
                ..RequestCounts::default()
            })
        };
        CountingSink::start(self.address, count).await
    }
}

/// Reads the samples that clients pushed. Scraped samples are never acknowledged and have no
/// numbers, so only their times are recorded.
fn read_samples(body: &[u8], scrapes: &ScrapeTimes) -> Option<Vec<Option<ItemNumber>>> {
    let mut numbers = Vec::new();
    for series in remote_write::WriteRequest::read(body)?.series {
        let name = series.label("__name__")?;
        let values = series.samples.iter();
        if name == convertible::METRIC {
            numbers.extend(values.map(|sample| convertible::read_sample(&series, sample.value)));
        } else if name.starts_with(TARGET_PREFIX) {
            let mut scrapes = scrapes.lock();
            let instance = series.label("instance")?.to_owned();
            let newest = scrapes.entry(instance).or_insert(i64::MIN);
            // A staleness marker is not the result of a successful scrape.
            for sample in values.filter(|sample| !sample.value.is_nan()) {
                *newest = sample.timestamp.max(*newest);
            }
        }
    }
    Some(numbers)
}

fn read_lines(body: &[u8]) -> Option<Vec<Option<ItemNumber>>> {
    let mut numbers = Vec::new();
    for stream in loki::PushRequest::read(body)?.streams {
        let entries = stream.entries.iter();
        numbers.extend(entries.map(|entry| convertible::read_line(&stream.labels, &entry.line)));
    }
    Some(numbers)
}

fn read_profiles(body: &[u8]) -> Option<Vec<Option<ItemNumber>>> {
    let series = pyroscope::ProfilePushRequest::read(body)?.series;
    let profiles = series.iter().flat_map(|series| &series.samples);
    Some(profiles.map(|raw| read_profile(&raw.pprof)).collect())
}
