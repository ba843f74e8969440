//! Tracks whether a component's queues hold data of a source that can wait. Such data must reach a
//! full destination, even after a reload or a restart has removed its source.

use std::{
    sync::OnceLock,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

use crate::{
    batch::{QueueKey, QueueLocation, Signal, Tenant},
    graph::ComponentContext,
    ingest::WAITING_INPUT_PREFIX,
};

/// Records are not committed in the order of their times, so slightly newer ones can precede them.
const REORDER_SECONDS: u64 = 10;

/// Orders the updates of all instances, because a counter can only be incremented.
#[derive(Default)]
struct UpdateLock(Mutex<()>);

/// The persistent time up to which a component's records may be from a source that can wait.
pub(super) struct WaitingInput {
    ctx: ComponentContext,
    /// A Unix second. It is opened on first use, because the WAL is not open during validation.
    until: OnceLock<Option<wal::PersistentCounter>>,
}

impl WaitingInput {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            ctx: ctx.clone(),
            until: OnceLock::new(),
        }
    }

    /// Records that such a source has a record with this time.
    pub(super) fn record(&self, accepted_at: SystemTime) {
        let second = unix_second(accepted_at) + REORDER_SECONDS;
        if let Some(until) = self.counter().filter(|until| until.get() != second) {
            let lock = self.ctx.services().shared_state::<UpdateLock>();
            let _guard = lock.0.lock();
            until.add(second.wrapping_sub(until.get()));
        }
    }

    /// Whether a tenant may have unacknowledged records of such a source.
    pub(super) fn is_pending(&self, tenant: &Tenant) -> bool {
        let until = self.counter().map_or(0, wal::PersistentCounter::get);
        let oldest = |signal| {
            let tenant = tenant.clone();
            let name = QueueKey { signal, tenant }.queue_name(self.ctx.id(), QueueLocation::First);
            self.ctx.services().wal().find_queue(&name)?.oldest()
        };
        let mut times = Signal::ALL.into_iter().filter_map(oldest);
        until > 0 && times.any(|time| unix_second(time) <= until)
    }

    fn counter(&self) -> Option<&wal::PersistentCounter> {
        // Only a name that is too long fails, and the names of the queues are then too long as well.
        let open = || {
            let name = format!("{WAITING_INPUT_PREFIX}{}", self.ctx.id());
            self.ctx.services().wal().open_counter(&name).ok()
        };
        self.until.get_or_init(open).as_ref()
    }
}

fn unix_second(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_secs()
}
