//! What a member makes of what others of its version say.

use std::{collections::hash_map::Entry, net::SocketAddr};

use rand::Rng;
use tokio::time::Instant;

use super::{
    Gossip, Letter, SILENCE_MAX,
    member::{Member, ago},
    message::{self, Part, Pulse, Slice, Tell},
    record::{Id, Known, NAME_BYTES_MAX, Tag},
    telling::sum,
};
use crate::crypto::SAFE_MESSAGE_BYTES_MAX;

/// All members that are known.
const KNOWN_MAX: usize = 8192;

/// Members of a slice of which two do not know the same ones that are named in one answer.
const NAMED_MAX: usize = 150;

/// Who knows of a heartbeat that is so much behind says so.
const BEHIND_MAX: i8 = 4;
const BEHIND_NAMED_MAX: usize = 16;

impl Gossip {
    pub(super) fn hear(
        &mut self,
        now: Instant,
        from: SocketAddr,
        message: &[u8],
    ) -> Option<Vec<Letter>> {
        let (head, parts) = message::read(message)?;
        if head.sender.tag == self.me {
            return Some(Vec::new());
        }
        if head.cluster != self.head(false, now).cluster {
            self.foreign += 1;
            return Some(Vec::new());
        }
        let mut answer = Vec::new();
        self.learn(head.sender, now, &mut answer);
        if let Some(sender) = self.members.get_mut(&head.sender.tag) {
            sender.has_spoken = true;
        }
        for part in parts {
            match part {
                Part::Slice(slice) => self.compare(&slice, now, &mut answer),
                Part::Pulse(pulse) => self.learn(pulse, now, &mut answer),
                Part::Ask(tag, known) => self.tell(tag, known, now, &mut answer),
                Part::Tell(tell) => self.take(tell, now),
            }
        }
        if answer.is_empty() && !head.wants_answer {
            return Some(Vec::new());
        }
        Some(self.answer(from, &answer, now))
    }

    /// Asks for what there is of a member, which also says how much is known here.
    pub(super) fn ask(&mut self, tag: Tag, now: Instant, answer: &mut Vec<Part>) {
        if let Entry::Vacant(asked) = self.asked.entry(tag) {
            asked.insert(now);
            let known = self.members.get(&tag);
            let known = known.map_or_else(Known::default, |member| member.record.known());
            answer.push(Part::Ask(tag, known));
        }
    }

    pub(super) fn learn(&mut self, pulse: Pulse, now: Instant, answer: &mut Vec<Part>) {
        let version = match self.members.get_mut(&pulse.tag) {
            Some(member) => {
                if pulse.tag != self.me {
                    member.hear(pulse.heartbeat, ago(now, pulse.age));
                }
                member.record.known().version
            }
            None if pulse.age < SILENCE_MAX => 0,
            None => return,
        };
        if version != pulse.version {
            self.ask(pulse.tag, now, answer);
        }
    }

    /// Looks whether the same members are known here, and whether one of the two knows more of any.
    pub(super) fn compare(&mut self, slice: &Slice, now: Instant, answer: &mut Vec<Part>) {
        let (first, last) = slice.place.tags();
        let mut ours = Vec::with_capacity(slice.rows.len());
        let mut total = 0;
        for (tag, member) in self.members.range_mut(first..=last) {
            if member.is_alive(now) {
                total = sum(total, *tag);
                ours.push((*tag, member));
            }
        }
        if (ours.len(), total) != (slice.rows.len(), slice.sum) {
            let start = self.random.random_range(0..ours.len().max(1));
            let (back, front) = ours.split_at(start);
            let named = front.iter().chain(back).take(NAMED_MAX);
            answer.extend(named.map(|(tag, member)| Part::Pulse(member.pulse(*tag, now))));
            return;
        }
        let (mut others, mut behind) = (Vec::new(), 0);
        for ((tag, member), row) in ours.into_iter().zip(&slice.rows) {
            let known = member.row();
            if row.version != known.version {
                others.push(tag);
            }
            let ahead = row.heartbeat.wrapping_sub(known.heartbeat) as i8;
            if ahead > 0 && tag != self.me {
                member.hear_more(ahead.unsigned_abs(), now);
            } else if ahead < -BEHIND_MAX && behind < BEHIND_NAMED_MAX {
                behind += 1;
                answer.push(Part::Pulse(member.pulse(tag, now)));
            }
        }
        for tag in others {
            self.ask(tag, now, answer);
        }
    }

    /// Tells what somebody does not know of a member, or asks if he knows more.
    pub(super) fn tell(&mut self, tag: Tag, known: Known, now: Instant, answer: &mut Vec<Part>) {
        let ours = self.members.get(&tag);
        let version = ours.map_or(0, |member| member.record.known().version);
        if version < known.version {
            return self.ask(tag, now, answer);
        }
        let Some(member) = ours.filter(|_| version > known.version) else {
            return;
        };
        let news = member.record.news(known);
        let id = (known.version == 0).then(|| member.id.clone());
        let taken = id.as_ref().map_or(0, |id| id.name.len());
        let room = (SAFE_MESSAGE_BYTES_MAX / 10 * 9).saturating_sub(taken);
        answer.extend(news.parts(room).into_iter().map(|news| {
            Part::Tell(Tell {
                id: id.clone(),
                pulse: member.pulse(tag, now),
                news,
            })
        }));
    }

    pub(super) fn take(&mut self, tell: Tell, now: Instant) {
        let tag = tell.id.as_ref().map_or(tell.pulse.tag, Id::tag);
        if tag == self.me {
            return;
        }
        self.asked.remove(&tag);
        if let Some(id) = tell.id {
            self.meet(id, now);
        }
        if let Some(member) = self.members.get_mut(&tag) {
            member.hear(tell.pulse.heartbeat, ago(now, tell.pulse.age));
            if member.record.learn(tell.news) {
                member.changed_at = now;
            }
        }
    }

    /// Remembers a member, if there is room.
    pub(super) fn meet(&mut self, id: Id, now: Instant) -> Option<&mut Member> {
        let tag = id.tag();
        if self.members.len() >= KNOWN_MAX || id.name.len() > NAME_BYTES_MAX {
            return self.members.get_mut(&tag);
        }
        let member = self.members.entry(tag);
        Some(member.or_insert_with(|| Member::new(id, now)))
    }
}
