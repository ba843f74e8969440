//! A dead letter: data that a backend rejected permanently, with the reason, stored as a WAL
//! record.

pub(super) mod scan;
pub(super) mod store;
mod sweep;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use bytes::Bytes;

use super::record::{self, RecordAttributes, StoredDeadLetter};
use crate::{
    batch::{
        CodecError, MergeSettings, OtlpFrame, QueueKey, RequestMetadata, Tenant,
        UNLOADABLE_REVISION,
    },
    telemetry::redact,
};

/// The length to which a backend's error message is truncated.
pub(super) const WORDS_BYTES_MAX: usize = 512;

/// Items of one record that a backend rejected permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The signal and the tenant.
    pub key: QueueKey,
    /// The sequence number of the original record, which is unique in the WAL.
    pub origin: u64,
    /// The number of its first item in that record.
    pub first: u64,
    /// The number of log records, data points or spans that the ledger counts as dead-lettered. For a
    /// partly stored request, that is the backend's count, or all items if it gave none.
    pub items: u64,
    /// Set if `frame` is a whole request of this many items, of which the backend stored a part.
    pub request_items: Option<u64>,
    /// Whether it is mostly a copy of stored data, so that only the newest such letters are kept.
    pub is_capped: bool,
    /// The reason in the ledger, such as `invalid` or `too_large`.
    pub reason: String,
    /// The backend's error message, on one line.
    pub message: String,
    /// When it was rejected.
    pub refused_at: SystemTime,
    /// When it was accepted from its client.
    pub accepted_at: SystemTime,
    /// A request body with the rejected items.
    pub frame: OtlpFrame,
    /// The client headers that the destination forwards.
    pub metadata: RequestMetadata,
    /// The batch settings of the original record.
    pub merging: Option<MergeSettings>,
}

impl DeadLetter {
    /// Creates the letter for a whole record of a queue.
    ///
    /// # Errors
    /// Fails if a newer version wrote the record.
    pub(crate) fn of_entry(
        key: &QueueKey,
        entry: &wal::Entry,
        reason: &str,
        message: &str,
    ) -> Result<Self, record::RecordError> {
        let stored = record::decode(&entry.record)?;
        Ok(Self {
            key: key.clone(),
            origin: entry.position.sequence(),
            first: 0,
            items: entry.record.items,
            request_items: None,
            is_capped: false,
            reason: reason.to_owned(),
            message: message.to_owned(),
            refused_at: SystemTime::now(),
            accepted_at: entry.record.accepted_at,
            frame: stored.frame,
            metadata: stored.metadata,
            merging: stored.merging,
        })
    }

    /// The ID. Letters from before and after a crash can share one.
    pub fn id(&self) -> String {
        format!("{}-{}", self.origin, self.first)
    }

    /// Whether a replay would send it through other processors than it was accepted for.
    pub fn needs_confirmation(&self) -> bool {
        self.reason == UNLOADABLE_REVISION
    }

    /// The number of items in `frame`.
    pub fn body_items(&self) -> u64 {
        self.request_items.unwrap_or(self.items)
    }

    /// Equal only for copies of one letter. A request that is resent after a crash can lose other
    /// items than before, so the ID alone does not identify a copy.
    fn fingerprint(&self) -> (u64, u64, u64) {
        (self.origin, self.first, self.checksum())
    }

    /// A hash of the payload, which distinguishes letters that share an ID.
    pub fn checksum(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.frame.bytes)
    }

    /// The uncompressed request body.
    ///
    /// # Errors
    /// Fails if the body cannot be decompressed.
    pub fn plain(&self) -> Result<Bytes, CodecError> {
        let OtlpFrame {
            codec,
            bytes,
            plain_length,
        } = &self.frame;
        codec.decompress(bytes, *plain_length)
    }

    /// The JSON for the API and the CLI. `with_body` adds the uncompressed body in base64.
    pub fn to_json(&self, component: &str, with_body: bool) -> serde_json::Value {
        let time = |time| humantime::format_rfc3339_millis(time).to_string();
        let mut json = serde_json::json!({
            "id": self.id(),
            "component": component,
            "signal": self.key.signal.as_str(),
            "tenant": self.key.tenant.as_str(),
            "items": self.items,
            "partlyStored": self.request_items.is_some(),
            "capped": self.is_capped,
            "requestItems": self.body_items(),
            "bytes": self.frame.bytes.len(),
            "reason": self.reason,
            // An earlier version may have stored a secret.
            "message": redact::values(&self.message),
            "refusedAt": time(self.refused_at),
            "acceptedAt": time(self.accepted_at),
        });
        if with_body && let Ok(body) = self.plain() {
            json["body"] = base64::engine::general_purpose::STANDARD
                .encode(body)
                .into();
        }
        json
    }

    /// Encodes the letter as a WAL record.
    pub(super) fn encode(&self) -> wal::Record {
        let mut attributes = RecordAttributes::new(&self.frame, &self.metadata, self.merging);
        attributes.letter = Some(StoredDeadLetter {
            signal: self.key.signal.as_str().to_owned(),
            tenant: self.key.tenant.as_str().to_owned(),
            origin: self.origin,
            first: self.first,
            reason: self.reason.clone(),
            message: sanitize_message(&self.message),
            refused_at_milliseconds: to_unix_milliseconds(self.refused_at),
            request_items: self.request_items,
            is_capped: self.is_capped,
        });
        self.record(&attributes, self.items, self.accepted_at)
    }

    /// The record with which the letter is replayed. It is timestamped now, so that a queue's age
    /// limit does not drop it.
    pub(super) fn revive(&self) -> wal::Record {
        let mut attributes = RecordAttributes::new(&self.frame, &self.metadata, self.merging);
        attributes.stored_before = self.body_items().saturating_sub(self.items);
        self.record(&attributes, self.body_items(), SystemTime::now())
    }

    /// Decodes a WAL record.
    ///
    /// # Errors
    /// Fails if it is not a dead letter, or a newer version wrote it.
    pub(super) fn decode(record: &wal::Record) -> Result<Self, record::RecordError> {
        let newer = || record::RecordError::DeadLetterAttributes;
        let attributes = record::attributes(record)?;
        let letter = attributes.letter.clone().ok_or_else(newer)?;
        let stored = record::stored(record, attributes)?;
        let key = QueueKey {
            signal: letter.signal.parse().map_err(|_| newer())?,
            tenant: Tenant::new(&letter.tenant).map_err(|_| newer())?,
        };
        Ok(Self {
            key,
            origin: letter.origin,
            first: letter.first,
            items: record.items,
            request_items: letter.request_items,
            is_capped: letter.is_capped,
            reason: letter.reason,
            message: letter.message,
            refused_at: UNIX_EPOCH + Duration::from_millis(letter.refused_at_milliseconds),
            accepted_at: record.accepted_at,
            frame: stored.frame,
            metadata: stored.metadata,
            merging: stored.merging,
        })
    }

    fn record(
        &self,
        attributes: &RecordAttributes,
        items: u64,
        accepted_at: SystemTime,
    ) -> wal::Record {
        wal::Record {
            payload: self.frame.bytes.clone(),
            attributes: prost::Message::encode_to_vec(attributes).into(),
            items,
            accepted_at,
        }
    }
}

fn to_unix_milliseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Makes a backend's error message safe to store and log. Secrets are hidden first, because a
/// truncated one can no longer be recognized.
pub(super) fn sanitize_message(text: &str) -> String {
    to_short_line(&redact::values(text))
}

/// Truncates a text and escapes its control characters.
pub(super) fn to_short_line(text: &str) -> String {
    let mut sanitized = String::new();
    for character in text.trim().chars() {
        let before = sanitized.len();
        if character.is_control() {
            sanitized.extend(character.escape_default())
        } else {
            sanitized.push(character)
        }
        if sanitized.len() > WORDS_BYTES_MAX - '…'.len_utf8() {
            sanitized.truncate(before);
            sanitized.push('…');
            break;
        }
    }
    sanitized
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Codec, Signal};

    fn sample_letter() -> DeadLetter {
        DeadLetter {
            key: QueueKey {
                signal: Signal::Traces,
                tenant: Tenant::new("a").unwrap(),
            },
            origin: 7,
            first: 2,
            items: 3,
            request_items: None,
            is_capped: false,
            reason: "invalid".to_owned(),
            message: "trace id is too short".to_owned(),
            refused_at: UNIX_EPOCH + Duration::from_millis(1_790_000_000_123),
            accepted_at: UNIX_EPOCH + Duration::from_millis(1_790_000_000_001),
            frame: OtlpFrame {
                codec: Codec::Gzip,
                bytes: Codec::Gzip.compress(b"body"),
                plain_length: 4,
            },
            metadata: RequestMetadata::new([("x-a".to_owned(), "b".to_owned())]),
            merging: Some(MergeSettings {
                items: 1,
                items_max: 2,
                wait_milliseconds: 3,
            }),
        }
    }

    #[test]
    fn letter_round_trips() {
        let letter = sample_letter();
        assert_eq!(DeadLetter::decode(&letter.encode()).unwrap(), letter);
        assert_eq!(
            (&*letter.id(), &*letter.plain().unwrap()),
            ("7-2", &b"body"[..])
        );
        let revived = letter.revive();
        assert_eq!(revived.items, 3);
        let stored = record::decode(&revived).unwrap();
        assert_eq!(
            (stored.frame, stored.merging),
            (letter.frame, letter.merging)
        );
        assert!(
            DeadLetter::decode(&revived).is_err(),
            "a replayed record is not a dead letter"
        );
    }

    #[test]
    fn partly_stored_letter_counts_its_rejected_items_and_replays_all() {
        for (request_items, replayed, stored_before) in
            [(None, 3, 0), (Some(3), 3, 0), (Some(10), 10, 7)]
        {
            let letter = DeadLetter {
                request_items,
                ..sample_letter()
            };
            let encoded = letter.encode();
            assert_eq!(encoded.items, 3);
            assert_eq!(DeadLetter::decode(&encoded).unwrap(), letter);

            let json = letter.to_json("x", false);
            assert_eq!(json["items"], 3);
            assert_eq!(json["partlyStored"], request_items.is_some());
            assert_eq!(json["requestItems"].as_u64(), Some(replayed));

            let revived = letter.revive();
            assert_eq!(revived.items, replayed);
            assert_eq!(
                record::attributes(&revived).unwrap().stored_before,
                stored_before
            );
        }
    }

    #[test]
    fn stored_message_has_no_part_of_a_secret() {
        let secret = "Hn52vQx8Lr04TbWm";
        let _lease = transport::secrets::SecretLease::new(&[secret.to_owned()], &[]);
        for length in WORDS_BYTES_MAX - 24..WORDS_BYTES_MAX {
            let letter = DeadLetter {
                message: format!("{} {secret}", "x".repeat(length)),
                ..sample_letter()
            };
            let stored = DeadLetter::decode(&letter.encode()).unwrap().message;
            assert!(!stored.contains('H'), "{stored}");
        }
    }

    #[test]
    fn error_messages_are_one_bounded_line() {
        for (text, expected) in [
            (" plain \n", "plain"),
            ("two\nlines\u{1b}[31m", "two\\nlines\\u{1b}[31m"),
            ("", ""),
        ] {
            assert_eq!(sanitize_message(text), expected);
            assert_eq!(
                sanitize_message(expected),
                expected,
                "escaping is idempotent"
            );
        }
        for filler in ["x", "ä", "\n"] {
            let long = sanitize_message(&format!(".{}.", filler.repeat(1000)));
            assert!(
                (500..=WORDS_BYTES_MAX).contains(&long.len()),
                "{}",
                long.len()
            );
            assert!(long.ends_with('…'), "{long}");
        }
        let exact = "x".repeat(WORDS_BYTES_MAX - 3);
        assert_eq!(sanitize_message(&exact), exact);
    }
}
