//! Turns a configuration into running components and connects them.
//!
//! A reload takes the same steps alongside the running graph, and only the last step has side
//! effects.
//!
//! ```text
//! text --parse--> blocks --plan--> nodes in dependency order --evaluate--> arguments
//!      --build--> instances --swap--> running components, joined by ports
//! ```

mod builder;
mod component;
mod connections;
mod default_routing;
mod deferred;
mod definition;
mod downstream;
mod engine;
mod export;
mod fanout;
mod gate;
mod headers;
mod health;
mod import;
mod input_signals;
mod instance_links;
mod lints;
mod metrics;
mod module;
mod node;
mod plan;
mod port;
mod processor;
mod references;
mod registry;
mod removed_readers;
mod revision;
mod scope;
mod secret_arguments;
mod sent_data;
mod stored_queue;
mod supervise;
mod supply;
mod tap;
mod test_mode;
mod update;
mod upstream;

pub use crate::error::{ComponentError, ErrorContext};
pub use crate::panic::{catch_panic, restart_on_panic};
pub use crate::states::{
    RefusalMessage, StateKind, StateList, StatePublisher, StateSummary, TargetState, TotalFailure,
};
pub use builder::structural;
pub use component::{Component, ComponentContext, FetchExports, NoExports};
pub use default_routing::CONVERTED_HEADER;
pub use definition::{Definition, LabelRequirement, Stability, block, component};
pub use downstream::MetricConsumers;
pub use engine::{
    BindPolicy, BlockSource, ComponentValues, Engine, InspectedComponent, NodeDetail, NodeKind,
    NodeView, ReloadSummary, checking_library, standard_library,
};
pub use fanout::Fanout;
pub use gate::{
    ADOPTION_TIMEOUT, ConfigRevision, ReadAttempt, ReadPass, ReaderEnd, ReaderKind, ReloadGate,
};
pub use health::{Health, HealthReport, HealthState};
pub use import::{ModuleContent, ModuleSource};
pub use input_signals::{InputSignals, UnsupportedSignal};
pub use lints::tenant_flow::TenantRole;
pub(crate) use port::track_drops;
pub use port::{ComponentPort, ConsumerHandle, input_from_value};
pub use processor::{Processor, ProcessorComponent};
pub use registry::{AlloyComponent, ComponentRegistry, STRUCTURAL};
pub use removed_readers::RemovedReaders;
pub(crate) use revision::read_revision_texts;
pub use revision::{DataRole, QueueRevisions, RevisionError};
pub use secret_arguments::lease_secrets;
pub use sent_data::{SentBatch, SentDataObserver, SentDataSlot, TenantAmount};
pub use stored_queue::{ReadProgress, StoredQueue};
pub use supply::TargetSupply;
pub use tap::Tap;
pub use test_mode::{TestMode, TestRole};
pub use update::{ArgumentChange, ComponentUpdate, UpdateResult};
