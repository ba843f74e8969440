//! `otelcol.Handler`, which `otelcol.auth.*` and `otelcol.storage.*` components export for use as
//! an argument of other components.

use std::{
    any::Any,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use engine::batch::{Metadata, Refusal};
use futures::future::BoxFuture;
use http::{HeaderMap, Uri};
use syntax::{Capsule, CapsuleValue, FromValue, ToValue, Value, ValueError};

/// Authenticates outgoing requests.
pub trait ClientAuth: Send + Sync + 'static {
    /// Adds credentials to the headers of a request for a batch with this metadata.
    ///
    /// # Errors
    /// Fails if credentials are currently unavailable. The request can be retried.
    fn apply(&self, metadata: &Metadata, headers: &mut HeaderMap) -> Result<(), String>;

    /// The metadata keys that `apply` reads, which must be stored with the batch in the WAL.
    fn context_keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether the credentials require an encrypted connection.
    fn is_secret(&self) -> bool;

    /// The signer, for schemes that sign each request. Only HTTP supports this.
    fn signer(&self) -> Option<&dyn RequestSigner> {
        None
    }
}

/// Signs requests.
pub trait RequestSigner: Send + Sync {
    /// Returns the headers that sign a `POST` of `body` to `url`.
    fn sign<'a>(&'a self, url: &'a Uri, body: &'a [u8])
    -> BoxFuture<'a, Result<HeaderMap, String>>;
}

/// Authenticates incoming requests.
pub trait ServerAuth: Send + Sync + 'static {
    /// Authenticates a request by its headers.
    ///
    /// # Errors
    /// Returns `Unauthenticated` if credentials are missing or invalid.
    fn authenticate(&self, headers: &HeaderMap) -> Result<Identity, Refusal>;

    /// The `WWW-Authenticate` value for rejected requests.
    fn challenge(&self) -> &str;
}

/// An authenticated client's attributes, as batch metadata. Their names start with a colon, which
/// is invalid in header names, so clients cannot forge them.
pub type Identity = Vec<(String, String)>;

/// The metadata key of an authentication attribute.
pub fn attribute_key(attribute: &str) -> String {
    format!(":auth.{attribute}")
}

/// A handler, as a configuration value.
#[derive(Clone)]
pub struct Handler(Arc<Capabilities>);

struct Capabilities {
    component: Arc<str>,
    client: Option<Arc<dyn ClientAuth>>,
    server: Option<Arc<dyn ServerAuth>>,
    /// `Some` for a storage handler. The inner directory is `None` when the configuration is only
    /// validated.
    storage: Option<Option<PathBuf>>,
}

impl Handler {
    /// Creates an authentication handler for clients, servers or both.
    pub fn auth(
        component: &Arc<str>,
        client: Option<Arc<dyn ClientAuth>>,
        server: Option<Arc<dyn ServerAuth>>,
    ) -> Self {
        Self(Arc::new(Capabilities {
            component: component.clone(),
            client,
            server,
            storage: None,
        }))
    }

    /// Creates a storage handler for a directory.
    pub fn of_storage(component: &Arc<str>, folder: Option<PathBuf>) -> Self {
        let component = component.clone();
        Self(Arc::new(Capabilities {
            component,
            client: None,
            server: None,
            storage: Some(folder),
        }))
    }

    /// Returns the client authenticator, for exporters.
    ///
    /// # Errors
    /// Fails if the component does not provide one.
    pub fn client(&self) -> Result<Arc<dyn ClientAuth>, String> {
        self.0
            .client
            .clone()
            .ok_or_else(|| self.lacks("client authentication"))
    }

    /// Returns the server authenticator, for receivers.
    ///
    /// # Errors
    /// Fails if the component does not provide one.
    pub fn server(&self) -> Result<Arc<dyn ServerAuth>, String> {
        self.0
            .server
            .clone()
            .ok_or_else(|| self.lacks("server authentication"))
    }

    /// Returns the storage directory, if it is known.
    ///
    /// # Errors
    /// Fails if this is not a storage handler.
    pub fn storage(&self) -> Result<Option<&Path>, String> {
        let storage = self.0.storage.as_ref();
        let folder = storage.ok_or_else(|| self.lacks("storage"))?;
        Ok(folder.as_deref())
    }

    fn lacks(&self, what: &str) -> String {
        format!("{} does not support {what}", self.0.component)
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Handler({})", self.0.component)
    }
}

impl PartialEq for Handler {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl CapsuleValue for Handler {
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

impl ToValue for Handler {
    fn to_value(&self) -> Value {
        Value::Capsule(Capsule::new(Arc::new(self.clone())))
    }
}

impl FromValue for Handler {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        syntax::value::from_capsule::<Self>(value, "otelcol.Handler").cloned()
    }

    fn type_name() -> String {
        "capsule(otelcol.Handler)".to_owned()
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct HandlerExports {
    /// The handler to pass to other components.
    #[attr]
    pub handler: Handler,
}
