//! Reads RSA keys in the formats that OpenSSL and the OCI tools write.

use aws_lc_rs::{
    cipher::{
        AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey,
    },
    signature::RsaKeyPair,
};
use md5::{Digest, Md5};
use pkcs8::EncryptedPrivateKeyInfoRef;

#[derive(Debug, thiserror::Error)]
pub(super) enum PrivateKeyError {
    #[error("expected an RSA private key of at least 2048 bits in PEM format")]
    Format,
    #[error("failed to decrypt the key; check key_passphrase, and that the cipher is AES")]
    Decryption,
}

pub(super) fn parse_pem(text: &[u8], passphrase: &str) -> Result<RsaKeyPair, PrivateKeyError> {
    let block = pem::parse(text).map_err(|_| PrivateKeyError::Format)?;
    let content = block.contents();
    let decrypted = match (block.tag(), block.headers().get("DEK-Info")) {
        ("ENCRYPTED PRIVATE KEY", _) => decrypt_pkcs8(content, passphrase),
        (_, Some(parameters)) => decrypt_traditional(content, parameters, passphrase),
        _ => return from_der(content).ok_or(PrivateKeyError::Format),
    };
    decrypted.ok_or(PrivateKeyError::Decryption)
}

fn from_der(der: &[u8]) -> Option<RsaKeyPair> {
    RsaKeyPair::from_pkcs8(der)
        .or_else(|_| RsaKeyPair::from_der(der))
        .ok()
}

fn decrypt_pkcs8(content: &[u8], passphrase: &str) -> Option<RsaKeyPair> {
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(content).ok()?;
    from_der(encrypted.decrypt(passphrase).ok()?.as_bytes())
}

/// Decrypts the format of OpenSSL 1, whose key is derived with MD5 and salted with half of the IV.
fn decrypt_traditional(content: &[u8], parameters: &str, passphrase: &str) -> Option<RsaKeyPair> {
    let (cipher, iv) = parameters.trim().split_once(',')?;
    let (algorithm, length) = match cipher {
        "AES-128-CBC" => (&AES_128, 16),
        "AES-192-CBC" => (&AES_192, 24),
        "AES-256-CBC" => (&AES_256, 32),
        _ => return None,
    };
    let iv = u128::from_str_radix(iv, 16).ok()?.to_be_bytes();
    let mut key: Vec<u8> = Vec::new();
    while key.len() < length {
        let block = Md5::digest([key.as_slice(), passphrase.as_bytes(), &iv[..8]].concat());
        key.extend_from_slice(&block);
    }
    let key = UnboundCipherKey::new(algorithm, &key[..length]).ok()?;
    let key = PaddedBlockDecryptingKey::cbc_pkcs7(key).ok()?;
    let mut content = content.to_vec();
    from_der(
        key.decrypt(&mut content, DecryptionContext::Iv128(iv.into()))
            .ok()?,
    )
}
