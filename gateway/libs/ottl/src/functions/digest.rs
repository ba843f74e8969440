//! Hashes, encodings and UUIDs.

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose},
};
use md5::{Digest, Md5};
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
        let text = inputs.text(0)?;
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
        Ok(Value::Int(hash as i64))
    }),
    converter("XXH3", TARGET, |inputs| {
        Ok(hex(&xxh3_64(inputs.text(0)?.as_bytes()).to_be_bytes()).into())
    }),
    converter("XXH128", TARGET, |inputs| {
        Ok(hex(&xxh3_128(inputs.text(0)?.as_bytes()).to_be_bytes()).into())
    }),
    converter("Murmur3Hash", TARGET, |inputs| {
        Ok(hex(&murmur3(inputs.text(0)?.as_bytes()).to_le_bytes()).into())
    }),
    converter("Murmur3Hash128", TARGET, |inputs| {
        let [one, other] = murmur3_128(inputs.text(0)?.as_bytes());
        let one = hex(&one.to_le_bytes());
        let other = hex(&other.to_le_bytes());
        Ok((one + &other).into())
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

/// `MurmurHash3_x86_32` without a seed.
fn murmur3(bytes: &[u8]) -> u32 {
    let scramble = |block: u32| {
        let block = block.wrapping_mul(0xcc9e_2d51).rotate_left(15);
        block.wrapping_mul(0x1b87_3593)
    };
    let (blocks, tail) = bytes.as_chunks::<4>();
    let mut hash = blocks.iter().fold(0u32, |hash, block| {
        let hash = (hash ^ scramble(u32::from_le_bytes(*block))).rotate_left(13);
        hash.wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    let mut last = [0; 4];
    last[..tail.len()].copy_from_slice(tail);
    hash ^= scramble(u32::from_le_bytes(last)) ^ bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}

/// `MurmurHash3_x64_128` without a seed.
fn murmur3_128(bytes: &[u8]) -> [u64; 2] {
    const ONE: u64 = 0x87c3_7b91_1142_53d5;
    const OTHER: u64 = 0x4cf5_ad43_2745_937f;
    let first = |block: u64| block.wrapping_mul(ONE).rotate_left(31).wrapping_mul(OTHER);
    let second = |block: u64| block.wrapping_mul(OTHER).rotate_left(33).wrapping_mul(ONE);
    let words = |block: &[u8; 16]| {
        let number = u128::from_le_bytes(*block);
        (number as u64, (number >> 64) as u64)
    };

    let (blocks, tail) = bytes.as_chunks::<16>();
    let [mut one, mut other] = [0u64; 2];
    for block in blocks {
        let (low, high) = words(block);
        one = (one ^ first(low)).rotate_left(27).wrapping_add(other);
        one = one.wrapping_mul(5).wrapping_add(0x52dc_e729);
        other = (other ^ second(high)).rotate_left(31).wrapping_add(one);
        other = other.wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }

    let mut last = [0; 16];
    last[..tail.len()].copy_from_slice(tail);
    let (low, high) = words(&last);
    let length = bytes.len() as u64;
    one ^= first(low) ^ length;
    other ^= second(high) ^ length;

    let finish = |mut hash: u64| {
        hash = (hash ^ hash >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash = (hash ^ hash >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        hash ^ hash >> 33
    };
    one = one.wrapping_add(other);
    other = other.wrapping_add(one);
    one = finish(one);
    other = finish(other);
    one = one.wrapping_add(other);
    [one, other.wrapping_add(one)]
}
