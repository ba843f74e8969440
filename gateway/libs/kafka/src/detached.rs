//! Runs blocking calls on detached threads. Unlike tokio's blocking pool, they do not delay
//! shutdown.

use std::{ops::Deref, thread};

use tokio::sync::oneshot;

use crate::{ErrorCode, KafkaError};

/// Starts `work` on a new thread.
pub(crate) fn spawn(work: impl FnOnce() + Send + 'static) -> Result<(), KafkaError> {
    let thread = thread::Builder::new().name("kafka".to_owned());
    thread.spawn(work).map(drop).map_err(|error| {
        KafkaError::new(
            ErrorCode::Fail,
            format!("failed to start a thread: {error}"),
        )
    })
}

/// Runs `work` on a new thread and returns its result.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KafkaError> + Send + 'static,
) -> Result<T, KafkaError> {
    let (sender, result) = oneshot::channel();
    spawn(move || drop(sender.send(work())))?;
    result
        .await
        .map_err(|_| KafkaError::new(ErrorCode::Fail, "the Kafka client panicked"))?
}

/// Drops a client on a new thread, because closing it waits for DNS lookups and brokers.
pub(crate) struct DetachedDrop<T: Send + 'static>(Option<T>);

impl<T: Send> DetachedDrop<T> {
    pub(crate) fn new(client: T) -> Self {
        Self(Some(client))
    }
}

impl<T: Send> Deref for DetachedDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("the client is only taken on drop")
    }
}

impl<T: Send> Drop for DetachedDrop<T> {
    fn drop(&mut self) {
        let client = self.0.take();
        // If no thread can be started, the client is dropped here.
        let _ = spawn(move || drop(client));
    }
}
