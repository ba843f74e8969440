//! Checks of a whole graph that know particular components. The [builder](super::builder) runs them
//! once every node has been built without an error.

pub(super) mod overflow_flow;
pub(super) mod signal_flow;
pub(super) mod temporality_order;
pub(super) mod tenant_flow;
pub(super) mod trace_logs;
pub(super) mod trace_routing;
