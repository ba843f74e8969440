//! Releases offsets for commit, and moves parked records and dead letters with their partitions.

use std::{collections::BTreeSet, time::Duration};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{BACKOFF, CopyError, POLL_INTERVAL, TopicReader};
use crate::held::{HeldKind, HeldReplica};

/// How often to look for records that a partition's previous owner has written late.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct CheckpointWriter<'a> {
    reader: &'a TopicReader,
    parked: Mutex<HeldReplica<'a>>,
    letters: Mutex<HeldReplica<'a>>,
}

impl<'a> CheckpointWriter<'a> {
    pub(super) fn new(reader: &'a TopicReader) -> Self {
        Self {
            reader,
            parked: Mutex::new(HeldReplica::new(reader, HeldKind::Parked)),
            letters: Mutex::new(HeldReplica::new(reader, HeldKind::DeadLetters)),
        }
    }

    pub(super) async fn run(&self) {
        self.reader.until_joined().await;
        tokio::join!(
            Box::pin(self.write_checkpoints()),
            Box::pin(self.follow_assignments(HeldKind::Parked)),
            Box::pin(self.follow_assignments(HeldKind::DeadLetters)),
        );
    }

    /// Leaves the parked records to the next owner. Letters stay, so that they can be read offline.
    pub(super) async fn finish(&self) -> Result<(), CopyError> {
        // A record is deleted one pass after it was found to be finished.
        self.replicate().await?;
        self.replicate().await?;

        let mut parked = self.parked.lock().await;
        if self.reader.has_successor() && parked.has_records() {
            parked.follow_assignment(&BTreeSet::new()).await?;
        }
        Ok(())
    }

    async fn write_checkpoints(&self) {
        let window = &self.reader.topic.window;
        loop {
            let checkpoint = window.checkpoint();
            let result = self.replicate().await;
            if result.is_ok() {
                window.publish(checkpoint);
            }
            self.report("replicate parked data and dead letters", result)
                .await;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletions come last, because a parked record can become a dead letter.
    async fn replicate(&self) -> Result<(), CopyError> {
        let finished_parked = self.parked.lock().await.write_new().await?;
        let finished_letters = self.letters.lock().await.write_new().await?;
        self.parked
            .lock()
            .await
            .delete_finished(finished_parked)
            .await?;
        self.letters
            .lock()
            .await
            .delete_finished(finished_letters)
            .await
    }

    async fn follow_assignments(&self, kind: HeldKind) {
        let window = &self.reader.topic.window;
        let (replica, action) = match kind {
            HeldKind::Parked => (&self.parked, "restore parked data"),
            HeldKind::DeadLetters => (&self.letters, "restore dead letters"),
        };

        while !self.reader.stop.is_cancelled() {
            let assignment = window.assignment();
            let result = replica
                .lock()
                .await
                .follow_assignment(&assignment.partitions)
                .await;
            if !self.report(action, result).await {
                continue;
            }
            if kind == HeldKind::Parked {
                window.set_restored(&assignment);
            }

            let followed_at = Instant::now();
            while window.assignment() == assignment && followed_at.elapsed() < REFRESH_INTERVAL {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Updates the topic's health, backs off after a failure, and returns whether the action succeeded.
    async fn report(&self, action: &'static str, result: Result<(), CopyError>) -> bool {
        let state = &self.reader.topic.state;
        let Err(error) = result else {
            state.lock().held_errors.remove(action);
            return true;
        };
        state
            .lock()
            .held_errors
            .insert(action, format!("failed to {action}: {error}"));
        sleep(BACKOFF).await;
        false
    }
}
