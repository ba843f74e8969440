//! Components for frontend telemetry from browsers.

pub mod receiver;
