//! The error that the command line reports.

/// The error of a command. It is only printed, so `?` converts any error or message into it.
pub(crate) type CommandError = Box<dyn std::error::Error + Send + Sync>;
