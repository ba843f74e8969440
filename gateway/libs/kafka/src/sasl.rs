//! Saying who we are: SASL's mechanisms, as brokers ask for them.

use std::{fmt, num::NonZeroU32, pin::Pin, sync::Arc, time::Duration};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kafka_protocol::{
    messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
    protocol::StrBytes,
};
use tokio::time::Instant;

use crate::{Error, wire::Connection};

/// Rounds of SCRAM above which a server does not want to know us, but to keep us busy. Kafka's own bound is 16384.
const ITERATIONS_MAX: u32 = 1 << 20;

/// Who we are.
#[derive(Clone)]
pub enum Sasl {
    /// `PLAIN`: a name and a password, which the broker sees.
    Plain {
        /// The name.
        user: String,
        /// The password.
        password: String,
    },
    /// `SCRAM-SHA-256` and `SCRAM-SHA-512`: a proof that we know the password.
    Scram {
        /// With which digest.
        hash: Hash,
        /// The name.
        user: String,
        /// The password.
        password: String,
    },
    /// `OAUTHBEARER`: a token that somebody else gives out, asked for with each connection.
    Token(Tokens),
}

/// A digest of SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

/// Gives out a token for the broker at a host and port, or says why it cannot.
#[derive(Clone)]
pub struct Tokens(Arc<dyn Fn(String) -> Asking + Send + Sync>);

/// A token that is being asked for.
pub type Asking = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

impl Tokens {
    /// Tokens that come in this way.
    pub fn new(ask: impl Fn(String) -> Asking + Send + Sync + 'static) -> Self {
        Self(Arc::new(ask))
    }
}

impl Sasl {
    fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            Self::Scram {
                hash: Hash::Sha256, ..
            } => "SCRAM-SHA-256",
            Self::Scram { .. } => "SCRAM-SHA-512",
            Self::Token(_) => "OAUTHBEARER",
        }
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.mechanism())
    }
}

/// Says who we are on a connection.
pub(crate) async fn authenticate(
    connection: &mut Connection,
    sasl: &Sasl,
    place: &str,
) -> Result<(), String> {
    let mechanism = sasl.mechanism();
    let wanted = StrBytes::from_static_str(mechanism);
    let request = SaslHandshakeRequest::default().with_mechanism(wanted);
    let answer = connection.exchange(&request, true).await?;
    let answer = answer.ok_or("no answer")?;
    if Error::check(answer.error_code).is_err() {
        let known: Vec<&str> = answer.mechanisms.iter().map(|known| &**known).collect();
        return Err(match known.is_empty() {
            true => "it asks for no authentication".to_owned(),
            false => format!("it does not take {mechanism}, but {}", known.join(", ")),
        });
    }
    match sasl {
        Sasl::Plain { user, password } => {
            let said = format!("\0{user}\0{password}");
            say(connection, said.into()).await.map(drop)
        }
        Sasl::Scram {
            hash,
            user,
            password,
        } => {
            let nonce = STANDARD.encode(rand::random::<[u8; 24]>());
            let scram = Scram::new(*hash, user, &nonce);
            let challenge = say(connection, scram.first().into()).await?;
            let (proof, expected) = scram.answer(&challenge, password)?;
            let last = say(connection, proof.into()).await?;
            let is_known = text(&last)? == format!("v={}", STANDARD.encode(&expected));
            match is_known {
                true => Ok(()),
                false => Err("the broker does not know the password itself".to_owned()),
            }
        }
        Sasl::Token(tokens) => {
            let token = (tokens.0)(place.to_owned()).await?;
            let said = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}");
            let answer = say(connection, said.into()).await?;
            match answer.is_empty() {
                true => Ok(()),
                false => Err(format!("it refuses the token: {}", text(&answer)?)),
            }
        }
    }
}

/// One step of a mechanism.
async fn say(connection: &mut Connection, said: Bytes) -> Result<Bytes, String> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(said);
    let answer = connection.exchange(&request, true).await?;
    let answer = answer.ok_or("no answer")?;
    if let Err(error) = Error::check(answer.error_code) {
        return Err(match &answer.error_message {
            Some(why) if !why.is_empty() => why.to_string(),
            _ => error.to_string(),
        });
    }
    if let Ok(lifetime @ 1..) = u64::try_from(answer.session_lifetime_ms) {
        // A new connection is made a little before the broker ends this one.
        let lifetime = Duration::from_millis(lifetime).mul_f64(0.85);
        connection.until = Some(Instant::now() + lifetime);
    }
    Ok(answer.auth_bytes)
}

fn text(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "its answer is no text".to_owned())
}

/// A conversation of SCRAM (RFC 5802).
struct Scram {
    hash: Hash,
    nonce: String,
    /// The first message without its beginning, which goes into the proof.
    bare: String,
}

impl Scram {
    fn new(hash: Hash, user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            hash,
            nonce: nonce.to_owned(),
            bare: format!("n={user},r={nonce}"),
        }
    }

    fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// What is to be said to a challenge, and what only a server can know that knows the password.
    fn answer(&self, challenge: &[u8], password: &str) -> Result<(String, Vec<u8>), String> {
        let challenge = text(challenge)?;
        let part = |name: &str| {
            let mut parts = challenge.split(',');
            let found = parts.find_map(|part| part.strip_prefix(name));
            found.ok_or_else(|| format!("its challenge lacks {name:?}"))
        };
        let (nonce, salt, iterations) = (part("r=")?, part("s=")?, part("i=")?);
        if !nonce.starts_with(&self.nonce) {
            return Err("its challenge is to somebody else".to_owned());
        }
        let salt = STANDARD.decode(salt);
        let salt = salt.map_err(|_| "the salt of its challenge is no base64")?;
        let iterations = iterations.parse::<u32>().ok();
        let iterations = iterations.filter(|iterations| *iterations <= ITERATIONS_MAX);
        let iterations = iterations.and_then(NonZeroU32::new);
        let iterations =
            iterations.ok_or("its challenge has no number of rounds, or too high a one")?;
        let (derive, sign, digest) = match self.hash {
            Hash::Sha256 => (
                pbkdf2::PBKDF2_HMAC_SHA256,
                hmac::HMAC_SHA256,
                &digest::SHA256,
            ),
            Hash::Sha512 => (
                pbkdf2::PBKDF2_HMAC_SHA512,
                hmac::HMAC_SHA512,
                &digest::SHA512,
            ),
        };
        let mut salted = vec![0; digest.output_len()];
        pbkdf2::derive(derive, iterations, &salt, password.as_bytes(), &mut salted);
        let hmac = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(sign, key), text);
        let client = hmac(&salted, b"Client Key");
        let stored = digest::digest(digest, client.as_ref());
        let without_proof = format!("c=biws,r={nonce}");
        let all = format!("{},{challenge},{without_proof}", self.bare);
        let signature = hmac(stored.as_ref(), all.as_bytes());
        let pairs = client.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(one, other)| one ^ other).collect();
        let server = hmac(&salted, b"Server Key");
        let expected = hmac(server.as_ref(), all.as_bytes()).as_ref().to_vec();
        let proof = STANDARD.encode(proof);
        Ok((format!("{without_proof},p={proof}"), expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_that_of_the_standard() {
        // RFC 7677, section 3.
        let scram = Scram::new(Hash::Sha256, "user", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(scram.first(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                         s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (proof, expected) = scram.answer(challenge.as_bytes(), "pencil").unwrap();
        assert_eq!(
            proof,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        assert_eq!(
            STANDARD.encode(expected),
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
    }

    #[test]
    fn challenges_that_are_none_are_refused() {
        let scram = Scram::new(Hash::Sha512, "a=b,c", "mine");
        assert_eq!(scram.first(), "n,,n=a=3Db=2Cc,r=mine");
        for bad in [
            "",
            "r=mine1,s=AA==",
            "r=other,s=AA==,i=4096",
            "r=mine1,s=?,i=4096",
            "r=mine1,s=AA==,i=0",
            "r=mine1,s=AA==,i=4000000000",
        ] {
            assert!(scram.answer(bad.as_bytes(), "secret").is_err(), "{bad}");
        }
    }
}
