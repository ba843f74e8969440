//! The replacement for masked text.

use std::{borrow::Cow, sync::LazyLock};

use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use md5::Md5;
use regex::Regex;
use sha1::Sha1;
use sha3::{Digest, Sha3_256};
use support::ArgumentError;
use syntax::Secret;

/// Matches each line of a string.
static LINES: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(".*").expect("the regular expression is valid"));

#[derive(Clone, Debug)]
pub(super) enum MaskFunction {
    Constant(String),
    Md5,
    Sha1,
    Sha3,
    HmacSha256(Secret),
    HmacSha512(Secret),
}

impl MaskFunction {
    /// Selects the mask by its case-insensitive hash name.
    pub(super) fn new(
        function: &str,
        key: Option<&Secret>,
        constant: &str,
    ) -> Result<Self, ArgumentError> {
        let needs = |bytes: usize| {
            let key = key.filter(|key| key.expose().len() >= bytes);
            let reason = || format!("must have at least {bytes} bytes for {function}");
            key.cloned()
                .ok_or_else(|| ArgumentError::new("hmac_key", reason()))
        };
        match &*function.to_ascii_lowercase() {
            "" => Ok(Self::Constant(constant.to_owned())),
            "md5" => Ok(Self::Md5),
            "sha1" => Ok(Self::Sha1),
            "sha3" => Ok(Self::Sha3),
            "hmac-sha256" => needs(32).map(Self::HmacSha256),
            "hmac-sha512" => needs(64).map(Self::HmacSha512),
            _ => {
                let reason = "must be md5, sha1, sha3, hmac-sha256, hmac-sha512 or empty";
                Err(ArgumentError::new("hash_function", reason))
            }
        }
    }

    /// Masks the whole text.
    pub(super) fn mask_all(&self, text: &str) -> String {
        self.mask_matches(&LINES, text).unwrap_or_default()
    }

    /// Masks every match of `pattern`. Returns `None` if there is none.
    pub(super) fn mask_matches(&self, pattern: &Regex, text: &str) -> Option<String> {
        syntax::pattern::replace_matches(pattern, text, |matched, out| {
            out.push_str(&self.replacement_for(matched))
        })
    }

    fn replacement_for(&self, text: &str) -> Cow<'_, str> {
        Cow::Owned(match self {
            Self::Constant(mask) => return Cow::Borrowed(mask),
            Self::Md5 => format!("{:x}", Md5::digest(text)),
            Self::Sha1 => format!("{:x}", Sha1::digest(text)),
            Self::Sha3 => format!("{:x}", Sha3_256::digest(text)),
            Self::HmacSha256(key) => hmac_hex(hmac::HMAC_SHA256, key, text),
            Self::HmacSha512(key) => hmac_hex(hmac::HMAC_SHA512, key, text),
        })
    }
}

fn hmac_hex(algorithm: hmac::Algorithm, key: &Secret, text: &str) -> String {
    let key = hmac::Key::new(algorithm, key.expose().as_bytes());
    HEXLOWER.encode(hmac::sign(&key, text.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hmac_matches_rfc_4231() {
        for (mask, prefix) in [
            (MaskFunction::HmacSha256("Jefe".into()), "5bdcc146bf60754e"),
            (MaskFunction::HmacSha512("Jefe".into()), "164b7a7bfcf819e2"),
        ] {
            assert!(
                mask.replacement_for("what do ya want for nothing?")
                    .starts_with(prefix)
            );
        }
    }
}
