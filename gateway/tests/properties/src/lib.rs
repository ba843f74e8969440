//! Properties that hold for every input of a decoder. The fuzz targets in `../fuzz` and this crate's
//! property tests share them.
//!
//! Each function panics on a violation, and returns the number of items that it decoded.

pub mod aggregate;
#[cfg(feature = "large-crates")]
pub mod collectors;
pub mod columnar;
pub mod compression;
pub mod decoders;
#[cfg(feature = "large-crates")]
pub mod engine;
#[cfg(test)]
mod mutation;
pub mod protos;
pub mod ring;
pub mod stanza;
#[cfg(feature = "large-crates")]
pub mod transport;
