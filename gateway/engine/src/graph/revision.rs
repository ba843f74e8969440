//! A buffer does not change which processors data meets.
//!
//! ```text
//! graph change --capture--> revision --first record--> text in the WAL, or on another node
//!                              ^-------------------rebuild-----'
//! ```
//!
//! Each record of a stateful component names its [`Revision`](crate::batch::Revision): the stateless
//! processors downstream of the component, and the targets of each stateful component's outputs.
//! Stateful components and exporters are always the running ones.

mod assemble;
mod capture;
mod format;
mod generation;
mod last_block;
mod rebuild;
mod store;
mod table;
mod text;

pub(super) use capture::{CapturedRevision, GraphView};
pub(super) use format::FormatFlag;
pub(super) use generation::GenerationChange;
pub(super) use last_block::{LastBlock, RemovedComponent};
pub(super) use rebuild::RevisionBuilder;
pub(crate) use store::read_revision_texts;
pub use table::{QueueRevisions, RevisionError};

/// How a component treats the data that it receives, which decides its part in a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataRole {
    /// It forwards data at once. Queued data passes through its earlier instance.
    Processor,
    /// Like `Processor`, but it also has a queue, which only the running instance reads.
    QueuedStages,
    /// It queues its input. The running instance sends queued data to its earlier outputs.
    Queue,
    /// Like `Queue`, but it keeps only state.
    State,
    /// It has no outputs.
    Exporter,
}

impl DataRole {
    pub(super) fn has_queue(self) -> bool {
        matches!(self, Self::Queue | Self::QueuedStages)
    }

    /// Whether a revision has its own instance of the component.
    fn is_pinned(self) -> bool {
        matches!(self, Self::Processor | Self::QueuedStages)
    }
}
