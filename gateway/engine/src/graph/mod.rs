//! Turns a configuration into running components and connects them.
//!
//! A reload takes the same steps alongside the running graph, and only the last step has side
//! effects.
//!
//! ```text
//! text --parse--> blocks --plan--> nodes in dependency order --evaluate--> arguments
//!      --build--> instances --swap--> running components, joined by ports
//! ```

mod component;
mod deferred;
mod definition;
mod draft;
mod engine;
mod error;
mod export;
mod fanout;
mod health;
mod import;
mod meters;
mod module;
mod node;
mod plan;
mod port;
mod processor;
mod registry;
mod scope;
mod supervise;
mod test_mode;

pub use component::{Component, ComponentContext, Fetch, TargetsDown};
pub use definition::{Definition, Label, Stability, block, component};
pub use draft::structural;
pub use engine::{
    Engine, NodeDetail, NodeKind, NodeValues, NodeView, Reloaded, Written, checking_library,
    standard_library,
};
pub use error::{ComponentError, ErrorContext};
pub use fanout::Fanout;
pub use health::{Health, HealthReport, HealthState};
pub use import::{Import, Module};
pub use port::{ConsumerHandle, Port, Tap};
pub use processor::{Processing, Processor};
pub use registry::{ComponentRegistry, Known, STRUCTURAL};
pub use test_mode::{Part, TestMode};
