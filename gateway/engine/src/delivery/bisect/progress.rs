//! How far a request has come: what of it is still to be sent, in which pieces, and what was lost.
//!
//! Pieces are ranges of the request's items, in the order of its [`ItemOrder`] once it has one, so that all of this is
//! kept while the bodies are forgotten, and a later attempt goes on where the one before ended.
//!
//! What is refused is cut in two again and again, until only the items are left that are refused by themselves.
//! Nothing is given up that was not judged by itself, or named by the backend. When it turns out that every
//! tenth item is bad, pieces of hundred are not asked about any more: something in them is refused for sure.

use std::{borrow::Cow, collections::VecDeque, num::NonZeroU64, ops::Range, sync::Arc};

use tokio::time::Instant;

use super::{
    item_order::{ItemOrder, SplitBoundary},
    recently_rejected::RecentlyRejected,
};
use crate::{
    delivery::{Refused, classify::refusals::Fault},
    ledger::DEAD_LETTERED,
};

/// How often a backend has to take other data and then fail over this again, before this is refused
/// for good: one failure may be a coincidence.
const PROOFS: u32 = 2;

/// Bad items from which it is told how many there are where they were found: bad and good ones come in runs.
const BAD_REMEMBERED: u64 = 8;

/// One item in so many is bad, as long as nothing is known: a larger piece is not asked about as a whole.
const USUAL: u64 = 64;

/// What a later attempt needs to go on and not start over.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The last record in the request.
    pub(crate) last: Option<wal::Position>,
    /// When the first attempt was made.
    pub(crate) since: Option<Instant>,
    /// Whether the backend may have some of it from before this process, or this configuration.
    pub(crate) attempted: bool,
    /// Bytes that a piece may have, once the backend said that it is too large.
    pub(crate) bytes_max: Option<NonZeroU64>,
    /// The order of the items, once something was refused.
    pub(crate) layout: Option<Arc<ItemOrder>>,
    /// What is to be sent, in order; none before the first attempt.
    left: Option<VecDeque<SubRequest>>,
    losses: Vec<Loss>,
    /// What the backend said that refused all of it and cited a rule.
    pub(crate) cited: Option<Arc<Refused>>,
    /// Items that were refused by the backend's count.
    rejected: u64,
    /// Items that were judged lately in the search for bad ones, and how many of them were bad.
    judged: u64,
    bad: u64,
    /// How often the backend has taken other data between two failures over this.
    proofs: u32,
}

/// Items that go in one piece.
#[derive(Clone, Debug, Default)]
pub(crate) struct SubRequest {
    pub(crate) places: Range<u64>,
    /// Whether something in it is refused for sure.
    pub(crate) bad: bool,
    /// Whether the backend may have some of it already.
    pub(crate) repeated: bool,
    /// Whether it goes beside the lane, which does not wait for it.
    pub(crate) aside: bool,
    /// Whether it is of origins whose items were refused lately.
    pub(crate) apart: bool,
    /// How something in it was refused.
    pub(crate) refused: Option<Arc<Refused>>,
    /// Whether the backend has stored what is good in it, so that it is only to be found out what that is.
    pub(crate) stored: bool,
    /// Whether it is of samples that are older than others in the request, and asked about as they are.
    pub(crate) late: bool,
    /// The end of the piece behind it, which is bad if this one is taken.
    tells: Option<u64>,
    /// Where the piece begins that was refused first.
    part: u64,
    /// How often in a row the backend has said "not now".
    pub(crate) setbacks: u32,
}

/// Items that the destination will not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) places: Range<u64>,
    /// Why, as it is counted.
    pub(crate) reason: &'static str,
    /// The backend's words, if it refused these very items for good: they become a dead letter.
    pub(crate) words: Option<String>,
}

impl Progress {
    /// Takes out the next piece of a request that has so many items. None when all is done, or what is left goes
    /// beside the lane.
    pub(crate) fn next(&mut self, items: u64) -> Option<SubRequest> {
        let whole = || VecDeque::from([SubRequest::new(0..items)]);
        let left = self.left.get_or_insert_with(whole);
        left.pop_front_if(|piece| !piece.aside)
    }

    /// Takes out the next piece that goes beside the lane, and may go at the same time as these.
    pub(crate) fn next_aside(&mut self, under_way: &[SubRequest]) -> Option<SubRequest> {
        let layout = self.layout.clone()?;
        loop {
            let left = self.left.as_mut()?;
            let mut before: Vec<&SubRequest> = under_way.iter().collect();
            let free = left.iter().position(|piece| {
                let meets = |other: &&SubRequest| {
                    let is_apart = other.part != piece.part || other.late || piece.late;
                    is_apart || layout.share_series(&piece.places, &other.places)
                };
                // Nothing overtakes what came before it of the same series.
                let is_free = !layout.is_by_series() || !before.iter().any(meets);
                if !is_free {
                    before.push(piece);
                }
                is_free
            });
            // What nobody has refused yet goes first, for it may be good.
            let is_new = |piece: &SubRequest| piece.apart && piece.refused.is_none();
            let new = left
                .iter()
                .position(is_new)
                .filter(|_| under_way.is_empty());
            let mut piece = left.remove(new.or(free)?)?;
            piece.aside = true;
            let judged = match self.bad {
                0 => self.judged.max(USUAL),
                _ => self.judged,
            };
            // More likely than not there is a bad one in it.
            let is_dense = piece.refused.is_some()
                && (piece.is_suspect() || piece.items() * self.bad.max(1) * 3 > judged * 2);
            if (piece.bad || is_dense)
                && let Some(at) = layout.middle(&piece.places, piece.least())
            {
                self.halve(piece, at);
                continue;
            }
            return Some(piece);
        }
    }

    /// Whether nothing is left to be sent.
    pub(crate) fn is_done(&self) -> bool {
        self.left.as_ref().is_some_and(VecDeque::is_empty)
    }

    /// Whether all that is left goes beside the lane.
    pub(crate) fn is_aside(&self) -> bool {
        self.left
            .as_ref()
            .is_some_and(|left| !left.is_empty() && left.iter().all(|piece| piece.aside))
    }

    /// The items in these places.
    pub(crate) fn items(&self, places: &Range<u64>) -> Vec<u64> {
        match &self.layout {
            Some(layout) => layout.items(places),
            None => places.clone().collect(),
        }
    }

    /// The places that are left, of what goes apart or of the rest.
    pub(crate) fn places_left(&self, apart: bool) -> impl Iterator<Item = &Range<u64>> {
        let left = self.left.iter().flatten();
        left.filter(move |piece| piece.apart == apart)
            .map(|piece| &piece.places)
    }

    /// Whether the backend has stored what is good in all that is left, but for what goes apart.
    pub(crate) fn is_stored(&self) -> bool {
        let mut left = self.left.iter().flatten().filter(|piece| !piece.apart);
        left.clone().next().is_some() && left.all(|piece| piece.stored)
    }

    /// Items that are left.
    pub(crate) fn items_left(&self) -> u64 {
        self.left.iter().flatten().map(SubRequest::items).sum()
    }

    /// Forgets in which order it was to be sent.
    pub(crate) fn begin_anew(&mut self) {
        (self.left, self.layout) = (None, None);
    }

    /// Sends what stands behind the others from this place on by itself.
    pub(crate) fn set_apart(&mut self, layout: ItemOrder, items: u64, begins: u64) {
        let apart = SubRequest {
            aside: true,
            apart: true,
            ..SubRequest::new(begins..items)
        };
        let pieces = [SubRequest::new(0..begins), apart].into_iter();
        self.left = Some(pieces.filter(|piece| piece.items() > 0).collect());
        self.layout = Some(Arc::new(layout));
    }

    /// The backend has a piece.
    pub(crate) fn delivered(&mut self, piece: &SubRequest) {
        self.note(piece, 0);
        let Some(end) = piece.tells else { return };
        let behind = piece.places.end..end;
        let left = self.left.iter_mut().flatten();
        for next in left.filter(|next| next.places == behind) {
            next.bad = true;
        }
    }

    /// The backend has a piece but for some items; it does not say which, so they are counted at its end.
    pub(crate) fn partly(&mut self, piece: &SubRequest, rejected: u64, reason: &'static str) {
        let Range { start, end } = piece.places;
        self.lose(end - rejected.min(end - start)..end, reason, None);
    }

    /// A piece will never arrive.
    pub(crate) fn lost(&mut self, piece: &SubRequest, reason: &'static str, words: Option<String>) {
        self.note(piece, piece.items());
        self.lose(piece.places.clone(), reason, words);
    }

    /// Notes how many items of a piece were bad, to know how large the next ones should be.
    fn note(&mut self, piece: &SubRequest, bad: u64) {
        if piece.refused.is_some() && !piece.is_suspect() {
            (self.judged, self.bad) = (self.judged + piece.items(), self.bad + bad);
            while self.bad > BAD_REMEMBERED {
                (self.judged, self.bad) = (self.judged.div_ceil(2), self.bad / 2);
            }
        }
    }

    /// The backend does not take a piece now. Gives how often in a row that was so.
    pub(crate) fn came_back(&mut self, mut piece: SubRequest) -> u32 {
        piece.setbacks = piece.setbacks.saturating_add(1);
        let setbacks = piece.setbacks;
        self.put_back(piece);
        setbacks
    }

    /// Puts a piece back to its place.
    pub(crate) fn put_back(&mut self, piece: SubRequest) {
        let left = self.left.get_or_insert_default();
        let place = left.partition_point(|other| other.places.start < piece.places.start);
        left.insert(place, piece);
    }

    /// Something in a piece was refused, and nobody knows what: that is found out beside the lane. What stands
    /// behind it does not overtake it.
    pub(crate) fn look_through(&mut self, piece: SubRequest, refused: &Arc<Refused>) {
        let part = match piece.refused {
            Some(_) => piece.part,
            None => piece.places.start,
        };
        let refused = refused.clone();
        self.put_back(SubRequest {
            bad: true,
            aside: true,
            part,
            refused: Some(refused),
            ..piece
        });
        self.hold_back();
    }

    /// What is left goes beside the lane, so that nothing overtakes what stands before it.
    pub(crate) fn hold_back(&mut self) {
        for piece in self.left.iter_mut().flatten() {
            piece.aside = true;
        }
    }

    /// The backend has counted how many items it refused of a piece.
    pub(crate) fn count(&mut self, rejected: u64) {
        self.rejected += rejected;
    }

    /// What was refused by the backend's count, and was not found, is lost all the same.
    pub(crate) fn balance(&mut self, items: u64) {
        let lost: u64 = self
            .losses
            .iter()
            .map(|loss| loss.places.end - loss.places.start)
            .sum();
        let is_lost =
            |losses: &[Loss], place| losses.iter().any(|loss| loss.places.contains(&place));
        let mut unknown = self.rejected.saturating_sub(lost);
        if unknown == 0 {
            return;
        }
        let reason = self.losses.last().map_or("refused", |loss| loss.reason);
        for place in (0..items).rev() {
            if unknown > 0 && !is_lost(&self.losses, place) {
                self.lose(place..place + 1, reason, None);
                unknown -= 1;
            }
        }
    }

    /// The backend has taken other requests since it failed over this one.
    pub(crate) fn prove(&mut self) {
        self.proofs = self.proofs.saturating_add(1);
    }

    /// Whether it was proved often enough since the last time that the backend takes other data. A
    /// proof counts once, so a backend that goes away in the middle of a search costs nothing.
    pub(crate) fn is_proved(&mut self) -> bool {
        let is_proved = self.proofs >= PROOFS;
        if is_proved {
            self.proofs = 0;
        }
        is_proved
    }

    /// Nothing that is left of a request with so many items will arrive.
    pub(crate) fn give_up(&mut self, items: u64, reason: &'static str) {
        let whole = || VecDeque::from([SubRequest::new(0..items)]);
        for piece in std::mem::take(self.left.get_or_insert_with(whole)) {
            self.lose(piece.places, reason, None);
        }
    }

    /// Ends a search in what the backend has stored, because others wait for it: refused is what is known to be,
    /// and in each piece of which no more is known than that something was, one item.
    pub(crate) fn explain(&mut self, suspects: &RecentlyRejected) {
        let Some(layout) = self.layout.clone() else {
            return;
        };
        for piece in std::mem::take(self.left.get_or_insert_default()) {
            if !piece.stored {
                self.put_back(piece);
                continue;
            }
            let Some(refused) = &piece.refused else {
                continue;
            };
            if piece.late {
                let words = Some(refused.message.clone());
                self.lose(piece.places.clone(), refused.reason, words);
                continue;
            }
            let mut is_explained = false;
            for (place, identity) in piece.places.clone().zip(layout.origins(&piece.places)) {
                if suspects.is_refused(identity) {
                    is_explained = true;
                    let words = Some(refused.message.clone());
                    self.lose(place..place + 1, refused.reason, words);
                }
            }
            if piece.bad && !is_explained && !piece.is_repetition() {
                self.partly(&piece, 1, refused.reason);
            }
        }
    }

    /// Cuts a piece in two, to find out which of them is refused.
    pub(crate) fn halve(&mut self, piece: SubRequest, at: u64) {
        let half = |places| SubRequest {
            places,
            bad: false,
            tells: None,
            ..piece.clone()
        };
        let Range { start, end } = piece.places;
        let left = SubRequest {
            tells: piece.bad.then_some(end),
            ..half(start..at)
        };
        self.put_back(half(at..end));
        self.put_back(left);
    }

    /// Cuts a piece in these places, because it is too large.
    pub(crate) fn cut(&mut self, piece: &SubRequest, at: &[u64]) {
        let mut start = piece.places.start;
        for end in at.iter().copied().chain([piece.places.end]) {
            let places = start..end;
            self.put_back(SubRequest {
                places,
                bad: false,
                tells: None,
                setbacks: 0,
                ..piece.clone()
            });
            start = end;
        }
    }

    /// What was lost.
    pub(crate) fn losses(&self) -> &[Loss] {
        &self.losses
    }

    /// Gives the dead letters up as well: there is no room for them.
    pub(crate) fn forget_letters(&mut self) {
        for loss in &mut self.losses {
            loss.words = None;
        }
    }

    /// Notes that items will not arrive.
    pub(crate) fn lose(&mut self, places: Range<u64>, reason: &'static str, words: Option<String>) {
        if places.is_empty() {
            return;
        }
        match self.losses.last_mut() {
            Some(last)
                if last.places.end == places.start
                    && last.reason == reason
                    && last.words == words =>
            {
                last.places.end = places.end;
            }
            _ => self.losses.push(Loss {
                places,
                reason,
                words,
            }),
        }
    }
}

impl SubRequest {
    fn new(places: Range<u64>) -> Self {
        Self {
            part: places.start,
            places,
            ..Self::default()
        }
    }

    /// Whether all of it is refused, as far as is known, so that it is asked about one by one.
    fn is_suspect(&self) -> bool {
        self.apart || self.late
    }

    /// Whether it was refused because the backend has it, or something later, which is no loss.
    pub(crate) fn is_repetition(&self) -> bool {
        let is_stale = |refused: &Arc<Refused>| refused.fault == Fault::Stale;
        self.repeated && self.refused.as_ref().is_some_and(is_stale)
    }

    /// Items in it.
    pub(crate) fn items(&self) -> u64 {
        self.places.end - self.places.start
    }

    /// Between what it may be cut. A series of which the newest sample is refused by its time, or by a limit, is
    /// refused as a whole.
    pub(crate) fn least(&self) -> SplitBoundary {
        let by_item = |refused: &Arc<Refused>| refused.fault == Fault::Item;
        match self.stored && !self.late && !self.refused.as_ref().is_some_and(by_item) {
            true => SplitBoundary::Origin,
            false => SplitBoundary::Item,
        }
    }
}

impl Loss {
    /// What became of the items, as it is counted in the queue's account.
    pub(crate) fn outcome(&self) -> Cow<'static, str> {
        match self.words {
            Some(_) => format!("{DEAD_LETTERED}{}", self.reason).into(),
            None => self.reason.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::item_order::Run, *};

    /// What is sent, and what is lost, by a judge of items.
    fn look_through(items: u64, bad: &[u64]) -> (Vec<Range<u64>>, Vec<Range<u64>>) {
        let run = Run {
            identity: 1,
            items,
            joint: SplitBoundary::Origin,
        };
        let refused = Arc::new(Refused::default());
        let mut progress = Progress::default();
        let mut sent = Vec::new();
        let whole = progress.next(items).unwrap();
        progress.layout = Some(Arc::new(ItemOrder::new([vec![run]], false)));
        let mut judge = |progress: &mut Progress, piece: SubRequest| {
            sent.push(piece.places.clone());
            match bad.iter().any(|item| piece.places.contains(item)) {
                false => progress.delivered(&piece),
                true if piece.items() > 1 => progress.look_through(piece, &refused),
                true => progress.lost(&piece, "invalid", Some("bad".to_owned())),
            }
        };
        judge(&mut progress, whole);
        while let Some(piece) = progress.next_aside(&[]) {
            judge(&mut progress, piece);
        }
        assert!(progress.is_done());
        let mut lost: Vec<_> = progress.losses().iter().map(|l| l.places.clone()).collect();
        lost.sort_by_key(|places| places.start);
        (sent, lost)
    }

    #[test]
    fn every_single_bad_item_is_found_with_few_requests() {
        for items in 1..=64 {
            for bad in 0..items {
                let (sent, lost) = look_through(items, &[bad]);
                let only = bad..bad + 1;
                assert!(lost.iter().eq([&only]), "{items} {bad}: {lost:?}");
                let most = 2 * (items.ilog2() as usize + 1) + 4;
                assert!(sent.len() <= most, "{items} {bad}: {sent:?}");
            }
        }
    }

    #[test]
    fn all_bad_items_are_found_and_no_others_however_many_there_are() {
        for (every, requests, times) in
            [(1000, 140, 3), (100, 1000, 3), (10, 5500, 4), (2, 9000, 3)]
        {
            let bad: Vec<u64> = (0..8192).filter(|item| item % every == 7 % every).collect();
            let (sent, lost) = look_through(8192, &bad);
            let singly: Vec<u64> = lost.into_iter().flatten().collect();
            assert_eq!(singly, bad, "one in {every}");
            let items: u64 = sent.iter().map(|places| places.end - places.start).sum();
            let found = (sent.len(), items / 8192);
            assert!(
                found.0 <= requests && found.1 <= times,
                "one in {every}: {found:?}"
            );
        }
    }

    #[test]
    fn pieces_that_are_too_large_keep_their_order() {
        let mut progress = Progress::default();
        let whole = progress.next(10).unwrap();
        progress.cut(&whole, &[3, 7]);
        let mut sent = Vec::new();
        while let Some(piece) = progress.next(10) {
            progress.delivered(&piece);
            sent.push(piece.places);
        }
        assert_eq!(sent, [0..3, 3..7, 7..10]);
        assert!(progress.losses().is_empty() && progress.is_done());
    }
}
