//! The metrics and resource attributes of a receiver, read from its table in `catalog/`.
//!
//! A metric that is a plain copy of source data has a *group* and *fields*. The group names a kind
//! of source record, such as a row of one query. Each field, `KEY[@ATTRIBUTE=VALUE]...`, is a key of
//! that record and becomes one data point.

use std::collections::{BTreeMap, HashMap};

use crate::polling::aggregation::{AggregationBlock, PointAggregator};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricKind {
    Gauge,
    /// A monotonic cumulative sum.
    Counter,
    /// A cumulative sum that can decrease.
    Sum,
}

#[derive(Clone, Debug)]
pub(crate) struct MetricDefinition {
    pub(crate) name: String,
    pub(crate) is_enabled: bool,
    pub(crate) is_double: bool,
    pub(crate) kind: MetricKind,
    pub(crate) unit: &'static str,
    pub(crate) description: &'static str,
}

/// A value of a source record, and the data point that it becomes.
#[derive(Debug)]
pub(crate) struct SourceField {
    /// An index into [`MetricCatalog::metrics`].
    pub(crate) metric: usize,
    pub(crate) key: &'static str,
    pub(crate) attributes: Vec<(&'static str, &'static str)>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CatalogError {
    #[error("invalid row in the built-in metric catalog: {0}")]
    InvalidRow(&'static str),
    #[error(
        "{argument} has {name:?}, which this receiver does not support; expected one of {known}"
    )]
    UnknownName {
        argument: &'static str,
        name: String,
        known: String,
    },
}

#[derive(Debug, Default)]
pub(crate) struct MetricCatalog {
    pub(crate) metrics: Vec<MetricDefinition>,
    /// Each with the index of its metric.
    pub(crate) aggregators: Vec<(usize, PointAggregator)>,
    indexes: BTreeMap<String, usize>,
    groups: HashMap<&'static str, Vec<SourceField>>,
    attributes: BTreeMap<String, bool>,
}

impl MetricCatalog {
    pub(crate) fn parse(table: &'static str) -> Result<Self, CatalogError> {
        let mut catalog = Self::default();
        for row in table.lines().filter(|row| !row.starts_with('#')) {
            catalog.add_row(row).ok_or(CatalogError::InvalidRow(row))?;
        }
        Ok(catalog)
    }

    fn add_row(&mut self, row: &'static str) -> Option<()> {
        let mut cells = row.split('|').map(str::trim);
        let name = cells.next()?.to_owned();
        let is_enabled = cells.next()? == "on";
        let (number, kind) = match cells.next()? {
            "attribute" => {
                self.attributes.insert(name, is_enabled);
                return Some(());
            }
            both => both.split_once(' ')?,
        };

        let metric = self.metrics.len();
        self.add(MetricDefinition {
            name,
            is_enabled,
            is_double: number == "double",
            kind: match kind {
                "gauge" => MetricKind::Gauge,
                "counter" => MetricKind::Counter,
                "sum" => MetricKind::Sum,
                _ => return None,
            },
            unit: cells.next()?,
            description: cells.next()?,
        });

        if let Some(group) = cells.next() {
            for field in cells.next()?.split(' ') {
                let mut parts = field.split('@');
                let key = parts.next()?;
                let attributes = parts
                    .map(|pair| pair.split_once('='))
                    .collect::<Option<_>>()?;
                self.groups.entry(group).or_default().push(SourceField {
                    metric,
                    key,
                    attributes,
                });
            }
        }
        Some(())
    }

    pub(crate) fn add(&mut self, metric: MetricDefinition) {
        self.indexes.insert(metric.name.clone(), self.metrics.len());
        self.metrics.push(metric);
    }

    /// Applies the `metrics` and `resource_attributes` arguments.
    pub(crate) fn configure(
        &mut self,
        metrics: &BTreeMap<String, bool>,
        attributes: &BTreeMap<String, bool>,
    ) -> Result<(), CatalogError> {
        for (name, is_enabled) in metrics {
            match lookup_name("metrics", &self.indexes, name) {
                Ok(index) => self.metrics[index].is_enabled = *is_enabled,
                Err(error) if *is_enabled => return Err(error),
                // Collector configurations often disable deprecated metrics.
                Err(_) => tracing::warn!("disabling the unknown metric {name:?} has no effect"),
            }
        }
        for (name, is_enabled) in attributes {
            lookup_name("resource_attributes", &self.attributes, name)?;
            self.attributes.insert(name.clone(), *is_enabled);
        }
        Ok(())
    }

    pub(crate) fn add_aggregation(&mut self, block: &AggregationBlock) -> Result<(), CatalogError> {
        let index = lookup_name("aggregation", &self.indexes, &block.metric)?;
        self.aggregators
            .push((index, PointAggregator::new(block, &self.metrics[index])));
        Ok(())
    }

    /// Returns the index of a metric, unless it is disabled.
    pub(crate) fn index(&self, name: &str) -> Option<usize> {
        let index = self.indexes.get(name).copied();
        debug_assert!(index.is_some(), "{name} is not in the catalog");
        index.filter(|index| self.metrics[*index].is_enabled)
    }

    /// Returns the fields of a group's enabled metrics.
    pub(crate) fn fields(&self, group: &str) -> impl Iterator<Item = &SourceField> {
        let fields = self.groups.get(group).into_iter().flatten();
        fields.filter(|field| self.metrics[field.metric].is_enabled)
    }

    /// Attributes that the configuration names, such as container labels, are always enabled.
    pub(crate) fn is_attribute_enabled(&self, name: &str) -> bool {
        self.attributes.get(name).copied().unwrap_or(true)
    }
}

fn lookup_name<T: Copy>(
    argument: &'static str,
    known: &BTreeMap<String, T>,
    name: &str,
) -> Result<T, CatalogError> {
    known
        .get(name)
        .copied()
        .ok_or_else(|| CatalogError::UnknownName {
            argument,
            name: name.to_owned(),
            known: format!("{:?}", known.keys()),
        })
}
