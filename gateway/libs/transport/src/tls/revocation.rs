//! Certificate revocation lists (CRLs) for client certificates.
//!
//! The operator supplies the file, so its signatures and dates are not checked. webpki's support is
//! not used, because it rejects the version 1 lists that `openssl ca` writes, and never sees the
//! certificates that the `trust` module accepts itself.

use std::{
    collections::{HashMap, HashSet},
    path::Path,
};

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};

use super::{TlsError, pem::PemSource};
use crate::AnyError;

/// The serial numbers of revoked certificates, by the name of their issuer.
#[derive(Debug, Default)]
pub(super) struct RevokedCertificates(HashMap<String, HashSet<Vec<u8>>>);

impl RevokedCertificates {
    /// Reads one list in DER format, or any number in PEM format.
    pub(super) fn load(path: &Path) -> Result<Self, TlsError> {
        Self::read_lists(path).map_err(|source| TlsError::RevocationList {
            path: path.to_owned(),
            source,
        })
    }

    pub(super) fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        if self.0.is_empty() {
            return false;
        }
        // A certificate that cannot be looked up must not pass.
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
            return true;
        };
        self.0
            .get(&parsed.issuer().to_string())
            .is_some_and(|serials| serials.contains(&parsed.serial.to_bytes_be()))
    }

    fn read_lists(path: &Path) -> Result<Self, AnyError> {
        let mut revoked = Self::default();
        if revoked.add_list(&std::fs::read(path)?).is_ok() {
            return Ok(revoked);
        }

        let text = PemSource::File(path.to_owned()).read()?;
        for list in CertificateRevocationListDer::pem_slice_iter(text.as_bytes()) {
            revoked.add_list(&list?)?;
        }
        if revoked.0.is_empty() {
            return Err("the file has no X509 CRL block".into());
        }
        Ok(revoked)
    }

    fn add_list(&mut self, der: &[u8]) -> Result<(), AnyError> {
        let (_, list) = x509_parser::parse_x509_crl(der)?;
        let serials = list
            .iter_revoked_certificates()
            .map(|entry| entry.serial().to_bytes_be());
        self.0
            .entry(list.issuer().to_string())
            .or_default()
            .extend(serials);
        Ok(())
    }
}
