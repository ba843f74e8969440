//! Keeps queued data from following an edit to a backend with another URL and another tenant or user.
//!
//! Such queues are renamed, together with their dead letters. They then have no consumer until an
//! operator moves them, or the destination has their account again.

use std::collections::BTreeSet;

use super::QueueSender;
use crate::{
    batch::{
        QueueKey, QueueLocation, capped_letters_name, component_of, dead_letters_name,
        dead_letters_of, has_capped_letters, parse_dead_letters_name, set_aside_from,
        set_aside_name,
    },
    boxed,
    services::{BackendAccount, limit_dead_letters},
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
            self.account.record(wal, &name)?;
            self.name.register_shared_name(services, self.account);
            Ok::<(), wal::Error>(())
        };
        self.claimed.get_or_try_init(claim).await.copied()
    }

    /// Renames the queues of `owner` if their data must not reach this destination's backend.
    ///
    /// # Errors
    /// If the WAL cannot be written.
    #[boxed]
    pub async fn set_aside_unrelated(&self, owner: &str) -> Result<(), wal::Error> {
        let wal = self.ctx.services().wal().clone();
        let previous = BackendAccount::recorded(&wal, owner);
        if !previous.is_unrelated_to(self.account) {
            return Ok(());
        }
        let owner = owner.to_owned();
        let renamed = wal::spawn_blocking(move || set_aside(&wal, &owner, previous)).await;
        renamed.unwrap_or(Err(wal::Error::Closed))
    }

    /// Whether it delivers the queues of `owner`, because it has replaced that endpoint or has
    /// returned to the account of queues that were set aside.
    pub(super) fn inherits(&self, owner: &str) -> bool {
        let wal = self.ctx.services().wal();
        match set_aside_from(owner) {
            Some(origin) => {
                (*origin == *self.name() || self.name.inherits(wal, origin))
                    && BackendAccount::recorded(wal, owner) == self.account
            }
            None => self.name.inherits(wal, owner),
        }
    }
}

/// The destination whose data or dead letters a queue holds.
fn owner_of(queue: &str) -> Option<&str> {
    dead_letters_of(queue).or_else(|| Some(QueueKey::parse(queue)?.0))
}

/// The name that a queue has under another owner.
fn name_under(queue: &str, owner: &str) -> Option<String> {
    Some(match parse_dead_letters_name(queue) {
        Some((tenant, _)) if has_capped_letters(queue) => capped_letters_name(owner, tenant),
        Some((tenant, _)) => dead_letters_name(owner, tenant),
        None => {
            let (_, key) = QueueKey::parse(queue)?;
            key.queue_name(owner, QueueLocation::from_queue_name(queue))
        }
    })
}

/// Renames empty queues too, because the previous instance may still write to them. Blocks.
fn set_aside(wal: &wal::Wal, owner: &str, account: BackendAccount) -> Result<(), wal::Error> {
    let component = component_of(owner);
    let mut queues = wal.queue_names(|queue| owner_of(queue).map(component_of) == Some(component));
    let owners: BTreeSet<&str> = queues.iter().filter_map(|queue| owner_of(queue)).collect();
    if !owners.contains(owner) {
        return Ok(());
    }
    let mut number = 1;
    while owners.contains(set_aside_name(owner, number).as_str()) {
        number += 1;
    }
    let name = set_aside_name(owner, number);

    queues.retain(|queue| owner_of(queue) == Some(owner));
    let renamed = queues.into_iter().filter_map(|queue| {
        let new = name_under(&queue, &name)?;
        Some((queue, new))
    });
    let renamed: Vec<_> = renamed.collect();
    account.record(wal, &name)?;
    wal.rename_queues(renamed.clone())?;

    let mut has_data = false;
    for queue in renamed.iter().filter_map(|(_, new)| wal.find_queue(new)) {
        limit_dead_letters(&queue);
        has_data |= queue.pending_records() > 0;
    }
    if has_data {
        tracing::warn!(
            component,
            queue = name,
            "the URL and the tenant or user have both changed, so the queued data is not sent; \
             restore them, or use `corten queue move` or `corten queue drop`"
        );
    }
    Ok(())
}
