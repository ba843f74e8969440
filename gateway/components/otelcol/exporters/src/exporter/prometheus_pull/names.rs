//! Translates metric and attribute names as the Collector's `prometheus` exporter does. Its rules
//! differ from Alloy's for colons, underscores and non-ASCII letters.

use protos::{
    Metric, MetricKind,
    prometheus::from_otlp::{NameTranslator, unit_words},
};

use crate::exporter::resource_labels::ResourceLabelsBlock;

/// How OpenTelemetry names become Prometheus names.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TranslationStrategy {
    /// Replaces special characters, and adds unit and type suffixes.
    #[keyword("UnderscoreEscapingWithSuffixes")]
    EscapeAndSuffix,
    /// Only replaces special characters.
    #[keyword("UnderscoreEscapingWithoutSuffixes")]
    EscapeOnly,
    /// Only adds suffixes.
    #[keyword("NoUTF8EscapingWithSuffixes")]
    SuffixOnly,
    /// Keeps names unchanged.
    #[keyword("NoTranslation")]
    Unchanged,
}

impl TranslationStrategy {
    fn escapes(self) -> bool {
        matches!(self, Self::EscapeAndSuffix | Self::EscapeOnly)
    }

    /// Returns the name of a metric, or `None` if nothing is left of it.
    pub(super) fn metric_name(self, namespace: &str, metric: Metric<'_>) -> Option<String> {
        let name = match self {
            Self::EscapeAndSuffix => escaped_with_suffixes(metric)?,
            Self::EscapeOnly => split_words(metric.name(), ":_").join("_"),
            Self::SuffixOnly => with_suffixes(metric),
            Self::Unchanged => metric.name().to_owned(),
        };
        (!name.is_empty() && !metric.name().is_empty()).then(|| self.in_namespace(namespace, name))
    }

    pub(super) fn in_namespace(self, namespace: &str, mut name: String) -> String {
        if !namespace.is_empty() {
            name = format!("{namespace}_{name}");
        }
        if self.escapes() {
            escape_name(&name, ":", "_")
        } else {
            name
        }
    }

    /// Returns the label name for an attribute key, or `None` if it is empty or reserved.
    pub(super) fn label_name(self, key: &str) -> Option<String> {
        let name = if self.escapes() {
            escape_name(key, "", "key_")
        } else {
            key.to_owned()
        };
        (!name.is_empty() && !name.starts_with("__")).then_some(name)
    }
}

/// The names of the Collector's remote write exporter.
#[derive(Debug)]
pub(crate) struct RemoteWriteNames {
    pub(crate) strategy: TranslationStrategy,
    pub(crate) namespace: String,
    pub(crate) resource_labels: Option<ResourceLabelsBlock>,
}

impl NameTranslator for RemoteWriteNames {
    fn metric_name(&self, metric: Metric<'_>) -> String {
        self.strategy
            .metric_name(&self.namespace, metric)
            .unwrap_or_default()
    }

    fn info_name(&self, name: &str) -> String {
        self.strategy.in_namespace(&self.namespace, name.to_owned())
    }

    fn is_resource_label(&self, key: &str) -> bool {
        self.resource_labels
            .as_ref()
            .is_none_or(|block| block.selects(key))
    }

    /// Unlike an exposition, a request may have reserved labels such as `__replica__`.
    fn label_name(&self, key: &str) -> String {
        if self.strategy.escapes() {
            escape_name(key, "", "key_")
        } else {
            key.to_owned()
        }
    }
}

/// Replaces characters other than ASCII letters, digits and `allowed` with underscores, and puts
/// `prefix` before a leading digit.
pub(super) fn escape_name(name: &str, allowed: &str, prefix: &str) -> String {
    let mut escaped = name.replace(|character| is_special(character, allowed), "_");
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        escaped.insert_str(0, prefix);
    }
    escaped
}

/// Whether a name needs no quotes or escaping. `allowed` lists the valid punctuation.
pub(super) fn is_legacy(name: &str, allowed: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_digit())
        && !name.contains(|character| is_special(character, allowed))
}

fn is_special(character: char, allowed: &str) -> bool {
    !character.is_ascii_alphanumeric() && !allowed.contains(character)
}

fn split_words<'a>(name: &'a str, allowed: &str) -> Vec<&'a str> {
    name.split(|character| is_special(character, allowed))
        .filter(|word| !word.is_empty())
        .collect()
}

/// Returns the suffixes for the unit, its denominator and the type. Each may be empty.
fn name_suffixes(metric: Metric<'_>) -> (String, String, &'static str) {
    let (unit, mut per) = unit_words(metric.unit());
    if !per.is_empty() {
        per.insert_str(0, "per_");
    }
    let kind = match metric.kind() {
        Some(MetricKind::Sum) if metric.is_monotonic() => "total",
        Some(MetricKind::Gauge) if metric.unit() == "1" => "ratio",
        _ => "",
    };
    (unit, per, kind)
}

fn escaped_with_suffixes(metric: Metric<'_>) -> Option<String> {
    let (unit, per, kind) = name_suffixes(metric);
    let mut words = split_words(metric.name(), ":");
    words.first()?;
    if !words.contains(&unit.as_str()) {
        words.push(&unit);
    }
    words.retain(|word| *word != kind);
    words.extend([per.as_str(), kind]);
    words.retain(|word| !word.is_empty());
    Some(words.join("_"))
}

fn with_suffixes(metric: Metric<'_>) -> String {
    let (unit, per, kind) = name_suffixes(metric);
    let mut name = metric.name();
    for suffix in [kind, per.as_str()]
        .into_iter()
        .filter(|suffix| !suffix.is_empty())
    {
        let stem = name
            .strip_suffix(suffix)
            .and_then(|rest| rest.strip_suffix(['_', '.', '-', '/']));
        name = stem.unwrap_or(name);
    }
    let unit = if name.ends_with(&unit) { "" } else { &unit };
    let mut parts = vec![name, unit, &per, kind];
    parts.retain(|part| !part.is_empty());
    parts.join("_")
}
