//! HMAC (RFC 2104).

use sha2::digest::{
    Digest, Output,
    core_api::{Block, BlockSizeUser},
};

/// Computes the HMAC of `text`.
pub fn hmac<D: Digest + BlockSizeUser>(key: &[u8], text: &[u8]) -> Output<D> {
    let mut block = Block::<D>::default();
    if key.len() > block.len() {
        let key = D::digest(key);
        block[..key.len()].copy_from_slice(&key);
    } else {
        block[..key.len()].copy_from_slice(key)
    }
    let pad = |with: u8| block.iter().map(|byte| byte ^ with).collect::<Vec<u8>>();
    let inner = D::new().chain_update(pad(0x36)).chain_update(text);
    let outer = D::new().chain_update(pad(0x5c));
    outer.chain_update(inner.finalize()).finalize()
}

#[cfg(test)]
mod tests {
    use sha2::{Sha256, Sha512};

    use super::*;

    #[test]
    fn matches_rfc_test_vectors() {
        // RFC 4231, test cases 2 and 6.
        let long = [0xaa; 131];
        for (key, text, expected) in [
            (
                &b"Jefe"[..],
                &b"what do ya want for nothing?"[..],
                "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843",
            ),
            (
                &long[..],
                &b"Test Using Larger Than Block-Size Key - Hash Key First"[..],
                "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54",
            ),
        ] {
            assert_eq!(format!("{:x}", hmac::<Sha256>(key, text)), expected);
        }
        let long = format!(
            "{:x}",
            hmac::<Sha512>(b"Jefe", b"what do ya want for nothing?")
        );
        assert!(
            long.starts_with("164b7a7bfcf819e2e395fbe73b56e0a387bd64222e831fd610270cd7ea250554")
        );
    }
}
