//! A batch as a record of the log, and back.
//!
//! The signal and the tenant are in the queue's name; what else a request needs is in the record's
//! attributes: how the body is compressed, the client's headers, how to merge it.

use std::time::SystemTime;

use base64::Engine;
use prost::Message;

use crate::batch::{Codec, CodecError, Context, Frame, Merging, Metadata, Tenant};

/// What the log keeps beside a body. Fields are only ever added.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Attributes {
    #[prost(string, tag = "1")]
    codec: String,
    #[prost(uint64, tag = "2")]
    plain_length: u64,
    #[prost(message, repeated, tag = "3")]
    metadata: Vec<Header>,
    #[prost(message, optional, tag = "4")]
    merging: Option<StoredMerging>,
    /// Only of dead letters.
    #[prost(message, optional, tag = "5")]
    pub(super) letter: Option<StoredLetter>,
    /// Whether it is the gateway's own telemetry.
    #[prost(bool, tag = "6")]
    own: bool,
}

/// What makes a record a dead letter.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredLetter {
    #[prost(string, tag = "1")]
    pub(super) signal: String,
    #[prost(string, tag = "2")]
    pub(super) tenant: String,
    #[prost(uint64, tag = "3")]
    pub(super) origin: u64,
    #[prost(uint64, tag = "4")]
    pub(super) first: u64,
    #[prost(string, tag = "5")]
    pub(super) reason: String,
    #[prost(string, tag = "6")]
    pub(super) words: String,
    #[prost(uint64, tag = "7")]
    pub(super) refused_at_milliseconds: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct StoredMerging {
    #[prost(uint64, tag = "1")]
    items: u64,
    #[prost(uint64, tag = "2")]
    items_max: u64,
    #[prost(uint64, tag = "3")]
    wait_milliseconds: u64,
}

/// A record as the sender reads it.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(super) frame: Frame,
    pub(super) items: u64,
    pub(super) accepted_at: SystemTime,
    pub(super) metadata: Metadata,
    pub(super) merging: Option<Merging>,
    pub(super) own: bool,
}

/// The record of a request with so many items: its frame as it came in.
pub(super) fn encode(
    frame: &Frame,
    items: u64,
    metadata: &Metadata,
    context: &Context,
) -> wal::Record {
    let attributes = Attributes {
        own: context.own,
        ..Attributes::new(frame, metadata, context.merging)
    };
    wal::Record {
        payload: frame.bytes.clone(),
        attributes: attributes.encode_to_vec().into(),
        items,
        accepted_at: SystemTime::now(),
    }
}

impl Attributes {
    pub(super) fn new(frame: &Frame, metadata: &Metadata, merging: Option<Merging>) -> Self {
        let header = |(name, value): (&str, &str)| Header {
            name: name.into(),
            value: value.into(),
        };
        Self {
            codec: frame.codec.as_str().to_owned(),
            plain_length: frame.plain_length,
            metadata: metadata.iter().map(header).collect(),
            merging: merging.map(|merging| StoredMerging {
                items: merging.items,
                items_max: merging.items_max,
                wait_milliseconds: merging.wait_milliseconds,
            }),
            letter: None,
            own: false,
        }
    }
}

/// Returns the record with every header that names the tenant `from` changed to `to`.
///
/// # Errors
/// As [`decode`].
pub(super) fn retag(
    record: &wal::Record,
    from: &Tenant,
    to: &Tenant,
) -> Result<wal::Record, String> {
    let mut attributes = attributes(record)?;
    for header in &mut attributes.metadata {
        let names_tenant = !header.value.is_empty() && header.value == from.as_str();
        if names_tenant || header.name.eq_ignore_ascii_case("x-scope-orgid") {
            to.as_str().clone_into(&mut header.value);
        }
    }
    Ok(wal::Record {
        attributes: attributes.encode_to_vec().into(),
        ..record.clone()
    })
}

/// Reads a record back.
///
/// # Errors
/// A sentence, if the attributes are not ours: the record was written by a newer version.
pub(super) fn decode(record: &wal::Record) -> Result<Stored, String> {
    stored(record, attributes(record)?)
}

/// Reads what is beside a record's body.
///
/// # Errors
/// As [`decode`].
pub(super) fn attributes(record: &wal::Record) -> Result<Attributes, String> {
    Attributes::decode(&*record.attributes)
        .map_err(|_| "record has attributes that this version cannot read".to_owned())
}

/// A record with what is beside its body.
///
/// # Errors
/// As [`decode`].
pub(super) fn stored(record: &wal::Record, attributes: Attributes) -> Result<Stored, String> {
    let codec: Codec = attributes.codec.parse().map_err(|_| {
        format!(
            "record is compressed with unknown codec {:?}",
            attributes.codec
        )
    })?;
    let pairs = attributes
        .metadata
        .into_iter()
        .map(|header| (header.name, header.value));
    Ok(Stored {
        frame: Frame {
            codec,
            bytes: record.payload.clone(),
            plain_length: attributes.plain_length,
        },
        items: record.items,
        accepted_at: record.accepted_at,
        metadata: Metadata::new(pairs),
        merging: attributes.merging.map(|merging| Merging {
            items: merging.items,
            items_max: merging.items_max,
            wait_milliseconds: merging.wait_milliseconds,
        }),
        own: attributes.own,
    })
}

/// A record as those see it who look into a log: what is beside its body, and the body, in base64 and
/// without compression.
pub fn describe(record: &wal::Record) -> serde_json::Value {
    let base64 = |bytes: &[u8]| base64::engine::general_purpose::STANDARD.encode(bytes);
    let accepted_at = humantime::format_rfc3339_millis(record.accepted_at).to_string();
    let mut json = serde_json::json!({ "items": record.items, "acceptedAt": accepted_at });
    match decode(record).and_then(|stored| {
        let plain = stored.plain().map_err(|error| error.to_string())?;
        Ok((stored, plain))
    }) {
        Ok((stored, plain)) => {
            let headers: serde_json::Map<String, serde_json::Value> = stored
                .metadata
                .iter()
                .map(|(name, value)| (name.to_owned(), value.into()))
                .collect();
            json["headers"] = headers.into();
            json["body"] = base64(&plain).into();
        }
        // What a newer version has written is for a newer version to understand.
        Err(reason) => {
            json["unreadable"] = reason.into();
            json["attributes"] = base64(&record.attributes).into();
            json["payload"] = base64(&record.payload).into();
        }
    }
    json
}

impl Stored {
    /// Whether it is compressed as its destination wants it. Then it should go as it is: inflating it to merge
    /// it costs more than a request.
    pub(super) fn is_ready(&self, codec: Codec) -> bool {
        codec != Codec::Identity && self.frame.codec == codec
    }

    /// The body without compression.
    pub(super) fn plain(&self) -> Result<bytes::Bytes, CodecError> {
        match self.frame.codec {
            Codec::Identity => Ok(self.frame.bytes.clone()),
            codec => codec.decompress(&self.frame.bytes, self.frame.plain_length),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_record_comes_back_as_it_was() {
        let frame = Frame {
            codec: Codec::Gzip,
            bytes: Bytes::from_static(b"..."),
            plain_length: 9,
        };
        let metadata = Metadata::new([("x-scope-orgid".to_owned(), "a".to_owned())]);
        let merging = Some(Merging {
            items: 1,
            items_max: 2,
            wait_milliseconds: 3,
        });
        let context = Context {
            merging,
            own: true,
            ..Context::default()
        };
        let stored = decode(&encode(&frame, 3, &metadata, &context)).unwrap();
        assert_eq!((stored.frame, stored.items), (frame, 3));
        assert_eq!((stored.metadata, stored.merging), (metadata, merging));
        assert!(stored.own);
    }
}
