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
mod component_members;
mod cost;
mod dead_letters;
mod document;
mod flame;
mod fleet;
mod frame;
mod graph;
mod live;
mod log_budget;
mod manage_queue;
mod missing;
mod overview;
mod owner;
mod pagination;
mod pipeline;
mod queues;
mod selection;
mod state;
mod tenants;
mod trace;
mod traced;
mod trial;
pub mod units;
mod value;
mod verdicts;

pub use account::DestinationAccount;
pub use batch::{BatchContent, BatchView, CallNode, LogLine, ProfileView, SampleView, SpanView};
pub use chart::TimeSeries;
pub use cluster::{ClusterPage, MemberRow};
pub use completion::{Completion, Completions};
pub use component::{ComponentDetails, HealthChange, RelatedComponent, SourceExcerpt};
pub use component_members::{ComponentMembers, MemberHealth};
pub use cost::{
    ALL_DESTINATIONS, AggregationRules, CostBasis, CostEntry, CostPage, CostTable, QueryCheck,
};
pub use dead_letters::{DeadLetterList, DeadLetterRow, DeadLetterSection, describe_partly_stored};
pub use fleet::{EdgeRow, FleetPage, RevisionRow};
pub use frame::{PageContext, StaticAsset, assets};
pub use live::{LivePage, MatchingTargets};
pub use log_budget::{BudgetTable, BudgetedPattern, BudgetedService, LineRate};
pub use manage_queue::{ManageQueuePage, PlannedChange};
pub use missing::{
    DiscoveredTarget, Labels, MissingDataPage, RelabelExplanation, RelabelStep, ScrapedTarget,
};
pub use overview::{DiskCapacity, HealthProblem, OverviewPage, SignalFlow};
pub use owner::{OwnerQuery, TenantDataNode, TraceOwner};
pub use pagination::Pagination;
pub use pipeline::{PipelineNode, PipelinePage};
pub use queues::{CompletedAction, ParkedSummary, QueueRow, QueuesPage, RetryableFailure};
pub use selection::{CostOrder, PageSelection};
pub use state::DisplayState;
pub use tenants::{LimitValue, SentRow, TenantRow, TenantsPage};
pub use traced::{TraceFinding, TraceReport};
pub use trial::{BlockDiagnostic, TrialOutput, TrialPage};
pub use value::{DebugTables, DisplayStatement, DisplayValue};
pub use verdicts::{DataOutcome, DataVerdict};
