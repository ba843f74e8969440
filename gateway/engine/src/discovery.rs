//! Targets, which discovery components produce and scrape components consume, as configuration
//! values.

mod group;
mod in_process;
mod name;
mod refresh;
mod string_map;
mod target;

pub use group::{SourceLabel, TargetGroupError, parse_json, parse_yaml};
pub use in_process::{ReservedAddressError, assembles_reserved_address};
pub use name::{join_host_port, sanitize};
pub use refresh::DiscoveredTargets;
pub use string_map::StringMap;
pub use target::Target;

/// Maximum targets per component. Each costs a few hundred bytes and a scrape; a larger source is
/// broken or should be split across nodes.
pub const TARGETS_MAX: usize = 100_000;

/// Maximum size of a response or file with targets. It fits a hundred thousand targets with ten
/// labels each.
pub const SOURCE_BYTES_MAX: usize = 64 << 20;
