//! The pages of the gateway's web interface: plain structs in, HTML and SVG out.
//!
//! ```text
//! Overview, Pipeline, Details, ... --render(&Frame)--> a whole page
//!                   `-- graph: layers, order, heights -> SVG
//! ```
//!
//! Labels, log lines and names come from strangers. They are text here and stay text: the template escapes
//! whatever is put into it, and nothing in this crate goes around it. There is no script and no style inside a
//! page, so that a browser can be told to run none.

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
