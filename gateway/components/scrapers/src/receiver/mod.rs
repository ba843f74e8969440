//! One module per component.

pub(crate) mod awsecscontainermetrics;
pub(crate) mod docker_stats;
pub(crate) mod hostmetrics;
pub(crate) mod httpcheck;
pub(crate) mod k8s_cluster;
pub(crate) mod k8s_events;
pub(crate) mod k8sobjects;
#[cfg(feature = "kafka")]
pub(crate) mod kafkametrics;
pub(crate) mod kubeletstats;
pub(crate) mod nginx;
#[cfg(feature = "postgres")]
pub(crate) mod postgresql;
#[cfg(feature = "ebpf")]
pub(crate) mod profiling;
pub(crate) mod receiver_creator;
pub(crate) mod redis;
