//! Gives the WAL the newest format only while its contents need it, so that a rollback is possible
//! at all other times.

use crate::error::Error;
use crate::format::metadata::{FORMAT, NEWEST_FORMAT};
use crate::format::version;
use crate::log::writer::WalWriter;

impl WalWriter {
    pub(super) fn require_newest_format(&mut self, is_required: bool) -> Result<(), Error> {
        self.may_lower_format = !is_required;
        if !is_required {
            // After a failed removal, the index lacks the queue until the store is reopened.
            self.ensure_open()
                .map_err(|error| Error::Store(error.to_string()))?;
        }
        self.update_format()
    }

    /// Call this before the queue is stored, so that no crash leaves it in the older format.
    pub(super) fn raise_format_for(&self, queue: &str) -> Result<(), Error> {
        if (self.shared.options.needs_newest_format)(queue) {
            self.write_format(NEWEST_FORMAT)?;
        }
        Ok(())
    }

    pub(super) fn lower_format_after(&self, removed_queue: &str) {
        if (self.shared.options.needs_newest_format)(removed_queue)
            && let Err(error) = self.update_format()
        {
            tracing::warn!("failed to lower the WAL's format: {error}");
        }
    }

    fn update_format(&self) -> Result<(), Error> {
        let needs_newest = self.shared.options.needs_newest_format;
        let index = self.shared.index();
        let is_needed =
            !self.may_lower_format || index.queues.values().any(|queue| needs_newest(&queue.name));
        drop(index);
        self.write_format(if is_needed { NEWEST_FORMAT } else { FORMAT })
    }

    fn write_format(&self, format: u32) -> Result<(), Error> {
        version::set(&self.shared.options.path, format)
            .map_err(|error| Error::Store(format!("cannot write the format version file: {error}")))
    }
}
