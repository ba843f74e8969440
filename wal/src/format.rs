//! The on-disk formats.

pub(crate) mod fields;
pub(crate) mod frame;
pub(crate) mod metadata;
pub(crate) mod record;
pub(crate) mod segment;
pub(crate) mod version;
