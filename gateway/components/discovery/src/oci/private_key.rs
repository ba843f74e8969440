//! Reads RSA keys in the formats that OpenSSL and the OCI tools write.

use aws_lc_rs::signature::RsaKeyPair;
use support::encrypted_key::{decrypt_block, is_encrypted};

#[derive(Debug, thiserror::Error)]
pub(super) enum PrivateKeyError {
    #[error("expected an RSA private key of at least 2048 bits in PEM format")]
    Format,
    #[error("failed to decrypt the key; check key_passphrase, and that the cipher is AES")]
    Decryption,
}

pub(super) fn parse_pem(text: &[u8], passphrase: &str) -> Result<RsaKeyPair, PrivateKeyError> {
    let block = pem::parse(text).map_err(|_| PrivateKeyError::Format)?;
    if !is_encrypted(&block) {
        return from_der(block.contents()).ok_or(PrivateKeyError::Format);
    }

    decrypt_block(&block, passphrase)
        .and_then(|key| from_der(key.contents()))
        .ok_or(PrivateKeyError::Decryption)
}

fn from_der(der: &[u8]) -> Option<RsaKeyPair> {
    RsaKeyPair::from_pkcs8(der)
        .or_else(|_| RsaKeyPair::from_der(der))
        .ok()
}
