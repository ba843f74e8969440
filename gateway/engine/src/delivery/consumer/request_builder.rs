//! Where a lane reads, and how records become a request: one that failed before, with its old bounds, or a new one.

use std::time::Duration;

use crate::delivery::permits::RequestPermit;
use tokio::time::Instant;

use super::{QueueConsumer, merged_request::MergedRequest, retry::RetryState};
use crate::delivery::bisect::progress::Progress;

/// How soon a request follows another if it may still grow. Where there are hundreds of small ones a second, a
/// few go as one, which costs the backend and this process a fraction; nobody waits for their delivery.
const PACE: Duration = Duration::from_millis(10);

/// How long to wait for a record of a failed request to come from the disk. It is there, unless it
/// was dropped to make room.
pub(crate) const READ_WAIT: Duration = Duration::from_secs(5);

/// Why a lane cannot read on.
pub(crate) enum ReadError {
    Log(wal::Error),
    /// A record has something that this version does not know.
    Newer(String),
}

impl From<wal::Error> for ReadError {
    fn from(error: wal::Error) -> Self {
        Self::Log(error)
    }
}

/// A request that is being put together.
struct Pending {
    gathered: MergedRequest,
    /// How far it had come, if it failed before.
    again: Option<Progress>,
    /// When it no longer waits for more records.
    deadline: Instant,
}

/// Where the lane reads, and what it has read but not sent.
pub(crate) struct RequestBuilder {
    reader: wal::Reader,
    pending: Option<Pending>,
    /// A record that did not go into the request before it.
    next: Option<wal::Entry>,
    /// When the next request may go, if it may still grow.
    due: Instant,
}

impl RequestBuilder {
    pub(crate) fn new(reader: wal::Reader) -> Self {
        Self {
            reader,
            pending: None,
            next: None,
            due: Instant::now(),
        }
    }

    /// Reads the next request and how far it had come, and waits for its turn. May be cancelled at any await; what
    /// was read stays here.
    pub(crate) async fn gather(
        &mut self,
        lane: &QueueConsumer,
        course: &mut RetryState,
    ) -> Result<(MergedRequest, Progress, RequestPermit), ReadError> {
        let (merging, codec) = (lane.settings.merging, lane.context.codec);
        if self.pending.is_none() {
            let first = match self.next.take() {
                Some(entry) => entry,
                None => self.reader.next().await?,
            };
            let gathered = lane.gathered(&first).map_err(ReadError::Newer)?;
            let again = course.resume(first.position);
            let deadline = match (&again, gathered.first().merging.or(merging)) {
                (Some(_), _) => Instant::now() + READ_WAIT,
                (None, Some(merging)) => {
                    Instant::now() + Duration::from_millis(merging.wait_milliseconds)
                }
                (None, None) => self.due,
            };
            self.pending = Some(Pending {
                gathered,
                again,
                deadline,
            });
        }
        while let Some(pending) = &mut self.pending {
            let last = pending.again.as_ref().and_then(|progress| progress.last);
            let complete = match last {
                Some(last) => pending.gathered.last() >= last,
                None => pending.gathered.is_full(codec, merging),
            };
            // What stands behind the request waits already, if this is not the first look.
            if complete || self.next.is_some() {
                break;
            }
            let entry = match self.reader.try_next()? {
                Some(entry) => entry,
                None if Instant::now() >= pending.deadline => break,
                None => match tokio::time::timeout_at(pending.deadline, self.reader.next()).await {
                    Ok(entry) => entry?,
                    Err(_) => break,
                },
            };
            let beyond = last.is_some_and(|last| entry.position > last);
            if beyond || !pending.gathered.add(&entry, codec, merging) {
                self.next = Some(entry);
                break;
            }
        }
        self.reader.note().await;
        // Closed only when the process ends.
        let permit = lane.context.permits.acquire().await;
        self.due = Instant::now() + PACE;
        let Some(Pending {
            gathered, again, ..
        }) = self.pending.take()
        else {
            return Err(ReadError::Log(wal::Error::Closed));
        };
        let progress = again.unwrap_or_else(|| {
            let mut progress = Progress::default();
            progress.attempted = gathered.first_position() < course.handed_out;
            progress
        });
        Ok((gathered, progress, permit))
    }
}
