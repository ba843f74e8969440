//! The `otelcol.receiver.*` components.

pub(crate) mod awss3;
