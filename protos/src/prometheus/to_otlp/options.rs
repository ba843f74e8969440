//! The settings in which Alloy's conversion and the Collector's differ.

use crate::prometheus::{Families, Family};

/// The resource attributes that `server.address`, `server.port` and `url.scheme` have replaced.
pub(super) const LEGACY_ATTRIBUTES: [&str; 3] = ["net.host.name", "net.host.port", "http.scheme"];

/// Settings of a conversion. The defaults are Alloy's.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ConversionOptions<'a> {
    /// The scope name of series that have no scope labels.
    pub scope_name: &'a str,
    /// The scope version of those series.
    pub scope_version: &'a str,
    /// Which of `net.host.name`, `net.host.port` and `http.scheme` resources get.
    pub legacy_attributes: &'a [&'a str],
    /// Whether scope attributes come from `otel_scope_*` labels instead of `otel_scope_info`.
    pub reads_scope_labels: bool,
    /// Whether `_total` and the declared unit are removed from metric names.
    pub trims_suffixes: bool,
    /// Whether the series come from a remote write client, which may spread a classic histogram or
    /// a summary over several requests. Their series then become gauges, and resources get only
    /// `service.*` attributes from `job` and `instance`.
    pub is_remote_write: bool,
    /// Metadata by the exact name of a series. It overrides that of the request.
    pub series_metadata: Option<&'a Families>,
}

impl<'a> ConversionOptions<'a> {
    pub(super) fn find_metadata<'n>(&self, series: &'n str) -> Option<(&'n str, &'a Family)> {
        Some((series, self.series_metadata?.get(series)?))
    }
}

impl Default for ConversionOptions<'_> {
    fn default() -> Self {
        Self {
            scope_name: "otelcol/prometheusreceiver",
            scope_version: "",
            legacy_attributes: &LEGACY_ATTRIBUTES,
            reads_scope_labels: false,
            trims_suffixes: false,
            is_remote_write: false,
            series_metadata: None,
        }
    }
}
