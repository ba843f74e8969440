//! Per-target metric metadata: type, HELP text and unit of each family.

use std::collections::HashMap;

use super::MetricKind;

/// Series name suffixes, in the order they are tried.
const SUFFIXES: [&str; 6] = ["_bucket", "_count", "_sum", "_total", "_info", "_created"];

/// Maximum families and metadata bytes cached per target. Further families are treated as having no
/// metadata.
const FAMILIES_MAX: usize = 50_000;
const TEXT_BYTES_MAX: usize = 16 << 20;

/// Metric metadata by family name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Families {
    families: HashMap<Box<str>, Family>,
    bytes: usize,
}

/// The metadata of one family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Family {
    /// Its type.
    pub kind: MetricKind,
    /// Its HELP text.
    pub help: Box<str>,
    /// Its unit.
    pub unit: Box<str>,
}

impl Families {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of families.
    pub fn len(&self) -> usize {
        self.families.len()
    }

    /// Whether there are no families.
    pub fn is_empty(&self) -> bool {
        self.families.is_empty()
    }

    /// The approximate memory in use, in bytes.
    pub fn memory_size(&self) -> usize {
        self.bytes + self.families.capacity() * size_of::<(Box<str>, Family)>()
    }

    /// Iterates over names and metadata in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Family)> {
        self.families.iter().map(|(name, family)| (&**name, family))
    }

    /// Returns the metadata of a family.
    pub fn get(&self, name: &str) -> Option<&Family> {
        self.families.get(name)
    }

    /// Sets a family's type. Returns whether it changed.
    pub fn set_kind(&mut self, name: &str, kind: MetricKind) -> bool {
        self.with(name, |family| {
            std::mem::replace(&mut family.kind, kind) != kind
        })
    }

    /// Sets a family's HELP text. Returns whether it changed.
    pub fn set_help(&mut self, name: &str, help: &str) -> bool {
        self.with(name, |family| replace_if_changed(&mut family.help, help))
    }

    /// Sets a family's unit. Returns whether it changed.
    pub fn set_unit(&mut self, name: &str, unit: &str) -> bool {
        self.with(name, |family| replace_if_changed(&mut family.unit, unit))
    }

    fn with(&mut self, name: &str, change: impl FnOnce(&mut Family) -> bool) -> bool {
        if let Some(family) = self.families.get_mut(name) {
            let before = family.bytes();
            let is_new = change(family);
            self.bytes = self.bytes - before + family.bytes();
            return is_new;
        }
        if self.families.len() >= FAMILIES_MAX || self.bytes > TEXT_BYTES_MAX {
            return false;
        }
        let mut family = Family::default();
        change(&mut family);
        self.bytes += name.len() + family.bytes();
        self.families.insert(name.into(), family);
        true
    }

    /// Returns a series' family and the metric name that the OpenTelemetry Collector gives it.
    /// Counters keep their suffix.
    pub(super) fn find_for_series<'n>(&self, series: &'n str) -> Option<(&'n str, &Family)> {
        if let Some(family) = self.get(series) {
            return Some((series, family));
        }
        let stem = strip_type_suffix(series);
        let family = self.get(stem)?;
        match family.kind {
            MetricKind::Counter => Some((series, family)),
            _ => Some((stem, family)),
        }
    }
}

impl Family {
    fn bytes(&self) -> usize {
        self.help.len() + self.unit.len()
    }
}

fn replace_if_changed(text: &mut Box<str>, with: &str) -> bool {
    let is_new = **text != *with;
    if is_new {
        *text = with.into();
    }
    is_new
}

/// Strips the type suffix from a series name.
pub(super) fn strip_type_suffix(series: &str) -> &str {
    SUFFIXES
        .iter()
        .filter_map(|suffix| series.strip_suffix(suffix))
        .find(|stem| !stem.is_empty())
        .unwrap_or(series)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_find_their_families() {
        let mut families = Families::new();
        for (name, kind) in [
            ("h", MetricKind::Histogram),
            ("c", MetricKind::Counter),
            ("g_total", MetricKind::Gauge),
        ] {
            assert!(families.set_kind(name, kind));
            assert!(!families.set_kind(name, kind));
        }
        assert!(families.set_help("h", "x") && !families.set_help("h", "x"));
        let table = [
            ("h_bucket", Some("h")),
            ("h_sum", Some("h")),
            ("h", Some("h")),
            ("c_total", Some("c_total")),
            ("g_total", Some("g_total")),
            ("g", None),
            ("_total", None),
        ];
        for (series, expected) in table {
            let found = families.find_for_series(series).map(|(name, _)| name);
            assert_eq!(found, expected, "{series}");
        }
    }
}
