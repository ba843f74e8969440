//! MongoDB authentication: SCRAM (RFC 5802 and 7677), X.509, and PLAIN for LDAP.

use base64::{Engine, engine::general_purpose::STANDARD};
use md5::Md5;
use rand::{Rng, distr::Alphanumeric};
use sha1::Sha1;
use sha2::{Digest, Sha256};

use super::{
    bson::{BsonDocument, BsonValue},
    error::MongoError,
    wire::MongoConnection,
};

/// Maximum iteration count that a server may request. MongoDB's default is 15,000.
const ROUNDS_MAX: u32 = 1_000_000;

/// The credentials of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UserCredentials {
    pub(super) name: String,
    pub(super) password: syntax::Secret,
    /// The authentication database.
    pub(super) source: String,
    /// The mechanism, or `None` to negotiate one.
    pub(super) mechanism: Option<String>,
}

impl UserCredentials {
    /// Authenticates. `offered` lists the mechanisms that the server supports for this user.
    ///
    /// # Errors
    /// If authentication fails. The message never contains the password.
    pub(super) async fn sign_in(
        &self,
        offered: &[&str],
        connection: &mut MongoConnection,
    ) -> Result<(), MongoError> {
        let strongest = if offered.contains(&"SCRAM-SHA-256") {
            "SCRAM-SHA-256"
        } else {
            "SCRAM-SHA-1"
        };
        let (name, password) = (&*self.name, self.password.expose());
        match self.mechanism.as_deref().unwrap_or(strongest) {
            "SCRAM-SHA-256" => {
                let password =
                    stringprep::saslprep(password).map_err(|_| MongoError::ScramPassword)?;
                let proof = ScramState::<Sha256>::new(name, password.as_bytes());
                self.scram("SCRAM-SHA-256", proof, connection).await
            }
            "SCRAM-SHA-1" => {
                let digest = Md5::digest(format!("{name}:mongo:{password}"));
                let digest = digest.iter().map(|byte| format!("{byte:02x}"));
                let proof = ScramState::<Sha1>::new(name, digest.collect::<String>().as_bytes());
                self.scram("SCRAM-SHA-1", proof, connection).await
            }
            "PLAIN" => {
                let payload = format!("\0{name}\0{password}").into_bytes();
                let answer = self.start("PLAIN", payload, connection).await?;
                finished(&answer)
            }
            "MONGODB-X509" => {
                let mut command = BsonDocument::default()
                    .with("authenticate", 1)
                    .with("mechanism", "MONGODB-X509");
                if !name.is_empty() {
                    command = command.with("user", name);
                }
                connection.run(&self.source, command).await.map(drop)
            }
            other => Err(MongoError::UnsupportedMechanism(other.to_owned())),
        }
    }

    async fn start(
        &self,
        mechanism: &str,
        payload: Vec<u8>,
        connection: &mut MongoConnection,
    ) -> Result<BsonDocument, MongoError> {
        let command = BsonDocument::default()
            .with("saslStart", 1)
            .with("mechanism", mechanism)
            .with("payload", BsonValue::Binary(payload))
            .with("autoAuthorize", 1)
            .with(
                "options",
                BsonDocument::default().with("skipEmptyExchange", true),
            );
        connection.run(&self.source, command).await
    }

    async fn scram<D: Digest>(
        &self,
        mechanism: &str,
        proof: ScramState<D>,
        connection: &mut MongoConnection,
    ) -> Result<(), MongoError> {
        let first = proof.first().into_bytes();
        let mut answer = self.start(mechanism, first, connection).await?;
        let (last, signature) = proof.last(&payload(&answer))?;
        let mut next = last.into_bytes();
        // Older servers need a second, empty message to finish.
        for _ in 0..2 {
            let conversation = answer.get("conversationId").cloned();
            let command = BsonDocument::default()
                .with("saslContinue", 1)
                .with("conversationId", conversation.unwrap_or(BsonValue::Int(1)))
                .with("payload", BsonValue::Binary(next));
            answer = connection.run(&self.source, command).await?;
            let told = payload(&answer);
            // The server must prove that it knows the password too.
            if !told.is_empty() && told != format!("v={signature}") {
                return Err(MongoError::ScramSignature);
            }
            if answer.get("done") == Some(&BsonValue::Bool(true)) {
                return Ok(());
            }
            next = Vec::new();
        }
        finished(&answer)
    }
}

fn payload(answer: &BsonDocument) -> String {
    match answer.get("payload") {
        Some(BsonValue::Binary(payload)) => String::from_utf8_lossy(payload).into_owned(),
        _ => String::new(),
    }
}

fn finished(answer: &BsonDocument) -> Result<(), MongoError> {
    match answer.get("done") {
        Some(BsonValue::Bool(true)) => Ok(()),
        _ => Err(MongoError::AuthenticationIncomplete),
    }
}

/// The client state of a SCRAM exchange.
struct ScramState<D> {
    name: String,
    password: Vec<u8>,
    nonce: String,
    hash: std::marker::PhantomData<D>,
}

impl<D: Digest> ScramState<D> {
    fn new(name: &str, password: &[u8]) -> Self {
        let nonce = rand::rng().sample_iter(&Alphanumeric).take(32);
        Self {
            name: name.replace('=', "=3D").replace(',', "=2C"),
            password: password.to_vec(),
            nonce: nonce.map(char::from).collect(),
            hash: std::marker::PhantomData,
        }
    }

    fn first(&self) -> String {
        format!("n,,n={},r={}", self.name, self.nonce)
    }

    /// Returns the client's final message and the expected server signature.
    fn last(&self, challenge: &str) -> Result<(String, String), MongoError> {
        let part = |name: &str| {
            let mut parts = challenge.split(',');
            parts
                .find_map(|part| part.strip_prefix(name))
                .ok_or(MongoError::ScramChallenge)
        };
        let (nonce, salt, rounds) = (part("r=")?, part("s=")?, part("i=")?);
        let salt = STANDARD
            .decode(salt)
            .map_err(|_| MongoError::ScramChallenge)?;
        let rounds: u32 = rounds.parse().map_err(|_| MongoError::ScramChallenge)?;
        if !nonce.starts_with(&self.nonce) || rounds > ROUNDS_MAX {
            return Err(MongoError::ScramChallenge);
        }
        let salted = salted::<D>(&self.password, &salt, rounds);
        let client = hmac::<D>(&salted, b"Client Key");
        let without_proof = format!("c=biws,r={nonce}");
        let first = self.first();
        let told = format!("{},{challenge},{without_proof}", &first["n,,".len()..]);
        let signature = hmac::<D>(&D::digest(&client), told.as_bytes());
        let proof: Vec<u8> = client.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let server = hmac::<D>(&hmac::<D>(&salted, b"Server Key"), told.as_bytes());
        let last = format!("{without_proof},p={}", STANDARD.encode(proof));
        Ok((last, STANDARD.encode(server)))
    }
}

/// PBKDF2 (RFC 8018) for a single block.
fn salted<D: Digest>(password: &[u8], salt: &[u8], rounds: u32) -> Vec<u8> {
    let mut last = hmac::<D>(password, &[salt, &[0, 0, 0, 1]].concat());
    let mut all = last.clone();
    for _ in 1..rounds {
        last = hmac::<D>(password, &last);
        all.iter_mut()
            .zip(&last)
            .for_each(|(all, last)| *all ^= last);
    }
    all
}

/// HMAC (RFC 2104) for hashes with 64-byte blocks.
fn hmac<D: Digest>(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut block = [0; 64];
    if key.len() > block.len() {
        let key = D::digest(key);
        block[..key.len()].copy_from_slice(&key);
    } else {
        block[..key.len()].copy_from_slice(key)
    }
    let inner = D::new()
        .chain_update(block.map(|byte| byte ^ 0x36))
        .chain_update(text)
        .finalize();
    let outer = D::new().chain_update(block.map(|byte| byte ^ 0x5c));
    outer.chain_update(inner).finalize().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of RFC 5802 and RFC 7677.
    #[test]
    fn scram_matches_rfc_examples() {
        let proof = |nonce: &str| (nonce.to_owned(), b"pencil".to_vec());
        let (nonce, password) = proof("fyko+d2lbbFgONRv9qkxdawL");
        let sha1 = ScramState::<Sha1> {
            name: "user".to_owned(),
            password,
            nonce,
            hash: std::marker::PhantomData,
        };
        let challenge = "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096";
        let (last, signature) = sha1.last(challenge).unwrap();
        assert!(last.ends_with(",p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts="), "{last}");
        assert_eq!(signature, "rmF9pqV8S7suAoZWja4dJRkFsKQ=");

        let (nonce, password) = proof("rOprNGfwEbeRWgbNEkqO");
        let sha256 = ScramState::<Sha256> {
            name: "user".to_owned(),
            password,
            nonce,
            hash: std::marker::PhantomData,
        };
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (last, signature) = sha256.last(challenge).unwrap();
        assert!(
            last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="),
            "{last}"
        );
        assert_eq!(signature, "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert!(
            sha256
                .last("r=other,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=1")
                .is_err()
        );
    }
}
