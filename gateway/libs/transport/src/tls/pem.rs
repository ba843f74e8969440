//! Reads PEM certificates and keys from files or the configuration. Text between blocks,
//! indentation and any line endings are tolerated.

use std::{fmt, io, os::unix::fs::MetadataExt, path::PathBuf};

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};

/// PEM text, or where to find it.
#[derive(Clone, PartialEq, Eq)]
pub enum PemSource {
    /// A file, read when the TLS configuration is built and at each reload.
    File(PathBuf),
    /// Given in the configuration itself.
    Text(String),
}

/// Why a certificate or key cannot be read. `origin` is the file, or says that the text is inline.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// The content is DER instead of PEM.
    #[error(
        "{origin} is in binary DER format: convert it to PEM (openssl x509 -inform der, or \
         openssl pkey)"
    )]
    Der { origin: String },
    /// A certificate block is malformed.
    #[error("cannot read certificates from {origin}: {source}")]
    InvalidCertificate { origin: String, source: pem::Error },
    /// There is no certificate block. `found` describes what there is instead.
    #[error("there is no certificate in {origin}, {found}")]
    NoCertificate { origin: String, found: String },
    /// The key needs a password.
    #[error(
        "the key in {origin} is encrypted with a password, which is not supported: decrypt it \
         (openssl pkey -in FILE -out NEW)"
    )]
    EncryptedKey { origin: String },
    /// The key block is malformed.
    #[error("cannot read a key from {origin}: {source}")]
    InvalidKey { origin: String, source: pem::Error },
    /// There is no key block. `found` describes what there is instead.
    #[error("there is no private key in {origin}, {found}")]
    NoKey { origin: String, found: String },
}

/// File metadata that changes when the file is modified or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileStamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl PemSource {
    /// Returns the text, with each line trimmed.
    ///
    /// # Errors
    /// If the file cannot be read or is in DER format.
    pub fn read(&self) -> Result<String, PemError> {
        let text = match self {
            Self::File(path) => std::fs::read(path).map_err(|source| PemError::Read {
                path: path.clone(),
                source,
            })?,
            Self::Text(text) => text.clone().into_bytes(),
        };
        if text.starts_with(&[0x30, 0x82]) {
            return Err(PemError::Der {
                origin: self.origin(),
            });
        }

        let (text, ..) = encoding_rs::UTF_8.decode(&text);
        let lines = text.split(['\n', '\r']);
        Ok(lines.map(str::trim).collect::<Vec<_>>().join("\n"))
    }

    /// Describes the source for error messages. It never includes the text, which may be a key.
    pub(super) fn origin(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Text(_) => "the PEM text in the configuration".to_owned(),
        }
    }

    /// Whether it is a file that cannot be read now.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::File(path) if std::fs::File::open(path).is_err())
    }

    /// Returns the file's current metadata, or `None` for inline text.
    pub(super) fn stamp(&self) -> Option<FileStamp> {
        let Self::File(path) = self else {
            return None;
        };
        let metadata = std::fs::metadata(path).ok()?;
        Some(FileStamp {
            inode: metadata.ino(),
            bytes: metadata.len(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }

    /// Returns all certificates.
    ///
    /// # Errors
    /// If there is none. The message lists what was found instead.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let text = self.read()?;
        let certificates: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let certificates = certificates.map_err(|source| PemError::InvalidCertificate {
            origin: self.origin(),
            source,
        })?;
        if certificates.is_empty() {
            Err(PemError::NoCertificate {
                origin: self.origin(),
                found: describe_contents(&text),
            })
        } else {
            Ok(certificates)
        }
    }

    /// Returns the first private key.
    ///
    /// # Errors
    /// If there is none, or it is encrypted or invalid.
    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, PemError> {
        let text = self.read()?;
        if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("\nProc-Type: 4,ENCRYPTED")
        {
            return Err(PemError::EncryptedKey {
                origin: self.origin(),
            });
        }

        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound => PemError::NoKey {
                origin: self.origin(),
                found: describe_contents(&text),
            },
            source => PemError::InvalidKey {
                origin: self.origin(),
                source,
            },
        })
    }
}

/// Describes the content found instead of the expected item. Only block labels are included,
/// because they are not secret.
fn describe_contents(text: &str) -> String {
    let labels = text.lines().filter_map(|line| {
        let label = line.strip_prefix("-----BEGIN ")?.strip_suffix("-----")?;
        let is_label = label.len() < 40 && label.chars().all(|character| character != '-');
        is_label.then_some(label)
    });
    let labels: Vec<_> = labels.take(3).collect();
    match (labels.is_empty(), text.trim().is_empty()) {
        (false, _) => format!("only {}", labels.join(", ")),
        (true, true) => "it is empty".to_owned(),
        (true, false) => "it is not PEM".to_owned(),
    }
}

impl fmt::Debug for PemSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "PemSource({})", self.origin())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_and_keys_are_found_among_other_text() {
        let generated = rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
        let certificate = generated.cert.pem();
        let key = generated.signing_key.serialize_pem();
        let all = format!(
            "\u{feff}Subject: a\n{certificate}-----BEGIN EC PARAMETERS-----\nBgg=\n-----END EC PARAMETERS-----\n{key}{certificate}"
        );
        let indented = all.replace('\n', "\n\t\t");
        for text in [all.clone(), all.replace('\n', "\r\n"), indented] {
            let pem = PemSource::Text(text);
            let expected = vec![generated.cert.der().clone(); 2];
            assert_eq!(pem.certificates().unwrap(), expected);
            assert_eq!(
                pem.key().unwrap().secret_der(),
                generated.signing_key.serialize_der()
            );
        }
    }

    #[test]
    fn errors_describe_unusable_input() {
        let block = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
        for (text, of_key, of_certificate) in [
            (
                block("ENCRYPTED PRIVATE KEY"),
                "is encrypted with a password",
                "only ENCRYPTED PRIVATE KEY",
            ),
            (
                old.to_owned(),
                "is encrypted with a password",
                "cannot read certificates",
            ),
            (
                block("PUBLIC KEY"),
                "no private key in the PEM text in the configuration, only PUBLIC KEY",
                "only PUBLIC KEY",
            ),
            (String::new(), "it is empty", "it is empty"),
            ("secret".to_owned(), "it is not PEM", "it is not PEM"),
        ] {
            let pem = PemSource::Text(text);
            let errors = [
                pem.key().unwrap_err().to_string(),
                pem.certificates().unwrap_err().to_string(),
            ];
            for (error, expected) in errors.iter().zip([of_key, of_certificate]) {
                assert!(
                    error.contains(expected) && !error.contains("secret"),
                    "{error}"
                );
            }
        }
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("der");
        std::fs::write(&path, [0x30, 0x82, 1, 2]).unwrap();
        let error = PemSource::File(path)
            .certificates()
            .unwrap_err()
            .to_string();
        assert!(error.contains("binary DER format"), "{error}");
    }
}
