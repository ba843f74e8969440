//! Makes 0.3.0 refuse a WAL that it would misread. That version would send the data of earlier
//! revisions through the wrong processors. It takes a tail sampler's log queue, even an empty one,
//! for a span queue, and the sampler then fails.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use crate::{batch::is_sampler_logs, services::Services};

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
pub(crate) struct FormatFlag {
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

    /// Raises or lowers the WAL's format, if the reports and the queues require that.
    pub(crate) async fn write(&self, services: &Services) {
        let Some(wal) = services.opened_wal() else {
            return;
        };
        let mut written = self.written.lock().await;
        let data = self.components.lock().values().copied().max();
        let is_needed =
            data == Some(EarlierData::Present) || !wal.queue_names(is_sampler_logs).is_empty();
        if is_needed || data != Some(EarlierData::Unknown) {
            set_format(wal, &mut written, is_needed).await;
        }
    }

    /// Raises the WAL's format if a new queue requires that.
    pub(crate) async fn cover_queue(&self, wal: &wal::Wal, queue: &wal::Queue) {
        if is_sampler_logs(queue.name()) {
            set_format(wal, &mut *self.written.lock().await, true).await;
        }
    }
}

async fn set_format(wal: &wal::Wal, written: &mut Option<bool>, is_newest: bool) {
    if *written == Some(is_newest) {
        return;
    }
    let wal = wal.clone();
    match wal::spawn_blocking(move || wal.require_newest_format(is_newest)).await {
        Ok(Ok(())) => *written = Some(is_newest),
        Ok(Err(error)) => tracing::warn!("failed to update the WAL's format file: {error}"),
        // It is cancelled only when the runtime shuts down.
        Err(_) => {}
    }
}
