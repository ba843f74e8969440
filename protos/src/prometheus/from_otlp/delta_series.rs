//! Finds out which deltas become the same Prometheus series.

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::metric_fields::MetricFields;
use super::point_fields::PointFields;
use super::{Converter, LabelNameCache, Options, OutputLimitError, ResourceContext};
use crate::temporality::has_monotonic_deltas;
use crate::{DataPoint, Metric, resources};

/// The series of the monotonic deltas in one request.
#[derive(Debug)]
pub struct DeltaSeries {
    /// The address of each data point, in ascending order, and a hash of its type and labels.
    points: Vec<(usize, u128)>,
}

impl DeltaSeries {
    /// The series of each data point.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u128> {
        self.points.iter().map(|(_, hash)| *hash)
    }

    /// The series of a data point that is borrowed from the same request.
    pub(crate) fn find(&self, point: DataPoint<'_>) -> Option<u128> {
        let address = point.bytes().as_ptr().addr();
        let index = self.points.binary_search_by_key(&address, |(at, _)| *at);
        Some(self.points[index.ok()?].1)
    }
}

impl Converter {
    /// Finds the series of the monotonic deltas in a validated request.
    ///
    /// # Errors
    /// Fails if their labels alone exceed the output limit.
    pub fn find_delta_series(
        &mut self,
        body: &[u8],
        options: Options,
    ) -> Result<DeltaSeries, OutputLimitError> {
        let mut points = Vec::new();
        let mut label_bytes = 0;
        let no_state = &mut ();
        for resource in resources(body) {
            let mut request = ResourceContext::new(resource, options, &mut *no_state);
            self.identify(&request.attributes);
            self.retain_resource_labels(&mut request);
            for scope in resource.scopes() {
                self.share_scope_labels(scope, options);
                let metrics = scope.entries().map(Metric::new);
                for metric in metrics.filter(|metric| has_monotonic_deltas(*metric)) {
                    let fields = MetricFields::read(metric);
                    let name = self.metric_names.get(metric, fields, options.suffixes);
                    self.point_labels.set_name(&name);
                    for point in metric.points() {
                        PointFields::read(point, &mut request.point_attributes);
                        self.label_point(&request, point);
                        self.encode()?;
                        label_bytes += self.labels.len();
                        self.check_limit(label_bytes)?;
                        let hash = xxh3_128_with_seed(&self.labels, point.kind() as u64);
                        points.push((point.bytes().as_ptr().addr(), hash));
                    }
                }
            }
        }
        self.label_names = LabelNameCache::default();
        Ok(DeltaSeries { points })
    }
}
