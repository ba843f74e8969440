//! An inventory of Alloy's components and arguments, used to report unsupported ones by name.

mod arguments;
mod blocks;
mod differences;
mod report;

pub use arguments::{annotate, missing};
pub(crate) use blocks::BLOCKS;
pub use differences::known_difference;
pub use report::{ComponentReport, report};
