//! The registry behind `/metrics`.

use std::{
    any::Any,
    collections::{BTreeMap, HashMap, VecDeque},
    fmt,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::text,
    metrics::{
        family::{Family, MetricConstructor},
        histogram::Histogram,
    },
    registry::{Metric, Registry},
};

use super::{CollectorNames, CollectorSample, aliases, families::EncodedFamilies};

/// The content type of the output of [`MetricsRegistry::encode`].
pub const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Metrics of the process, or of one of its components. Cheap to clone.
#[derive(Clone, Default)]
pub struct MetricsRegistry {
    shared: Arc<Mutex<RegistryState>>,
}

#[derive(Default)]
struct RegistryState {
    registry: Registry,
    /// Families by name, so that all instances of a component get the same one.
    families: HashMap<&'static str, Box<dyn Any + Send + Sync>>,
    /// Component registries by ID.
    components: BTreeMap<Arc<str>, Weak<Mutex<Self>>>,
}

impl MetricsRegistry {
    /// Returns the registry of a component, or of one of its destinations. Its instances share it,
    /// and its series are exposed until the last handle is dropped.
    #[must_use]
    pub fn for_component(&self, component: &Arc<str>) -> Self {
        let components = &mut self.shared.lock().components;
        let shared = components.get(component).and_then(Weak::upgrade);
        let shared = shared.unwrap_or_default();
        // Prune removed components here, because `/metrics` may never be scraped.
        if components.len().is_power_of_two() {
            components.retain(|_, shared| shared.strong_count() > 0);
        }
        components.insert(component.clone(), Arc::downgrade(&shared));
        Self { shared }
    }

    /// Returns a metric family, registering it on first use. `_total` is appended to a counter's
    /// name on exposition.
    ///
    /// # Panics
    ///
    /// If the name is in use with another type.
    pub fn family<L, M>(&self, name: &'static str, help: &str) -> Family<L, M>
    where
        Family<L, M>: Metric + Clone + Default,
        L: Clone + Eq + std::hash::Hash + Send + Sync + 'static,
        M: Send + Sync + 'static,
        fn() -> M: MetricConstructor<M>,
    {
        self.register(name, help, Family::default)
    }

    /// Like [`MetricsRegistry::family`], for histograms created by `create`.
    ///
    /// # Panics
    ///
    /// If the name is in use with another type.
    pub fn histograms<L>(
        &self,
        name: &'static str,
        help: &str,
        create: fn() -> Histogram,
    ) -> Family<L, Histogram>
    where
        Family<L, Histogram>: Metric,
        L: Clone + Eq + std::hash::Hash + Send + Sync + 'static,
    {
        self.register(name, help, || Family::new_with_constructor(create))
    }

    fn register<L, M>(
        &self,
        name: &'static str,
        help: &str,
        create: impl FnOnce() -> Family<L, M>,
    ) -> Family<L, M>
    where
        Family<L, M>: Metric + Clone,
        L: Clone + Eq + std::hash::Hash + Send + Sync + 'static,
        M: Send + Sync + 'static,
    {
        let shared = &mut *self.shared.lock();
        let family = shared.families.entry(name).or_insert_with(|| {
            let family = create();
            shared.registry.register(name, help, family.clone());
            Box::new(family)
        });
        family
            .downcast_ref::<Family<L, M>>()
            .expect("a metric name has one type")
            .clone()
    }

    /// Returns a metric without labels, registering it on first use.
    ///
    /// # Panics
    ///
    /// If the name is in use with another type.
    pub fn single<M: Metric + Clone>(
        &self,
        name: &'static str,
        help: &str,
        create: impl FnOnce() -> M,
    ) -> M {
        let shared = &mut *self.shared.lock();
        let metric = shared.families.entry(name).or_insert_with(|| {
            let metric = create();
            shared.registry.register(name, help, metric.clone());
            Box::new(metric)
        });
        metric
            .downcast_ref::<M>()
            .expect("a metric name has one type")
            .clone()
    }

    /// Registers metrics that are computed at scrape time.
    pub fn collect(&self, collector: Box<dyn Collector>) {
        self.shared.lock().registry.register_collector(collector);
    }

    /// Encodes all metrics and their aliases in the OpenMetrics text format.
    ///
    /// # Errors
    ///
    /// If a collector fails, which Corten's collectors never do.
    pub fn encode(&self) -> Result<String, fmt::Error> {
        let mut families = self.gather()?;
        aliases::add_collector_families(&mut families);
        families.into_text()
    }

    /// Like [`MetricsRegistry::encode`], but returns the Collector's metrics separately, with the
    /// Collector's labels instead of Alloy's.
    ///
    /// # Errors
    ///
    /// As [`MetricsRegistry::encode`].
    pub fn encode_for_collector(
        &self,
        names: CollectorNames<'_>,
    ) -> Result<(String, Vec<CollectorSample>), fmt::Error> {
        let families = self.gather()?;
        let samples = aliases::collector_samples(&families, names);
        Ok((families.into_text()?, samples))
    }

    fn gather(&self) -> Result<EncodedFamilies, fmt::Error> {
        let mut text = String::new();
        let mut registries = VecDeque::from([self.shared.clone()]);
        while let Some(shared) = registries.pop_front() {
            let state = shared.lock();
            text::encode_registry(&mut text, &state.registry)?;
            registries.extend(state.components.values().filter_map(Weak::upgrade));
        }

        let mut families = EncodedFamilies::parse(&text);
        aliases::add_copies(&mut families);
        Ok(families)
    }
}

impl fmt::Debug for MetricsRegistry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Metrics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_series_are_merged_and_removed_with_the_component() {
        let process = MetricsRegistry::default();
        let count = |id: &str| {
            let metrics = process.for_component(&id.into());
            let family: Family<[(&str, String); 1], prometheus_client::metrics::counter::Counter> =
                metrics.family("lines", "Lines");
            family.get_or_create(&[("id", id.to_owned())]).inc();
            metrics
        };
        let a = count("a");
        let _b = count("b");
        let _again = count("b");
        let head = "# HELP lines Lines.\n# TYPE lines counter\n";
        let rest = "lines_total{id=\"b\"} 2\n# EOF\n";
        assert_eq!(
            process.encode().unwrap(),
            format!("{head}lines_total{{id=\"a\"}} 1\n{rest}")
        );
        drop(a);
        assert_eq!(process.encode().unwrap(), format!("{head}{rest}"));
    }
}
