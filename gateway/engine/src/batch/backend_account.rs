//! Identifies the account for which data was queued, so that it cannot follow an edit to another one.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The prefix of the WAL counters that hold the account of each destination's queues.
pub(crate) const ACCOUNT_COUNTER: &str = "destination-account/";

/// The hashes of a backend's URLs, and of its tenant and user. The default is an unknown account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct BackendAccount(u64);

/// The bits that hold the hash of the URLs.
const URL_BITS: u64 = u64::MAX << 32;

impl BackendAccount {
    /// The account with these tenants and users at these URLs. The hashes are stored, so their input
    /// must not change.
    pub fn new(urls: &BTreeSet<String>, owners: &BTreeSet<String>) -> Self {
        let hash = |parts: &BTreeSet<String>| {
            let parts = parts.iter();
            parts.fold(1, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed))
        };
        Self((hash(urls) & URL_BITS) | (hash(owners) & !URL_BITS))
    }

    /// Reads the result of [`BackendAccount::to_bits`].
    pub fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The stored form.
    pub fn to_bits(self) -> u64 {
        self.0
    }

    /// Whether both the URLs and the tenant or user differ. A change of only one is a correction.
    pub fn is_unrelated_to(self, other: Self) -> bool {
        let difference = self.0 ^ other.0;
        self.0 != 0 && other.0 != 0 && difference & URL_BITS != 0 && difference & !URL_BITS != 0
    }

    /// This account with the URLs of `other`.
    pub(crate) fn with_urls_of(self, other: Self) -> Self {
        Self((other.0 & URL_BITS) | (self.0 & !URL_BITS))
    }

    /// The account for which a destination last queued data.
    pub fn recorded(wal: &wal::Wal, destination: &str) -> Self {
        let counter = wal.open_counter(&format!("{ACCOUNT_COUNTER}{destination}"));
        Self(counter.map_or(0, |counter| counter.get()))
    }

    /// Records it for the queues of a destination. It is stored with the next commit.
    pub(crate) fn record(self, wal: &wal::Wal, destination: &str) -> Result<(), wal::Error> {
        let counter = wal.open_counter(&format!("{ACCOUNT_COUNTER}{destination}"))?;
        if counter.get() != self.0 {
            // Counters wrap, so an increment can set any value.
            counter.add(self.0.wrapping_sub(counter.get()));
        }
        Ok(())
    }
}
