//! Applies the rules of [`crate::delivery::accounts`] to the queues that a sender would deliver.

use super::QueueSender;
use crate::{
    batch::set_aside_from,
    boxed,
    delivery::accounts::{QueuedAccounts, record_account},
};

impl QueueSender {
    /// Sets aside the data of other accounts. It must precede every use of the queues.
    #[boxed]
    pub(super) async fn claim_queues(&self) -> Result<(), wal::Error> {
        let claim = || async {
            let services = self.ctx.services();
            let wal = services.wal();
            let name = self.name();
            for owner in self.name.predecessors(wal) {
                self.set_aside_unrelated(&owner).await?;
            }
            self.set_aside_unrelated(&name).await?;
            record_account(wal, &name, self.account)?;
            self.name.register_shared_name(services, self.account);
            Ok::<(), wal::Error>(())
        };
        self.claimed.get_or_try_init(claim).await.copied()
    }

    /// Renames the queues of `owner` whose data must not reach this destination's backend.
    ///
    /// # Errors
    /// If the WAL cannot be written.
    #[boxed]
    pub async fn set_aside_unrelated(&self, owner: &str) -> Result<(), wal::Error> {
        let wal = self.ctx.services().wal().clone();
        // The queues hold copies from a shared log's topic, which only the last account selects.
        let queued = if self.ctx.services().shared_log().reads_outboxes() {
            QueuedAccounts::current(&wal, owner)
        } else {
            QueuedAccounts::load(&wal, owner)
        };
        let account = self.account;
        if !queued.is_unrelated_to(account) {
            return Ok(());
        }
        let owner = owner.to_owned();
        let renamed = wal::spawn_blocking(move || queued.set_aside(&wal, &owner, account, None));
        renamed.await.unwrap_or(Err(wal::Error::Closed))
    }

    /// Whether it delivers the queues of `owner`, because it has replaced that endpoint or has
    /// returned to the account of queues that were set aside.
    pub(super) fn inherits(&self, owner: &str) -> bool {
        let wal = self.ctx.services().wal();
        let Some(origin) = set_aside_from(owner) else {
            return self.name.inherits(wal, owner);
        };
        if *origin != *self.name() && !self.name.inherits(wal, origin) {
            return false;
        }
        let queued = QueuedAccounts::load(wal, owner);
        let mut accounts = [self.account, self.name.unrecorded_account()].into_iter();
        accounts.any(|account| queued.contains(account) && !queued.is_unrelated_to(account))
    }
}
