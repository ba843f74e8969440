//! One connection to a broker: requests and answers, one after the other.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::{
    messages::{ApiKey, ApiVersionsRequest, RequestHeader, ResponseHeader},
    protocol::{
        Decodable, HeaderVersion, Request, StrBytes, VersionRange,
        encode_request_header_into_buffer,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Mutex,
    time::{Instant, timeout},
};

use crate::{Error, Settings, dial::Stream, sasl};

/// The largest answer that is read: brokers keep to what a request allows, but for one record that is larger.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// A broker, to which there is a connection when it is needed.
#[derive(Debug)]
pub struct Line {
    place: String,
    settings: Arc<Settings>,
    connection: Mutex<Option<Connection>>,
}

/// A connection on which we have said who we are.
pub(crate) struct Connection {
    stream: Stream,
    client: StrBytes,
    /// What the broker speaks, by the keys of its requests.
    versions: HashMap<i16, VersionRange>,
    /// The number of the next request.
    number: i32,
    /// When it was last used.
    used: Instant,
    /// Until when the broker believes us who we are.
    pub(crate) until: Option<Instant>,
}

impl Line {
    /// A line to what is at a host and port.
    pub(crate) fn new(place: String, settings: Arc<Settings>) -> Self {
        Self {
            place,
            settings,
            connection: Mutex::default(),
        }
    }

    /// The host and port.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Asks, and waits for the answer.
    ///
    /// # Errors
    /// If there is none within the time of the settings.
    pub async fn ask<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        self.ask_within(request, self.settings.timeout).await
    }

    /// The same for an answer that may take so long.
    ///
    /// # Errors
    /// If there is none within it.
    pub async fn ask_within<R: Request>(
        &self,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, Error> {
        let answer = self.exchange(request, limit, true).await?;
        answer.ok_or_else(|| Error::Broken(format!("{} does not answer", self.place)))
    }

    /// Sends what is not answered.
    ///
    /// # Errors
    /// If it cannot be written.
    pub async fn tell<R: Request>(&self, request: &R) -> Result<(), Error> {
        let told = self.exchange(request, self.settings.timeout, false);
        told.await.map(drop)
    }

    async fn exchange<R: Request>(
        &self,
        request: &R,
        limit: Duration,
        is_answered: bool,
    ) -> Result<Option<R::Response>, Error> {
        let mut slot = self.connection.lock().await;
        // It is out of its place as long as an answer is under way: who stops waiting leaves no connection on which
        // the next one hears it.
        let known = slot.take().filter(|known| known.is_fresh(&self.settings));
        let mut connection = match known {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let exchanged = timeout(limit, connection.exchange(request, is_answered)).await;
        let answer = exchanged.map_err(|_| format!("no answer within {limit:?}"));
        let answer = answer.and_then(|answer| answer);
        let answer =
            answer.map_err(|why| Error::Broken(format!("connection to {}: {why}", self.place)))?;
        *slot = Some(connection);
        Ok(answer)
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let limit = self.settings.timeout;
        let connected = timeout(limit, Connection::open(&self.place, &self.settings)).await;
        connected.unwrap_or_else(|_| {
            let why = format!("cannot connect to {}: not within {limit:?}", self.place);
            Err(Error::Unreachable(why))
        })
    }
}

impl Connection {
    async fn open(place: &str, settings: &Settings) -> Result<Self, Error> {
        let stream = settings.dialer.dial(place).await;
        let mut connection = Self {
            stream: stream.map_err(Error::Unreachable)?,
            client: StrBytes::from_string(settings.client_id.clone()),
            versions: HashMap::new(),
            number: 0,
            used: Instant::now(),
            until: None,
        };
        connection.learn().await.map_err(|why| {
            let hint = "is it a broker, and does it want TLS?";
            Error::Unreachable(format!("cannot connect to {place}: {why} ({hint})"))
        })?;
        if let Some(sasl) = &settings.sasl {
            let greeted = sasl::authenticate(&mut connection, sasl, place).await;
            greeted.map_err(|why| Error::Unauthenticated(format!("{place}: {why}")))?;
        }
        Ok(connection)
    }

    /// Asks what the broker speaks, in the version that all brokers know.
    async fn learn(&mut self) -> Result<(), String> {
        let key = ApiKey::ApiVersions as i16;
        self.versions.insert(key, VersionRange { min: 0, max: 0 });
        let request = ApiVersionsRequest::default();
        let answer = self.exchange(&request, true).await?;
        let answer = answer.ok_or("it does not answer")?;
        Error::check(answer.error_code).map_err(|error| error.to_string())?;
        self.versions = answer
            .api_keys
            .iter()
            .map(|known| {
                let (min, max) = (known.min_version, known.max_version);
                (known.api_key, VersionRange { min, max })
            })
            .collect();
        Ok(())
    }

    fn is_fresh(&self, settings: &Settings) -> bool {
        self.used.elapsed() < settings.idle_timeout
            && self.until.is_none_or(|until| Instant::now() < until)
    }

    pub(crate) async fn exchange<R: Request>(
        &mut self,
        request: &R,
        is_answered: bool,
    ) -> Result<Option<R::Response>, String> {
        let version = self.version::<R>()?;
        self.number = self.number.wrapping_add(1);
        let mut message = BytesMut::from(&[0; 4][..]);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.number)
            .with_client_id(Some(self.client.clone()));
        let written = encode_request_header_into_buffer(&mut message, &header)
            .and_then(|()| request.encode(&mut message, version));
        written.map_err(|error| format!("a request cannot be written: {error}"))?;
        let length = u32::try_from(message.len() - 4).map_err(|_| "a request is too large")?;
        message[..4].copy_from_slice(&length.to_be_bytes());
        let wrote = self.stream.write_all(&message).await;
        wrote.map_err(|error| error.to_string())?;
        self.stream
            .flush()
            .await
            .map_err(|error| error.to_string())?;
        self.used = Instant::now();
        if !is_answered {
            return Ok(None);
        }
        let mut answer = self.read().await?;
        self.used = Instant::now();
        let unreadable = |error| format!("an answer cannot be read: {error}");
        let header = R::Response::header_version(version);
        let header = ResponseHeader::decode(&mut answer, header).map_err(unreadable)?;
        if header.correlation_id != self.number {
            return Err("an answer is to another request".to_owned());
        }
        let answer = R::Response::decode(&mut answer, version).map_err(unreadable)?;
        Ok(Some(answer))
    }

    /// The latest version that both sides speak.
    fn version<R: Request>(&self) -> Result<i16, String> {
        let ours = VersionRange {
            max: R::VERSIONS.max.min(latest(R::KEY)),
            ..R::VERSIONS
        };
        let theirs = self.versions.get(&R::KEY);
        let both = theirs.map(|theirs| theirs.intersect(&ours));
        let both = both.filter(|both| !both.is_empty());
        both.map(|both| both.max).ok_or_else(|| {
            let name = ApiKey::try_from(R::KEY).map_or_else(
                |_| format!("request {}", R::KEY),
                |key| format!("request {key:?}"),
            );
            format!("the broker does not speak a {name} that we know: it is too old or too new")
        })
    }

    async fn read(&mut self) -> Result<Bytes, String> {
        let broken = |error: std::io::Error| error.to_string();
        let length = self.stream.read_u32().await.map_err(broken)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > ANSWER_BYTES_MAX {
            return Err(format!(
                "an answer of {length} bytes, where {ANSWER_BYTES_MAX} are the most"
            ));
        }
        // Room grows with what comes, and not with what is said to come.
        let mut answer = Vec::new();
        let mut rest = (&mut self.stream).take(length as u64);
        rest.read_to_end(&mut answer).await.map_err(broken)?;
        match answer.len() == length {
            true => Ok(Bytes::from(answer)),
            false => Err("it ended within an answer".to_owned()),
        }
    }
}

/// The last version that is spoken of a request. Later ones call topics by ids instead of names, or ask for several
/// groups at once; there is nothing in them that is needed.
fn latest(key: i16) -> i16 {
    match ApiKey::try_from(key) {
        Ok(ApiKey::Fetch | ApiKey::Produce) => 12,
        Ok(ApiKey::FindCoordinator) => 3,
        Ok(ApiKey::LeaveGroup) => 2,
        Ok(ApiKey::ListOffsets) => 7,
        Ok(ApiKey::Metadata | ApiKey::OffsetCommit) => 9,
        Ok(ApiKey::OffsetFetch) => 7,
        _ => i16::MAX,
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Connection({})", self.number)
    }
}

/// Reads what stands behind the version that it begins with, as the messages of group members do.
pub(crate) fn versioned<T: Decodable>(mut bytes: Bytes, latest: i16) -> Result<T, String> {
    if bytes.remaining() < 2 {
        return Err("it is too short".to_owned());
    }
    let version = bytes.get_i16().clamp(0, latest);
    T::decode(&mut bytes, version).map_err(|error| error.to_string())
}
