//! Verification of API keys.

use syntax::Secret;

/// Compares a client's key with the expected one in constant time. If the expected key is empty,
/// any key is accepted.
pub fn is_right(wanted: &Secret, sent: &[u8]) -> bool {
    let wanted = wanted.expose().as_bytes();
    let differences = wanted.iter().zip(sent).fold(0, |all, (a, b)| all | (a ^ b));
    wanted.is_empty() || wanted.len() == sent.len() && differences == 0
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
