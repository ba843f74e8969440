//! Reads the objects of one kind and namespace.

use std::{convert::Infallible, sync::Arc};

use engine::graph::{ComponentContext, Health, StateKind, StatePublisher};
use futures::StreamExt;
use http::StatusCode;
use kube::{Client, runtime::watcher::DefaultBackoff};
use support::{
    positions::TargetPosition,
    source_output::{AttachedState, SourceOutput},
};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{
    ObjectBlock, ReadMode,
    records::{ObjectRecords, RecordFormat},
};
use crate::polling::kubernetes::{
    ApiError,
    collection::{ChangeType, ObjectCollection, PAGE_SIZE, REOPEN_DELAY, discover_api},
};

/// The state that all readers of a component share.
pub(super) struct ReaderContext {
    pub(super) client: Client,
    pub(super) output: SourceOutput,
    pub(super) format: RecordFormat,
    pub(super) includes_initial_state: bool,
    pub(super) states: StatePublisher,
    pub(super) ctx: ComponentContext,
}

pub(super) struct ObjectReader {
    pub(super) shared: Arc<ReaderContext>,
    pub(super) key: u64,
    pub(super) block: ObjectBlock,
    pub(super) namespace: String,
    /// The last resource version that is in the WAL, or 0 if it is not a number.
    pub(super) position: TargetPosition<1>,
}

impl ObjectReader {
    pub(super) async fn run(self) {
        let mut version = self
            .position
            .get()
            .filter(|stored| *stored != [0])
            .map(|[stored]| stored.to_string());
        let mut backoff = DefaultBackoff::default();
        loop {
            let Err(error) = self.read(&mut version).await;
            if error.has_status(StatusCode::GONE) && version.take().is_some() {
                let component = &**self.shared.ctx.id();
                let resource = self.block.name.as_str();
                tracing::warn!(
                    component,
                    resource,
                    "the resource version has expired; any changes since then are missed"
                );
            } else {
                self.report(Some(error));
            }
            sleep(backoff.next().unwrap_or(REOPEN_DELAY)).await;
        }
    }

    fn report(&self, error: Option<ApiError>) {
        let ReaderContext { states, ctx, .. } = &*self.shared;
        let resource = &self.block.name;
        // Several readers can select the same resource.
        let name = format!("{resource}/{:x}", self.key);
        let Some(error) = error else {
            states.set(
                &name,
                StateKind::Working,
                format_args!("reading {resource}"),
            );
            return ctx.report(Health::healthy("reading objects"));
        };

        let message = format!("failed to read {resource}: {error}");
        if states.set(&name, StateKind::Failed, &message) {
            tracing::warn!(component = &**ctx.id(), "{message}");
        }
    }

    async fn read(&self, version: &mut Option<String>) -> Result<Infallible, ApiError> {
        let client = &self.shared.client;
        let block = &self.block;
        let api = discover_api(client, &block.group, &block.name).await?;
        let mut collection = ObjectCollection::new(client, &api, &self.namespace, &block.name);
        collection.label_selector.clone_from(&block.label_selector);
        collection.field_selector.clone_from(&block.field_selector);
        if block.mode == ReadMode::Pull {
            let mut ticks = interval(block.interval);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                ticks.tick().await;
                self.forward_list(&collection, None).await?;
                self.report(None);
            }
        }
        let version = match version {
            Some(version) => version,
            None => version.insert(self.start_version(&collection).await?),
        };
        loop {
            self.forward_changes(&collection, version).await?;
            sleep(REOPEN_DELAY).await;
        }
    }

    async fn start_version(&self, collection: &ObjectCollection) -> Result<String, ApiError> {
        let version = if self.shared.includes_initial_state {
            self.forward_list(collection, Some("ADDED")).await?
        } else {
            collection.list(1, None).await?.version
        };
        self.forward(ObjectRecords::default(), Some(&version)).await;
        Ok(version)
    }

    /// Returns the resource version of the list.
    async fn forward_list(
        &self,
        collection: &ObjectCollection,
        change: Option<&str>,
    ) -> Result<String, ApiError> {
        let mut next = None;
        loop {
            let page = collection.list(PAGE_SIZE, next).await?;
            let mut records = ObjectRecords::default();
            for object in page.objects {
                records.push(&self.block.name, change, object);
            }
            self.forward(records, None).await;
            next = page.next;
            if next.is_none() {
                return Ok(page.version);
            }
        }
    }

    async fn forward_changes(
        &self,
        collection: &ObjectCollection,
        version: &mut String,
    ) -> Result<(), ApiError> {
        // Changes that arrive during one commit share the next one.
        let mut chunks = collection
            .watch(version)
            .await?
            .ready_chunks(PAGE_SIZE as usize);
        self.report(None);

        while let Some(chunk) = chunks.next().await {
            let mut records = ObjectRecords::default();
            let result = chunk
                .into_iter()
                .try_for_each(|change| -> Result<(), ApiError> {
                    let change = change?;
                    *version = change.version;
                    let name = match change.kind {
                        ChangeType::Added => "ADDED",
                        ChangeType::Modified => "MODIFIED",
                        ChangeType::Deleted => "DELETED",
                        ChangeType::Bookmark => return Ok(()),
                    };
                    if !self.block.exclude_watch_type.contains(&change.kind) {
                        match self.shared.format {
                            RecordFormat::Object => {
                                records.push(&self.block.name, Some(name), change.object)
                            }
                            RecordFormat::Event => records.push_event(&change.object),
                        }
                    }
                    Ok(())
                });

            self.forward(records, Some(version.as_str())).await;
            result?;
        }
        Ok(())
    }

    /// Commits the records together with the position after them.
    async fn forward(&self, records: ObjectRecords, version: Option<&str>) {
        let position = version.map(|version| [version.parse::<u64>().unwrap_or_default()]);
        if let Some(payload) = records.into_payload() {
            let notes = position
                .map(|position| self.position.to(position))
                .unwrap_or_default();
            let attached = AttachedState {
                notes,
                ..AttachedState::default()
            };
            if let Err(refused) = self.shared.output.forward(payload, attached).await {
                refused.skip();
            }
        } else if let Some(position) = position {
            self.position.set(position);
        }
    }
}
