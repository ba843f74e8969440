//! Accumulates the metrics of a probe. They are kept if the probe is cancelled by its timeout.

use std::{collections::BTreeMap, fmt};

use protos::prometheus::{MetricKind, exposition::Exposition};

/// The name and HELP text of a probe metric. All of them are gauges.
#[derive(Debug)]
pub(super) struct ProbeGauge {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
}

impl ProbeGauge {
    pub(super) const fn new(name: &'static str, help: &'static str) -> Self {
        Self { name, help }
    }
}

/// The metrics of a probe, and its current step.
#[derive(Debug, Default)]
pub(super) struct ProbeReport {
    families: BTreeMap<&'static str, GaugeFamily>,
    step: ProbeStep,
}

/// The current step of a probe, for the timeout message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ProbeStep {
    Lookup,
    Connect,
    Tls,
    #[default]
    HttpResponse,
}

#[derive(Debug)]
struct GaugeFamily {
    help: &'static str,
    samples: BTreeMap<Vec<(String, String)>, f64>,
}

impl fmt::Display for ProbeStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Lookup => "while resolving the host",
            Self::Connect => "while connecting",
            Self::Tls => "during the TLS handshake",
            Self::HttpResponse => "while waiting for the response",
        })
    }
}

impl ProbeReport {
    pub(super) fn begin(&mut self, step: ProbeStep) {
        self.step = step;
    }

    pub(super) fn step(&self) -> ProbeStep {
        self.step
    }

    pub(super) fn set(&mut self, gauge: &ProbeGauge, value: f64) {
        self.set_with(gauge, &[], value);
    }

    pub(super) fn set_with(&mut self, gauge: &ProbeGauge, labels: &[(&str, &str)], value: f64) {
        *self.sample(gauge, labels) = value;
    }

    /// Adds to the duration of a phase. Adding zero creates the series.
    pub(super) fn add(&mut self, gauge: &ProbeGauge, phase: &str, seconds: f64) {
        *self.sample(gauge, &[("phase", phase)]) += seconds;
    }

    pub(super) fn write(&self, page: &mut Exposition) {
        for (name, GaugeFamily { help, samples }) in &self.families {
            let mut family = page.family(name, help, MetricKind::Gauge);
            for (labels, value) in samples {
                let labels: Vec<(&str, &str)> = labels
                    .iter()
                    .map(|(name, value)| (&**name, &**value))
                    .collect();
                family.sample("", &labels, *value);
            }
        }
    }

    fn sample(&mut self, gauge: &ProbeGauge, labels: &[(&str, &str)]) -> &mut f64 {
        let family = self
            .families
            .entry(gauge.name)
            .or_insert_with(|| GaugeFamily {
                help: gauge.help,
                samples: BTreeMap::new(),
            });
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        family
            .samples
            .entry(labels.iter().map(owned).collect())
            .or_default()
    }
}
