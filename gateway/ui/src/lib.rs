//! Renders the web UI's pages from plain structs to HTML and SVG.
//!
//! ```text
//! Overview, Pipeline, ComponentDetails, ... --render(&Frame)--> a complete page
//!                   `-- graph: columns, order, positions -> SVG
//! ```
//!
//! Labels, log lines and names are untrusted. The templates escape every value, and nothing in this
//! crate bypasses that. Pages have no inline scripts or styles, which allows a strict Content
//! Security Policy.

mod account;
mod batch;
mod chart;
mod cluster;
mod completion;
mod component;
mod cost;
mod flame;
mod frame;
mod graph;
mod live;
mod manage_queue;
mod missing;
mod overview;
mod owner;
mod pipeline;
mod queues;
mod state;
mod trace;
mod traced;
mod trial;
pub mod units;
mod value;

pub use account::Account;
pub use batch::{Batch, Call, Content, Line, Profile, Sample, Span};
pub use chart::History;
pub use cluster::{Cluster, Member};
pub use completion::{Completion, Completions};
pub use component::{ComponentDetails, HealthChange, Neighbour, Source};
pub use cost::{Cost, CostEntry, CostTable};
pub use frame::{Asset, Frame, assets};
pub use live::Live;
pub use manage_queue::{ManageQueue, PlannedChange};
pub use missing::{DiscoveredTarget, Labels, Missing, RecentData, Relabelled, ScrapedTarget, Step};
pub use overview::{DiskCapacity, Flow, Overview, Problem};
pub use owner::{OwnerQuery, TenantHolder, TraceOwner};
pub use pipeline::{Node, Pipeline};
pub use queues::{CompletedAction, DeadLetterRow, Queue, Queues, RetryableFailure};
pub use state::State;
pub use traced::{Finding, Traced};
pub use trial::{BlockDiagnostic, Trial, TrialOutput};
pub use value::{Statement, Value};
