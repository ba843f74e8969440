//! One request on its way: sent whole, or in pieces when the backend finds it too large or refuses
//! something in it.

use std::{
    collections::HashSet,
    num::NonZeroU64,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::delivery::permits::QueuePermits;
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    concurrency::AdaptiveConcurrency,
    merged_request::{MergedRequest, within},
    retry,
};
use crate::{
    batch::{Codec, CodecError, Frame, QueueKey},
    delivery::{
        Destination, Refused, Request, Verdict,
        bisect::{
            error_parser::complaints,
            item_order::{ItemOrder, SplitBoundary},
            progress::{Progress, SubRequest},
            rate_limiter::BisectionRateLimiter,
            recently_rejected::RecentlyRejected,
        },
        classify::refusals::{Fault, Rest},
        dead_letter::{Letter, words},
        payload_format::PayloadFormat,
        settings::Retry,
    },
};

/// How often a piece may come back before it is sent in smaller pieces: a request that takes longer
/// than the time-out, or is above a rate limit's burst, never gets through in one.
const PATIENCE: u32 = 4;

/// How often in a row a backend may fail over a piece before it is asked whether it takes others:
/// with the default pauses that is after about a minute.
const SUSPICION: u32 = 5;

/// Pieces are not made smaller than that for coming back: it is not their size then.
const SHRINK_BYTES_MIN: u64 = 64 << 10;

/// Pieces of one request that are looked through at once, at most.
const PIECES_AT_ONCE: u64 = 8;

/// Items for which it is worth while to look through one more piece at once.
const ITEMS_FOR_ONE_MORE: u64 = 64;

/// Why a request has to wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetryableFailure {
    /// When the backend wants to hear of us again, if it said so.
    pub(crate) after: Option<std::time::Duration>,
    /// Why only an operator can help, if that is so.
    pub(crate) fault: Option<String>,
    /// Whether the backend was not even asked, because something is missing here.
    pub(crate) unready: bool,
    /// Whether it may be the request's own fault.
    pub(crate) suspect: bool,
    /// The backend's words.
    pub(crate) message: String,
}

/// Why a request is not done.
#[derive(Debug)]
pub(crate) enum Stop {
    SetBack(RetryableFailure),
    /// What is left goes beside the lane.
    Aside,
    /// Others do not wait any longer until it is found out what was refused of what is stored.
    Unexplained,
}

/// What a request needs to be sent.
#[derive(Clone)]
pub(crate) struct RequestSender {
    pub(crate) component: Arc<str>,
    pub(crate) key: QueueKey,
    pub(crate) form: PayloadFormat,
    pub(crate) destination: Arc<dyn Destination>,
    pub(crate) codec: Codec,
    /// How many requests the destination may have at once, over all its lanes.
    pub(crate) permits: QueuePermits,
    /// How many of the lane's own it may have.
    pub(crate) limit: Arc<AdaptiveConcurrency>,
    /// How many it may have beside the lanes.
    pub(crate) pace: Arc<BisectionRateLimiter>,
    /// Whose items were refused lately.
    pub(crate) suspects: Arc<Mutex<RecentlyRejected>>,
}

/// What is known of a request when a piece of it is sent.
struct AttemptOptions {
    layout: Option<Arc<ItemOrder>>,
    attempted: bool,
    bytes_max: Option<NonZeroU64>,
}

/// What became of an attempt.
enum Outcome {
    /// The backend has answered, or not.
    Asked {
        verdict: Verdict,
        plain_bytes: u64,
        /// Whether the backend may have had some of it before.
        again: bool,
        took: Duration,
    },
    /// It is known to be too large, and can be cut in these places.
    TooLarge(Vec<u64>),
    Unreadable(CodecError),
}

impl AttemptOptions {
    fn of(progress: &Progress) -> Self {
        Self {
            layout: progress.layout.clone(),
            attempted: progress.attempted,
            bytes_max: progress.bytes_max,
        }
    }
}

impl RequestSender {
    pub(crate) fn suspects(&self) -> MutexGuard<'_, RecentlyRejected> {
        // A panic elsewhere cannot leave it half changed.
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the request, or what is left of it, but for what goes beside the lane.
    pub(crate) async fn send(
        &self,
        gathered: &MergedRequest,
        progress: &mut Progress,
    ) -> Result<(), Stop> {
        while let Some(piece) = progress.next(gathered.items()) {
            let outcome = self
                .attempt(gathered, &AttemptOptions::of(progress), &piece)
                .await;
            if let Outcome::Asked { verdict, took, .. } = &outcome
                && verdict.is_answer()
            {
                self.limit.answered(*took);
            }
            self.apply(outcome, gathered, progress, piece)?;
        }
        match progress.is_done() {
            true => Ok(()),
            false => Err(Stop::Aside),
        }
    }

    /// Sends what goes beside the lane: looks through what was refused until it is known what is bad, and sends
    /// what is good. Troubles are its own, but for those that only an operator can mend. When it is told to end,
    /// something may be left.
    pub(crate) async fn search(
        &self,
        gathered: &MergedRequest,
        progress: &mut Progress,
        retry: &Retry,
        end: &CancellationToken,
    ) -> Result<(), Stop> {
        lay_out(gathered, progress, &SubRequest::default());
        let mut asked = FuturesUnordered::new();
        let mut under_way: Vec<SubRequest> = Vec::new();
        let mut failures = 0;
        let mut pause: Option<Instant> = None;
        let mut fault: Option<RetryableFailure> = None;
        loop {
            let at_once = (1 + progress.items_left() / ITEMS_FOR_ONE_MORE).min(PIECES_AT_ONCE);
            while !end.is_cancelled()
                && fault.is_none()
                && pause.is_none()
                && (asked.len() as u64) < at_once
                && let Some(piece) = progress.next_aside(&under_way)
            {
                under_way.push(piece.clone());
                let terms = AttemptOptions::of(progress);
                asked.push(async move {
                    let _turn = self.pace.turn().await;
                    (self.attempt(gathered, &terms, &piece).await, piece)
                });
            }
            let Some((outcome, piece)) = asked.next().await else {
                match pause.take() {
                    Some(pause) if !end.is_cancelled() => {
                        tokio::select! {
                            () = tokio::time::sleep_until(pause) => {}
                            () = end.cancelled() => {}
                        }
                        continue;
                    }
                    _ => break,
                }
            };
            under_way.retain(|other| other.places != piece.places);
            match self.apply(outcome, gathered, progress, piece) {
                Ok(()) | Err(Stop::Aside | Stop::Unexplained) => failures = 0,
                Err(Stop::SetBack(setback)) if setback.fault.is_some() => fault = Some(setback),
                Err(Stop::SetBack(setback)) => {
                    failures += 1;
                    if let Some(reason) = retry.gives_up(progress.since) {
                        progress.give_up(gathered.items(), reason);
                    }
                    pause = Some(Instant::now() + retry::pause(&setback, retry, failures));
                }
            }
        }
        match (fault, progress.is_done()) {
            (Some(setback), _) => Err(Stop::SetBack(setback)),
            (None, true) => Ok(()),
            (None, false) => Err(Stop::Aside),
        }
    }

    /// The dead letters of a request that is done.
    ///
    /// # Errors
    /// If a record cannot be decompressed.
    pub(crate) async fn letters(
        &self,
        gathered: &MergedRequest,
        progress: &Progress,
    ) -> Result<Vec<Letter>, CodecError> {
        let mut letters = Vec::new();
        for loss in progress.losses() {
            let Some(words) = &loss.words else { continue };
            let lost = progress.items(&loss.places);
            // A letter is of one record, with what is known of that.
            for ((record, span), (position, _)) in gathered.spans().zip(&gathered.entries) {
                let items = within(&lost, &span);
                let Some(first) = items.first() else { continue };
                let codec = record.frame.codec;
                letters.push(Letter {
                    key: self.key.clone(),
                    origin: position.sequence(),
                    first: first - span.start,
                    items: items.len() as u64,
                    reason: loss.reason.to_owned(),
                    words: words.clone(),
                    refused_at: std::time::SystemTime::now(),
                    accepted_at: record.accepted_at,
                    frame: gathered.frame_with(items, codec).await?,
                    metadata: record.metadata.clone(),
                    merging: record.merging,
                });
            }
        }
        Ok(letters)
    }

    /// Sends a piece once.
    async fn attempt(
        &self,
        gathered: &MergedRequest,
        terms: &AttemptOptions,
        piece: &SubRequest,
    ) -> Outcome {
        let (preceding, frame, items) = match self.in_parts(gathered, terms, piece) {
            Some((preceding, last)) => (preceding, last, piece.items()),
            None => match self.frame(gathered, terms, piece).await {
                Ok(Ok((frame, items))) => (Vec::new(), frame, items),
                Ok(Err(joints)) => return Outcome::TooLarge(joints),
                Err(error) => return Outcome::Unreadable(error),
            },
        };
        let plain_bytes =
            frame.plain_length + preceding.iter().map(Bytes::len).sum::<usize>() as u64;
        let again = terms.attempted || piece.repeated;
        let request = Request {
            signal: self.key.signal,
            frame,
            preceding,
            items,
            tenant: self.key.tenant.clone(),
            metadata: gathered.first().metadata.clone(),
            accepted_at: gathered.first().accepted_at,
            again,
            attempt: piece.setbacks,
        };
        let asked = Instant::now();
        let verdict = self.destination.send(request).await;
        Outcome::Asked {
            verdict,
            plain_bytes,
            again,
            took: asked.elapsed(),
        }
    }

    /// The records as they are, if the piece is all of them and the destination takes them so.
    fn in_parts(
        &self,
        gathered: &MergedRequest,
        terms: &AttemptOptions,
        piece: &SubRequest,
    ) -> Option<(Vec<Bytes>, Frame)> {
        let is_whole = terms.layout.is_none() && piece.places == (0..gathered.items());
        let may = self.codec == Codec::Identity && self.destination.takes_parts();
        (may && is_whole && terms.bytes_max.is_none()).then(|| gathered.parts())?
    }

    /// The body of a piece, and how many items are in it; or where to cut it, because it is known to be too large.
    async fn frame(
        &self,
        gathered: &MergedRequest,
        terms: &AttemptOptions,
        piece: &SubRequest,
    ) -> Result<Result<(Frame, u64), Vec<u64>>, CodecError> {
        let Some(layout) = &terms.layout else {
            let items = &piece.places;
            if let Some(bytes_max) = terms.bytes_max {
                let body = gathered.body(items)?;
                if body.len() as u64 > bytes_max.get() {
                    let joints = gathered.joints(items, &body, bytes_max);
                    if !joints.is_empty() {
                        return Ok(Err(joints));
                    }
                }
            }
            let frame = gathered.frame_of(items, self.codec).await?;
            return Ok(Ok((frame, piece.items())));
        };
        // A backend that has the newest sample of a series takes that once more, and refuses all older ones: so
        // it is asked by the newest ones what it has stored.
        let items = match piece.stored && !piece.late && self.form.has_series() {
            true => layout.newest(&piece.places),
            false => layout.items(&piece.places),
        };
        let frame = gathered.frame_with(&items, self.codec).await?;
        let is_too_large = |bytes_max: NonZeroU64| frame.plain_length > bytes_max.get();
        if terms.bytes_max.is_some_and(is_too_large)
            && let Some(middle) = layout.middle(&piece.places, SplitBoundary::Item)
        {
            return Ok(Err(vec![middle]));
        }
        Ok(Ok((frame, items.len() as u64)))
    }

    fn apply(
        &self,
        outcome: Outcome,
        gathered: &MergedRequest,
        progress: &mut Progress,
        piece: SubRequest,
    ) -> Result<(), Stop> {
        match outcome {
            Outcome::Asked {
                verdict,
                plain_bytes,
                again,
                ..
            } => self.judge((verdict, again), plain_bytes, gathered, progress, piece),
            Outcome::TooLarge(joints) => {
                progress.cut(&piece, &joints);
                Ok(())
            }
            Outcome::Unreadable(error) => {
                let layout = lay_out(gathered, progress, &piece);
                match layout.middle(&piece.places, SplitBoundary::Record) {
                    Some(joint) => progress.cut(&piece, &[joint]),
                    None => {
                        tracing::error!(component = %self.component, "dropping a record: {error}");
                        progress.lost(&piece, "unreadable", None);
                    }
                }
                Ok(())
            }
        }
    }

    fn judge(
        &self,
        (verdict, again): (Verdict, bool),
        plain_bytes: u64,
        gathered: &MergedRequest,
        progress: &mut Progress,
        mut piece: SubRequest,
    ) -> Result<(), Stop> {
        let component = &self.component;
        match verdict {
            Verdict::Delivered | Verdict::Partial { .. } if piece.stored => {
                // Something in it was refused, and the newest of each series was not: an older sample, which
                // the backend has not named.
                match &piece.refused {
                    Some(refused)
                        if piece.bad && refused.stored.is_none() && !piece.is_repetition() =>
                    {
                        let reason = refused.reason;
                        progress.partly(&piece, 1, reason);
                    }
                    _ => progress.delivered(&piece),
                }
            }
            Verdict::Delivered => progress.delivered(&piece),
            Verdict::Partial { rejected, message } => {
                tracing::warn!(%component, rejected, "backend refused a part: {message}");
                progress.partly(&piece, rejected, "partial_success");
            }
            Verdict::Dropped {
                items,
                reason,
                message,
            } => {
                let items = items.min(piece.items());
                if !message.is_empty() {
                    tracing::error!(%component, items, reason, "data dropped: {message}");
                }
                progress.partly(&piece, items, reason);
            }
            Verdict::TooLarge { message } if piece.items() <= 1 => {
                progress.lost(&piece, "too_large", Some(message));
            }
            Verdict::TooLarge { .. } => {
                let before = progress.bytes_max.map_or(plain_bytes, NonZeroU64::get);
                progress.bytes_max = NonZeroU64::new(smaller(before.min(plain_bytes)));
                progress.put_back(piece);
            }
            Verdict::Refused(refused) => {
                self.refused(refused, again, gathered, progress, piece);
            }
            Verdict::Retry { after, message } => {
                shrink(progress, &piece, plain_bytes);
                progress.came_back(piece);
                return set_back(after, message);
            }
            Verdict::Throttled { after, message } => {
                // Less comes through sooner.
                let bytes = smaller(plain_bytes).max(SHRINK_BYTES_MIN);
                progress.bytes_max = NonZeroU64::new(bytes);
                piece.repeated = true;
                let is_aside = piece.aside;
                progress.came_back(piece);
                if is_aside {
                    return set_back(after, message);
                }
                progress.hold_back();
            }
            Verdict::Unanswered { after, message } => {
                shrink(progress, &piece, plain_bytes);
                piece.repeated = true;
                progress.came_back(piece);
                return set_back(after, message);
            }
            Verdict::Failed { after, message } => {
                piece.repeated = true;
                if progress.is_proved() {
                    // The backend takes what is before and behind it: it is this.
                    let layout = lay_out(gathered, progress, &piece);
                    match layout.middle(&piece.places, SplitBoundary::Item) {
                        Some(middle) => progress.halve(piece, middle),
                        None => progress.lost(&piece, "failed", Some(message)),
                    }
                    return Ok(());
                }
                let suspect = progress.came_back(piece) >= SUSPICION;
                return Err(Stop::SetBack(RetryableFailure {
                    after,
                    suspect,
                    message,
                    ..RetryableFailure::default()
                }));
            }
            Verdict::Pause { message } => {
                progress.put_back(piece);
                let advice = "delivery pauses until the credentials or the endpoint are mended";
                return Err(Stop::SetBack(RetryableFailure {
                    fault: Some(format!("backend rejects our requests: {message}; {advice}")),
                    message,
                    ..RetryableFailure::default()
                }));
            }
            Verdict::Unready { message } => {
                progress.put_back(piece);
                return Err(Stop::SetBack(RetryableFailure {
                    fault: Some(format!(
                        "cannot send: {message}; data waits until that is mended"
                    )),
                    unready: true,
                    message,
                    ..RetryableFailure::default()
                }));
            }
        }
        Ok(())
    }

    /// Something in a piece was refused for good.
    fn refused(
        &self,
        refused: Refused,
        again: bool,
        gathered: &MergedRequest,
        progress: &mut Progress,
        mut piece: SubRequest,
    ) {
        let component = &self.component;
        let is_stale = refused.fault == Fault::Stale;
        let is_stored = piece.stored || refused.rest == Rest::Stored;
        // It has these samples, or later ones of their series, from an attempt before.
        let has_it = is_stale && again && is_stored && !piece.late;
        if has_it && self.form.has_series() && piece.items() > 1 {
            let layout = lay_out(gathered, progress, &piece);
            let was_stored = std::mem::replace(&mut piece.stored, true);
            piece.repeated = true;
            if !was_stored {
                // The newest samples tell whether that is true of all of it.
                piece.aside = true;
                progress.put_back(piece);
                return progress.hold_back();
            }
            if layout
                .middle(&piece.places, SplitBoundary::Origin)
                .is_some()
            {
                // It is true of one series at least; others may be refused for what they are.
                return progress.look_through(piece, &Arc::new(refused));
            }
        }
        if has_it {
            tracing::debug!(%component, "backend has it already: {}", refused.message);
            return progress.delivered(&piece);
        }
        let is_all =
            piece.stored && piece.least() > SplitBoundary::Item && refused.stored == Some(0);
        let layout = (piece.items() > 1 && !is_all).then(|| lay_out(gathered, progress, &piece));
        let cuttable =
            |layout: &Arc<ItemOrder>| layout.middle(&piece.places, piece.least()).is_some();
        let Some(mut layout) = layout.filter(cuttable) else {
            return match is_stale && again && !piece.stored {
                true => progress.lost(&piece, "replayed", None),
                false => progress.lost(&piece, refused.reason, Some(refused.message)),
            };
        };
        let refused = Arc::new(refused);
        if !piece.stored && refused.rest == Rest::Stored {
            piece.stored = true;
            let rejected = refused
                .stored
                .map(|stored| piece.items().saturating_sub(stored));
            let is_limit = piece.apart && refused.fault == Fault::Origin;
            if is_limit || rejected == Some(piece.items()) {
                return progress.lost(&piece, refused.reason, Some(refused.message.clone()));
            }
            progress.count(rejected.unwrap_or(0));
            if is_stale && !self.form.has_series() {
                // Data points, which are refused when they come again: nobody can find out which of them it was.
                tracing::warn!(%component, "backend refused a part: {}", refused.message);
                return progress.partly(&piece, 1, refused.reason);
            }
        }
        // Of stored samples only the newest come again, which is no repetition that would be refused.
        piece.repeated |= match refused.rest {
            Rest::Refused => false,
            Rest::Stored => !self.form.has_series(),
            Rest::Unknown => true,
        };
        let complaints = complaints(self.form.signal(), &refused.said);
        let is_one = complaints.len() == 1;
        let mut has_named = false;
        for (reason, said) in complaints {
            let named = gathered.named(&said);
            let is_named = |item, _| named.contains(&item);
            let begins = Arc::make_mut(&mut layout).arrange(&piece.places, is_named);
            let lost = begins..piece.places.end;
            has_named |= !lost.is_empty();
            let words = match is_one {
                true => refused.message.clone(),
                false => words(&said),
            };
            progress.lose(lost, reason.unwrap_or(refused.reason), Some(words));
            piece.places.end = begins;
        }
        if has_named && refused.rest == Rest::Refused {
            progress.cited = Some(refused.clone());
        }
        if piece.items() == 0 {
            progress.layout = Some(layout);
            return;
        }
        // Most likely it was those that are older than others beside them, and the others can go as one.
        let late = match piece.refused.is_none() && self.form.has_series() {
            true => gathered.late(),
            false => HashSet::new(),
        };
        let begins =
            Arc::make_mut(&mut layout).arrange(&piece.places, |item, _| late.contains(&item));
        progress.layout = Some(layout);
        let has_late = begins < piece.places.end && begins > piece.places.start;
        // That a series is below its limits says nothing of the time of its samples.
        let is_new = piece.stored && piece.refused.is_none() && !has_late;
        if is_new && refused.fault == Fault::Origin && self.form.has_series() {
            self.pass_cleared(progress, &mut piece);
        }
        if !has_named && !has_late {
            return progress.look_through(piece, &refused);
        }
        piece.bad = false;
        if piece.stored || has_late {
            piece.refused.get_or_insert(refused);
        }
        if has_late {
            let mut late = piece.clone();
            late.places.start = begins;
            late.late = true;
            piece.places.end = begins;
            progress.put_back(late);
        }
        let goes_aside = piece.refused.is_some();
        progress.put_back(piece);
        if goes_aside {
            progress.hold_back();
        }
    }
}

impl RequestSender {
    /// Leaves out of what is stored the series of which it was found out lately that they are not refused.
    fn pass_cleared(&self, progress: &mut Progress, piece: &mut SubRequest) {
        let Some(layout) = &mut progress.layout else {
            return;
        };
        let suspects = self.suspects();
        let begins = Arc::make_mut(layout)
            .arrange(&piece.places, |_, identity| suspects.has_cleared(identity));
        if begins > piece.places.start {
            piece.places.end = begins;
        }
    }
}

/// Sends a request in smaller pieces that comes back again and again.
fn shrink(progress: &mut Progress, piece: &SubRequest, plain_bytes: u64) {
    if (piece.setbacks + 1).is_multiple_of(PATIENCE) && plain_bytes > SHRINK_BYTES_MIN {
        let bytes = smaller(plain_bytes).max(SHRINK_BYTES_MIN);
        progress.bytes_max = NonZeroU64::new(bytes);
    }
}

fn set_back(after: Option<Duration>, message: String) -> Result<(), Stop> {
    Err(Stop::SetBack(RetryableFailure {
        after,
        message,
        ..RetryableFailure::default()
    }))
}

/// The bytes that a piece may have when so many were too many: more than half, because what is around
/// the items is in each of the two pieces.
fn smaller(bytes: u64) -> u64 {
    (bytes / 2 + bytes / 8).max(1)
}

/// The order of a request's items, which it has from now on. What is done of it stays where it was.
fn lay_out(
    gathered: &MergedRequest,
    progress: &mut Progress,
    piece: &SubRequest,
) -> Arc<ItemOrder> {
    if let Some(layout) = &progress.layout {
        return layout.clone();
    }
    let mut layout = gathered.layout();
    let left = progress
        .places_left(false)
        .chain(progress.places_left(true));
    for places in left.chain([&piece.places]) {
        layout.arrange(places, |_, _| false);
    }
    let layout = Arc::new(layout);
    progress.layout = Some(layout.clone());
    layout
}
