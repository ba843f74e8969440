//! A minimal X.509 parser for what webpki does not provide: validity periods, and version 1
//! certificates.
//!
//! `openssl x509 -req` creates v1 certificates up to OpenSSL 3.1, and Go accepts them.

use jiff::{civil::DateTime, tz::Offset};
use rustls::{
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{
        CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor,
        UnixTime,
    },
};

const INTEGER: u8 = 0x02;
const BITS: u8 = 0x03;
const SEQUENCE: u8 = 0x30;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The tag of the version field, which v1 certificates omit.
const VERSION: u8 = 0xa0;

/// The encoded parts of a certificate.
#[derive(Debug)]
pub(super) struct CertificateParts<'a> {
    /// The part that the issuer signed (`tbsCertificate`).
    signed: &'a [u8],
    /// Whether this is a v1 certificate, which has no extensions.
    pub(super) is_v1: bool,
    issuer: &'a [u8],
    /// The validity period, in Unix seconds.
    good: (i64, i64),
    key: PublicKey<'a>,
    /// The algorithm of the signature.
    algorithm: &'a [u8],
    signature: &'a [u8],
}

/// A public key.
#[derive(Debug)]
struct PublicKey<'a> {
    /// The encoding including its tag and length.
    whole: &'a [u8],
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> CertificateParts<'a> {
    /// Parses a certificate, or returns `None` if it is malformed.
    pub(super) fn parse(certificate: &'a CertificateDer<'_>) -> Option<Self> {
        let mut outer = DerReader(DerReader(certificate).take(SEQUENCE)?.content);
        let body = outer.take(SEQUENCE)?;
        let algorithm = outer.take(SEQUENCE)?.content;
        let signature = outer.take(BITS)?.bits()?;
        let mut parts = DerReader(body.content);
        let is_v1 = parts.take(VERSION).is_none();
        parts.take(INTEGER)?;
        parts.take(SEQUENCE)?;
        let issuer = parts.take(SEQUENCE)?.content;
        let mut times = DerReader(parts.take(SEQUENCE)?.content);
        let good = (times.time()?, times.time()?);
        parts.take(SEQUENCE)?;
        Some(Self {
            signed: body.whole,
            is_v1,
            issuer,
            good,
            key: PublicKey::parse(parts.take(SEQUENCE)?.whole)?,
            algorithm,
            signature,
        })
    }

    /// Checks the validity period.
    ///
    /// # Errors
    /// If the certificate is expired or not yet valid.
    pub(super) fn check_time(&self, now: UnixTime) -> Result<(), rustls::Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let wrong = match self.good {
            (from, _) if now < from => rustls::CertificateError::NotValidYet,
            (_, until) if now > until => rustls::CertificateError::Expired,
            _ => return Ok(()),
        };
        Err(wrong.into())
    }

    /// Whether `authority` signed this certificate.
    pub(super) fn is_signed_by(
        &self,
        authority: &TrustAnchor<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let Some(key) = PublicKey::of(authority) else {
            return false;
        };
        let fits = |algorithm: &&&dyn SignatureVerificationAlgorithm| {
            algorithm.signature_alg_id().as_ref() == self.algorithm
        };
        authority.subject.as_ref() == self.issuer
            && algorithms
                .all
                .iter()
                .filter(fits)
                .any(|algorithm| key.has_signed(*algorithm, self.signed, self.signature))
    }

    /// Whether `signature` was made with this certificate's key and one of `algorithms`.
    pub(super) fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let signed = |algorithm: &&dyn SignatureVerificationAlgorithm| {
            self.key.has_signed(*algorithm, message, signature)
        };
        algorithms.iter().any(signed)
    }

    /// The public key.
    pub(super) fn key(&self) -> SubjectPublicKeyInfoDer<'_> {
        SubjectPublicKeyInfoDer::from(self.key.whole)
    }
}

impl<'a> PublicKey<'a> {
    fn parse(whole: &'a [u8]) -> Option<Self> {
        let content = DerReader(whole).take(SEQUENCE)?.content;
        Self::of_content(content, whole)
    }

    /// Returns the key of a CA, for which webpki only keeps the content.
    fn of(authority: &'a TrustAnchor<'_>) -> Option<Self> {
        Self::of_content(&authority.subject_public_key_info, &[])
    }

    fn of_content(content: &'a [u8], whole: &'a [u8]) -> Option<Self> {
        let mut parts = DerReader(content);
        Some(Self {
            whole,
            algorithm: parts.take(SEQUENCE)?.content,
            bits: parts.take(BITS)?.bits()?,
        })
    }

    fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        algorithm.public_key_alg_id().as_ref() == self.algorithm
            && algorithm
                .verify_signature(self.bits, message, signature)
                .is_ok()
    }
}

/// A sequence of DER-encoded values.
struct DerReader<'a>(&'a [u8]);

/// An encoded value.
struct DerValue<'a> {
    content: &'a [u8],
    /// The encoding including its tag and length.
    whole: &'a [u8],
}

impl<'a> DerReader<'a> {
    /// Reads the next value if it has this tag.
    fn take(&mut self, tag: u8) -> Option<DerValue<'a>> {
        let (&found, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        if found != tag {
            return None;
        }
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                let length = bytes
                    .iter()
                    .fold(0, |length, byte| length << 8 | usize::from(*byte));
                (length, rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(DerValue { content, whole })
    }

    /// Reads a time, as Unix seconds.
    fn time(&mut self) -> Option<i64> {
        let (text, century) = match self.take(UTC_TIME) {
            Some(value) => (value.content, None),
            None => (self.take(GENERALIZED_TIME)?.content, Some(())),
        };
        let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
        // Two-digit years mean 1950 to 2049 (RFC 5280).
        let text = match century {
            Some(()) => text.to_owned(),
            None if text < "5" => format!("20{text}"),
            None => format!("19{text}"),
        };
        let time = DateTime::strptime("%Y%m%d%H%M%S", text).ok()?;
        Some(Offset::UTC.to_timestamp(time).ok()?.as_second())
    }
}

impl<'a> DerValue<'a> {
    /// The content of a bit string without unused bits.
    fn bits(&self) -> Option<&'a [u8]> {
        match self.content.split_first()? {
            (0, bytes) => Some(bytes),
            _ => None,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, IsCa, KeyPair, SigningKey};
    use rustls::{RootCertStore, crypto::aws_lc_rs::default_provider};

    use super::*;

    pub(crate) type Issuer = CertifiedIssuer<'static, KeyPair>;

    /// Returns a CA with this name.
    pub(crate) fn issuer(name: &str) -> Issuer {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    /// Converts a certificate to X.509 v1, signed with `key`.
    pub(crate) fn to_v1(new: &CertificateDer<'_>, key: &KeyPair) -> CertificateDer<'static> {
        let sequence = |parts: &[&[u8]]| {
            let content = parts.concat();
            let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
            [&[SEQUENCE, 0x82, high, low], &content[..]].concat()
        };
        let mut parts = DerReader(DerReader(new).take(SEQUENCE).unwrap().content);
        let mut body = DerReader(parts.take(SEQUENCE).unwrap().content);
        body.take(VERSION).unwrap();
        let kinds = [INTEGER, SEQUENCE, SEQUENCE, SEQUENCE, SEQUENCE, SEQUENCE];
        let signed = sequence(&kinds.map(|kind| body.take(kind).unwrap().whole));
        let algorithm = parts.take(SEQUENCE).unwrap().whole;
        let signature = key.sign(&signed).unwrap();
        let length = u8::try_from(signature.len() + 1).unwrap();
        let signature = [&[BITS, length, 0], &signature[..]].concat();
        sequence(&[&signed, algorithm, &signature]).into()
    }

    #[test]
    fn parses_validity_and_verifies_the_issuer() {
        let (ours, other) = (issuer("ours"), issuer("ours"));
        let mut params = CertificateParams::new(vec!["a".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(1999, 12, 31);
        params.not_after = rcgen::date_time_ymd(2050, 1, 1);
        let made = params.signed_by(&KeyPair::generate().unwrap(), &ours);
        let new = made.unwrap().der().clone();
        let old = to_v1(&new, ours.key());
        let at = |seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
        let algorithms = default_provider().signature_verification_algorithms;
        for (certificate, is_v1) in [(new, false), (old, true)] {
            let found = CertificateParts::parse(&certificate).unwrap();
            assert_eq!(found.is_v1, is_v1);
            assert_eq!(found.good, (946_598_400, 2_524_608_000));
            let times = [946_598_399, 946_598_400, 2_524_608_001];
            let verdicts = times.map(|now| found.check_time(at(now)).is_ok());
            assert_eq!(verdicts, [false, true, false]);
            for (issuer, expected) in [(&ours, true), (&other, false)] {
                let mut roots = RootCertStore::empty();
                roots.add(issuer.der().clone()).unwrap();
                assert_eq!(found.is_signed_by(&roots.roots[0], &algorithms), expected);
            }
        }
    }

    #[test]
    fn malformed_certificates_are_rejected() {
        for bytes in [
            &[][..],
            &[0x30],
            &[0x30, 0x84, 1, 1, 1, 1],
            &[0x30, 5, 0x30, 9, 0, 0, 0],
        ] {
            assert!(CertificateParts::parse(&CertificateDer::from(bytes.to_vec())).is_none());
        }
    }
}
