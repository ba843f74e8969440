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
mod component;
mod cost;
mod flame;
mod frame;
mod graph;
mod live;
mod manage_queue;
mod missing;
mod offer;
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
pub use component::{Change, Details, Neighbour, Source};
pub use cost::{Cost, Part, Spender};
pub use frame::{Asset, Frame, assets};
pub use live::Live;
pub use manage_queue::{ManageQueue, PlannedChange};
pub use missing::{Asked, Found, Labels, Missing, Relabelled, Step};
pub use offer::{Offer, Offered};
pub use overview::{Flow, Overview, Room, Trouble};
pub use owner::{Holder, Owned, Sought};
pub use pipeline::{Node, Pipeline};
pub use queues::{Done, Letter, Queue, Queues, RetryableFailure};
pub use state::State;
pub use traced::{Finding, Traced};
pub use trial::{Fault, Outcome, Trial};
pub use value::{Statement, Value};
