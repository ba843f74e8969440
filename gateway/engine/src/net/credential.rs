//! Verification of API keys.

use subtle::ConstantTimeEq as _;
use syntax::Secret;

/// Compares a client's key with the expected one in constant time. If the expected key is empty,
/// any key is accepted.
pub fn is_right(expected: &Secret, sent: &[u8]) -> bool {
    let expected = expected.expose().as_bytes();
    expected.is_empty() || expected.ct_eq(sent).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_key_is_accepted() {
        for (expected, sent, opens) in [
            ("", "x", true),
            ("key", "key", true),
            ("key", "kez", false),
            ("key", "", false),
            ("key", "keyy", false),
        ] {
            assert_eq!(
                is_right(&expected.into(), sent.as_bytes()),
                opens,
                "{expected} {sent}"
            );
        }
    }
}
