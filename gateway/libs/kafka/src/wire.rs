//! A connection to one broker, with sequential requests and responses.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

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

use crate::{BoxError, ClusterSettings, KafkaError, dial::Stream, sasl};

/// Maximum response size. Brokers respect the request's limits, except for a single oversized
/// batch.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// An exchange with a broker failed, or a message cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Broker(#[from] KafkaError),
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("no response")]
    NoResponse,
    #[error("no common protocol version for {0}: the broker is too old or too new")]
    NoCommonVersion(String),
    #[error("failed to encode the request: {0}")]
    Encode(#[source] BoxError),
    #[error("the request is too large")]
    RequestTooLarge,
    #[error("failed to decode the response: {0}")]
    Decode(#[source] BoxError),
    #[error("the response has the wrong correlation ID")]
    WrongCorrelationId,
    #[error("response of {0} bytes exceeds the limit of {MAX_RESPONSE_BYTES}")]
    ResponseTooLarge(usize),
    #[error("the connection closed during a response")]
    Closed,
    #[error("the message is too short")]
    MessageTooShort,
    #[error(transparent)]
    Message(BoxError),
}

/// A client for one broker that connects on demand.
#[derive(Debug)]
pub struct BrokerClient {
    place: String,
    settings: Arc<ClusterSettings>,
    connection: Mutex<Option<BrokerConnection>>,
}

/// An established, authenticated connection.
pub(crate) struct BrokerConnection {
    stream: Stream,
    client: StrBytes,
    /// The broker's supported versions by API key.
    versions: HashMap<i16, VersionRange>,
    /// The correlation ID.
    number: i32,
    /// When the connection was last used.
    used: Instant,
    /// When the SASL session expires.
    pub(crate) until: Option<Instant>,
}

impl BrokerClient {
    /// Creates a client for a `host:port`.
    pub(crate) fn new(place: String, settings: Arc<ClusterSettings>) -> Self {
        Self {
            place,
            settings,
            connection: Mutex::default(),
        }
    }

    /// Returns the broker's `host:port`.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// If the request fails or exceeds the configured timeout.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        self.send_with_timeout(request, self.settings.timeout).await
    }

    /// Sends a request and waits up to `limit` for the response.
    ///
    /// # Errors
    /// If the request fails or times out.
    pub async fn send_with_timeout<R: Request>(
        &self,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, KafkaError> {
        let answer = self.exchange(request, limit, true).await?;
        answer.ok_or_else(|| KafkaError::Broken(format!("no response from {}", self.place)))
    }

    /// Sends a request that has no response.
    ///
    /// # Errors
    /// If sending fails.
    pub async fn send_without_response<R: Request>(&self, request: &R) -> Result<(), KafkaError> {
        let told = self.exchange(request, self.settings.timeout, false);
        told.await.map(drop)
    }

    async fn exchange<R: Request>(
        &self,
        request: &R,
        limit: Duration,
        is_answered: bool,
    ) -> Result<Option<R::Response>, KafkaError> {
        let mut slot = self.connection.lock().await;
        // Take the connection out of its slot during the exchange. If the caller is cancelled, the
        // connection is dropped and the next caller cannot read a stale response.
        let known = slot.take().filter(|known| known.is_fresh(&self.settings));
        let mut connection = match known {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let exchanged = timeout(limit, connection.exchange(request, is_answered)).await;
        let answer = exchanged.unwrap_or(Err(WireError::Timeout(limit)));
        let answer = answer
            .map_err(|why| KafkaError::Broken(format!("connection to {}: {why}", self.place)))?;
        *slot = Some(connection);
        Ok(answer)
    }

    async fn connect(&self) -> Result<BrokerConnection, KafkaError> {
        let limit = self.settings.timeout;
        let connected = timeout(limit, BrokerConnection::open(&self.place, &self.settings)).await;
        connected.unwrap_or_else(|_| {
            let why = format!(
                "failed to connect to {}: timed out after {limit:?}",
                self.place
            );
            Err(KafkaError::Unreachable(why))
        })
    }
}

impl BrokerConnection {
    async fn open(place: &str, settings: &ClusterSettings) -> Result<Self, KafkaError> {
        let stream = settings.dialer.dial(place).await;
        let mut connection = Self {
            stream: stream.map_err(|error| KafkaError::Unreachable(error.to_string()))?,
            client: StrBytes::from_string(settings.client_id.clone()),
            versions: HashMap::new(),
            number: 0,
            used: Instant::now(),
            until: None,
        };
        connection.fetch_versions().await.map_err(|why| {
            let hint = "check that it is a Kafka broker and whether it requires TLS";
            KafkaError::Unreachable(format!("failed to connect to {place}: {why} ({hint})"))
        })?;
        if let Some(sasl) = &settings.sasl {
            let greeted = sasl::authenticate(&mut connection, sasl, place).await;
            greeted.map_err(|why| KafkaError::Unauthenticated(format!("{place}: {why}")))?;
        }
        Ok(connection)
    }

    /// Fetches the broker's API versions, using version 0, which every broker supports.
    async fn fetch_versions(&mut self) -> Result<(), WireError> {
        let key = ApiKey::ApiVersions as i16;
        self.versions.insert(key, VersionRange { min: 0, max: 0 });
        let request = ApiVersionsRequest::default();
        let answer = self.exchange(&request, true).await?;
        let answer = answer.ok_or(WireError::NoResponse)?;
        KafkaError::check(answer.error_code)?;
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

    fn is_fresh(&self, settings: &ClusterSettings) -> bool {
        self.used.elapsed() < settings.idle_timeout
            && self.until.is_none_or(|until| Instant::now() < until)
    }

    pub(crate) async fn exchange<R: Request>(
        &mut self,
        request: &R,
        is_answered: bool,
    ) -> Result<Option<R::Response>, WireError> {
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
        written.map_err(|error| WireError::Encode(error.into()))?;
        let length = u32::try_from(message.len() - 4).map_err(|_| WireError::RequestTooLarge)?;
        message[..4].copy_from_slice(&length.to_be_bytes());
        self.stream.write_all(&message).await?;
        self.stream.flush().await?;
        self.used = Instant::now();
        if !is_answered {
            return Ok(None);
        }
        let mut answer = self.read().await?;
        self.used = Instant::now();

        let header = R::Response::header_version(version);
        let header = ResponseHeader::decode(&mut answer, header)
            .map_err(|error| WireError::Decode(error.into()))?;
        if header.correlation_id != self.number {
            return Err(WireError::WrongCorrelationId);
        }
        let answer = R::Response::decode(&mut answer, version)
            .map_err(|error| WireError::Decode(error.into()))?;
        Ok(Some(answer))
    }

    /// Returns the latest version that both sides support.
    fn version<R: Request>(&self) -> Result<i16, WireError> {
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
            WireError::NoCommonVersion(name)
        })
    }

    async fn read(&mut self) -> Result<Bytes, WireError> {
        let length = self.stream.read_u32().await?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > MAX_RESPONSE_BYTES {
            return Err(WireError::ResponseTooLarge(length));
        }
        // Grow the buffer as data arrives instead of trusting the declared length.
        let mut answer = Vec::new();
        let mut rest = (&mut self.stream).take(length as u64);
        rest.read_to_end(&mut answer).await?;
        if answer.len() == length {
            Ok(Bytes::from(answer))
        } else {
            Err(WireError::Closed)
        }
    }
}

/// Returns the highest version used for a request. Later ones identify topics by ID or batch
/// several groups, and add nothing that is needed.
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

impl std::fmt::Debug for BrokerConnection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "BrokerConnection({})", self.number)
    }
}

/// Decodes a message with a version prefix, as the consumer protocol uses.
pub(crate) fn versioned<T: Decodable>(mut bytes: Bytes, latest: i16) -> Result<T, WireError> {
    if bytes.remaining() < 2 {
        return Err(WireError::MessageTooShort);
    }
    let version = bytes.get_i16().clamp(0, latest);
    T::decode(&mut bytes, version).map_err(|error| WireError::Message(error.into()))
}
