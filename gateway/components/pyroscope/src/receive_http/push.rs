//! Parses push API requests in protobuf and JSON.

use base64::{
    DecodeError, Engine, alphabet,
    engine::{
        DecodePaddingMode,
        general_purpose::{GeneralPurpose, GeneralPurposeConfig},
    },
};
use bytes::Bytes;
use engine::{
    batch::{Codec, LabeledProfile, Labels, MemoryBudget, ProfileContent, Refusal},
    net::reservation::RequestReservation,
};
use serde::Deserialize;

use crate::{
    labels::{check_size, with_service},
    pprof,
};

/// Maximum request size after decompression.
pub(super) const PLAIN_BYTES_MAX: u64 = 64 << 20;

/// Maximum profiles per request.
const PROFILES_MAX: usize = 10_000;

/// Memory overhead of a profile and a label, excluding strings.
const PROFILE_BYTES: u64 = size_of::<LabeledProfile>() as u64;
const LABEL_BYTES: u64 = size_of::<(String, String)>() as u64;

/// Maximum memory overhead of a JSON object, excluding strings.
const JSON_BYTES: u64 = 96;

/// The encoding of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushEncoding {
    Protobuf,
    Json,
}

/// A parsed push request.
pub(super) struct DecodedPush {
    /// Each profile, or the reason why it is refused.
    pub(super) profiles: Vec<Result<LabeledProfile, Refusal>>,
    /// Whether every profile has a timestamp.
    pub(super) has_times: bool,
    /// The memory reserved for the profiles.
    pub(super) reservation: RequestReservation,
}

/// Reads a request.
///
/// # Errors
/// If the request is malformed, or the memory budget is exhausted.
pub(super) fn read_request(
    encoding: PushEncoding,
    codec: Codec,
    body: &Bytes,
    mut reservation: RequestReservation,
    memory: &MemoryBudget,
) -> Result<DecodedPush, Refusal> {
    let plain = codec.inflate(body, PLAIN_BYTES_MAX, &mut |bytes| {
        reservation.try_grow(bytes)
    });
    let plain = plain
        .map_err(|error| reservation.decompression_refusal(&error))?
        .bytes;
    let mut reader = PushReader {
        memory,
        push: DecodedPush {
            profiles: Vec::new(),
            has_times: true,
            reservation,
        },
    };
    match encoding {
        PushEncoding::Protobuf => reader.protobuf(&plain)?,
        PushEncoding::Json => reader.json(&plain)?,
    }
    Ok(reader.push)
}

struct PushReader<'m> {
    memory: &'m MemoryBudget,
    push: DecodedPush,
}

impl PushReader<'_> {
    fn protobuf(&mut self, request: &Bytes) -> Result<(), Refusal> {
        protos::pyroscope::check(request).map_err(Refusal::malformed)?;
        for series in protos::pyroscope::series(request) {
            for profile in series.profiles() {
                let bytes = request.slice_ref(profile.bytes);
                self.add_profile(series.labels(), profile.id, bytes)?;
            }
        }
        Ok(())
    }

    fn json(&mut self, request: &[u8]) -> Result<(), Refusal> {
        let objects = request.iter().filter(|byte| **byte == b'{').count() as u64;
        // Reserve the request size twice: for the strings and for the decoded profiles.
        self.hold(objects * JSON_BYTES + 2 * request.len() as u64)?;
        let request: JsonRequest = serde_json::from_slice(request).map_err(|error| {
            let message = format!("the push request is not valid Pyroscope JSON: {error}");
            Refusal::malformed(message)
        })?;
        for JsonSeries { labels, samples } in request.series.unwrap_or_default() {
            let labels = labels.unwrap_or_default();
            let pairs = || labels.iter().map(|label| (&*label.name, &*label.value));
            for sample in samples.unwrap_or_default() {
                let id = sample.id.unwrap_or_default();
                match decode_base64(&sample.raw_profile.unwrap_or_default()) {
                    Ok(bytes) => self.add_profile(pairs(), &id, bytes.into())?,
                    Err(error) => {
                        let message = format!("the profile is not base64: {error}");
                        let refusal = Refusal::malformed(message);
                        self.push.profiles.push(Err(refusal));
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a profile or records why it is refused. An error refuses the whole request.
    fn add_profile<'l>(
        &mut self,
        labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
        id: &str,
        bytes: Bytes,
    ) -> Result<(), Refusal> {
        if self.push.profiles.len() >= PROFILES_MAX {
            let message = format!("the push request has more than {PROFILES_MAX} profiles");
            return Err(Refusal::invalid("too_many_profiles", message));
        }

        let checked = check_size(labels.clone())
            .map_err(|error| Refusal::invalid("invalid_labels", error.to_string()))
            // The profile is forwarded unchanged.
            .and_then(|()| {
                pprof::validate_profile(&bytes, self.memory).map(|profile| profile.time)
            });
        let profile = match checked {
            Ok(time) => {
                self.push.has_times &= time > 0;
                let texts = labels.clone().map(|(name, value)| name.len() + value.len());
                let texts: usize = texts.sum();
                let pairs = labels.clone().count() as u64;
                self.hold(PROFILE_BYTES + pairs * LABEL_BYTES + texts as u64)?;
                let labels: Labels = labels.filter(|(_, value)| !value.is_empty()).collect();
                Ok(LabeledProfile {
                    labels: with_service(labels),
                    content: ProfileContent::Pprof {
                        id: id.to_owned(),
                        bytes,
                    },
                })
            }
            Err(refusal) if refusal.is_retryable() => return Err(refusal),
            Err(refusal) => Err(refusal),
        };
        self.push.profiles.push(profile);
        Ok(())
    }

    fn hold(&mut self, bytes: u64) -> Result<(), Refusal> {
        let reservation = &mut self.push.reservation;
        reservation
            .try_grow(bytes)
            .map_err(|exhausted| reservation.no_memory(exhausted))
    }
}

/// Base64 with optional padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Decodes bytes in protobuf JSON, which are standard or URL-safe base64.
fn decode_base64(text: &str) -> Result<Vec<u8>, DecodeError> {
    if text.contains(['-', '_']) {
        BASE64.decode(text.replace('-', "+").replace('_', "/"))
    } else {
        BASE64.decode(text)
    }
}

#[derive(Deserialize)]
struct JsonRequest {
    series: Option<Vec<JsonSeries>>,
}

#[derive(Deserialize)]
struct JsonSeries {
    labels: Option<Vec<JsonLabel>>,
    samples: Option<Vec<JsonSample>>,
}

#[derive(Deserialize)]
struct JsonLabel {
    #[serde(default)]
    name: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
struct JsonSample {
    #[serde(rename = "rawProfile", alias = "raw_profile")]
    raw_profile: Option<String>,
    #[serde(rename = "ID")]
    id: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A profile with one sample type and a timestamp.
    const PROFILE: &[u8] = b"\x0a\x00\x32\x00\x48\x07";

    fn read_push(encoding: PushEncoding, body: &[u8]) -> Result<DecodedPush, Refusal> {
        let memory = MemoryBudget::new(1 << 30);
        let reservation = RequestReservation::new(memory.clone());
        let body = Bytes::copy_from_slice(body);
        read_request(encoding, Codec::Identity, &body, reservation, &memory)
    }

    fn push_request(profile: &[u8]) -> Vec<u8> {
        let labels = [
            ("__name__", "process_cpu"),
            ("service_name", "a"),
            ("none", ""),
        ];
        let profile = protos::pyroscope::Profile {
            id: "7f",
            bytes: profile,
        };
        protos::pyroscope::write(labels.into_iter(), &profile)
    }

    #[test]
    fn json_and_protobuf_are_equivalent() {
        let text = base64::engine::general_purpose::STANDARD.encode(PROFILE);
        let json = format!(
            r#"{{"series": [{{"labels": [{{"name": "__name__", "value": "process_cpu"}},
                {{"name": "service_name", "value": "a"}}], "more": 1,
                "samples": [{{"rawProfile": "{text}", "ID": "7f"}}]}}, {{"samples": null}}]}}"#
        );
        let forms = [
            (PushEncoding::Json, json.into_bytes()),
            (PushEncoding::Protobuf, push_request(PROFILE)),
        ];
        for (encoding, body) in forms {
            let push = read_push(encoding, &body).unwrap_or_else(|refusal| panic!("{refusal}"));
            let [Ok(LabeledProfile { labels, content })] = &push.profiles[..] else {
                panic!("{encoding:?}")
            };
            let expected = r#"{__name__="process_cpu", app_name="process_cpu", service_name="a"}"#;
            assert_eq!(labels.to_string(), expected);
            let ProfileContent::Pprof { id, bytes } = content else {
                panic!()
            };
            assert_eq!(
                (id.as_str(), &bytes[..], push.has_times),
                ("7f", PROFILE, true)
            );
        }
    }

    #[test]
    fn large_compressed_profile_is_validated_completely() {
        let mut large = PROFILE.to_vec();
        for number in 0..6000_u32 {
            large.extend(format!("\x32\x08{:08x}", number.wrapping_mul(2_654_435_761)).bytes());
        }
        let is_accepted = |profile: &[u8]| {
            read_push(PushEncoding::Protobuf, &push_request(profile))
                .is_ok_and(|push| push.profiles[0].is_ok())
        };
        let compressed = Codec::Gzip.compress(&large);
        assert!(is_accepted(&compressed));
        for at in (1000..compressed.len()).step_by(1000) {
            let mut corrupt = compressed.to_vec();
            corrupt[at] ^= 0xff;
            assert!(!is_accepted(&corrupt), "byte {at}");
        }
        assert!(!is_accepted(
            &Codec::Gzip.compress(&large[..large.len() - 1])
        ));
    }

    #[test]
    fn invalid_profile_does_not_affect_others() {
        let packed = Codec::Gzip.compress(PROFILE);
        let bomb = Codec::Gzip.compress_at(&vec![0; 65 << 20], 9);
        let mut body = Vec::new();
        for profile in [&packed[..], b"main;work 1", &bomb, &packed[..9]] {
            body.extend(push_request(profile));
        }
        let push =
            read_push(PushEncoding::Protobuf, &body).unwrap_or_else(|refusal| panic!("{refusal}"));
        let reasons: Vec<&str> = push
            .profiles
            .iter()
            .map(|profile| {
                profile
                    .as_ref()
                    .map_or_else(|refusal| refusal.reason, |_| "good")
            })
            .collect();
        assert_eq!(reasons, ["good", "malformed", "too_large", "malformed"]);
    }

    #[test]
    fn refuses_malformed_requests() {
        for (encoding, body, words) in [
            (PushEncoding::Json, &b"["[..], "not valid Pyroscope JSON"),
            (
                PushEncoding::Json,
                br#"{"series": 1}"#,
                "expected a sequence",
            ),
            (PushEncoding::Protobuf, b"\x0a\x05x", "truncated"),
        ] {
            let Err(refusal) = read_push(encoding, body) else {
                panic!("{body:?}")
            };
            assert!(refusal.message.contains(words), "{refusal}");
        }
        let many = push_request(PROFILE).repeat(PROFILES_MAX + 1);
        let Err(refusal) = read_push(PushEncoding::Protobuf, &many) else {
            panic!()
        };
        assert_eq!(refusal.reason, "too_many_profiles");
    }
}
