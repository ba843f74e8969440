//! One version of a remote configuration.

use std::{fmt, sync::Arc};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// A configuration and its hash. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Revision {
    /// The first 16 hexadecimal digits of the text's SHA-256.
    pub hash: String,
    /// The configuration, which may contain credentials.
    pub text: Arc<str>,
}

impl Revision {
    /// Hashes a configuration.
    pub fn new(text: &str) -> Self {
        Self {
            hash: HEXLOWER.encode(&Sha256::digest(text)[..8]),
            text: text.into(),
        }
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Revision({})", self.hash)
    }
}
