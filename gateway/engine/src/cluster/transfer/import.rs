//! Receives chunks and polls from other members.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, RwLock},
    time::Instant,
};

use super::{
    ComponentTransfer, KeyedState, StateChunk,
    message::{EXPORTING, TransferRequest},
};
use crate::{
    batch::Refusal,
    cluster::{PeerService, RequestMemory, ServiceResult},
};

/// The number of chunks whose retries are recognised. A sender retries for a few seconds.
const RECENT_CHUNKS_MAX: usize = 4096;

/// Passes each chunk to the component once.
#[derive(Default)]
pub(super) struct ChunkImporter {
    /// Weak, because the state usually holds its transfer.
    state: Mutex<Option<Weak<dyn KeyedState>>>,
    /// By chunk ID. A cell is set once its chunk is imported.
    recent_chunks: Mutex<VecDeque<(u64, Arc<OnceCell<()>>)>>,
    /// Each import in progress holds a read lock.
    in_progress: RwLock<()>,
    last_import: Mutex<Option<Instant>>,
}

impl ChunkImporter {
    pub(super) fn set_state(&self, state: &Arc<dyn KeyedState>) {
        *self.state.lock() = Some(Arc::downgrade(state));
    }

    /// Waits for the imports in progress, whose keys may have moved again.
    pub(super) async fn wait_until_idle(&self) {
        drop(self.in_progress.write().await);
    }

    pub(super) fn last_import(&self) -> Option<Instant> {
        *self.last_import.lock()
    }

    async fn import_once(
        &self,
        chunk_id: u64,
        import: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        let imported = self.track_chunk(chunk_id);
        imported.get_or_try_init(|| import).await?;
        *self.last_import.lock() = Some(Instant::now());
        Ok(())
    }

    fn track_chunk(&self, chunk_id: u64) -> Arc<OnceCell<()>> {
        let mut recent = self.recent_chunks.lock();
        if let Some((_, imported)) = recent.iter().find(|(id, _)| *id == chunk_id) {
            return imported.clone();
        }

        let imported = Arc::new(OnceCell::new());
        recent.push_front((chunk_id, imported.clone()));
        recent.truncate(RECENT_CHUNKS_MAX);
        imported
    }
}

impl ComponentTransfer {
    async fn import_chunk(&self, ring: Option<u64>, chunk: StateChunk) -> Result<(), Refusal> {
        let _in_progress = self.importer.in_progress.read().await;
        if ring != Some(self.current_owners().fingerprint()) {
            return Err(import_refusal("the recipient uses a different ring"));
        }

        let state = self.importer.state.lock().as_ref().and_then(Weak::upgrade);
        state.ok_or_else(not_running)?.import(chunk).await
    }
}

pub(in crate::cluster) struct TransferHandler(pub(super) Weak<ComponentTransfer>);

impl PeerService for TransferHandler {
    const NAME: &'static str = "state of ";
    type Request = TransferRequest;
    type Response = String;

    async fn respond(&self, call: TransferRequest, memory: RequestMemory) -> ServiceResult<Self> {
        let transfer = self.0.upgrade().ok_or_else(not_running)?;
        let Some(chunk_id) = call.chunk_id else {
            let is_finished = transfer.has_exported(call.ring);
            return Ok(if is_finished { "" } else { EXPORTING }.to_owned());
        };

        // In a task, so that a sender's timeout cannot interrupt the import.
        let task = tokio::spawn(async move {
            let _memory = memory;
            let import = transfer.import_chunk(call.ring, call.chunk);
            transfer.importer.import_once(chunk_id, import).await
        });
        task.await.map_err(import_refusal)??;
        Ok(String::new())
    }
}

fn not_running() -> Refusal {
    import_refusal("the component is not running")
}

fn import_refusal(cause: impl std::fmt::Display) -> Refusal {
    Refusal::unavailable("peer", format!("failed to import state: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn chunk_is_imported_once_however_it_is_retried() {
        let importer = ChunkImporter::default();
        let imports = Cell::new(0);
        let import = async || {
            tokio::task::yield_now().await;
            imports.set(imports.get() + 1);
            Ok(())
        };

        let refused = importer.import_once(1, async { Err(not_running()) });
        refused.await.unwrap_err();
        tokio::try_join!(
            importer.import_once(1, import()),
            importer.import_once(1, import())
        )
        .unwrap();
        importer.import_once(1, import()).await.unwrap();
        assert_eq!(imports.get(), 1);

        importer.import_once(2, import()).await.unwrap();
        assert_eq!(imports.get(), 2);
    }
}
