//! Decrypts private keys in the PEM formats that OpenSSL writes.

use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey,
};
use md5::{Digest, Md5};
use pem::Pem;
use pkcs8::EncryptedPrivateKeyInfoRef;

const ENCRYPTED_PKCS8: &str = "ENCRYPTED PRIVATE KEY";

/// Whether a block needs a passphrase.
pub fn is_encrypted(block: &Pem) -> bool {
    block.tag() == ENCRYPTED_PKCS8 || block.headers().get("DEK-Info").is_some()
}

/// Decrypts a block if it is encrypted. Returns `None` if the passphrase is wrong or the cipher is
/// not AES.
pub fn decrypt_block(block: &Pem, passphrase: &str) -> Option<Pem> {
    match (block.tag(), block.headers().get("DEK-Info")) {
        (ENCRYPTED_PKCS8, _) => {
            let encrypted = EncryptedPrivateKeyInfoRef::try_from(block.contents()).ok()?;
            let key = encrypted.decrypt(passphrase).ok()?;
            Some(Pem::new("PRIVATE KEY", key.as_bytes()))
        }
        (tag, Some(parameters)) => {
            let key = decrypt_traditional(block.contents(), parameters, passphrase)?;
            Some(Pem::new(tag, key))
        }
        _ => Some(block.clone()),
    }
}

/// Applies [`decrypt_block`] to each block of a PEM file.
pub fn decrypt_pem(text: &str, passphrase: &str) -> Option<String> {
    let mut decrypted = String::new();
    for block in pem::parse_many(text).ok()? {
        decrypted.push_str(&pem::encode(&decrypt_block(&block, passphrase)?));
    }
    Some(decrypted)
}

/// Decrypts the format of OpenSSL 1, whose key is derived with MD5 and salted with half of the IV.
fn decrypt_traditional(content: &[u8], parameters: &str, passphrase: &str) -> Option<Vec<u8>> {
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
    let plain = key
        .decrypt(&mut content, DecryptionContext::Iv128(iv.into()))
        .ok()?;
    Some(plain.to_vec())
}
