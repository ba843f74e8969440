//! `otelcol.Handler`, the value that `otelcol.auth`, `otelcol.encoding` and `otelcol.storage`
//! components export for use as an argument.

use std::{
    any::Any,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use engine::{
    batch::{Refusal, RequestMetadata, Tenant},
    delivery::BackendAddress,
    graph::ComponentError,
};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, Uri, header::AUTHORIZATION};
use protos::otlp::logs::v1::LogRecord;
use syntax::{Capsule, CapsuleValue, FromValue, ToValue, Value, ValueError};

/// An exporter cannot add credentials or a signature to a request.
#[derive(Debug, thiserror::Error)]
pub enum ClientAuthError {
    /// The first token request has not completed.
    #[error("no authentication token has been issued yet")]
    TokenPending,
    /// The last token request failed.
    #[error("{0}")]
    Token(ComponentError),
    /// A credentials file is unreadable.
    #[error("cannot read {}: {source}", .path.display())]
    File { path: PathBuf, source: io::Error },
    /// The credentials do not fit in a header.
    #[error("the credentials are too long for an HTTP header")]
    TooLong,
    /// The value of this metadata key cannot be sent as a header.
    #[error("metadata {0:?} is not a valid header value")]
    Metadata(String),
    /// The AWS service or region is unknown.
    #[error("sigv4: set {argument}, because it cannot be derived from the host {host}")]
    MissingScope {
        argument: &'static str,
        host: String,
    },
    /// Signing failed.
    #[error(transparent)]
    Signature(Box<dyn std::error::Error + Send + Sync>),
}

/// Authenticates an exporter to its backend.
pub trait ClientAuth: Send + Sync + 'static {
    /// Adds credentials to the headers of a request for a batch with this metadata.
    ///
    /// # Errors
    /// If no credentials are available yet. A retry may succeed.
    fn apply(
        &self,
        metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError>;

    /// Adds the tenant and the user that `apply` selects to an exporter's address.
    fn add_to_address(&self, address: &mut BackendAddress);

    /// The metadata keys that `apply` reads. They are stored in the WAL with the batch.
    fn context_keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Reports that the backend rejected the credentials, so that a revoked token can be replaced.
    fn report_rejection(&self) {}

    /// Whether the credentials must only be sent over TLS.
    fn is_secret(&self) -> bool;

    /// The request signer, if this method uses signatures. Only HTTP exporters support that.
    fn signer(&self) -> Option<&dyn RequestSigner> {
        None
    }
}

/// Signs requests.
pub trait RequestSigner: Send + Sync {
    /// Returns the signature headers for a `POST` of `body` to `url`, or why they are not available
    /// yet.
    fn sign<'a>(
        &'a self,
        url: &'a Uri,
        headers: &'a HeaderMap,
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<HeaderMap, ClientAuthError>>;
}

/// Authenticates the clients of a receiver.
pub trait ServerAuth: Send + Sync + 'static {
    /// Checks the credentials in the headers of a request.
    ///
    /// # Errors
    /// `Unauthenticated` if they are missing or invalid.
    fn authenticate<'a>(
        &'a self,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Identity, Refusal>>;

    /// The `WWW-Authenticate` value for refused clients.
    fn challenge(&self) -> &str;

    /// The header that holds the credentials.
    fn header(&self) -> HeaderName {
        AUTHORIZATION
    }

    /// How the `username` attribute of an identity relates to its tenant.
    fn user_binding(&self) -> UserBinding {
        UserBinding::AccessOnly
    }

    /// Whether the configuration lists `user` as allowed to write as any tenant.
    fn is_delegate(&self, _user: &str) -> bool {
        false
    }

    /// Whether `user` may write as `tenant`, which is not its own.
    fn may_delegate(&self, _user: &str, _tenant: &Tenant) -> bool {
        false
    }
}

/// How the users of a [`ServerAuth`] relate to tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserBinding {
    /// Each user is a tenant.
    Tenant,
    /// Each user is a tenant if there is a `tenancy` block, and a [local](Tenant::to_local) tenant
    /// otherwise.
    Implicit,
    /// A login only grants access.
    AccessOnly,
}

/// The attributes of an authenticated client, as batch metadata. The names start with a colon,
/// which is invalid in header names, so clients cannot forge them.
pub type Identity = Vec<(String, String)>;

/// Returns the metadata key for an attribute of an authenticated client.
pub fn attribute_key(attribute: &str) -> String {
    format!(":auth.{attribute}")
}

/// Decodes log records from a format other than OTLP.
pub trait LogDecoder: Send + Sync {
    /// Passes each record of a document to `sink`, without reading the whole document into memory.
    /// The same document always has the same records.
    ///
    /// # Errors
    /// If the document is invalid, or if reading or `sink` fails.
    fn decode(&self, document: &mut dyn io::BufRead, sink: &mut dyn RecordSink) -> io::Result<()>;
}

/// Receives the records of a [`LogDecoder`].
pub trait RecordSink {
    /// Reserves memory that is needed to decode the next records.
    ///
    /// # Errors
    /// If that much can never be available, or if the records are no longer wanted.
    fn reserve(&mut self, bytes: usize) -> io::Result<()>;

    /// Adds a record.
    ///
    /// # Errors
    /// As [`RecordSink::reserve`].
    fn push(&mut self, record: &LogRecord) -> io::Result<()>;
}

/// A handler, as a value in the configuration language.
#[derive(Clone)]
pub struct AuthHandler(Arc<AuthCapabilities>);

struct AuthCapabilities {
    component: Arc<str>,
    client: Option<Arc<dyn ClientAuth>>,
    server: Option<Arc<dyn ServerAuth>>,
    /// The directory of a storage handler. The inner `None` means that the configuration is only
    /// being validated.
    storage: Option<Option<PathBuf>>,
    log_decoder: Option<Arc<dyn LogDecoder>>,
}

impl AuthHandler {
    /// Creates the handler of an authentication component, which supports exporters, receivers or
    /// both.
    pub fn auth(
        component: &Arc<str>,
        client: Option<Arc<dyn ClientAuth>>,
        server: Option<Arc<dyn ServerAuth>>,
    ) -> Self {
        Self(Arc::new(AuthCapabilities {
            component: component.clone(),
            client,
            server,
            storage: None,
            log_decoder: None,
        }))
    }

    /// Creates the handler of a storage component.
    pub fn of_storage(component: &Arc<str>, directory: Option<PathBuf>) -> Self {
        let component = component.clone();
        Self(Arc::new(AuthCapabilities {
            component,
            client: None,
            server: None,
            storage: Some(directory),
            log_decoder: None,
        }))
    }

    /// Creates the handler of an encoding component.
    pub fn of_encoding(component: &Arc<str>, decoder: Arc<dyn LogDecoder>) -> Self {
        Self(Arc::new(AuthCapabilities {
            component: component.clone(),
            client: None,
            server: None,
            storage: None,
            log_decoder: Some(decoder),
        }))
    }

    /// Returns the authenticator for exporters.
    ///
    /// # Errors
    /// If the component does not support client authentication.
    pub fn client(&self) -> Result<Arc<dyn ClientAuth>, HandlerError> {
        self.0
            .client
            .clone()
            .ok_or_else(|| self.lacks("client authentication"))
    }

    /// Returns the authenticator for receivers.
    ///
    /// # Errors
    /// If the component does not support server authentication.
    pub fn server(&self) -> Result<Arc<dyn ServerAuth>, HandlerError> {
        self.0
            .server
            .clone()
            .ok_or_else(|| self.lacks("server authentication"))
    }

    /// Returns the storage directory, if it is known.
    ///
    /// # Errors
    /// If this is not a storage handler.
    pub fn storage(&self) -> Result<Option<&Path>, HandlerError> {
        let storage = self.0.storage.as_ref();
        let directory = storage.ok_or_else(|| self.lacks("storage"))?;
        Ok(directory.as_deref())
    }

    /// Returns the decoder for logs.
    ///
    /// # Errors
    /// If this is not an encoding handler.
    pub fn log_decoder(&self) -> Result<Arc<dyn LogDecoder>, HandlerError> {
        let decoder = self.0.log_decoder.clone();
        decoder.ok_or_else(|| self.lacks("decoding logs"))
    }

    fn lacks(&self, capability: &'static str) -> HandlerError {
        HandlerError {
            component: self.0.component.to_string(),
            capability,
        }
    }
}

/// A handler was passed to an argument that needs another kind of handler.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{component} does not support {capability}")]
pub struct HandlerError {
    component: String,
    capability: &'static str,
}

impl fmt::Debug for AuthHandler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "AuthHandler({})", self.0.component)
    }
}

impl PartialEq for AuthHandler {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl CapsuleValue for AuthHandler {
    fn type_name(&self) -> &'static str {
        "otelcol.Handler"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl ToValue for AuthHandler {
    fn to_value(&self) -> Value {
        Value::Capsule(Capsule::new(Arc::new(self.clone())))
    }
}

impl FromValue for AuthHandler {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        syntax::value::from_capsule::<Self>(value, "otelcol.Handler").cloned()
    }

    fn type_name() -> String {
        "capsule(otelcol.Handler)".to_owned()
    }
}

/// The exports of every handler component.
#[derive(syntax::Exports, Clone, Debug)]
pub struct HandlerExports {
    /// The handler to pass to other components.
    #[attr]
    pub handler: AuthHandler,
}
