//! Verifies passwords against `htpasswd` entries, in plain text or in the hash formats of
//! `htpasswd` and `crypt`.

use std::{
    collections::VecDeque,
    sync::{Arc, LazyLock},
    thread::available_parallelism,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use md5::Md5;
use parking_lot::{Mutex, MutexGuard};
use sha1::Sha1;
use sha2::{Digest, Sha256};
use syntax::Secret;
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::secrets_equal;

/// The base64 alphabet of `crypt`.
const CRYPT_ALPHABET: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The order in which MD5 crypt encodes the bytes of its digest.
const MD5_ORDER: [[usize; 3]; 5] = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]];

/// The length of DES crypt, the shortest password hash.
const DIGEST_LENGTH_MIN: usize = 13;

/// The number of wrong passwords that are cached for each user.
const REJECTED_MAX: usize = 64;

/// Limits hashing to half of the CPUs, so that wrong passwords cannot starve requests that are
/// already authenticated.
static HASHING: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2)))
});

/// The password of one user.
#[derive(Debug)]
pub(super) struct StoredPassword {
    written: Secret,
    /// Password hashes are slow by design and clients send their password with every request, so
    /// both outcomes are cached.
    outcomes: Mutex<VerificationCache>,
    /// Held during a check. Concurrent requests with the same password then share one check, and
    /// one user's attempts take a single place in the queue for [`HASHING`].
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// SHA-256 digests of the passwords that were checked.
#[derive(Debug, Default)]
struct VerificationCache {
    accepted: Option<[u8; 32]>,
    rejected: VecDeque<[u8; 32]>,
}

impl StoredPassword {
    pub(super) fn new(written: &str) -> Arc<Self> {
        Arc::new(Self {
            written: Secret::new(written),
            outcomes: Mutex::default(),
            turn: Arc::default(),
        })
    }

    /// Whether this password was created from the same htpasswd entry.
    pub(super) fn is_written_as(&self, written: &str) -> bool {
        self.written.expose() == written
    }

    /// Checks a password that a client sent. Hashing runs on a blocking thread.
    pub(super) async fn verify(self: Arc<Self>, sent: &str) -> bool {
        let written = self.written.expose();
        let Some(check) = hash_of(written) else {
            return secrets_equal(written.as_bytes(), sent.as_bytes());
        };
        let digest: [u8; 32] = Sha256::new()
            .chain_update(written)
            .chain_update(sent)
            .finalize()
            .into();
        if let Some(is_valid) = self.cached(&digest) {
            return is_valid;
        }
        let turn = self.turn.clone().lock_owned().await;
        if let Some(is_valid) = self.cached(&digest) {
            return is_valid;
        }
        let permit = HASHING.acquire().await;
        let sent = Secret::new(sent);
        let checked = spawn_blocking(move || {
            // The check continues if the client disconnects, so the limits must be held until it
            // ends.
            let _limits = (turn, permit);
            let is_valid = check(self.written.expose(), sent.expose().as_bytes());
            self.cache(digest, is_valid);
            is_valid
        });
        checked.await.unwrap_or(false)
    }

    fn cached(&self, digest: &[u8; 32]) -> Option<bool> {
        let outcomes = self.outcomes();
        if outcomes
            .accepted
            .is_some_and(|right| secrets_equal(&right, digest))
        {
            return Some(true);
        }
        outcomes.rejected.contains(digest).then_some(false)
    }

    fn cache(&self, digest: [u8; 32], is_valid: bool) {
        let mut outcomes = self.outcomes();
        if is_valid {
            outcomes.accepted = Some(digest);
        } else {
            outcomes.rejected.truncate(REJECTED_MAX - 1);
            outcomes.rejected.push_front(digest);
        }
    }

    fn outcomes(&self) -> MutexGuard<'_, VerificationCache> {
        self.outcomes.lock()
    }
}

/// Verifies a password against a hash.
type Check = fn(&str, &[u8]) -> bool;

/// Returns the verifier for an entry, or `None` if the entry is plain text.
fn hash_of(written: &str) -> Option<Check> {
    let checks: [(&str, Check); 9] = [
        ("$2a$", is_bcrypt),
        ("$2b$", is_bcrypt),
        ("$2y$", is_bcrypt),
        ("$apr1$", |written, sent| is_md5("$apr1$", written, sent)),
        ("$1$", |written, sent| is_md5("$1$", written, sent)),
        ("$5$", is_sha_crypt),
        ("$6$", is_sha_crypt),
        ("{SHA}", |written, sent| is_sha("{SHA}", written, sent)),
        ("{SSHA}", |written, sent| is_sha("{SSHA}", written, sent)),
    ];
    let found = checks.into_iter();
    let mut found = found.filter(|(prefix, _)| written.starts_with(prefix));
    found.next().map(|(_, check)| check)
}

/// Whether an entry is a hash that cannot be verified, or a locked account. As plain text, it would
/// admit anyone who has read the file.
pub(super) fn is_unsupported(written: &str) -> bool {
    let unlocked = written.trim_start_matches(['!', '*']);
    let has_scheme = |open: char, close: char| {
        let parts = unlocked
            .strip_prefix(open)
            .and_then(|rest| rest.split_once(close));
        parts.is_some_and(|(scheme, digest)| {
            let is_scheme = scheme
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.,=".contains(&byte));
            is_scheme && (digest.len() >= DIGEST_LENGTH_MIN || digest.contains('$'))
        })
    };

    let is_locked = unlocked.is_empty() && !written.is_empty();
    hash_of(written).is_none() && (is_locked || has_scheme('$', '$') || has_scheme('{', '}'))
}

fn is_bcrypt(written: &str, sent: &[u8]) -> bool {
    bcrypt::verify(sent, written).unwrap_or(false)
}

fn is_sha_crypt(written: &str, sent: &[u8]) -> bool {
    use sha_crypt::{PasswordVerifier, ShaCrypt};
    ShaCrypt::default().verify_password(sent, written).is_ok()
}

/// Base64-encoded SHA-1, with an optional trailing salt.
fn is_sha(prefix: &str, written: &str, sent: &[u8]) -> bool {
    let hash = written.strip_prefix(prefix).unwrap_or_default();
    let Ok(hash) = BASE64_STANDARD.decode(hash) else {
        return false;
    };
    let Some((hash, salt)) = hash.split_at_checked(20) else {
        return false;
    };
    let sum = Sha1::new().chain_update(sent).chain_update(salt).finalize();
    secrets_equal(hash, &sum)
}

/// MD5 crypt and Apache's variant, which differ only in their prefix.
fn is_md5(mark: &str, written: &str, sent: &[u8]) -> bool {
    let rest = written.strip_prefix(mark).unwrap_or_default();
    let Some((salt, hash)) = rest.split_once('$') else {
        return false;
    };
    let salt = &salt.as_bytes()[..salt.len().min(8)];
    secrets_equal(hash.as_bytes(), &md5_crypt(mark.as_bytes(), salt, sent))
}

fn md5_crypt(mark: &[u8], salt: &[u8], password: &[u8]) -> Vec<u8> {
    let inner = Md5::new().chain_update(password).chain_update(salt);
    let mut sum = inner.chain_update(password).finalize();
    let mut first = Md5::new().chain_update(password).chain_update(mark);
    first.update(salt);
    for part in password.chunks(sum.len()) {
        first.update(&sum[..part.len()]);
    }

    let mut bits = password.len();
    while bits > 0 {
        let byte = match bits & 1 {
            1 => 0,
            _ => password[0],
        };
        first.update([byte]);
        bits >>= 1;
    }
    sum = first.finalize();

    for round in 0..1000 {
        let mut next = Md5::new();
        let is_odd = round % 2 == 1;
        next.update(if is_odd { password } else { &sum });
        if round % 3 != 0 {
            next.update(salt);
        }
        if round % 7 != 0 {
            next.update(password);
        }
        next.update(if is_odd { &sum[..] } else { password });
        sum = next.finalize();
    }

    let mut written = Vec::with_capacity(22);
    let mut write = |value: u32, letters: u32| {
        let parts = (0..letters).map(|part| (value >> (6 * part)) & 63);
        written.extend(parts.map(|part| CRYPT_ALPHABET[part as usize]));
    };
    for indices in MD5_ORDER {
        let [high, middle, low] = indices.map(|index| u32::from(sum[index]));
        write(high << 16 | middle << 8 | low, 4);
    }
    write(u32::from(sum[11]), 2);
    written
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test]
    async fn each_hash_format_accepts_only_its_password() {
        for written in [
            "secret",
            "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
            "{SSHA}gVK8WC9YyFT1gMsQHTGCgT3sSv5zYWx0",
            "$1$abcdefgh$cHJi5PXp/ki/ktXzqlk6I1",
            "$apr1$Xq3yEJ7d$y.Vt9H/5IhVQ1bK5CmBqe/",
            "$2y$04$.kxT0WfpJmVbJRIx8MvO9erLkbeRUBQ8JZl6kokcc4f27KumFyEbe",
            "$5$abcdefgh$gruCpC7VkOTspMQTTSAR8mtlO9Upms.fwqE5y16JVM.",
            "$6$abcdefgh$ltjgWl6579NluT/Vi1nwEvcil.G5Nbc4NiXZaNGStk8PSwGfQv72N2CKPPrVACtLtip/cZ/1GM/O6IND4WQhG.",
        ] {
            let password = StoredPassword::new(written);
            for sent in ["secre", "secret", "secret", "", "secre"] {
                let is_valid = password.clone().verify(sent).await;
                assert_eq!(is_valid, sent == "secret", "{written} {sent}");
            }
        }
    }

    #[tokio::test]
    async fn malformed_hashes_accept_nothing() {
        for written in ["$apr1$", "$2y$05$x", "{SHA}x", "{SSHA}", "$6$x", "$1$a$"] {
            for sent in ["", "x"] {
                assert!(
                    !StoredPassword::new(written).verify(sent).await,
                    "{written}"
                );
            }
        }
    }

    #[tokio::test]
    async fn both_outcomes_are_cached_within_a_limit() {
        let password = StoredPassword::new("{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=");
        let verify = |sent| password.clone().verify(sent);
        join_all(["outdated"; 10].map(verify)).await;
        assert_eq!(password.outcomes().rejected.len(), 1, "checked only once");
        assert!(verify("secret").await);
        for guess in 0..=REJECTED_MAX {
            assert!(!password.clone().verify(&guess.to_string()).await);
        }
        assert_eq!(password.outcomes().rejected.len(), REJECTED_MAX);
        // Cached outcomes do not wait for a check in progress.
        let _busy = password.turn.lock().await;
        assert_eq!(verify("secret").now_or_never(), Some(true));
        assert_eq!(verify("1").now_or_never(), Some(false));
        assert_eq!(verify("new").now_or_never(), None);
    }
}
