//! `otelcol.Handler`: what `otelcol.auth` and `otelcol.storage` components export, for others to
//! take as an argument.

use std::{
    any::Any,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use engine::batch::{Metadata, Refusal, Tenant};
use futures::future::BoxFuture;
use http::{HeaderMap, Uri};
use syntax::{Capsule, CapsuleValue, FromValue, ToValue, Value, ValueError};

/// Says to a backend who we are.
pub trait ClientAuth: Send + Sync + 'static {
    /// Puts credentials into the headers of a request that sends a batch with this metadata.
    ///
    /// # Errors
    /// Why there are no credentials at the moment; a later attempt may have them.
    fn apply(&self, metadata: &Metadata, headers: &mut HeaderMap) -> Result<(), String>;

    /// The metadata that `apply` looks at, which must stay with the batch through the log.
    fn context_keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether what `apply` adds must not be sent unencrypted.
    fn is_secret(&self) -> bool;

    /// What signs each request, where that is how we say who we are. Only HTTP allows it.
    fn signer(&self) -> Option<&dyn RequestSigner> {
        None
    }
}

/// Signs requests.
pub trait RequestSigner: Send + Sync {
    /// The headers that sign a `POST` of `body` to `url`, or why there are none at the moment.
    fn sign<'a>(&'a self, url: &'a Uri, body: &'a [u8])
    -> BoxFuture<'a, Result<HeaderMap, String>>;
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

    /// Whether the `username` attribute of an identity determines its tenant.
    fn users_are_tenants(&self) -> bool {
        false
    }

    /// Whether `user` may write as `tenant`, which is not its own.
    fn may_delegate(&self, _user: &str, _tenant: &Tenant) -> bool {
        false
    }
}

/// What is known of an authenticated client, as metadata for the batch. Its names begin with a
/// colon, which no header's name can, so that no client can claim them.
pub type Identity = Vec<(String, String)>;

/// The name under which an authenticated client's attribute stays with the batch.
pub fn attribute_key(attribute: &str) -> String {
    format!(":auth.{attribute}")
}

/// A handler as a value of the language.
#[derive(Clone)]
pub struct Handler(Arc<Sides>);

struct Sides {
    component: Arc<str>,
    client: Option<Arc<dyn ClientAuth>>,
    server: Option<Arc<dyn ServerAuth>>,
    /// The folder of its files, if it is a storage; nothing where nothing runs.
    storage: Option<Option<PathBuf>>,
}

impl Handler {
    /// The handler of an authentication component, with the sides that it has.
    pub fn auth(
        component: &Arc<str>,
        client: Option<Arc<dyn ClientAuth>>,
        server: Option<Arc<dyn ServerAuth>>,
    ) -> Self {
        Self(Arc::new(Sides {
            component: component.clone(),
            client,
            server,
            storage: None,
        }))
    }

    /// The handler of a storage component, which would have its files in this folder.
    pub fn of_storage(component: &Arc<str>, folder: Option<PathBuf>) -> Self {
        let component = component.clone();
        Self(Arc::new(Sides {
            component,
            client: None,
            server: None,
            storage: Some(folder),
        }))
    }

    /// The side that an exporter needs.
    ///
    /// # Errors
    /// If the component has none.
    pub fn client(&self) -> Result<Arc<dyn ClientAuth>, String> {
        self.0
            .client
            .clone()
            .ok_or_else(|| self.lacks("client authentication"))
    }

    /// The side that a receiver needs.
    ///
    /// # Errors
    /// If the component has none.
    pub fn server(&self) -> Result<Arc<dyn ServerAuth>, String> {
        self.0
            .server
            .clone()
            .ok_or_else(|| self.lacks("server authentication"))
    }

    /// Where a storage would have its files, if that is known.
    ///
    /// # Errors
    /// If it is no storage.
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

/// What every component that is a handler exports.
#[derive(syntax::Exports, Clone, Debug)]
pub struct HandlerExports {
    /// Lets other components use it.
    #[attr]
    pub handler: Handler,
}
