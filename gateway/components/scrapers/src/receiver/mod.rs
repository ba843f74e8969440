//! One module per component.

pub(crate) mod awsecscontainermetrics;
pub(crate) mod docker_stats;
pub(crate) mod hostmetrics;
pub(crate) mod httpcheck;
pub(crate) mod k8s_cluster;
pub(crate) mod k8sobjects;
pub(crate) mod kubeletstats;
pub(crate) mod nginx;
#[cfg(feature = "postgres")]
pub(crate) mod postgresql;
pub(crate) mod redis;
