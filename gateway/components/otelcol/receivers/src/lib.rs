//! The `otelcol.receiver.*` components and `faro.receiver`.

pub mod faro;
mod keyed_output;
mod polling;
pub mod receiver;
pub mod table;
