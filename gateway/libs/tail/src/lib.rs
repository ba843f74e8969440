//! Follows files to which text is appended, whatever is done to them.
//!
//! ```text
//! look: one question to the disk for a quiet log
//!   -> read: its next lines, each with the place behind it
//!        at the end of a file that is not the log's any more -> the next older one, and at last the new one
//! ```
//!
//! A file is known by its first bytes, by those before the place up to which it was read, and by its device
//! and inode, none of which is enough alone: files begin with equal headers, inodes are used again, and
//! disks get other numbers. So a log is read on after it was renamed, packed, copied and cut off, or written
//! anew as a whole, and another text is never taken for it. Nothing here waits, and all that is asked of a disk
//! goes through [`Disk`], so that `tests/simulation` can do to a file what happens to it in years.

mod archive;
mod disk;
mod find;
mod known;
mod lines;
mod log;
mod names;
mod part;
mod place;

pub use archive::Format;
pub use disk::{Disk, Handle, Stat, System, nanoseconds};
pub use known::{Known, LEFT_MAX};
pub use lines::LINE_BYTES_MAX;
pub use log::{Line, Log, Notice, Options, Start};
pub use place::Place;
