//! The arguments that select the Collector's output instead of Alloy's.

use std::collections::BTreeMap;

use engine::batch::{Refusal, WorkingMemory};
use protos::prometheus::{
    Edit, Families, LabelSet, edit, series,
    to_otlp::{ConversionOptions, Converted, Origin, convert_with, converted_size},
};

/// The most that encoding adds to a label's name and value.
const LABEL_OVERHEAD_BYTES: usize = 16;

/// Configures the conversion.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct ConversionArguments {
    /// Labels to set on every series before the conversion. They replace labels of the same name.
    /// Specific to Corten.
    #[attr(default)]
    external_labels: BTreeMap<String, String>,
    /// Obsolete resource attributes to add alongside `server.address`, `server.port` and
    /// `url.scheme`. Specific to Corten.
    #[attr(default = ["http.scheme", "net.host.name", "net.host.port"])]
    legacy_attributes: Vec<LegacyAttribute>,
    /// Whether a label `otel_scope_NAME` becomes the scope attribute `NAME`. If `false`, scope
    /// attributes come from the `otel_scope_info` series. Specific to Corten.
    #[attr(default = false)]
    scope_attributes_from_labels: bool,
    /// Instrumentation scope of series that have no scope labels. Specific to Corten.
    #[attr(default = "otelcol/prometheusreceiver")]
    scope_name: String,
    /// Version of that scope. Defaults to Corten's version. Specific to Corten.
    #[attr]
    scope_version: Option<String>,
    /// Whether to remove `_total` and the declared unit from metric names. Specific to Corten.
    #[attr(default = false)]
    trim_metric_suffixes: bool,
}

/// A resource attribute that the Collector no longer sets.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum LegacyAttribute {
    #[keyword("http.scheme")]
    Scheme,
    #[keyword("net.host.name")]
    HostName,
    #[keyword("net.host.port")]
    HostPort,
}

impl ConversionArguments {
    pub(super) fn convert(
        &self,
        body: &[u8],
        origin: &Origin,
        series_metadata: Option<&Families>,
        memory: &mut WorkingMemory,
    ) -> Result<Converted, Refusal> {
        let labelled = self.set_external_labels(body, memory)?;
        let body = labelled.as_deref().unwrap_or(body);

        let legacy_attributes: Vec<_> = self
            .legacy_attributes
            .iter()
            .map(|name| name.as_str())
            .collect();
        let mut options = ConversionOptions::default();
        options.scope_name = &self.scope_name;
        options.scope_version = self
            .scope_version
            .as_deref()
            .unwrap_or(env!("CARGO_PKG_VERSION"));
        options.legacy_attributes = &legacy_attributes;
        options.reads_scope_labels = self.scope_attributes_from_labels;
        options.trims_suffixes = self.trim_metric_suffixes;
        options.series_metadata = series_metadata;
        memory.reserve(series_metadata.map_or(0, Families::memory_size))?;
        memory.reserve(converted_size(body, origin, options))?;
        Ok(convert_with(body, origin, options))
    }

    fn set_external_labels(
        &self,
        body: &[u8],
        memory: &mut WorkingMemory,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        if self.external_labels.is_empty() {
            return Ok(None);
        }
        let added: usize = self
            .external_labels
            .iter()
            .map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD_BYTES)
            .sum();
        memory.reserve(body.len() + added * series(body).count())?;

        let mut failure = None;
        let edited = edit(body, |labels| {
            let mut set: LabelSet = labels.iter().collect();
            for (name, value) in &self.external_labels {
                set.set(name, value);
            }
            let mut encoded = Vec::new();
            if let Err(error) = set.encode(&mut encoded) {
                failure = Some(Refusal::malformed(error.to_string()));
            }
            Edit::Relabel(encoded.into())
        });
        failure.map_or(Ok(edited.map(|(body, _)| body)), Err)
    }
}
