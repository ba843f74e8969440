//! Gives each write an ID that its retries share, so that a store can discard duplicates.

use std::{
    sync::{Arc, OnceLock},
    time::UNIX_EPOCH,
};

use engine::{delivery::ExportRequest, graph::ComponentContext};
use indexmap::IndexSet;
use parking_lot::Mutex;
use syntax::stdlib::{Environment, System};
use uuid::{Builder, Uuid};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// Equal writes were accepted in the same millisecond, so they are close to each other in the queue.
const RECENT_IDS_MAX: usize = 8192;

/// The IDs of the writes that are in flight or were stored recently.
#[derive(Default)]
struct RecentIds(Mutex<IndexSet<Uuid>>);

/// Derives the IDs of one exporter's writes.
pub(crate) struct WriteIds {
    ctx: ComponentContext,
    /// Identifies the node and the component.
    sender: OnceLock<String>,
    recent: Arc<RecentIds>,
}

impl WriteIds {
    pub(crate) fn new(ctx: &ComponentContext) -> Self {
        Self {
            ctx: ctx.clone(),
            sender: OnceLock::new(),
            recent: ctx.reload_state(),
        }
    }

    /// Returns the ID for a write of `content`, which is all or part of the request.
    ///
    /// Splitting a batch of repeated lines gives equal requests, which must all be stored. An ID is
    /// therefore used again only after its write has failed, or after a restart.
    pub(crate) fn claim(&self, request: &ExportRequest, content: &[u8]) -> WriteClaim<'_> {
        let sender = self.sender.get_or_init(|| self.describe_sender());
        let seed = xxh3_64(format!("{sender}\0{}", request.tenant.as_str()).as_bytes());
        let mut hash = xxh3_128_with_seed(content, seed);
        let since_epoch = request.accepted_at.duration_since(UNIX_EPOCH);
        let milliseconds = since_epoch.unwrap_or_default().as_millis() as u64;

        let mut recent = self.recent.0.lock();
        if recent.len() >= RECENT_IDS_MAX {
            recent.drain(..RECENT_IDS_MAX / 2);
        }
        loop {
            let [_, _, _, _, _, _, low_bytes @ ..] = hash.to_be_bytes();
            let id = Builder::from_unix_timestamp_millis(milliseconds, &low_bytes).into_uuid();
            if recent.insert(id) {
                return WriteClaim {
                    id,
                    release_to: Some(&self.recent),
                };
            }
            hash = hash.wrapping_add(1);
        }
    }

    fn describe_sender(&self) -> String {
        let services = self.ctx.services();
        let node = services.cluster().member().or_else(|| System.hostname());
        let storage = services
            .storage()
            .and_then(|path| std::path::absolute(path).ok());

        format!(
            "{}\0{}\0{}",
            node.unwrap_or_default(),
            storage.unwrap_or_default().display(),
            self.ctx.id()
        )
    }
}

/// The ID of a write in flight. Dropping it leaves the ID to the retry.
pub(crate) struct WriteClaim<'a> {
    /// A version 7 UUID, which sorts by the time of acceptance.
    pub(crate) id: Uuid,
    release_to: Option<&'a RecentIds>,
}

impl WriteClaim<'_> {
    /// Records that the write is stored, so that no other write gets its ID.
    pub(crate) fn confirm(mut self) {
        self.release_to = None;
    }
}

impl Drop for WriteClaim<'_> {
    fn drop(&mut self) {
        if let Some(recent) = self.release_to {
            recent.0.lock().shift_remove(&self.id);
        }
    }
}
