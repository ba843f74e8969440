//! Reads per-tenant limits from the runtime configuration of Mimir or Loki, or from Corten's own
//! format.

use std::collections::{BTreeMap, HashMap};

use engine::{
    batch::{Signal, Tenant},
    graph::{ComponentError, ErrorContext},
    tenancy::{LimitTable, NamePatterns, RateKey, RateLimit, RateUnit, TenantLimits},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};
use syntax::{ByteSize, OptionalSecret};

use super::limits::{LimitsBlock, RatesBlock};

/// Loki's "MB" is binary.
const MEBIBYTE: f64 = 1_048_576.0;

/// The most YAML nodes after aliases are expanded: 20,000 tenants with 50 settings each.
const NODES_MAX: usize = 2_000_000;

/// The settings that Corten reads, by tenant name. The others are omitted, as they can be secret.
pub(super) type TenantEntries = BTreeMap<String, Map<String, Value>>;

/// Reads per-tenant limits from a YAML document. A tenant whose entry is invalid keeps its last
/// valid limits, also after a restart, and the block becomes unhealthy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub(super) struct OverridesBlock {
    /// The document, usually the `content` of `local.file` or `remote.http`. Its key `overrides`
    /// maps tenant names to limits. If it becomes empty while Corten runs, the last valid limits
    /// stay. To remove them all, write only a comment.
    #[attr]
    content: OptionalSecret,
    /// The names and units of the limits in the document.
    #[attr(default = OverridesFormat::Corten)]
    format: OverridesFormat,
}

/// The format of an overrides document.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverridesFormat {
    /// The names of the `limits` block. Any other key is an error. A trailing `*` in a tenant name
    /// matches any suffix; longer patterns and exact names take precedence.
    #[keyword("corten")]
    Corten,
    /// Loki's runtime configuration.
    #[keyword("loki")]
    Loki,
    /// Mimir's runtime configuration.
    #[keyword("mimir")]
    Mimir,
}

#[derive(Default)]
pub(super) struct ParsedOverrides {
    pub(super) valid: TenantEntries,
    pub(super) invalid: BTreeMap<String, ComponentError>,
}

#[derive(Deserialize)]
struct OverridesDocument {
    #[serde(default)]
    overrides: Option<BTreeMap<String, Value>>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

impl OverridesBlock {
    fn warnings(&self) -> Option<support::ArgumentWarning> {
        if self.format == OverridesFormat::Corten || self.is_empty() {
            return None;
        }
        let parsed = self.parse().ok()?;

        if let Some(name) = parsed.valid.keys().find(|name| name.ends_with('*')) {
            let message = format!(
                "has the tenant {name:?}, but Mimir's and Loki's formats have no wildcards; use \
                 the limits or override block"
            );
            return Some(("content", message));
        }

        let is_ineffective = parsed.invalid.is_empty() && parsed.valid.values().all(Map::is_empty);
        let message =
            "sets no limit that Corten reads; check format, and that overrides is a top-level key";
        is_ineffective.then(|| ("content", message.to_owned()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.content.expose().trim().is_empty()
    }

    pub(super) fn format_name(&self) -> &'static str {
        match self.format {
            OverridesFormat::Corten => "corten",
            OverridesFormat::Loki => "loki",
            OverridesFormat::Mimir => "mimir",
        }
    }

    /// Checks each tenant's entry. Fails only if the document as a whole is unreadable.
    pub(super) fn parse(&self) -> Result<ParsedOverrides, ComponentError> {
        parse_document(self.format, self.content.expose())
    }

    /// Adds the limits of valid entries to a table.
    pub(super) fn add_limits(
        &self,
        entries: &TenantEntries,
        table: &mut LimitTable,
    ) -> Result<(), ComponentError> {
        let mut by_name = HashMap::new();
        let mut patterns = Vec::new();
        for (name, entry) in entries {
            let limits = TenantSettings::new(entry.clone()).read_limits(self.format)?;
            if self.format == OverridesFormat::Corten && name.ends_with('*') {
                patterns.push((name.clone(), limits));
            } else {
                by_name.insert(name.clone(), limits);
            }
        }

        patterns.sort_by_key(|(pattern, _)| pattern.len());
        for (pattern, limits) in patterns {
            table.overrides.push((NamePatterns(vec![pattern]), limits));
        }
        table.files.push(by_name);
        Ok(())
    }
}

fn parse_document(format: OverridesFormat, text: &str) -> Result<ParsedOverrides, ComponentError> {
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
    let documents: Vec<Option<OverridesDocument>> =
        serde_saphyr::from_str_multiple_with_options(text, options)
            .map_err(|error| error.to_string())?;

    let mut entries = BTreeMap::new();
    for OverridesDocument { overrides, others } in documents.into_iter().flatten() {
        // Keys other than `overrides` can hold anchors.
        if overrides.is_none() {
            check_unknown(
                others.keys(),
                &["overrides"],
                format == OverridesFormat::Corten,
            )?;
        }
        entries.extend(overrides.unwrap_or_default());
    }

    let mut parsed = ParsedOverrides::default();
    for (name, entry) in entries {
        match check_entry(format, &name, entry) {
            Ok(settings) => {
                parsed.valid.insert(name, settings);
            }
            Err(error) => {
                parsed.invalid.insert(name, error);
            }
        }
    }
    Ok(parsed)
}

/// Returns the settings of an entry that Corten reads.
fn check_entry(
    format: OverridesFormat,
    name: &str,
    entry: Value,
) -> Result<Map<String, Value>, ComponentError> {
    Tenant::new(name)?;
    let mut entry = match entry {
        Value::Object(entry) => entry,
        Value::Null => Map::new(),
        _ => return Err("must be a map of limits".into()),
    };

    let mut settings = TenantSettings::new(entry.clone());
    settings.read_limits(format)?;
    entry.retain(|key, value| settings.known.contains(&key.as_str()) && !value.is_null());
    settings.finish(format == OverridesFormat::Corten)?;
    Ok(entry)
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

    fn read_limits(&mut self, format: OverridesFormat) -> Result<TenantLimits, ComponentError> {
        match format {
            OverridesFormat::Corten => self.corten(),
            OverridesFormat::Loki => self.loki(),
            OverridesFormat::Mimir => self.mimir(),
        }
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
            backend_rates: per_second.map(|_| key).into_iter().collect(),
            accept_ha_samples: self.boolean("accept_ha_samples")?,
            ha_cluster_label: self.label("ha_cluster_label")?,
            ha_replica_label: self.label("ha_replica_label")?,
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
            backend_rates: rate.per_second.map(|_| key).into_iter().collect(),
            active_streams: self.count("max_global_streams_per_user")?,
            ..TenantLimits::default()
        })
    }

    fn corten(&mut self) -> Result<TenantLimits, ComponentError> {
        let block = LimitsBlock {
            active_series: self.count("active_series")?,
            active_streams: self.count("active_streams")?,
            accept_ha_samples: self.boolean("accept_ha_samples")?,
            ha_cluster_label: self.label("ha_cluster_label")?,
            ha_replica_label: self.label("ha_replica_label")?,
            log_budget_bytes_per_second: self.size("log_budget_bytes_per_second")?,
            queue_bytes: self.size("queue_bytes")?,
            sampled_spans_per_second: self.count("sampled_spans_per_second")?,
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

    fn boolean(&mut self, key: &'static str) -> Result<Option<bool>, ComponentError> {
        self.read(key, "true or false", |value| {
            value
                .as_bool()
                .or_else(|| value.as_str()?.to_lowercase().parse().ok())
        })
    }

    fn label(&mut self, key: &'static str) -> Result<Option<String>, ComponentError> {
        self.read(key, "a label name", |value| {
            value.as_str().map(str::to_owned)
        })
    }

    fn number(&mut self, key: &'static str) -> Result<Option<f64>, ComponentError> {
        self.read(key, "a number that is not negative", read_number)
    }

    fn count(&mut self, key: &'static str) -> Result<Option<u64>, ComponentError> {
        self.read(key, "a whole number that is not negative", read_count)
    }

    fn size(&mut self, key: &'static str) -> Result<Option<ByteSize>, ComponentError> {
        self.read(key, "a size such as 10MiB", |value| {
            let with_unit = || value.as_str()?.replace(' ', "").parse().ok();
            read_count(value).map(ByteSize).or_else(with_unit)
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

fn read_number(value: &Value) -> Option<f64> {
    let quoted = || value.as_str()?.replace('_', "").parse().ok();
    value
        .as_f64()
        .or_else(quoted)
        .filter(|number| *number >= 0.0)
}

/// Helm renders large integers as `1.5e+06`.
fn read_count(value: &Value) -> Option<u64> {
    let whole = read_number(value).filter(|number| number.fract() == 0.0);
    whole.map(|number| number as u64)
}

#[cfg(test)]
mod tests {
    use super::{OverridesFormat::*, *};

    fn parse_limits(
        format: OverridesFormat,
        text: &str,
    ) -> Result<HashMap<String, TenantLimits>, ComponentError> {
        let mut parsed = parse_document(format, text)?;
        if let Some((name, error)) = parsed.invalid.pop_first() {
            return Err(format!("tenant {name:?}: {error}").into());
        }
        parsed
            .valid
            .into_iter()
            .map(|(name, entry)| Ok((name, TenantSettings::new(entry).read_limits(format)?)))
            .collect()
    }

    fn first_rate(limits: &TenantLimits) -> (String, Option<f64>, Option<f64>) {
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
        let tenants = parse_limits(Mimir, &text).unwrap();
        let expected = ("metrics.items_per_second".to_owned(), Some(5.0), Some(15.0));
        assert_eq!(first_rate(&tenants["0042"]), expected);
        assert_eq!(tenants["0042"].active_series, Some(1_500_000));
        assert_eq!(first_rate(&tenants["small"]).1, Some(10_000.0));
    }

    #[test]
    fn loki_and_corten_formats_mean_the_same() {
        let loki = "overrides: {a: {ingestion_rate_mb: 0.5, ingestion_burst_size_mb: 6, \
                    max_global_streams_per_user: 7, retention_period: 1d}}";
        let corten = "overrides: {a: {active_streams: 7, \
                      logs: {bytes_per_second: 524288, burst_bytes: 6 MiB}}}";
        let loki = &parse_limits(Loki, loki).unwrap()["a"];
        let corten = &parse_limits(Corten, corten).unwrap()["a"];
        assert_eq!(loki.rates, corten.rates);
        assert_eq!(loki.active_streams, corten.active_streams);
    }

    #[test]
    fn empty_documents_have_no_overrides() {
        for text in ["", "# none\n", "overrides:\n", "{}", "---\noverrides: {}"] {
            assert!(parse_limits(Corten, text).unwrap().is_empty(), "{text:?}");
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
            let error = parse_limits(format, text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
