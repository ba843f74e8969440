//! What a member says to others of its version.

use std::net::SocketAddr;

use rand::Rng;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Gossip, Letter, Roster,
    member::Form,
    message::{Head, Part, Place, Row, Slice},
    record::Tag,
};
use crate::crypto::SAFE_MESSAGE_BYTES_MAX;

/// Members of a slice, at most, on average.
const SLICE_MEMBERS: usize = 32;

/// Messages of one answer. Receivers have room for about a hundred that they have not read.
const ANSWER_MESSAGES_MAX: usize = 12;

impl Gossip {
    pub(super) fn head(&self, wants_answer: bool, now: Instant) -> Head {
        Head {
            cluster: xxh3_64(self.cluster.as_bytes()) as u32,
            sender: self.members[&self.me].pulse(self.me, now),
            wants_answer,
        }
    }

    pub(super) fn letter(
        &mut self,
        tag: Tag,
        wants_answer: bool,
        roster: &Roster,
        now: Instant,
    ) -> Letter {
        let member = &self.members[&tag];
        let to = member.id.address;
        match member.form() {
            Form::Ours => Letter {
                to,
                message: self.state(SAFE_MESSAGE_BYTES_MAX, wants_answer, roster, now),
                is_older: false,
            },
            Form::Older => Letter {
                to,
                message: self.syn(self.digest(now)),
                is_older: true,
            },
            Form::Unknown => self.greeting(to, roster, now),
        }
    }

    /// Something that every version understands, and answers in its own form: what the version before says at first,
    /// which does not look at what stands behind it.
    pub(super) fn greeting(&mut self, to: SocketAddr, roster: &Roster, now: Instant) -> Letter {
        let mut message = self.syn(vec![self.members[&self.me].entry()]);
        let room = SAFE_MESSAGE_BYTES_MAX.saturating_sub(message.len());
        message.extend(self.state(room, true, roster, now));
        Letter {
            to,
            message,
            is_older: true,
        }
    }

    /// How far all members have come, or as many as there is room for.
    pub(super) fn state(
        &mut self,
        bytes_max: usize,
        wants_answer: bool,
        roster: &Roster,
        now: Instant,
    ) -> Vec<u8> {
        let mut message = self.head(wants_answer, now).write();
        let mut add = |part: Part| {
            let before = message.len();
            part.write(&mut message);
            let fits = message.len() <= bytes_max;
            if !fits {
                message.truncate(before);
            }
            fits
        };
        for pulse in &roster.news {
            add(Part::Pulse(*pulse));
        }
        let slices = roster
            .alive
            .len()
            .div_ceil(SLICE_MEMBERS)
            .next_power_of_two();
        let bits = slices.ilog2().min(u16::BITS) as u8;
        let first = self.random.random_range(0..slices);
        for index in 0..slices {
            let index = ((first + index) % slices) as u16;
            if !add(Part::Slice(slice(&roster.alive, Place { bits, index }))) {
                break;
            }
        }
        message
    }

    /// Messages for one who gets these parts; what is too much for one answer is left out.
    pub(super) fn answer(&self, to: SocketAddr, parts: &[Part], now: Instant) -> Vec<Letter> {
        let head = self.head(false, now).write();
        let mut messages = vec![head.clone()];
        for part in parts {
            let mut bytes = Vec::new();
            part.write(&mut bytes);
            let last = messages.len() - 1;
            let is_full = messages[last].len() + bytes.len() > SAFE_MESSAGE_BYTES_MAX;
            if is_full && messages[last].len() > head.len() {
                if messages.len() == ANSWER_MESSAGES_MAX {
                    break;
                }
                messages.push(head.clone());
            }
            if let Some(message) = messages.last_mut() {
                message.extend(bytes);
            }
        }
        let letter = |message| Letter {
            to,
            message,
            is_older: false,
        };
        messages.into_iter().map(letter).collect()
    }
}

/// Adds a member to the sum of a slice.
pub(super) fn sum(total: u32, tag: Tag) -> u32 {
    total.wrapping_add((tag ^ (tag >> 32)) as u32)
}

/// The members that are in one place.
fn slice(alive: &[(Tag, Row)], place: Place) -> Slice {
    let (first, last) = place.tags();
    let begin = alive.partition_point(|(tag, _)| *tag < first);
    let end = alive.partition_point(|(tag, _)| *tag <= last);
    let members = &alive[begin..end];
    Slice {
        place,
        sum: members.iter().fold(0, |total, (tag, _)| sum(total, *tag)),
        rows: members.iter().map(|(_, row)| *row).collect(),
    }
}
