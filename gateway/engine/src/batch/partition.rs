//! Divides a payload of any family by a key of its resources, series, streams or profiles.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protos::{
    Resource, SplitGranularity,
    prometheus::{self, SeriesWriter, Written, families_of},
};

use super::{
    Batch, LokiPayload, OtlpPayload, Payload, PrometheusPayload, PyroscopePayload, Refusal,
    RefusalKind, Tenant, USERNAME_KEY,
};

/// The field of a `WriteRequest` that holds its series.
const SERIES_FIELD: u32 = 1;

/// Once the parts of a request hold this much metric metadata, each further entry goes to one part
/// only. Otherwise a long help text would be multiplied by the number of parts.
const METADATA_COPIES_BYTES_MAX: usize = 4 << 20;

/// The most tenants in one batch. Each of them needs a queue.
const TENANTS_MAX: usize = 1000;

impl Batch {
    /// Splits the batch by the tenant in a resource attribute (OTLP) or label (other families).
    /// Data without it keeps the batch's tenant. Invalid names are sanitised, so that one bad
    /// resource does not fail the others.
    ///
    /// # Errors
    /// If the batch names too many tenants, or is corrupt.
    pub fn split_by_tenant(mut self, key: &str) -> Result<Vec<Self>, Refusal> {
        let mut tenants = indexmap::IndexSet::from([self.context.tenant.clone()]);
        let mut part_of = |name: Option<&str>| match name {
            Some(name) if !name.is_empty() && tenants.len() <= TENANTS_MAX + 1 => {
                tenants.insert_full(Tenant::sanitize(name)).0
            }
            _ => 0,
        };

        let mut parts = match &self.payload {
            Payload::Otlp(otlp) => otlp.partition(SplitGranularity::Resource, |resource| {
                let value = Resource::new(resource).attribute(key);
                part_of(value.map(|value| value.to_text()).as_deref())
            })?,
            Payload::OtlpProfiles(profiles) => {
                profiles.partition(&mut self.context, |resource| {
                    part_of(
                        resource
                            .attribute(key)
                            .map(|value| value.to_text())
                            .as_deref(),
                    )
                })?
            }
            Payload::Prometheus(series) => {
                series.partition(|labels| part_of(Some(labels.get(key))), |_| 0)
            }
            Payload::Loki(loki) => group_by_part(
                loki.streams(),
                |stream| part_of(stream.labels.get(key)),
                |streams| Payload::Loki(LokiPayload::new(streams)),
            ),
            Payload::Pyroscope(pyroscope) => group_by_part(
                pyroscope.profiles(),
                |profile| part_of(profile.labels.get(key)),
                |profiles| Payload::Pyroscope(PyroscopePayload::new(profiles)),
            ),
        };

        if tenants.len() > TENANTS_MAX + 1 {
            let message =
                format!("{key} names more than {TENANTS_MAX} tenants; send smaller requests");
            return Err(Refusal {
                kind: RefusalKind::TooLarge,
                reason: "too_large",
                cause: None,
                message: message.into(),
            });
        }

        match &mut parts[..] {
            [] => return Ok(vec![self]),
            // The part omits the dictionary entries of other tenants' empty resources.
            [(_, Payload::OtlpProfiles(_))] => {}
            // The original keeps its compressed form.
            [(_, only)] => *only = self.payload,
            _ => {}
        }

        let batches = parts.into_iter().map(|(index, payload)| {
            let context = self.context.clone();
            Self { context, payload }.with_tenant(&tenants[index])
        });
        Ok(batches.collect())
    }

    /// Assigns the batch to a tenant, including the metadata and labels from which exporters can
    /// read a tenant.
    #[must_use]
    pub fn with_tenant(mut self, tenant: &Tenant) -> Self {
        let context = &mut self.context;
        let has_metadata = context.metadata.values(USERNAME_KEY).next().is_some();
        if context.tenant != *tenant || !(has_metadata || tenant.is_none()) {
            context.metadata = context.metadata.reassign(&context.tenant, tenant);
            context.tenant = tenant.clone();
        }
        if let Payload::Loki(loki) = &mut self.payload {
            loki.restrict_to(tenant);
        }
        self
    }
}

impl OtlpPayload {
    /// Splits the request into the parts that `part_of` returns for its encoded pieces.
    pub(crate) fn partition(
        &self,
        granularity: SplitGranularity,
        mut part_of: impl FnMut(&[u8]) -> usize,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let signal = self.signal();
        let body = self.bytes();
        let body = body.map_err(|error| Refusal::malformed(error.to_string()))?;
        let parts = protos::split(signal, &body, granularity, |piece| part_of(piece) as u64);
        let parts = parts.into_iter().map(|part| {
            let otlp = Self::plain(signal, part.items, part.body);
            (part.bucket as usize, Payload::Otlp(otlp))
        });
        Ok(parts.collect())
    }
}

impl PrometheusPayload {
    /// Splits the request into the parts that `part_of` returns for its series. Metadata follows
    /// the series of its family, or goes to `part_of_family` if the request has none of them.
    pub fn partition(
        &self,
        mut part_of: impl FnMut(prometheus::Labels<'_>) -> usize,
        part_of_family: impl Fn(&str) -> usize,
    ) -> Vec<(usize, Payload)> {
        let all_series = || prometheus::series(self.body());
        let series_parts = Vec::from_iter(all_series().map(|series| part_of(series.labels())));
        let has_metadata = self.written().metadata > 0;
        if let [first, others @ ..] = &series_parts[..]
            && !has_metadata
            && others.iter().all(|part| part == first)
        {
            // The original keeps its index and its compressed form.
            return vec![(*first, Payload::Prometheus(self.clone()))];
        }

        let mut parts: BTreeMap<usize, (Vec<u8>, Written)> = BTreeMap::new();
        let mut family_parts: HashMap<&str, BTreeSet<usize>> = HashMap::new();
        for (series, part) in all_series().zip(series_parts) {
            let (labels, items) = series.split_labels();
            let (body, written) = parts.entry(part).or_default();
            protos::write::bytes(body, SERIES_FIELD, series.bytes());
            *written += items.survey().0;
            if has_metadata {
                for family in families_of(labels.get("__name__")) {
                    family_parts.entry(family).or_default().insert(part);
                }
            }
        }

        // Remote write 2.0 attaches metadata to series, so each of a family's parts needs a copy.
        let mut writer = SeriesWriter::new();
        let mut copied_bytes = 0;
        for metadata in prometheus::metadata(self.body()) {
            writer.metadata(&metadata);
            let (encoded, count) = writer.take();
            let fallback = BTreeSet::from([part_of_family(metadata.family)]);
            for part in family_parts.get(metadata.family).unwrap_or(&fallback) {
                let (body, written) = parts.entry(*part).or_default();
                body.extend_from_slice(&encoded);
                *written += count;
                copied_bytes += encoded.len();
                if copied_bytes > METADATA_COPIES_BYTES_MAX {
                    break;
                }
            }
        }

        let parts = parts.into_iter().map(|(part, (body, written))| {
            (part, Payload::Prometheus(Self::new(body.into(), written)))
        });
        parts.collect()
    }
}

fn group_by_part<T: Clone>(
    items: &[T],
    mut part_of: impl FnMut(&T) -> usize,
    payload: fn(Vec<T>) -> Payload,
) -> Vec<(usize, Payload)> {
    let mut parts: BTreeMap<usize, Vec<T>> = BTreeMap::new();
    for item in items {
        parts.entry(part_of(item)).or_default().push(item.clone());
    }
    let parts = parts.into_iter();
    parts.map(|(part, items)| (part, payload(items))).collect()
}
