//! Tails log files across rotation, truncation, compression and rewrites.
//!
//! A poll of an idle log costs one `stat`. A read returns the next lines, each with the position
//! after it. At the end of a rotated file, reading continues with the next rotated file and finally
//! with the current one.
//!
//! A file is identified by its first bytes, the bytes before the position, and its device and
//! inode. None of these is enough alone: files start with identical headers, inodes are reused, and
//! device numbers change. Together they let a log resume after it was renamed, compressed, copied
//! and truncated, or rewritten, without mistaking another file for it.
//!
//! Nothing here sleeps, and all filesystem access goes through [`FileSystem`], so that `tests/simulation`
//! can replay years of rotations.

mod archive;
mod disk;
mod find;
mod lines;
mod log;
mod log_file;
mod names;
mod position;
mod presence;
mod registry;
mod rotated;

pub use archive::ArchiveFormat;
pub use disk::{FileHandle, FileStat, FileSystem, HostFileSystem, nanoseconds};
pub use lines::LINE_BYTES_MAX;
pub use log::{TailNotice, TailOptions, TailStart, TailedLine, Tailer};
pub use log_file::ReadSize;
pub use position::ReadPosition;
pub use presence::PresenceCheck;
pub use registry::{FileRegistry, LEFT_MAX};
