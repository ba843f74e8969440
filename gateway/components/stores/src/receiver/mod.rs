//! The `otelcol.receiver.*` components.

pub(crate) mod awscloudwatch;
pub(crate) mod awss3;
