//! Turns a configuration into running components and connects them.
//!
//! A reload takes the same steps alongside the running graph, and only the last step has side
//! effects.
//!
//! ```text
//! text --parse--> blocks --plan--> nodes in dependency order --evaluate--> arguments
//!      --build--> instances --swap--> running components, joined by ports
//! ```
//!
//! A reload goes the same way beside the running graph, and only its last step has effects.

mod component;
mod definition;
mod draft;
mod engine;
mod export;
mod fanout;
mod health;
mod import;
mod late;
mod meters;
mod module;
mod node;
mod plan;
mod port;
mod processor;
mod scope;
mod supervise;
mod test_mode;
mod vocabulary;

pub use component::{Component, ComponentContext, Fetch, TargetsDown};
pub use definition::{Definition, Label, Stability, block, component};
pub use draft::structural;
pub use engine::{
    Engine, NodeDetail, NodeKind, NodeValues, NodeView, Reloaded, Written, checking_library,
    standard_library,
};
pub use fanout::Fanout;
pub use health::{Health, HealthReport, HealthState};
pub use import::{Import, Module};
pub use port::{ConsumerHandle, Port, Tap};
pub use processor::{Processing, Processor};
pub use test_mode::{Part, TestMode};
pub use vocabulary::{ComponentRegistry, Known, STRUCTURAL};
