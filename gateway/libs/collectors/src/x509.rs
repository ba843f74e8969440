//! Support for certificates that Go and OpenSSL accept but webpki rejects.
//!
//! These are X.509 version 1 certificates, which `openssl x509 -req` created by default before
//! OpenSSL 3.2, and server certificates that are marked `CA:TRUE`.

use std::sync::Arc;

use rustls::{
    CertificateError, Error, InconsistentKeys,
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
        UnixTime,
    },
    sign::{CertifiedKey, SingleCertAndKey},
};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed)
}

/// Extracts the public key from a certificate of any X.509 version.
pub(crate) fn public_key<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    Ok(parse(certificate)?.tbs_certificate.subject_pki.raw.into())
}

/// Whether webpki rejects this server certificate for its form alone, regardless of its issuer.
pub(crate) fn is_rejected_by_webpki(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_ok_and(|parsed| parsed.version() == X509Version::V1 || parsed.is_ca())
}

/// Pairs a client certificate chain of any X.509 version with its private key.
pub(crate) fn client_identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, Error> {
    let key = provider.key_provider.load_private_key(key)?;
    let leaf = parse(chain.first().ok_or(Error::NoCertificatesPresented)?)?;
    if key
        .public_key()
        .is_some_and(|public| public.as_ref() != leaf.public_key().raw)
    {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// Verifies that the key in `certificate` signed `message` with one of `algorithms`.
pub(crate) fn verify_signature(
    certificate: &CertificateDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let key = public_key(certificate)?;
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    algorithms
        .iter()
        .find_map(|algorithm| key.verify_signature(*algorithm, message, signature).ok())
        .ok_or_else(|| CertificateError::BadSignature.into())
}

/// Verifies that a server certificate is currently valid and signed directly by one of `roots`,
/// which is returned. The caller checks the host name.
///
/// Intermediate CAs and roots with name constraints are not supported, because they need full
/// path validation.
pub(crate) fn verify_issued_by_root<'a>(
    certificate: &CertificateDer<'_>,
    roots: &'a [CertificateDer<'static>],
    provider: &CryptoProvider,
    now: UnixTime,
) -> Result<&'a CertificateDer<'static>, Error> {
    let leaf = parse(certificate)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < leaf.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > leaf.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let usage = leaf
        .extended_key_usage()
        .map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.server_auth && !usage.value.any) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    let is_issuer = |root: &&CertificateDer<'static>| {
        let is_candidate = parse(root).is_ok_and(|root| {
            root.subject().as_raw() == leaf.issuer().as_raw()
                && matches!(root.name_constraints(), Ok(None))
        });
        let algorithms = provider.signature_verification_algorithms.all;
        let (message, signature) = (leaf.tbs_certificate.as_ref(), &leaf.signature_value.data);
        is_candidate && verify_signature(root, algorithms, message, signature).is_ok()
    };
    let issuer = roots.iter().find(is_issuer);
    issuer.ok_or_else(|| CertificateError::UnknownIssuer.into())
}

#[cfg(test)]
pub(crate) mod testing {
    use rcgen::{KeyPair, PublicKeyData, SigningKey};

    use super::*;

    const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
            [0, low @ ..0x80] => vec![low],
            [0, low] => vec![0x81, low],
            [high, low] => vec![0x82, high, low],
        };
        [vec![tag], length, content].concat()
    }

    /// Creates a CA and a version 1 certificate signed by it, which is valid from 2020 to 2049.
    /// Returns the CA, the certificate and the certificate's key.
    pub(crate) fn version_1() -> (
        CertificateDer<'static>,
        CertificateDer<'static>,
        PrivateKeyDer<'static>,
    ) {
        let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        let parsed = parse(ca.cert.der()).unwrap();
        let name = parsed.subject().as_raw();
        let validity = der(0x30, &[b"\x17\x0d200101000000Z\x17\x0d490101000000Z"]);
        let public = key.subject_public_key_info();
        let serial = b"\x02\x01\x01";
        let body = der(
            0x30,
            &[serial, ECDSA_WITH_SHA256, name, &validity, name, &public],
        );
        let signature = der(0x03, &[&[0], &ca.signing_key.sign(&body).unwrap()]);
        (
            ca.cert.der().clone(),
            der(0x30, &[&body, ECDSA_WITH_SHA256, &signature]).into(),
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::crypto::aws_lc_rs::default_provider;

    use super::{testing::version_1, *};

    #[test]
    fn version_1_certificate_needs_its_issuer_and_a_valid_date() {
        let ((ca, leaf, _), (other_ca, ..)) = (version_1(), version_1());
        assert!(is_rejected_by_webpki(&leaf) && !is_rejected_by_webpki(&ca));
        let verify = |root: &CertificateDer<'static>, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
            verify_issued_by_root(&leaf, std::slice::from_ref(root), &default_provider(), now)
                .map(drop)
        };
        assert_eq!(verify(&ca, 2030), Ok(()));
        assert_eq!(verify(&ca, 2010), Err(CertificateError::NotValidYet.into()));
        assert_eq!(verify(&ca, 2060), Err(CertificateError::Expired.into()));
        assert_eq!(
            verify(&other_ca, 2030),
            Err(CertificateError::UnknownIssuer.into())
        );
    }

    #[test]
    fn version_1_client_certificate_needs_the_matching_key() {
        let ((_, leaf, key), (.., other_key)) = (version_1(), version_1());
        client_identity(vec![leaf.clone()], key, &default_provider()).unwrap();
        let error = client_identity(vec![leaf], other_key, &default_provider()).unwrap_err();
        assert_eq!(error, InconsistentKeys::KeyMismatch.into());
    }
}
