//! Reads per-tenant limits from the runtime configuration of Mimir or Loki, or from Corten's own
//! format.

use std::collections::{BTreeMap, HashMap};

use engine::{
    batch::{Signal, Tenant},
    graph::{ComponentError, ErrorContext},
    tenancy::{RateKey, RateLimit, RateUnit, TenantLimits},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};
use syntax::{ByteSize, OptionalSecret};

use super::limits::{LimitsBlock, RatesBlock};

/// Loki's "MB" is binary.
const MEBIBYTE: f64 = 1_048_576.0;

/// The most YAML nodes after aliases are expanded: 20,000 tenants with 50 settings each.
const NODES_MAX: usize = 2_000_000;

/// Reads per-tenant limits from a YAML document. If a changed document is invalid, the last valid
/// limits stay in force and the block becomes unhealthy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub(super) struct OverridesBlock {
    /// The document, usually the `content` of `local.file` or `remote.http`. Its key `overrides`
    /// maps tenant names to limits.
    #[attr]
    content: OptionalSecret,
    /// The names and units of the limits in the document.
    #[attr(default = OverridesFormat::Corten)]
    format: OverridesFormat,
}

/// The format of an overrides document.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverridesFormat {
    /// The names of the `limits` block. Any other key is an error.
    #[keyword("corten")]
    Corten,
    /// Loki's runtime configuration.
    #[keyword("loki")]
    Loki,
    /// Mimir's runtime configuration.
    #[keyword("mimir")]
    Mimir,
}

#[derive(Default, Deserialize)]
struct OverridesDocument {
    #[serde(default)]
    overrides: Option<BTreeMap<String, Option<Map<String, Value>>>>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

impl OverridesBlock {
    fn warnings(&self) -> Option<common::ArgumentWarning> {
        let sets_nothing = |limits: &TenantLimits| {
            let has_no_rates = limits
                .rates
                .values()
                .all(|rate| *rate == RateLimit::default());
            has_no_rates && limits.active_series.or(limits.active_streams).is_none()
        };
        let is_ineffective = self.format != OverridesFormat::Corten
            && !self.content.expose().trim().is_empty()
            && self.parse().ok()?.values().all(sets_nothing);
        let message =
            "sets no limit that Corten reads; check format, and that overrides is a top-level key";
        is_ineffective.then(|| ("content", message.to_owned()))
    }

    /// Returns the limits by tenant name.
    pub(super) fn parse(&self) -> Result<HashMap<String, TenantLimits>, ComponentError> {
        parse(self.format, self.content.expose())
    }
}

fn parse(
    format: OverridesFormat,
    text: &str,
) -> Result<HashMap<String, TenantLimits>, ComponentError> {
    let options = serde_saphyr::options! {
        // The document may be a secret.
        with_snippet: false,
        // Hundreds of tenants commonly refer to a few anchors.
        budget: serde_saphyr::budget! {
            enforce_alias_anchor_ratio: false,
            max_nodes: NODES_MAX,
            max_events: 2 * NODES_MAX,
            max_merge_keys: NODES_MAX,
        },
    };
    let text = text.trim_start_matches('\u{feff}');
    let document: Option<OverridesDocument> =
        serde_saphyr::from_str_with_options(text, options).map_err(|error| error.to_string())?;
    let OverridesDocument { overrides, others } = document.unwrap_or_default();
    let is_strict = format == OverridesFormat::Corten;
    // Keys other than `overrides` can hold anchors.
    if overrides.is_none() {
        check_unknown(others.keys(), &["overrides"], is_strict)?;
    }
    let mut tenants = HashMap::new();
    for (name, settings) in overrides.unwrap_or_default() {
        let read = || -> Result<TenantLimits, ComponentError> {
            Tenant::new(&name)?;
            let mut settings = TenantSettings::new(settings.unwrap_or_default());
            let limits = match format {
                OverridesFormat::Corten => settings.corten()?,
                OverridesFormat::Loki => settings.loki()?,
                OverridesFormat::Mimir => settings.mimir()?,
            };
            settings.finish(is_strict)?;
            Ok(limits)
        };
        let limits = read().context(format!("tenant {name:?}"))?;
        tenants.insert(name, limits);
    }
    Ok(tenants)
}

/// Mimir and Loki have hundreds of other settings, so unless `is_strict`, only a key that is one
/// edit away from a known one is an error.
fn check_unknown<'a>(
    unknown: impl Iterator<Item = &'a String>,
    known: &[&str],
    is_strict: bool,
) -> Result<(), ComponentError> {
    for key in unknown {
        let is_close = |name: &&&str| strsim::osa_distance(&key.to_lowercase(), name) <= 1;
        if let Some(name) = known.iter().find(is_close) {
            return Err(format!("unknown key {key:?}; did you mean {name:?}?").into());
        }
        if is_strict {
            return Err(format!("unknown key {key:?}: expected {}", known.join(", ")).into());
        }
    }
    Ok(())
}

/// The settings of a tenant that have not been read yet.
struct TenantSettings {
    unread: Map<String, Value>,
    known: Vec<&'static str>,
}

impl TenantSettings {
    fn new(unread: Map<String, Value>) -> Self {
        let known = Vec::new();
        Self { unread, known }
    }

    fn mimir(&mut self) -> Result<TenantLimits, ComponentError> {
        let per_second = self.number("ingestion_rate")?;
        let size = self.number("ingestion_burst_size")?;
        let factor = self
            .number("ingestion_burst_factor")?
            .filter(|factor| *factor > 0.0);
        let burst = factor
            .zip(per_second)
            .map(|(factor, rate)| factor * rate)
            .or(size);
        let key = RateKey {
            signal: Some(Signal::Metrics),
            unit: RateUnit::Items,
        };
        Ok(TenantLimits {
            rates: [(key, RateLimit { per_second, burst })].into(),
            active_series: self.count("max_global_series_per_user")?,
            ..TenantLimits::default()
        })
    }

    fn loki(&mut self) -> Result<TenantLimits, ComponentError> {
        let bytes = |mebibytes: f64| mebibytes * MEBIBYTE;
        let rate = RateLimit {
            per_second: self.number("ingestion_rate_mb")?.map(bytes),
            burst: self.number("ingestion_burst_size_mb")?.map(bytes),
        };
        let key = RateKey {
            signal: Some(Signal::Logs),
            unit: RateUnit::Bytes,
        };
        Ok(TenantLimits {
            rates: [(key, rate)].into(),
            active_streams: self.count("max_global_streams_per_user")?,
            ..TenantLimits::default()
        })
    }

    fn corten(&mut self) -> Result<TenantLimits, ComponentError> {
        let block = LimitsBlock {
            active_series: self.count("active_series")?,
            active_streams: self.count("active_streams")?,
            queue_bytes: self.size("queue_bytes")?,
            weight: self
                .count("weight")?
                .map(u32::try_from)
                .transpose()
                .context("weight")?,
            total: self.rates()?,
            logs: self.signal_rates("logs")?,
            metrics: self.signal_rates("metrics")?,
            profiles: self.signal_rates("profiles")?,
            traces: self.signal_rates("traces")?,
        };
        block.check()?;
        Ok(block.limits())
    }

    fn rates(&mut self) -> Result<RatesBlock, ComponentError> {
        Ok(RatesBlock {
            burst_bytes: self.size("burst_bytes")?,
            burst_items: self.count("burst_items")?,
            bytes_per_second: self.size("bytes_per_second")?,
            items_per_second: self.count("items_per_second")?,
        })
    }

    fn signal_rates(&mut self, key: &'static str) -> Result<RatesBlock, ComponentError> {
        let nested = self.read(key, "a map of rate limits", |value| {
            value.as_object().cloned()
        })?;
        let mut nested = Self::new(nested.unwrap_or_default());
        let rates = nested.rates().context(key)?;
        nested.finish(true).context(key)?;
        Ok(rates)
    }

    fn number(&mut self, key: &'static str) -> Result<Option<f64>, ComponentError> {
        self.read(key, "a number that is not negative", number)
    }

    fn count(&mut self, key: &'static str) -> Result<Option<u64>, ComponentError> {
        self.read(key, "a whole number that is not negative", count)
    }

    fn size(&mut self, key: &'static str) -> Result<Option<ByteSize>, ComponentError> {
        self.read(key, "a size such as 10MiB", |value| {
            let with_unit = || value.as_str()?.replace(' ', "").parse().ok();
            count(value).map(ByteSize).or_else(with_unit)
        })
    }

    fn read<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        convert: fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, ComponentError> {
        self.known.push(key);
        let Some(value) = self.unread.remove(key).filter(|value| !value.is_null()) else {
            return Ok(None);
        };
        let invalid = || format!("{key} must be {expected}, got {value}").into();
        convert(&value).map(Some).ok_or_else(invalid)
    }

    fn finish(self, is_strict: bool) -> Result<(), ComponentError> {
        check_unknown(self.unread.keys(), &self.known, is_strict)
    }
}

fn number(value: &Value) -> Option<f64> {
    let quoted = || value.as_str()?.replace('_', "").parse().ok();
    value
        .as_f64()
        .or_else(quoted)
        .filter(|number| *number >= 0.0)
}

/// Helm renders large integers as `1.5e+06`.
fn count(value: &Value) -> Option<u64> {
    let whole = number(value).filter(|number| number.fract() == 0.0);
    whole.map(|number| number as u64)
}

#[cfg(test)]
mod tests {
    use super::{OverridesFormat::*, *};

    fn rate(limits: &TenantLimits) -> (String, Option<f64>, Option<f64>) {
        let (key, rate) = limits.rates.first_key_value().unwrap();
        (key.to_string(), rate.per_second, rate.burst)
    }

    #[test]
    fn reads_mimir_file_with_anchors_numeric_names_and_other_settings() {
        let mut text =
            "\u{feff}ingester_limits: {max_tenants: 9}\r\noverrides:\r\n  empty:\r\n\r\n  \
            small: &small\r\n    ingestion_rate: 10_000\r\n    ingestion_burst_factor: 3\r\n    \
            max_global_series_per_user: 1.5e+06\r\n    drop_labels: [a]\r\n"
                .to_owned();
        for tenant in 0..2000 {
            text += &format!("  {tenant:04}:\r\n    <<: *small\r\n    ingestion_rate: 5\r\n");
        }
        let tenants = parse(Mimir, &text).unwrap();
        let expected = ("metrics.items_per_second".to_owned(), Some(5.0), Some(15.0));
        assert_eq!(rate(&tenants["0042"]), expected);
        assert_eq!(tenants["0042"].active_series, Some(1_500_000));
        assert_eq!(rate(&tenants["small"]).1, Some(10_000.0));
    }

    #[test]
    fn loki_and_corten_formats_mean_the_same() {
        let loki = "overrides: {a: {ingestion_rate_mb: 0.5, ingestion_burst_size_mb: 6, \
                    max_global_streams_per_user: 7, retention_period: 1d}}";
        let corten = "overrides: {a: {active_streams: 7, \
                      logs: {bytes_per_second: 524288, burst_bytes: 6 MiB}}}";
        assert_eq!(parse(Loki, loki).unwrap(), parse(Corten, corten).unwrap());
    }

    #[test]
    fn empty_documents_have_no_overrides() {
        for text in ["", "# none\n", "overrides:\n", "{}", "---\noverrides: {}"] {
            assert!(parse(Corten, text).unwrap().is_empty(), "{text:?}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (format, text, expected) in [
            (Mimir, "overides: {}", "did you mean \"overrides\""),
            (
                Mimir,
                "overrides: {a: {ingestion_rtae: 1}}",
                "\"ingestion_rate\"",
            ),
            (
                Mimir,
                "overrides: {a: {ingestion_rate: 10k}}",
                "got \"10k\"",
            ),
            (
                Loki,
                "overrides: {a: {ingestion_rate_mb: -1}}",
                "not negative",
            ),
            (Loki, "overrides: {a/b: {}}", "tenant \"a/b\""),
            (
                Corten,
                "overrides: {a: {logs: {rate: 1}}}",
                "unknown key \"rate\"",
            ),
            (Corten, "overrides: {a: {weight: 0}}", "at least 1"),
            (Corten, "overrides:\n  a: {}\n  a: {}", "duplicate"),
        ] {
            let error = parse(format, text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
