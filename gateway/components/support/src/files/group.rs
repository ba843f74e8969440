//! Reads the files of one poll in one blocking call, and commits their lines as one batch.
//!
//! A group never waits for space or a rate limit. If its batch is refused, each file retries on its
//! own, so a file whose queue is full delays no other.

use std::{sync::Arc, time::Duration};

use tail::ReadSize;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    LineBuffer, TailContext,
    line_batch::{LineBatch, add_drops, merge_payloads},
    reader::{BLOCKED_AFTER, LARGE_READ_BYTES, LINES_AT_ONCE, TailedFile},
};
use crate::{clock, source_output::AttachedState};

/// Approximate maximum size of a group's lines.
const GROUP_BYTES: u64 = 768 << 10;

/// Maximum number of files in a group.
const GROUP_FILES: usize = 512;

/// A file with more unread data than this fills batches of its own.
const FILE_BYTES: u64 = 128 << 10;

/// Smaller groups wait for more lines, because each commit writes several disk blocks.
const SMALL_BYTES: u64 = 64 << 10;

/// How long they wait. The rest of the second allows for the timer's delay and the last poll.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(980);

/// After this long without a commit, more lines are unlikely to follow in time.
const QUIET_AFTER: Duration = Duration::from_secs(3);

/// Whether a file has little enough data for a group.
pub(super) fn fits_group<L: LineBuffer>(file: &TailedFile<L>) -> bool {
    !file.open.lines.has_unprocessed()
        && !file.needs_large_read()
        && file.unread_bytes() <= FILE_BYTES
}

/// Splits files into groups of bounded size.
pub(super) fn split_into_groups<L: LineBuffer>(
    files: Vec<TailedFile<L>>,
) -> Vec<Vec<TailedFile<L>>> {
    let mut groups: Vec<Vec<TailedFile<L>>> = Vec::new();
    let mut bytes = 0;
    for file in files {
        bytes += file.unread_bytes();
        match groups.last_mut() {
            Some(group) if bytes <= GROUP_BYTES && group.len() < GROUP_FILES => group.push(file),
            _ => {
                bytes = file.unread_bytes();
                groups.push(vec![file]);
            }
        }
    }
    groups
}

/// Reads and commits a group. The files that are still due afterwards must continue on their own.
pub(super) async fn forward_group<L: LineBuffer>(
    files: Vec<TailedFile<L>>,
    work: &TailContext,
    interrupt: &CancellationToken,
) -> Vec<TailedFile<L>> {
    let permit = work.read_permits.acquire().await;
    let budget = work.ctx.services().source_memory();
    let Ok(mut reservation) = budget.reserve(2 * LARGE_READ_BYTES) else {
        return files;
    };
    let (mut files, read_bytes) = read_group(files, work).await;

    let mut bytes = 0;
    for file in &mut files {
        // Operators can make records much larger than their lines.
        if file.has_news || bytes >= 2 * GROUP_BYTES {
            continue;
        }
        file.process();
        if !file.open.lines.has_unprocessed() {
            file.take_batch(file.due_flush);
            file.is_due = false;
            bytes += file.batch.as_ref().map_or(0, LineBatch::bytes);
        }
    }
    drop(permit);

    reservation.shrink_to(reservation.bytes().min(2 * (read_bytes + bytes)));
    let reservation = Arc::new(reservation);
    let batches = files.iter().filter(|file| file.batch.is_some());
    let oldest = batches.map(|file| file.batch_started).min();
    let may_wait = bytes < SMALL_BYTES
        // The poll that ends the wait may be a little early.
        && oldest.is_some_and(|oldest| oldest.elapsed() + work.pauses[0] / 2 <= WAIT_MAX)
        && work.last_commit().is_some_and(|last| last.elapsed() < QUIET_AFTER)
        // A delay could make `stage.multiline` time out in the middle of a record.
        && !work.output.feeds_stateful_processor()
        && !files.iter().any(|file| file.open.is_unlinked());
    if !may_wait {
        let ready = files
            .iter_mut()
            .filter(|file| !file.is_due && file.batch.is_some());
        commit_together(ready.collect(), work, interrupt).await;
    }

    for file in &mut files {
        if !file.is_due {
            file.caught_up(work);
        } else if !file.open.lines.is_empty() {
            file.reservation = Some(reservation.clone());
        }
    }
    files
}

/// Reads each file to its end, until the group is full. Also returns the memory of the lines.
async fn read_group<L: LineBuffer>(
    mut files: Vec<TailedFile<L>>,
    work: &TailContext,
) -> (Vec<TailedFile<L>>, u64) {
    if !files.iter().any(|file| file.has_news) {
        return (files, 0);
    }
    let read = work.reads.run(move || {
        let now = clock::nanoseconds();
        let mut bytes = 0;
        let mut count = 0;
        for file in &mut files {
            // The files may have grown since the poll.
            while file.has_news && bytes < GROUP_BYTES + FILE_BYTES && count < 2 * LINES_AT_ONCE {
                let tailer = file.open.tailer.as_mut();
                let lines = tailer.map(|tailer| tailer.read_sized(ReadSize::Large, now));
                let lines = lines.unwrap_or_default();
                file.has_news = !lines.is_empty();
                count += lines.len();
                bytes += lines.iter().map(|line| line.text.len() as u64).sum::<u64>();
                file.accept(lines);
            }
        }
        (
            files,
            bytes + (count * size_of::<tail::TailedLine>()) as u64,
        )
    });
    // The threads outlive `work`, so the only error is a panic.
    read.await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

async fn commit_together<L: LineBuffer>(
    mut files: Vec<&mut TailedFile<L>>,
    work: &TailContext,
    interrupt: &CancellationToken,
) {
    let mut attached = AttachedState::default();
    let mut payloads = Vec::new();
    for file in &mut files {
        file.is_due = true;
        if let Some(batch) = &file.batch {
            attached.notes.extend(file.position.to(batch.end));
            add_drops(&mut attached.drops, &batch.drops);
            payloads.extend_from_slice(&batch.payloads);
        }
    }
    if files.len() == 1 {
        return;
    }
    let Some(payload) = merge_payloads(&payloads) else {
        return;
    };

    let moved = files.iter().position(|file| !file.is_at_batch_end());
    let interrupted = async {
        interrupt.cancelled().await;
        sleep(BLOCKED_AFTER).await;
    };
    let result = tokio::select! {
        result = work.output.try_forward(&payload, &attached) => Some(result),
        () = interrupted => None,
    };
    let is_committed = match result {
        Some(result) => result.is_ok(),
        None => {
            work.wait_for_commits().await;
            moved.is_some_and(|index| files[index].is_at_batch_end())
        }
    };
    if is_committed {
        for file in files {
            file.is_due = false;
            file.committed(work);
        }
    }
}
