//! Decides for how long each container is read.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use engine::{
    discovery::Target,
    graph::{ComponentError, ConfigRevision, ReadPass, ReaderEnd},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use support::targets::ListVersion;
use tokio_util::sync::CancellationToken;

use super::{
    super::removal::{TargetRemoval, UnlistedAction, UnreadLog},
    SharedState,
    container::{ContainerTailer, StreamLabels},
};

/// The containers that have a target, by ID.
#[derive(Default)]
pub(super) struct ContainerList {
    pub(super) targets: BTreeMap<String, Target>,
    version: ListVersion,
    /// The removed containers that this instance continues for the previous one.
    resumed: BTreeMap<String, SelectedContainer>,
}

#[derive(Clone)]
struct SelectedContainer {
    target: Target,
    removal: Arc<TargetRemoval>,
    /// The last configuration that is known to select it.
    revision: ConfigRevision,
}

/// A removed container whose reader has stopped because its component got new arguments.
struct InterruptedContainer {
    host: String,
    container: SelectedContainer,
    unread: UnreadLog,
}

type InterruptedContainers = Mutex<Vec<InterruptedContainer>>;

impl SharedState {
    /// Publishes a list to the readers. Returns the removed containers that the previous instance was
    /// reading to their end, unless their suppliers have changed.
    pub(super) fn set_list(
        &self,
        targets: BTreeMap<String, Target>,
        version: ListVersion,
    ) -> BTreeMap<String, Target> {
        let interrupted: Arc<InterruptedContainers> = self.component.ctx.reload_state();
        let mut resumed = BTreeMap::new();
        for InterruptedContainer {
            host,
            container,
            unread,
        } in interrupted.lock().drain(..)
        {
            if targets.contains_key(&unread.container) {
                continue;
            }
            if host == self.component.arguments.host
                && container.removal.action(container.revision, version) == UnlistedAction::Finish
            {
                resumed.insert(unread.container, container);
            } else {
                self.unread.report(&unread, &container.removal, true);
            }
        }
        let finishing = resumed
            .iter()
            .map(|(id, container)| (id.clone(), container.target.clone()));
        let finishing = finishing.collect();
        self.list.send_replace(ContainerList {
            targets,
            version,
            resumed,
        });
        finishing
    }

    /// Reads a container until `stop` is cancelled, or to its end if discovery has removed it.
    pub(super) fn read(
        &self,
        id: String,
        labels: StreamLabels,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<(), ComponentError>> {
        // The list may have changed by the time the task is polled.
        let list = self.list.borrow();
        let listed = list.targets.get(&id).map(|target| SelectedContainer {
            target: target.clone(),
            removal: Arc::default(),
            revision: list.version.revision,
        });
        let container = listed.or_else(|| list.resumed.get(&id).cloned());
        drop(list);

        Box::pin(async move {
            let mut container = container.ok_or_else(|| format!("container {id} has no target"))?;
            let ctx = &self.component.ctx;
            let removal = container.removal.clone();
            let pass = ctx.reload_gate().pass_for(container.revision);
            let mut tailer = ContainerTailer::new(self, &id, labels, &removal, &pass)?;
            let followed = async {
                tailer.follow().await;
                stop.cancelled().await;
            };
            let is_interrupted = tokio::select! {
                biased;
                () = self.interrupt.cancelled() => true,
                () = self.follow_lists(&id, &mut container, &pass, &stop) => false,
                () = followed => false,
            };
            self.account_for(container, tailer.unread(), is_interrupted);
            // Entries in flight can still move the positions. An empty commit waits for them, even if
            // it fails.
            let _ = ctx.services().wal().commit(Vec::new()).await;
            Ok(())
        })
    }

    /// Renews the container's pass for as long as it is read. Returns when the reader must stop.
    async fn follow_lists(
        &self,
        id: &str,
        container: &mut SelectedContainer,
        pass: &ReadPass,
        stop: &CancellationToken,
    ) {
        let mut lists = self.list.subscribe();
        let removal = container.removal.clone();
        let mut timed_out = pin!(removal.timed_out());
        loop {
            let (is_listed, version) = {
                let list = lists.borrow_and_update();
                (list.targets.contains_key(id), list.version)
            };
            let is_changed = stop.is_cancelled();
            let action = (!is_listed).then(|| removal.action(container.revision, version));
            match action {
                None if is_changed => return,
                Some(UnlistedAction::Stop) => return,
                Some(UnlistedAction::Pause) => {}
                None | Some(UnlistedAction::Finish) => {
                    container.revision = version.revision;
                    pass.renew(version.revision);
                    if !is_listed {
                        removal.start();
                    }
                }
            }
            tokio::select! {
                _ = lists.changed() => {}
                () = stop.cancelled(), if !is_changed => {}
                () = &mut timed_out => return,
            }
        }
    }

    /// Counts what a stopped reader has left unread, unless another one continues its container.
    fn account_for(&self, container: SelectedContainer, unread: UnreadLog, is_interrupted: bool) {
        let ctx = &self.component.ctx;
        let end = ctx.reload_gate().end();
        let is_removed = end == Some(ReaderEnd::Removed);
        let list = self.list.borrow();
        if !is_removed && list.targets.contains_key(&unread.container) {
            return;
        }
        if is_interrupted
            && container.removal.has_started()
            && matches!(end, None | Some(ReaderEnd::Replaced))
            && ctx.services().shutdown().limits().is_none()
        {
            let host = self.component.arguments.host.clone();
            let interrupted: Arc<InterruptedContainers> = ctx.reload_state();
            return interrupted.lock().push(InterruptedContainer {
                host,
                container,
                unread,
            });
        }
        let is_reconfigured = is_removed || container.revision != list.version.revision;
        self.unread
            .report(&unread, &container.removal, is_reconfigured);
    }
}
