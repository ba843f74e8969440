//! Hashes, encodings and UUIDs.

use std::hash::Hasher;

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose},
};
use fnv::FnvHasher;
use md5::{Digest, Md5};
use murmur3::{murmur3_32_of_slice, murmur3_x64_128_of_slice};
use sha1::Sha1;
use sha2::{Sha256, Sha512};
use uuid::Builder;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::text::TARGET;
use super::{FunctionInputs, OttlFunction, ParameterKind, converter, optional, required};
use crate::error::CheckError;
use crate::path::hex;
use crate::{EvalError, Value};

pub(super) const TABLE: &[OttlFunction] = &[
    converter("MD5", TARGET, hex_digest::<Md5>),
    converter("SHA1", TARGET, hex_digest::<Sha1>),
    converter("SHA256", TARGET, hex_digest::<Sha256>),
    converter("SHA512", TARGET, hex_digest::<Sha512>),
    converter("FNV", TARGET, |inputs| {
        let mut hasher = FnvHasher::default();
        hasher.write(inputs.text(0)?.as_bytes());
        Ok(Value::Int(hasher.finish() as i64))
    }),
    converter("XXH3", TARGET, |inputs| {
        Ok(hex(&xxh3_64(inputs.text(0)?.as_bytes()).to_be_bytes()).into())
    }),
    converter("XXH128", TARGET, |inputs| {
        Ok(hex(&xxh3_128(inputs.text(0)?.as_bytes()).to_be_bytes()).into())
    }),
    converter("Murmur3Hash", TARGET, |inputs| {
        let hash = murmur3_32_of_slice(inputs.text(0)?.as_bytes(), 0);
        Ok(hex(&hash.to_le_bytes()).into())
    }),
    converter("Murmur3Hash128", TARGET, |inputs| {
        let hash = murmur3_x64_128_of_slice(inputs.text(0)?.as_bytes(), 0);
        Ok(hex(&hash.to_le_bytes()).into())
    }),
    converter("Hex", super::kinds::BYTES, |inputs| {
        Ok(hex(&inputs.bytes_like(0)?).into())
    }),
    converter(
        "Base64Encode",
        &[
            required("target", ParameterKind::Text),
            optional("variant", ParameterKind::Text),
        ],
        |inputs| {
            let text = inputs.text(0)?;
            let variant = inputs.text_or(1, "base64")?;
            let engine = find_base64(&variant)
                .ok_or_else(|| EvalError::new(format!("unsupported base64 variant: {variant}")))?;
            Ok(engine.encode(&*text).into())
        },
    ),
    converter("Base64Decode", TARGET, |inputs| {
        decode_bytes(inputs.text(0)?.as_bytes(), "base64").map(Value::from)
    }),
    converter(
        "Decode",
        &[
            required("target", ParameterKind::Any),
            required("encoding", ParameterKind::Text),
        ],
        |inputs| {
            let encoding = inputs.text(1)?;
            let text = match inputs.any(0)? {
                Value::Text(text) => decode_bytes(text.as_bytes(), &encoding)?,
                Value::Bytes(bytes) => decode_bytes(&bytes, &encoding)?,
                other => {
                    let kind = other.type_name();
                    let message = format!("unsupported type provided to Decode function: {kind}");
                    return Err(EvalError::new(message));
                }
            };
            Ok(text.into())
        },
    )
    .checked(|arguments, _| match super::literal_text(arguments, 1) {
        Some(encoding) if find_base64(encoding).is_none() && find_charset(encoding).is_none() => {
            Err(CheckError::invalid(format!(
                "unsupported encoding '{encoding}'"
            )))
        }
        _ => Ok(()),
    }),
    converter("UUID", &[], |_| {
        Ok(Builder::from_random_bytes(rand::random())
            .into_uuid()
            .to_string()
            .into())
    }),
    converter("UUIDv7", &[], |_| {
        let now = u64::try_from(crate::clock::now().as_millisecond()).unwrap_or_default();
        let id = Builder::from_unix_timestamp_millis(now, &rand::random());
        Ok(id.into_uuid().to_string().into())
    }),
];

fn hex_digest<D: Digest>(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    Ok(hex(&D::digest(inputs.text(0)?.as_bytes())).into())
}

/// Looks up a base64 variant by its OTTL name.
fn find_base64(variant: &str) -> Option<&'static GeneralPurpose> {
    const STRICT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical)
        .with_decode_allow_trailing_bits(true);
    static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, STRICT);
    static URL: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, STRICT);
    Some(match variant {
        "base64" => &STANDARD,
        "base64-raw" => &general_purpose::STANDARD_NO_PAD,
        "base64-url" => &URL,
        "base64-raw-url" => &general_purpose::URL_SAFE_NO_PAD,
        _ => return None,
    })
}

/// Looks up a character set, including the Collector's names that are not WHATWG labels or differ
/// from them.
fn find_charset(name: &str) -> Option<&'static encoding_rs::Encoding> {
    match &*name.to_ascii_lowercase() {
        "" | "nop" | "ascii" | "us-ascii" | "utf-8-raw" | "utf8-raw" => Some(encoding_rs::UTF_8),
        "utf-16" | "utf16" => Some(encoding_rs::UTF_16LE),
        name => encoding_rs::Encoding::for_label(name.as_bytes()),
    }
}

fn decode_bytes(bytes: &[u8], encoding: &str) -> Result<String, EvalError> {
    if let Some(engine) = find_base64(encoding) {
        // Go ignores line breaks in base64.
        let is_line_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
        let bytes: Vec<u8> = bytes
            .iter()
            .copied()
            .filter(|byte| !is_line_break(byte))
            .collect();
        let bytes = engine.decode(bytes);
        let bytes = bytes.map_err(|error| EvalError::new(format!("could not decode: {error}")))?;
        return Ok(String::from_utf8_lossy(&bytes).into_owned());
    }
    let charset = find_charset(encoding);
    let charset =
        charset.ok_or_else(|| EvalError::new(format!("unsupported encoding '{encoding}'")))?;
    Ok(charset.decode_without_bom_handling(bytes).0.into_owned())
}
