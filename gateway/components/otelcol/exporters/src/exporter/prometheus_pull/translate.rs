//! Turns an OTLP request into updates of Prometheus series.

use std::{collections::BTreeMap, sync::Arc};

use engine::batch::{Refusal, Tenant, WorkingMemory};
use prost::Message;
use protos::{
    Attribute, DataPoint, Metric, MetricKind, Resource, Scope,
    otlp::metrics::v1::{AggregationTemporality, NumberDataPoint, number_data_point},
    prometheus::{from_otlp::native_histogram, messages::client},
    resources,
};
use support::ArgumentError;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use super::{
    names::TranslationStrategy,
    store::{DropCounts, DropReason, FamilyInfo, FamilyType, NO_RECORDED_VALUE, SeriesPoint},
};
use crate::exporter::resource_labels::ResourceLabelsBlock;

/// Maximum size of a series' labels. Resource and scope labels are copied to every series, so a
/// small request could otherwise expand without limit.
const LABEL_BYTES_MAX: usize = 32 << 10;

/// The resource attributes that make up `job` and `instance`.
const IDENTIFYING: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];

type LabelMap = BTreeMap<String, String>;

/// The arguments that determine names and labels.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct TranslationSettings {
    /// Whether to add unit and type suffixes to metric names. `translation_strategy` overrides it.
    #[attr(default = true)]
    add_metric_suffixes: bool,
    /// Labels to add to every series except `target_info`.
    #[attr(default)]
    const_labels: BTreeMap<String, String>,
    /// A prefix for all metric names.
    #[attr(default)]
    namespace: String,
    /// Whether to add all resource attributes as labels to every series.
    #[attr(default = false)]
    resource_to_telemetry_conversion: bool,
    /// A label for the tenant. Without it, a series accepts only the tenant that created it.
    #[attr]
    pub(super) tenant_label: Option<String>,
    /// How to translate names. Names are always escaped for scrapers that do not accept UTF-8 names.
    #[attr]
    translation_strategy: Option<TranslationStrategy>,
    /// Whether to omit the `otel_scope_*` labels.
    #[attr(default = false)]
    without_scope_info: bool,
    /// Adds some resource attributes as labels to every series.
    #[block]
    resource_constant_labels: Option<ResourceLabelsBlock>,
}

/// A new data point for a series.
pub(super) struct SeriesUpdate {
    pub(super) family: Arc<FamilyInfo>,
    /// The encoded labels that identify the series within its family.
    pub(super) key: Arc<[u8]>,
    pub(super) point: SeriesPoint,
    /// For a delta, a hash of the data point and its resource, which identifies a retry.
    pub(super) delta: Option<u64>,
}

/// The updates of one request.
pub(super) struct TranslatedRequest {
    pub(super) tenant: Tenant,
    pub(super) updates: Vec<SeriesUpdate>,
    /// Updates of `target_info`, which are not items of the request.
    pub(super) targets: Vec<SeriesUpdate>,
    pub(super) dropped: DropCounts,
    pub(super) reservation: WorkingMemory,
}

impl TranslationSettings {
    fn check(&self) -> Result<(), ArgumentError> {
        if let Some(name) = &self.tenant_label
            && self.const_labels.contains_key(name)
        {
            return Err(ArgumentError::new(
                "tenant_label",
                "must not be one of const_labels",
            ));
        }
        let constant = self.const_labels.keys().map(|name| ("const_labels", name));
        let mut names = constant.chain(self.tenant_label.iter().map(|name| ("tenant_label", name)));
        match names.find(|(_, name)| name.is_empty() || name.starts_with("__")) {
            Some((argument, name)) => Err(ArgumentError::new(
                argument,
                format!("has the label name {name:?}, which is empty or starts with \"__\""),
            )),
            None => Ok(()),
        }
    }

    fn strategy(&self) -> TranslationStrategy {
        match self.translation_strategy {
            Some(strategy) => strategy,
            None if self.add_metric_suffixes => TranslationStrategy::EscapeAndSuffix,
            None => TranslationStrategy::EscapeOnly,
        }
    }

    /// Translates a validated request. Equal deltas are a retry only if `source_hash` is equal too.
    pub(super) fn translate(
        &self,
        body: &[u8],
        tenant: &Tenant,
        source_hash: u64,
        memory: WorkingMemory,
    ) -> Result<TranslatedRequest, Refusal> {
        let mut request = TranslatedRequest {
            tenant: tenant.clone(),
            updates: Vec::new(),
            targets: Vec::new(),
            dropped: DropCounts::new(),
            reservation: memory,
        };

        for resource in resources(body) {
            let before = request.updates.len();
            let identity = self.identity(resource, tenant.bare_name());
            let source = hash_attributes(resource) ^ source_hash;
            let resource_labels = self.resource_labels(resource, &identity);
            for scope in resource.scopes() {
                let shared = resource_labels
                    .clone()
                    .and_then(|labels| self.with_scope(labels, scope));
                for metric in scope.entries().map(Metric::new) {
                    match &shared {
                        Ok(shared) => self.add_metric(metric, shared, source, &mut request)?,
                        Err(reason) => {
                            *request.dropped.entry(*reason).or_default() += metric.count_points()
                        }
                    }
                }
            }

            if request.updates.len() > before
                && let Some(update) = self.target_info(resource, identity)
            {
                request.reservation.reserve(update.point.size() as usize)?;
                request.targets.push(update);
            }
        }
        Ok(request)
    }

    fn add_metric(
        &self,
        metric: Metric<'_>,
        shared: &LabelMap,
        source: u64,
        request: &mut TranslatedRequest,
    ) -> Result<(), Refusal> {
        let family = self.family(metric).map(Arc::new);
        let is_delta = metric.temporality() == AggregationTemporality::Delta as i32;
        let kind = metric.kind();
        let mut points: Vec<_> = metric
            .points()
            .filter(|point| Some(point.kind()) == kind)
            .collect();
        // Some clients send the newest point first.
        points.sort_by_cached_key(|point| point.time_unix_nano());

        for point in points {
            let delta = is_delta.then(|| xxh3_64_with_seed(point.bytes(), source));
            match family
                .clone()
                .and_then(|family| Ok((family, self.point(point, shared)?)))
            {
                Ok((family, point)) => {
                    request.reservation.reserve(point.size() as usize)?;
                    request.updates.push(SeriesUpdate {
                        family,
                        key: point.labels.clone(),
                        point,
                        delta,
                    });
                }
                Err(reason) => *request.dropped.entry(reason).or_default() += 1,
            }
        }
        Ok(())
    }

    fn family(&self, metric: Metric<'_>) -> Result<FamilyInfo, DropReason> {
        use AggregationTemporality::{Cumulative, Delta};
        let original = metric
            .metadata()
            .get("prometheus.type")
            .and_then(|value| value.as_str());
        let kind = match (
            metric.kind(),
            AggregationTemporality::try_from(metric.temporality()),
        ) {
            (Some(MetricKind::Gauge), _) if original == Some("unknown") => FamilyType::Untyped,
            (Some(MetricKind::Sum), Ok(Cumulative | Delta)) if metric.is_monotonic() => {
                FamilyType::Counter
            }
            (Some(MetricKind::Gauge), _) | (Some(MetricKind::Sum), Ok(Cumulative)) => {
                FamilyType::Gauge
            }
            (
                Some(MetricKind::Histogram | MetricKind::ExponentialHistogram),
                Ok(Cumulative | Delta),
            ) => FamilyType::Histogram,
            (Some(MetricKind::Summary), _) => FamilyType::Summary,
            _ => return Err("temporality"),
        };

        let name = self
            .strategy()
            .metric_name(&self.namespace, metric)
            .ok_or("invalid_name")?;
        if name.len() > LABEL_BYTES_MAX {
            return Err("too_large");
        }
        Ok(FamilyInfo {
            name,
            help: metric.description().to_owned(),
            kind,
        })
    }

    fn point(&self, point: DataPoint<'_>, shared: &LabelMap) -> Result<SeriesPoint, DropReason> {
        let mut labels = self.labels("", point.attributes())?;
        labels.extend(shared.clone());
        let kind = point.kind();
        let is_reserved = match kind {
            MetricKind::Histogram | MetricKind::ExponentialHistogram => labels.contains_key("le"),
            MetricKind::Summary => labels.contains_key("quantile"),
            MetricKind::Gauge | MetricKind::Sum => false,
        };
        if is_reserved {
            return Err("invalid_name");
        }
        let has_value = point.flags() & NO_RECORDED_VALUE == 0;
        if kind == MetricKind::ExponentialHistogram
            && has_value
            && native_histogram(point.bytes()).is_none()
        {
            return Err("histogram");
        }
        let fields = point
            .fields()
            .filter(|field| field.number != kind.attributes());
        Ok(SeriesPoint {
            labels: encode_labels(check_label_size(labels)?),
            kind,
            encoded: fields.flat_map(|field| field.raw).copied().collect(),
        })
    }

    /// Converts attributes. The values of keys with the same label name are joined in key order.
    fn labels<'a>(
        &self,
        prefix: &str,
        attributes: impl Iterator<Item = Attribute<'a>>,
    ) -> Result<LabelMap, DropReason> {
        let by_key: BTreeMap<_, _> = attributes
            .map(|attribute| (attribute.key, attribute.value))
            .collect();
        let mut labels = LabelMap::new();
        for (key, value) in by_key {
            let name = self
                .strategy()
                .label_name(&[prefix, key].concat())
                .ok_or("invalid_name")?;
            let joined = labels.entry(name).or_default();
            if !joined.is_empty() {
                joined.push(';');
            }
            joined.push_str(&value.to_text());
        }
        Ok(labels)
    }

    /// Returns `job`, `instance` and the tenant's label.
    fn identity(&self, resource: Resource<'_>, tenant: &str) -> LabelMap {
        let [namespace, name, instance] =
            IDENTIFYING.map(|key| Some(resource.attribute(key)?.to_text().into_owned()));
        let job = match (namespace, name) {
            (Some(namespace), Some(name)) => Some(format!("{namespace}/{name}")),
            (_, name) => name,
        };
        let mut labels = LabelMap::new();
        labels.extend(job.map(|job| ("job".to_owned(), job)));
        labels.extend(instance.map(|instance| ("instance".to_owned(), instance)));
        labels.extend(
            self.tenant_label
                .clone()
                .map(|name| (name, tenant.to_owned())),
        );
        labels
    }

    fn resource_labels(
        &self,
        resource: Resource<'_>,
        identity: &LabelMap,
    ) -> Result<LabelMap, DropReason> {
        let mut labels = if let Some(block) = &self.resource_constant_labels {
            self.labels(
                "",
                resource
                    .attributes()
                    .filter(|attribute| block.selects(attribute.key)),
            )?
        } else if self.resource_to_telemetry_conversion {
            self.labels("", resource.attributes())?
        } else {
            LabelMap::new()
        };
        labels.extend(identity.clone());
        labels.extend(self.const_labels.clone());
        check_label_size(labels)
    }

    fn with_scope(&self, of_resource: LabelMap, scope: Scope<'_>) -> Result<LabelMap, DropReason> {
        if self.without_scope_info {
            return Ok(of_resource);
        }
        let mut labels = self.labels("otel_scope_", scope.attributes())?;
        for (name, value) in [
            ("name", scope.name()),
            ("version", scope.version()),
            ("schema_url", scope.schema_url()),
        ] {
            labels.insert(format!("otel_scope_{name}"), value.to_owned());
        }
        labels.extend(of_resource);
        check_label_size(labels)
    }

    /// The series is keyed by `identity` alone, because a second one would break joins on it.
    fn target_info(&self, resource: Resource<'_>, identity: LabelMap) -> Option<SeriesUpdate> {
        if identity.get("job")?.is_empty() || identity.get("instance")?.is_empty() {
            return None;
        }
        let others = resource
            .attributes()
            .filter(|attribute| !IDENTIFYING.contains(&attribute.key));
        let mut labels = self.labels("", others).ok()?;
        labels.extend(identity.clone());

        let one = NumberDataPoint {
            value: Some(number_data_point::Value::AsInt(1)),
            ..NumberDataPoint::default()
        };
        let name = self
            .strategy()
            .in_namespace(&self.namespace, "target_info".to_owned());
        Some(SeriesUpdate {
            family: Arc::new(FamilyInfo {
                name,
                help: "Target metadata".to_owned(),
                kind: FamilyType::Gauge,
            }),
            key: encode_labels(identity),
            point: SeriesPoint {
                labels: encode_labels(check_label_size(labels).ok()?),
                kind: MetricKind::Gauge,
                encoded: one.encode_to_vec().into(),
            },
            delta: None,
        })
    }
}

fn hash_attributes(resource: Resource<'_>) -> u64 {
    let mut hasher = Xxh3::new();
    for attribute in resource.attributes() {
        hasher.update(attribute.key.as_bytes());
        hasher.update(attribute.value.to_text().as_bytes());
    }
    hasher.digest()
}

fn check_label_size(labels: LabelMap) -> Result<LabelMap, DropReason> {
    let bytes: usize = labels
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    (bytes <= LABEL_BYTES_MAX)
        .then_some(labels)
        .ok_or("too_large")
}

/// Encodes labels without the empty ones, which Prometheus treats as absent.
fn encode_labels(labels: LabelMap) -> Arc<[u8]> {
    let present = labels.into_iter().filter(|(_, value)| !value.is_empty());
    let label = present
        .map(|(name, value)| client::LabelPair { name, value })
        .collect();
    client::Metric {
        label,
        ..client::Metric::default()
    }
    .encode_to_vec()
    .into()
}
