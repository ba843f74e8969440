//! Lets queued data pass through the processors that were configured when it was accepted.
//!
//! A batch that has left a queue carries its [`Revision`]. Ports and outputs consult it instead of
//! the running configuration. The graph captures, stores and rebuilds revisions.

use std::{
    any::Any,
    collections::HashMap,
    fmt,
    hash::{Hash, Hasher},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{Consumer, MetricUnit, Refusal};

/// The reason of a dead letter whose revision cannot be loaded.
pub const UNLOADABLE_REVISION: &str = "revision";

/// The protobuf key and length of a mark, which is field 40 of a record's attributes.
const MARK_PREFIX: [u8; 3] = [0xc2, 0x02, 16];
const MARK_BYTES: usize = MARK_PREFIX.len() + 16;

/// Identifies a revision, also on other nodes and after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RevisionId {
    /// The hash of its text.
    pub(crate) text: u64,
    /// Random. Equal text has other arguments once a referenced value or a secret has changed.
    pub(crate) instance: u64,
}

impl RevisionId {
    /// The stored form.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.text) << 64 | u128::from(self.instance)).to_be_bytes()
    }

    /// Reads the stored form.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bits = u128::from_be_bytes(bytes.try_into().ok()?);
        Some(Self {
            text: (bits >> 64) as u64,
            instance: bits as u64,
        })
    }

    /// Adds this ID to a record. Marks precede all other attributes.
    pub(crate) fn mark(self, record: &mut wal::Record) {
        let parts = [&MARK_PREFIX[..], &self.to_bytes(), &record.attributes];
        record.attributes = parts.concat().into();
    }

    /// The marks of a record. One that several components share has a mark for each.
    pub(crate) fn of_record(record: &wal::Record) -> impl Iterator<Item = Self> + Clone {
        let marks = split_marks(&record.attributes).0.chunks(MARK_BYTES);
        marks.filter_map(|mark| Self::from_bytes(&mark[MARK_PREFIX.len()..]))
    }
}

fn split_marks(attributes: &[u8]) -> (&[u8], &[u8]) {
    let marks = attributes.chunks(MARK_BYTES);
    let marks = marks.take_while(|mark| mark.len() == MARK_BYTES && mark.starts_with(&MARK_PREFIX));
    attributes.split_at(marks.count() * MARK_BYTES)
}

/// The attributes of a record, without the marks of its revisions.
pub(crate) fn unmarked_attributes(record: &wal::Record) -> &[u8] {
    split_marks(&record.attributes).1
}

/// Adds the marks of one record to another.
pub(crate) fn copy_marks(from: &wal::Record, to: &mut wal::Record) {
    RevisionId::of_record(from).for_each(|id| id.mark(to));
}

/// A revision in a message between nodes. Fields may be added, but never changed or removed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PeerRevision {
    #[prost(fixed64, tag = "1")]
    text_hash: u64,
    #[prost(fixed64, tag = "2")]
    instance: u64,
    /// Empty if the recipient is expected to have it.
    #[prost(bytes = "bytes", tag = "3")]
    text: Bytes,
}

impl PeerRevision {
    /// The revision with this text.
    pub fn from_text(text: Bytes) -> Self {
        Self {
            text_hash: xxh3_64(&text),
            instance: 0,
            text,
        }
    }

    /// The revisions that a record names, without their texts.
    pub fn of_record(record: &wal::Record) -> impl Iterator<Item = Self> {
        RevisionId::of_record(record).map(Self::from_id)
    }

    pub(crate) fn from_id(id: RevisionId) -> Self {
        Self {
            text_hash: id.text,
            instance: id.instance,
            text: Bytes::new(),
        }
    }

    pub(crate) fn id(&self) -> RevisionId {
        RevisionId {
            text: self.text_hash,
            instance: self.instance,
        }
    }

    /// The hash of its text, which is the same on all nodes.
    pub fn text_hash(&self) -> u64 {
        self.text_hash
    }

    /// Its text, unless that is missing or has another hash.
    pub(crate) fn text(&self) -> Option<&Bytes> {
        let is_valid = !self.text.is_empty() && xxh3_64(&self.text) == self.text_hash;
        is_valid.then_some(&self.text)
    }
}

/// The processors and outputs behind a queue, as one configuration had them. Its processors keep
/// running while it is held.
pub struct Revision {
    id: RevisionId,
    /// The component that has the queue.
    component: Arc<str>,
    /// The parts of its text, which it shares with the revisions of other queues.
    parts: Vec<Bytes>,
    text: OnceLock<Bytes>,
    /// `None` before it is loaded, and after its component has stopped.
    hops: ArcSwapOption<RevisionHops>,
}

/// A graph between two of its changes.
#[derive(Debug, Default)]
pub struct GraphGeneration(OnceLock<GenerationEnd>);

/// What the change that ends a generation replaces.
#[derive(Debug)]
pub(crate) struct GenerationEnd {
    /// Instances from this number on belong to later generations.
    pub(crate) first_new_instance: u64,
    /// By the ID of the component that has the queue.
    pub(crate) revisions: HashMap<Arc<str>, Arc<Revision>>,
}

impl GraphGeneration {
    pub(crate) fn end(&self, end: GenerationEnd) {
        self.0.get_or_init(|| end);
    }

    /// Whether an instance was created after this generation.
    pub(crate) fn precedes(&self, instance: u64) -> bool {
        let end = self.0.get();
        end.is_some_and(|end| instance >= end.first_new_instance)
    }

    /// The revision that a component had in this generation, if that has been replaced.
    pub(crate) fn replaced_revision(&self, component: &str) -> Option<Arc<Revision>> {
        self.0.get()?.revisions.get(component).cloned()
    }
}

/// The components of a revision, by ID.
pub(crate) type RevisionHops = HashMap<Arc<str>, Arc<RevisionHop>>;

/// How a revision replaces a running component.
pub(crate) struct RevisionHop {
    /// The instance that receives the batches instead of the running one.
    pub(crate) processor: Option<PinnedProcessor>,
    /// The outputs that the running instance must use, by name. Empty ones are omitted.
    pub(crate) outputs: Option<Vec<(String, Arc<dyn Consumer>)>>,
    /// The revision under which the component queues the batches.
    pub(crate) queue: Option<Arc<Revision>>,
    pub(crate) is_exporter: bool,
    /// Whether it is an exporter that the running configuration no longer connects to the queue.
    pub(crate) is_detached: AtomicBool,
    /// Equal in two revisions that use the same instance or input.
    pub(crate) address: usize,
    /// Keeps the instance running, or the input open.
    pub(crate) _lease: Box<dyn Any + Send + Sync>,
}

/// An instance of a processor.
#[derive(Clone)]
pub(crate) struct PinnedProcessor {
    pub(crate) instance: Arc<dyn Consumer>,
    /// The instance, behind the check of the signals that it accepts.
    pub(crate) input: Arc<dyn Consumer>,
}

impl Revision {
    /// Creates a revision that is not loaded yet.
    pub(crate) fn new(component: Arc<str>, parts: Vec<Bytes>) -> Self {
        let mut hasher = Xxh3::new();
        parts.iter().for_each(|part| hasher.update(part));
        Self {
            id: RevisionId {
                text: hasher.digest(),
                instance: rand::random(),
            },
            component,
            parts,
            text: OnceLock::new(),
            hops: ArcSwapOption::empty(),
        }
    }

    /// Creates the revision of a component outside a graph, which replaces nothing.
    pub(crate) fn empty(component: Arc<str>) -> Self {
        let revision = Self::new(component, Vec::new());
        revision.set_hops(RevisionHops::new());
        revision
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Its ID.
    pub fn id(&self) -> RevisionId {
        self.id
    }

    pub(crate) fn component(&self) -> &Arc<str> {
        &self.component
    }

    pub(crate) fn text(&self) -> &Bytes {
        self.text.get_or_init(|| self.parts.concat().into())
    }

    /// The form in which it accompanies data to another node. `None` outside a graph.
    pub fn to_peer(&self) -> Option<PeerRevision> {
        (!self.is_empty()).then(|| PeerRevision {
            text: self.text().clone(),
            ..PeerRevision::from_id(self.id)
        })
    }

    /// Its instance of a processor, if that has the type `T`.
    pub fn processor<T: Consumer>(&self, id: &str) -> Option<Arc<T>> {
        let hop = self.hop(id).ok()??;
        let instance: Arc<dyn Any + Send + Sync> = hop.processor.as_ref()?.instance.clone();
        instance.downcast().ok()
    }

    /// The data points that its processors must receive together.
    pub fn metric_unit(&self) -> MetricUnit {
        let hops = self.hops.load();
        let hops = hops.iter().flat_map(|hops| hops.values());
        let mut inputs = hops.filter_map(|hop| Some(&hop.processor.as_ref()?.input));
        match inputs.clone().map(|input| input.metric_unit()).max() {
            Some(MetricUnit::Resource) if inputs.any(|input| input.merges_resources()) => {
                MetricUnit::Batch
            }
            unit => unit.unwrap_or(MetricUnit::Point),
        }
    }

    /// How it replaces a component.
    ///
    /// # Errors
    /// If it is not loaded. The running components would be the wrong ones.
    pub(crate) fn hop(&self, id: &str) -> Result<Option<Arc<RevisionHop>>, Refusal> {
        match &*self.hops.load() {
            Some(hops) => Ok(hops.get(id).cloned()),
            None => Err(Refusal::unavailable(
                "stopping",
                format!("the processors behind {} are not running", self.component),
            )),
        }
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.hops.load().is_some()
    }

    pub(crate) fn set_hops(&self, hops: RevisionHops) {
        self.hops.store(Some(Arc::new(hops)));
    }

    /// Releases its processors and inputs, even if a component's state still holds it.
    pub(crate) fn unload(&self) {
        self.hops.store(None);
    }

    /// Whether both have the same text and instances.
    pub(crate) fn is_equivalent_to(&self, other: &Self) -> bool {
        let (Some(own), Some(others)) = (self.hops.load_full(), other.hops.load_full()) else {
            return false;
        };
        let address = |id| others.get(id).map(|hop| hop.address);
        self.id.text == other.id.text
            && own.iter().all(|(id, hop)| address(id) == Some(hop.address))
    }

    /// Marks the exporters that `current` does not reach.
    pub(crate) fn detach_from(&self, current: &Self) {
        let hops = self.hops.load();
        for (id, hop) in hops.iter().flat_map(|hops| hops.iter()) {
            let is_detached = hop.is_exporter && matches!(current.hop(id), Ok(None));
            hop.is_detached.store(is_detached, Ordering::Relaxed);
        }
    }
}

impl PartialEq for Revision {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Revision {}

impl Hash for Revision {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { component, id, .. } = self;
        write!(formatter, "Revision({component}, {:016x})", id.text)
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    fn sample_record() -> wal::Record {
        wal::Record {
            payload: Bytes::new(),
            attributes: Bytes::from_static(b"\x0a\x04gzip"),
            items: 1,
            accepted_at: SystemTime::UNIX_EPOCH,
        }
    }

    #[test]
    fn shared_record_has_the_marks_of_all_its_queues() {
        let ids = [1, u64::MAX].map(|text| RevisionId { text, instance: 7 });
        let [mut shared, other] = ids.map(|id| {
            let mut record = sample_record();
            id.mark(&mut record);
            record
        });
        copy_marks(&other, &mut shared);

        assert!(RevisionId::of_record(&shared).eq(ids.into_iter().rev()));
        assert_eq!(unmarked_attributes(&shared), sample_record().attributes);
        assert_eq!(RevisionId::of_record(&sample_record()).count(), 0);
    }

    #[test]
    fn text_must_match_its_hash() {
        let parts = vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")];
        let mut sent = Revision::new("a.b".into(), parts).to_peer().unwrap();
        assert_eq!(sent.text().unwrap(), "ab");
        sent.text = Bytes::from_static(b"ac");
        assert_eq!(sent.text(), None);
    }
}
