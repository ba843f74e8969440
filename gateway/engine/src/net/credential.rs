//! Verification of API keys.

use subtle::ConstantTimeEq as _;
use syntax::Secret;

/// Compares a client's key with the expected one in constant time. If the expected key is empty,
/// any key is accepted.
pub fn is_right(wanted: &Secret, sent: &[u8]) -> bool {
    let wanted = wanted.expose().as_bytes();
    wanted.is_empty() || wanted.ct_eq(sent).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_key_is_accepted() {
        for (wanted, sent, opens) in [
            ("", "x", true),
            ("key", "key", true),
            ("key", "kez", false),
            ("key", "", false),
            ("key", "keyy", false),
        ] {
            assert_eq!(
                is_right(&wanted.into(), sent.as_bytes()),
                opens,
                "{wanted} {sent}"
            );
        }
    }
}
