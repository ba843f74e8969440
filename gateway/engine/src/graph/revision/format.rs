//! Makes 0.3.0 refuse the WAL while it holds data of earlier revisions. That version ignores the
//! marks of records, and would send the data through the wrong processors.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use crate::services::Services;

/// Whether a component has data of a revision with another text than the running one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EarlierData {
    Absent,
    /// The data from before the start has not been read yet.
    Unknown,
    Present,
}

/// The format that the components of the process need.
#[derive(Default)]
pub(in crate::graph) struct FormatFlag {
    /// The entry of a stopped component stays, because its data does.
    components: Mutex<HashMap<Arc<str>, EarlierData>>,
    /// The last value that was written.
    written: tokio::sync::Mutex<Option<bool>>,
}

impl FormatFlag {
    pub(super) fn report(&self, component: &Arc<str>, data: EarlierData) {
        let mut components = self.components.lock();
        match data {
            EarlierData::Absent => components.remove(component),
            _ => components.insert(component.clone(), data),
        };
    }

    /// Raises or lowers the WAL's format, if the reports require that.
    pub(in crate::graph) async fn write(&self, services: &Services) {
        let mut written = self.written.lock().await;
        let data = self.components.lock().values().copied().max();
        let is_present = data == Some(EarlierData::Present);
        if data == Some(EarlierData::Unknown) || *written == Some(is_present) {
            return;
        }
        let Some(wal) = services.opened_wal().cloned() else {
            return;
        };

        *written = None;
        let result = wal::spawn_blocking(move || wal.require_newest_format(is_present)).await;
        match result {
            Ok(Ok(())) => *written = Some(is_present),
            // Both happen only during a shutdown.
            Ok(Err(wal::Error::Closed)) | Err(_) => {}
            Ok(Err(error)) => tracing::warn!("failed to update the WAL's format: {error}"),
        }
    }
}
