//! Prepares series for an endpoint: adds external labels, relabels, and splits them into requests.
//!
//! This happens before the WAL, which stores the compressed requests. So every attempt sends the
//! same bytes, and dropped series use no space. Endpoints with the same options share the records.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::{Codec, PrometheusPayload, copy_cost, index_cache},
    delivery::HaLabels,
    graph::ComponentError,
    relabel::{RelabelRules, RelabelScratch},
};
use parking_lot::Mutex;
use protos::{
    Fields,
    prometheus::{
        HistogramView, LabelBuffers, LabelEditor, Labels, Metadata, Parts, SampleView, SeriesIndex,
        SeriesView, SeriesWriter, Version, families_of, metadata, series,
    },
    write,
};
use support::{blocks::rule, clock};
use tokio::time::Instant;

use super::{
    arguments::{Arguments, EndpointBlock, MetadataConfig},
    orphan::OrphanEndpoint,
};

/// The most metric families whose last metadata time is tracked. Above it the times are cleared, to
/// bound memory.
const FAMILIES_MAX: usize = 100_000;

/// Each part of a split series repeats its labels. The copies may be this many times the size of the
/// samples, so that a request with huge labels cannot exhaust memory.
const LABEL_GROWTH_MAX: usize = 8;

/// The size of a request for a removed endpoint, which is the default of `max_samples_per_send`.
const ORPHAN_SAMPLES_MAX: u64 = 2000;

/// The protobuf field numbers of a request's series, and of a series' samples and histograms.
const SERIES_FIELD: u32 = 1;
const ITEM_FIELDS: [u32; 2] = [2, 4];

/// Prepares series for endpoints with the same options.
#[derive(Debug)]
pub(super) struct SeriesEncoder {
    options: EncodingOptions,
    /// When the metadata of each family was last sent.
    described: Mutex<HashMap<Box<str>, Instant>>,
}

/// The options that determine an endpoint's requests.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EncodingOptions {
    /// The external labels, sorted by name.
    external: Vec<(String, String)>,
    rules: RelabelRules,
    ha_labels: HaLabels,
    exemplars: bool,
    histograms: bool,
    age_max: Option<Duration>,
    items_max: u64,
    metadata: MetadataConfig,
    version: Version,
}

/// Buffers that are reused between series.
#[derive(Debug, Default)]
struct EncodeBuffers {
    edited: LabelBuffers,
    rules: RelabelScratch,
    labels: Vec<u8>,
}

/// The result of preparing a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PreparedRequests {
    /// The requests to send, in order, each with its HA replica.
    pub(super) pieces: Vec<(String, PrometheusPayload)>,
    pub(super) left_out: DroppedSamples,
    /// The newest timestamp that was received, in Unix milliseconds.
    pub(super) latest: Option<i64>,
}

/// The samples and histograms that are not sent, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DroppedSamples {
    /// Relabelling dropped their series.
    pub(super) by_rules: u64,
    /// Samples dropped because they were too old.
    pub(super) too_old: u64,
    /// They are native histograms, and `send_native_histograms` is off.
    pub(super) histograms: u64,
}

impl DroppedSamples {
    /// Counts the items of a series that are not among `parts`, and returns how many remain.
    fn count(&mut self, series: SeriesView<'_>, parts: Parts) -> u64 {
        let mut items = series.items();
        if parts.earliest > i64::MIN {
            let young = series.items_since(parts.earliest);
            self.too_old += items - young;
            items = young;
        }
        if !parts.histograms {
            let times = series.histograms().map(HistogramView::timestamp);
            let histograms = times.filter(|time| *time >= parts.earliest).count() as u64;
            self.histograms += histograms;
            items -= histograms;
        }
        items
    }
}

impl EncodingOptions {
    /// The options of an endpoint.
    ///
    /// # Errors
    /// Fails if a relabelling rule is invalid.
    pub(super) fn new(
        arguments: &Arguments,
        endpoint: &EndpointBlock,
    ) -> Result<Self, ComponentError> {
        let age = endpoint.queue_config.sample_age_limit;
        Ok(Self {
            external: non_empty_labels(&arguments.external_labels),
            rules: rule::compile(&endpoint.write_relabel_configs)?,
            ha_labels: HaLabels::new(&endpoint.ha_cluster_label, &endpoint.ha_replica_label),
            exemplars: endpoint.send_exemplars,
            histograms: endpoint.send_native_histograms,
            age_max: Some(age).filter(|age| !age.is_zero()),
            items_max: endpoint.queue_config.max_samples_per_send,
            metadata: endpoint.metadata_config.clone(),
            version: endpoint.protobuf_message.version(),
        })
    }

    /// The options of a removed endpoint. The metadata of its metrics is not queued.
    pub(super) fn of_orphan(
        external_labels: &BTreeMap<String, String>,
        endpoint: &OrphanEndpoint,
    ) -> Self {
        Self {
            external: non_empty_labels(external_labels),
            rules: RelabelRules::default(),
            ha_labels: HaLabels::new(&endpoint.ha_cluster_label, &endpoint.ha_replica_label),
            exemplars: endpoint.send_exemplars,
            histograms: endpoint.send_native_histograms,
            age_max: None,
            items_max: ORPHAN_SAMPLES_MAX,
            metadata: MetadataConfig {
                max_samples_per_send: ORPHAN_SAMPLES_MAX,
                send: false,
                send_interval: Duration::ZERO,
            },
            version: Version::V1,
        }
    }
}

fn non_empty_labels(labels: &BTreeMap<String, String>) -> Vec<(String, String)> {
    let labels = labels.iter().filter(|(_, value)| !value.is_empty());
    labels
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

impl SeriesEncoder {
    pub(super) fn new(options: EncodingOptions) -> Self {
        Self {
            options,
            described: Mutex::default(),
        }
    }

    pub(super) fn is_for(&self, options: &EncodingOptions) -> bool {
        self.options == *options
    }

    /// The size by which to decide whether a request of `bytes` needs a blocking thread.
    pub(super) fn cost(&self, bytes: usize) -> usize {
        if self.options.rules.is_empty() {
            copy_cost(bytes)
        } else {
            bytes
        }
    }

    /// Prepares a request, and appends the hashes of its series to `hashes`.
    pub(super) fn prepare(
        &self,
        received: &PrometheusPayload,
        hashes: &mut Vec<u64>,
    ) -> PreparedRequests {
        let described = self.describe(received);
        if described.is_none()
            && let Some(requests) = self.slice(received)
        {
            let mut prepared = PreparedRequests::default();
            for request in requests {
                let index = request.index();
                hashes.extend_from_slice(&index.hashes);
                prepared.latest = prepared.latest.max(index.summary.latest);
                prepared
                    .pieces
                    .extend(pack_by_replica(request, index, &self.options.ha_labels));
            }
            return prepared;
        }
        self.rewrite(received, described.unwrap_or_default(), hashes)
    }

    /// Divides a request without copying it. Returns `None` if a series must be changed or split.
    fn slice(&self, received: &PrometheusPayload) -> Option<Vec<PrometheusPayload>> {
        if self.passes(received) {
            return Some(vec![received.clone()]);
        }
        if !self.keeps_series(received) {
            return None;
        }

        let mut requests = Vec::new();
        let mut rest = received.body().clone();
        while !rest.is_empty() {
            let (index, length) = SeriesIndex::of_prefix(&rest, self.options.items_max);
            if length == 0 {
                return None;
            }
            requests.push(PrometheusPayload::indexed(rest.split_to(length), index));
        }
        Some(requests)
    }

    /// Whether the series can be sent unchanged in one request.
    fn passes(&self, received: &PrometheusPayload) -> bool {
        self.keeps_series(received) && received.items() <= self.options.items_max
    }

    /// Whether the options leave every series unchanged.
    fn keeps_series(&self, received: &PrometheusPayload) -> bool {
        let options = &self.options;
        let written = received.written();
        options.external.is_empty()
            && options.rules.is_empty()
            && (options.exemplars || written.exemplars == 0)
            && (options.histograms || written.histograms == 0)
            && (options.version == Version::V2 || written.starts == 0)
            && options.age_max.is_none()
    }

    fn rewrite(
        &self,
        received: &PrometheusPayload,
        described: Vec<Metadata<'_>>,
        hashes: &mut Vec<u64>,
    ) -> PreparedRequests {
        let options = &self.options;
        let parts = Parts {
            exemplars: options.exemplars,
            histograms: options.histograms,
            // The version that the endpoint supports is known only when sending.
            custom_buckets: true,
            starts: options.version == Version::V2,
            earliest: options.age_max.map_or(i64::MIN, earliest_timestamp),
        };

        let mut prepared = PreparedRequests::default();
        let mut pieces = RequestSplitter::new(options, described);
        let mut memory = EncodeBuffers::default();
        let capacity = self.request_capacity(received);
        let mut unread = received.body().len();
        for whole in series(received.body()) {
            let (original, series) = whole.split_labels();
            let mut hash = SeriesIndex::hash_of(original);
            let sample = series.only_sample();
            hashes.push(hash);
            let time = sample.map(|sample| sample.timestamp);
            prepared.latest = prepared
                .latest
                .max(time.or_else(|| series.labels_and_latest().1));

            let Some(labels) = self.relabel(original, &mut memory) else {
                prepared.left_out.by_rules += series.items();
                continue;
            };
            if !std::ptr::eq(labels, original.encoded()) {
                hash = SeriesIndex::hash_of(Labels::new(labels));
            }

            let sample = sample.filter(|sample| sample.timestamp >= parts.earliest);
            let items = match sample {
                Some(_) => 1,
                None => prepared.left_out.count(series, parts),
            };
            pieces.make_room(items);
            if pieces.writer.is_empty() {
                pieces.writer.reserve(capacity.min(unread));
            }
            unread -= whole.bytes().len();

            match sample {
                Some(sample) => pieces.add_sample(labels, hash, sample, parts),
                None if items > options.items_max => {
                    pieces.add_long_series(labels, hash, series, parts)
                }
                None => pieces.add_series(labels, hash, series, parts),
            }
            pieces.add_metadata(labels);
        }

        prepared.pieces = pieces.finish();
        prepared
    }

    /// Estimates the bytes of a full request, so that its buffer is rarely copied to grow. Returns
    /// 0 if the labels change, because the input then does not predict the size.
    fn request_capacity(&self, received: &PrometheusPayload) -> usize {
        let options = &self.options;
        if !options.rules.is_empty() || !options.external.is_empty() {
            return 0;
        }
        let item_bytes = received.body().len() as u64 / received.written().items().max(1);
        // The margin covers series that are larger than the average.
        let bytes = (item_bytes + item_bytes / 8).saturating_mul(options.items_max);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the encoded labels of a series after relabelling, or `None` if it is dropped.
    fn relabel<'a>(&self, original: Labels<'a>, memory: &'a mut EncodeBuffers) -> Option<&'a [u8]> {
        let EncodeBuffers {
            edited,
            rules,
            labels,
        } = memory;
        let options = &self.options;
        let labels = if options.external.is_empty() {
            original
        } else {
            labels.clear();
            original.encode_with(&options.external, labels);
            Labels::new(labels)
        };
        if options.rules.is_empty() {
            return Some(labels.encoded());
        }
        let mut editor = LabelEditor::new(labels, edited);
        let is_kept = options.rules.apply_encoded(&mut editor, rules);
        is_kept.then(|| editor.finish())
    }

    /// The metadata to send. Returns `None` if the request's metadata is sent unchanged, or it has
    /// none.
    fn describe<'a>(&self, received: &'a PrometheusPayload) -> Option<Vec<Metadata<'a>>> {
        let config = &self.options.metadata;
        if received.written().metadata == 0 {
            return None;
        }
        if !config.send {
            return Some(Vec::new());
        }
        if self.options.version == Version::V2 {
            return (!self.passes(received)).then(|| metadata(received.body()).collect());
        }

        let now = Instant::now();
        let mut described = self.described.lock();
        if described.len() > FAMILIES_MAX {
            described.clear();
        }
        let mut is_due = |family: &str| {
            let last = described.get(family);
            if last.is_some_and(|last| now.duration_since(*last) < config.send_interval) {
                return false;
            }
            described.insert(family.into(), now);
            true
        };
        Some(
            metadata(received.body())
                .filter(|one| is_due(one.family))
                .collect(),
        )
    }
}

/// Splits series into requests of at most `items_max` samples.
struct RequestSplitter<'w, 'a> {
    options: &'w EncodingOptions,
    writer: SeriesWriter,
    /// The index of the current request.
    index: SeriesIndex,
    done: Vec<(String, PrometheusPayload)>,
    /// The metadata by family, which remote write 2.0 sends with each series.
    families: HashMap<&'a str, Metadata<'a>>,
    /// The families whose metadata the current request has.
    families_written: HashSet<&'a str>,
}

impl<'w, 'a> RequestSplitter<'w, 'a> {
    fn new(options: &'w EncodingOptions, described: Vec<Metadata<'a>>) -> Self {
        let mut pieces = Self {
            options,
            writer: SeriesWriter::new(),
            index: SeriesIndex::default(),
            done: Vec::new(),
            families: HashMap::new(),
            families_written: HashSet::new(),
        };
        match options.version {
            Version::V1 => {
                for one in &described {
                    if pieces.writer.written().metadata >= options.metadata.max_samples_per_send {
                        pieces.close();
                    }
                    pieces.writer.metadata(one);
                }
            }
            Version::V2 => {
                let families = described.into_iter().map(|one| (one.family, one));
                pieces.families = families.collect();
            }
        }
        pieces
    }

    fn make_room(&mut self, items: u64) {
        let present = self.writer.written().items();
        if present > 0 && present + items > self.options.items_max {
            self.close();
        }
    }

    fn add_sample(&mut self, labels: &[u8], hash: u64, sample: SampleView, parts: Parts) {
        let start = (parts.starts && sample.start != 0).then_some(sample.start);
        self.writer
            .sample(labels, sample.value, sample.timestamp, start);
        self.index
            .add_sample(hash, sample.timestamp, start.is_some());
    }

    fn add_series(&mut self, labels: &[u8], hash: u64, source: SeriesView<'_>, parts: Parts) {
        let offset = self.writer.len();
        self.writer.copy(labels, source, parts);
        if let Some(copy) = series(&self.writer.bytes()[offset..]).next() {
            self.index.add_series(hash, copy.without_labels());
        }
    }

    /// Spreads a series over several requests. Its exemplars stay with the items that they follow.
    fn add_long_series(&mut self, labels: &[u8], hash: u64, source: SeriesView<'_>, parts: Parts) {
        let fields = source.bytes();
        let copies_max = fields.len() * LABEL_GROWTH_MAX / labels.len().max(1);
        let chunk_items = self
            .options
            .items_max
            .max(source.items().div_ceil(copies_max.max(1) as u64));

        let mut start = 0;
        for end in find_chunk_ends(fields, chunk_items) {
            let mut request = Vec::new();
            write::bytes(&mut request, SERIES_FIELD, &fields[start..end]);
            for chunk in series(&request) {
                self.make_room(chunk.items());
                self.add_series(labels, hash, chunk, parts);
                self.add_metadata(labels);
            }
            start = end;
        }
    }

    /// Adds the metadata of a series, unless the current request has it.
    fn add_metadata(&mut self, labels: &[u8]) {
        if self.families.is_empty() {
            return;
        }
        let name = Labels::new(labels).get(protos::prometheus::NAME);
        let family = families_of(name).find_map(|family| self.families.get(family));
        if let Some(family) = family
            && self.families_written.insert(family.family)
        {
            self.writer.metadata(family);
        }
    }

    fn close(&mut self) {
        self.families_written.clear();
        let (body, written) = self.writer.take();
        let mut index = std::mem::take(&mut self.index);
        index.summary.written.metadata = written.metadata;
        if !body.is_empty() {
            let request = PrometheusPayload::indexed(body.into(), index);
            let index = request.index();
            self.done
                .extend(pack_by_replica(request, index, &self.options.ha_labels));
        }
    }

    fn finish(mut self) -> Vec<(String, PrometheusPayload)> {
        self.close();
        self.done
    }
}

/// The offsets that divide the fields of a series into chunks of `chunk_items` items.
fn find_chunk_ends(fields: &[u8], chunk_items: u64) -> Vec<usize> {
    let mut ends = Vec::new();
    let mut offset = 0;
    let mut items = 0;
    for field in Fields::new(fields) {
        if ITEM_FIELDS.contains(&field.number) {
            if items == chunk_items {
                ends.push(offset);
                items = 0;
            }
            items += 1;
        }
        offset += field.raw.len();
    }

    ends.push(offset);
    ends
}

/// Splits a request by HA replica, and compresses each part.
fn pack_by_replica(
    request: PrometheusPayload,
    index: Arc<SeriesIndex>,
    ha_labels: &HaLabels,
) -> Vec<(String, PrometheusPayload)> {
    if let Some(replica) = ha_labels.find_only_series_replica(request.body()) {
        return vec![(replica, compress_request(request, index))];
    }

    let pack_part = |(replica, part): (String, PrometheusPayload)| {
        let index = part.index();
        (replica, compress_request(part, index))
    };
    ha_labels
        .partition(&request)
        .into_iter()
        .map(pack_part)
        .collect()
}

/// Adds the Snappy-compressed form to a request, and caches its index for delivery.
fn compress_request(mut series: PrometheusPayload, index: Arc<SeriesIndex>) -> PrometheusPayload {
    if series.frame().codec != Codec::Snappy {
        let packed = Codec::Snappy.compress(series.body());
        series = series.packed(Codec::Snappy, packed);
    }
    index_cache::insert(&series.frame(), index);
    series
}

/// The oldest timestamp within this age, in Unix milliseconds.
pub(super) fn earliest_timestamp(age: Duration) -> i64 {
    (clock::cutoff(age) / 1_000_000).cast_signed()
}
