//! SASL authentication.

use std::{fmt, num::NonZeroU32, pin::Pin, sync::Arc, time::Duration};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kafka_protocol::{
    messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
    protocol::StrBytes,
};
use tokio::time::Instant;

use crate::{
    BoxError, KafkaError,
    wire::{BrokerConnection, WireError},
};

/// Maximum SCRAM iteration count, so that a server cannot exhaust our CPU. Kafka's own limit is
/// 16384.
const ITERATIONS_MAX: u32 = 1 << 20;

/// A SASL mechanism and its credentials.
#[derive(Clone)]
pub enum SaslMechanism {
    /// `PLAIN`: sends the username and password to the broker.
    Plain {
        /// The username.
        user: String,
        /// The password.
        password: String,
    },
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`: proves the password without sending it.
    Scram {
        /// The hash function.
        hash: ScramHash,
        /// The username.
        user: String,
        /// The password.
        password: String,
    },
    /// `OAUTHBEARER`: a token, requested for each connection.
    Token(TokenProvider),
}

/// A SCRAM hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramHash {
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

/// Provides a token for the broker at a `host:port`.
#[derive(Clone)]
pub struct TokenProvider(Arc<dyn Fn(String) -> TokenFuture + Send + Sync>);

/// A pending token request.
pub type TokenFuture = Pin<Box<dyn Future<Output = Result<String, BoxError>> + Send>>;

impl TokenProvider {
    /// Wraps a function that provides tokens.
    pub fn new(send: impl Fn(String) -> TokenFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(send))
    }
}

impl SaslMechanism {
    fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            Self::Scram {
                hash: ScramHash::Sha256,
                ..
            } => "SCRAM-SHA-256",
            Self::Scram { .. } => "SCRAM-SHA-512",
            Self::Token(_) => "OAUTHBEARER",
        }
    }
}

impl fmt::Debug for SaslMechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.mechanism())
    }
}

/// Authentication with a broker failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaslError {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("the broker has no SASL mechanisms enabled")]
    NoMechanisms,
    #[error("the broker does not support {mechanism}: expected one of {supported}")]
    UnsupportedMechanism {
        mechanism: &'static str,
        supported: String,
    },
    /// The broker returned an error with a message.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Broker(KafkaError),
    #[error(transparent)]
    Token(BoxError),
    #[error("the broker rejected the token: {0}")]
    TokenRejected(String),
    #[error("the SASL response is not valid UTF-8")]
    NotUtf8,
    #[error("the SCRAM challenge lacks {0:?}")]
    ScramMissingField(String),
    #[error("the SCRAM challenge has the wrong nonce")]
    ScramNonce,
    #[error("the SCRAM salt is not valid base64")]
    ScramSalt,
    #[error("the SCRAM iteration count is invalid or too high")]
    ScramIterations,
    #[error("invalid SCRAM server signature")]
    ScramSignature,
}

/// Authenticates a connection.
pub(crate) async fn authenticate(
    connection: &mut BrokerConnection,
    sasl: &SaslMechanism,
    place: &str,
) -> Result<(), SaslError> {
    let mechanism = sasl.mechanism();
    let wanted = StrBytes::from_static_str(mechanism);
    let request = SaslHandshakeRequest::default().with_mechanism(wanted);
    let answer = connection.exchange(&request, true).await?;
    let answer = answer.ok_or(WireError::NoResponse)?;
    if KafkaError::check(answer.error_code).is_err() {
        let known: Vec<&str> = answer.mechanisms.iter().map(|known| &**known).collect();
        return Err(if known.is_empty() {
            SaslError::NoMechanisms
        } else {
            SaslError::UnsupportedMechanism {
                mechanism,
                supported: known.join(", "),
            }
        });
    }
    match sasl {
        SaslMechanism::Plain { user, password } => {
            let said = format!("\0{user}\0{password}");
            authenticate_step(connection, said.into()).await.map(drop)
        }
        SaslMechanism::Scram {
            hash,
            user,
            password,
        } => {
            let nonce = STANDARD.encode(rand::random::<[u8; 24]>());
            let scram = ScramClient::new(*hash, user, &nonce);
            let challenge = authenticate_step(connection, scram.first().into()).await?;
            let (proof, expected) = scram.answer(&challenge, password)?;
            let last = authenticate_step(connection, proof.into()).await?;
            let is_known = text(&last)? == format!("v={}", STANDARD.encode(&expected));
            if is_known {
                Ok(())
            } else {
                Err(SaslError::ScramSignature)
            }
        }
        SaslMechanism::Token(tokens) => {
            let token = (tokens.0)(place.to_owned())
                .await
                .map_err(SaslError::Token)?;
            let said = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}");
            let answer = authenticate_step(connection, said.into()).await?;
            if answer.is_empty() {
                Ok(())
            } else {
                Err(SaslError::TokenRejected(text(&answer)?.to_owned()))
            }
        }
    }
}

/// Performs one SASL round trip.
async fn authenticate_step(
    connection: &mut BrokerConnection,
    said: Bytes,
) -> Result<Bytes, SaslError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(said);
    let answer = connection.exchange(&request, true).await?;
    let answer = answer.ok_or(WireError::NoResponse)?;
    if let Err(error) = KafkaError::check(answer.error_code) {
        return Err(match &answer.error_message {
            Some(why) if !why.is_empty() => SaslError::Rejected(why.to_string()),
            _ => SaslError::Broker(error),
        });
    }
    if let Ok(lifetime @ 1..) = u64::try_from(answer.session_lifetime_ms) {
        // Reconnect shortly before the broker expires the session.
        let lifetime = Duration::from_millis(lifetime).mul_f64(0.85);
        connection.until = Some(Instant::now() + lifetime);
    }
    Ok(answer.auth_bytes)
}

fn text(bytes: &[u8]) -> Result<&str, SaslError> {
    std::str::from_utf8(bytes).map_err(|_| SaslError::NotUtf8)
}

/// The client state of a SCRAM exchange (RFC 5802).
struct ScramClient {
    hash: ScramHash,
    nonce: String,
    /// The first message without its GS2 header, which is part of the proof.
    bare: String,
}

impl ScramClient {
    fn new(hash: ScramHash, user: &str, nonce: &str) -> Self {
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

    /// Returns the client's final message and the expected server signature.
    fn answer(&self, challenge: &[u8], password: &str) -> Result<(String, Vec<u8>), SaslError> {
        let challenge = text(challenge)?;
        let part = |name: &str| {
            let mut parts = challenge.split(',');
            let found = parts.find_map(|part| part.strip_prefix(name));
            found.ok_or_else(|| SaslError::ScramMissingField(name.to_owned()))
        };
        let (nonce, salt, iterations) = (part("r=")?, part("s=")?, part("i=")?);
        if !nonce.starts_with(&self.nonce) {
            return Err(SaslError::ScramNonce);
        }
        let salt = STANDARD.decode(salt);
        let salt = salt.map_err(|_| SaslError::ScramSalt)?;
        let iterations = iterations.parse::<u32>().ok();
        let iterations = iterations.filter(|iterations| *iterations <= ITERATIONS_MAX);
        let iterations = iterations.and_then(NonZeroU32::new);
        let iterations = iterations.ok_or(SaslError::ScramIterations)?;
        let (derive, sign, digest) = match self.hash {
            ScramHash::Sha256 => (
                pbkdf2::PBKDF2_HMAC_SHA256,
                hmac::HMAC_SHA256,
                &digest::SHA256,
            ),
            ScramHash::Sha512 => (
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
    fn scram_matches_rfc_example() {
        // RFC 7677, section 3.
        let scram = ScramClient::new(ScramHash::Sha256, "user", "rOprNGfwEbeRWgbNEkqO");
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
    fn rejects_invalid_challenges() {
        let scram = ScramClient::new(ScramHash::Sha512, "a=b,c", "mine");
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
