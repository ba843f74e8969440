//! Stores the rejected items of a finished request as dead letters.

use std::{
    collections::BTreeMap,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use futures::FutureExt;
use tokio::time::Instant;

use super::{histograms::RequestHistograms, progress::RequestProgress};
use crate::{
    batch::CodecError,
    delivery::{
        DeadLetter, DeadLetters,
        consumer::{
            QueueConsumer,
            window::merged_request::{MergedRequest, items_within},
        },
    },
};

/// How long dead letters wait for space, which is enough for a briefly full WAL to free some.
const DEAD_LETTER_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between attempts to write dead letters.
const DEAD_LETTER_RETRY: Duration = Duration::from_secs(1);

impl QueueConsumer {
    /// Stores the dead letters of a request. If the WAL stays full they are dropped, because a queue
    /// must not stall for data that will never be delivered.
    pub(super) async fn write_dead_letters(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) {
        let component = &self.sender.component;
        let letters = match self.dead_letters(request, progress).await {
            Ok(letters) if letters.is_empty() => return,
            Ok(letters) => letters,
            Err(error) => {
                tracing::error!(%component, "failed to build dead letters; dropping the items: {error}");
                return progress.discard_dead_letters();
            }
        };

        let mut by_reason: BTreeMap<(&str, bool), (u64, &str)> = BTreeMap::new();
        for letter in &letters {
            by_reason
                .entry((&letter.reason, letter.request_items.is_some()))
                .or_insert((0, &letter.message))
                .0 += letter.items;
        }
        for ((reason, is_partly_stored), (items, message)) in by_reason {
            let signal = &self.sender.key.signal;
            let tenant = &self.sender.key.tenant;
            if self.may_log("dead_letter") {
                tracing::error!(
                    %component, %signal, %tenant, items, reason,
                    partly_stored = is_partly_stored.then_some(true),
                    "permanent error from the backend: {message}"
                );
            }
            self.ctx.states().bad_input(
                reason,
                format_args!("the backend rejected {signal} permanently: {message}"),
            );
        }

        let store = DeadLetters::new(self.ctx.services().wal().clone())
            .weighted(self.ctx.services().tenants().weights());
        let deadline = Instant::now() + DEAD_LETTER_TIMEOUT;
        while let Err(error) = store.write_dead_letters(component, &letters).boxed().await {
            let is_permanent = matches!(error, wal::CommitError::TooLarge { .. });
            if is_permanent || Instant::now() >= deadline {
                tracing::error!(%component, "failed to store dead letters; dropping the items: {error}");
                return progress.discard_dead_letters();
            }
            tokio::time::sleep(DEAD_LETTER_RETRY).await;
        }
    }

    /// Builds one dead letter for each partly stored sub-request, and one for each record and range
    /// of other rejected items.
    async fn dead_letters(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
    ) -> Result<Vec<DeadLetter>, CodecError> {
        let mut letters = Vec::new();
        let histograms = LazyLock::new(|| RequestHistograms::new(request));
        for loss in progress.losses() {
            let Some(message) = &loss.message else {
                continue;
            };
            let kept = progress.items(loss.partly_stored.as_ref().unwrap_or(&loss.range));
            for ((record, span), (position, _)) in request.spans().zip(&request.entries) {
                let Some(first) = items_within(&kept, &span).first() else {
                    continue;
                };
                let (items, counted) = match loss.partly_stored {
                    Some(_) => (&kept[..], loss.items()),
                    None => {
                        let items = items_within(&kept, &span);
                        (items, items.len() as u64)
                    }
                };
                letters.push(DeadLetter {
                    key: self.sender.key.clone(),
                    origin: position.sequence(),
                    first: first - span.start,
                    items: counted,
                    request_items: loss.partly_stored.as_ref().map(|_| items.len() as u64),
                    is_capped: loss.is_capped || histograms.are_rejected(loss.reason, items),
                    reason: loss.reason.to_owned(),
                    message: message.clone(),
                    refused_at: SystemTime::now(),
                    accepted_at: record.accepted_at,
                    frame: request.frame_with(items, record.frame.codec).await?,
                    metadata: record.metadata.clone(),
                    merging: record.merging,
                });
                if loss.partly_stored.is_some() {
                    break;
                }
            }
        }

        // A replay sends them in this order, in which each series must be ascending.
        letters.sort_by_key(|letter| (letter.origin, letter.first));
        Ok(letters)
    }
}
