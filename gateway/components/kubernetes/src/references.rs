//! Watches the Secrets and ConfigMaps that custom resources refer to for passwords and
//! certificates. Changes take effect immediately, and the contents are never displayed.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
    time::Duration,
};

use futures::StreamExt;
use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{ConfigMap, Secret as SecretObject},
};
use kube::{Api, Client, Resource, ResourceExt, api::WatchParams, core::WatchEvent};
use parking_lot::Mutex;
use serde::{Deserialize, de::DeserializeOwned};
use syntax::Secret;
use tokio::{task::JoinSet, time::timeout};

use super::{client::explain, watch::WatchStatus};

/// Timeout for reading an object.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay before rereading a changed object, because changes often come in bursts.
const AFTER_CHANGE: Duration = Duration::from_millis(200);

/// Delay before retrying after a server error.
const AFTER_FAILURE: Duration = Duration::from_secs(5);

/// Polling interval for objects that may be read but not watched.
const UNWATCHED: Duration = Duration::from_secs(60);

/// The status for a missing object.
const NOT_FOUND: u16 = 404;

/// A reference to a Secret or ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ObjectReference {
    pub kind: ReferenceKind,
    pub namespace: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReferenceKind {
    ConfigMap,
    Secret,
}

impl fmt::Display for ObjectReference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ReferenceKind::ConfigMap => "config map",
            ReferenceKind::Secret => "secret",
        };
        write!(formatter, "the {kind} {}/{}", self.namespace, self.name)
    }
}

/// An object's values by key, or the error from reading it.
pub type ObjectData = Result<BTreeMap<String, Secret>, ReferenceError>;

/// Why a key of a Secret or ConfigMap is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// The object has not been fetched yet.
    #[error("{0} has not been read yet")]
    Pending(ObjectReference),
    /// The API server returned 404.
    #[error("{0} does not exist")]
    NotFound(ObjectReference),
    /// The API server did not respond in time.
    #[error("failed to read {0}: request timed out after {1:?}")]
    Timeout(ObjectReference, Duration),
    /// The request failed. The cause is a string because results are compared to detect changes.
    #[error("failed to read {0}: {1}")]
    Unreadable(ObjectReference, String),
    /// The object does not have the key.
    #[error("{reference} has no key {key:?}")]
    MissingKey {
        reference: ObjectReference,
        key: String,
    },
}

/// The last result of reading an object. `None` before the first read.
pub type ReferenceState = Option<Arc<ObjectData>>;

/// A key selector in a custom resource.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct KeySelector {
    pub name: String,
    key: String,
}

/// A key in either a Secret or a ConfigMap.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SecretOrConfigMapKey {
    secret: Option<KeySelector>,
    config_map: Option<KeySelector>,
}

/// Resolves a resource's references in its namespace, and records which objects it used.
pub struct ReferenceResolver<'a> {
    namespace: &'a str,
    find: &'a dyn Fn(&ObjectReference) -> ReferenceState,
    read: RefCell<Vec<(ObjectReference, ReferenceState)>>,
}

impl<'a> ReferenceResolver<'a> {
    pub fn new(namespace: &'a str, find: &'a dyn Fn(&ObjectReference) -> ReferenceState) -> Self {
        let read = RefCell::default();
        Self {
            namespace,
            find,
            read,
        }
    }

    /// Returns a value from a Secret.
    ///
    /// # Errors
    /// Fails if the Secret or key is missing.
    pub fn secret(&self, key: &KeySelector) -> Result<Secret, ReferenceError> {
        self.text(ReferenceKind::Secret, key)
    }

    /// Returns a value from a Secret or ConfigMap, or `None` if neither is specified.
    ///
    /// # Errors
    /// Fails if the object or key is missing.
    pub fn any(&self, key: &SecretOrConfigMapKey) -> Result<Option<Secret>, ReferenceError> {
        match (&key.secret, &key.config_map) {
            (Some(key), _) => self.text(ReferenceKind::Secret, key).map(Some),
            (None, Some(key)) => self.text(ReferenceKind::ConfigMap, key).map(Some),
            (None, None) => Ok(None),
        }
    }

    /// Returns the objects that were used.
    pub fn into_read(self) -> Vec<(ObjectReference, ReferenceState)> {
        self.read.into_inner()
    }

    fn text(&self, kind: ReferenceKind, key: &KeySelector) -> Result<Secret, ReferenceError> {
        let reference = ObjectReference {
            kind,
            namespace: self.namespace.to_owned(),
            name: key.name.clone(),
        };
        let known = (self.find)(&reference);
        self.read
            .borrow_mut()
            .push((reference.clone(), known.clone()));
        let data = known.ok_or_else(|| ReferenceError::Pending(reference.clone()))?;
        let data = data.as_ref().as_ref().map_err(ReferenceError::clone)?;
        let text = data.get(&key.key);
        text.map(without_end_of_line)
            .ok_or_else(|| ReferenceError::MissingKey {
                reference,
                key: key.key.clone(),
            })
    }
}

/// Strips the trailing newline that `echo` leaves in a secret. No password, token or certificate
/// needs it.
fn without_end_of_line(text: &Secret) -> Secret {
    Secret::new(text.expose().trim_end_matches(['\r', '\n']).to_owned())
}

/// The watched objects.
pub struct ReferenceCache {
    client: Client,
    watch_status: Arc<WatchStatus>,
    followed: Mutex<HashMap<ObjectReference, WatchedReference>>,
}

/// The last result of reading an object.
#[derive(Default)]
struct LastObjectRead {
    known: ReferenceState,
    /// Whether every request for the object has failed with a server error or a timeout.
    is_unanswered: bool,
}

struct WatchedReference {
    known: Arc<Mutex<LastObjectRead>>,
    /// Aborted on drop.
    _task: JoinSet<()>,
}

impl ReferenceCache {
    pub fn new(client: Client, watch_status: Arc<WatchStatus>) -> Self {
        Self {
            client,
            watch_status,
            followed: Mutex::default(),
        }
    }

    /// Returns an object's last known state, and starts watching it.
    pub fn find(&self, reference: &ObjectReference) -> ReferenceState {
        let mut followed = self.followed.lock();
        let found = followed
            .entry(reference.clone())
            .or_insert_with(|| self.follow(reference));
        found.known.lock().known.clone()
    }

    /// Returns an error if some object's existence is unknown because of a server failure, which is
    /// not the resource's fault.
    pub fn unanswered(&self) -> Option<ReferenceError> {
        let followed = self.followed.lock();
        followed.values().find_map(|followed| {
            let last = followed.known.lock();
            let data = last.known.as_deref().filter(|_| last.is_unanswered)?;
            data.as_ref().err().cloned()
        })
    }

    /// Stops watching the objects that are no longer referenced.
    pub fn retain(&self, is_wanted: impl Fn(&ObjectReference) -> bool) {
        let mut followed = self.followed.lock();
        followed.retain(|reference, _| is_wanted(reference));
    }

    fn follow(&self, reference: &ObjectReference) -> WatchedReference {
        let known: Arc<Mutex<LastObjectRead>> = Arc::default();
        let state = (
            self.client.clone(),
            self.watch_status.clone(),
            reference.clone(),
            known.clone(),
        );
        let mut task = JoinSet::new();
        task.spawn(engine::graph::restart_on_panic(
            "Kubernetes reference watch",
            state,
            |(client, status, reference, last)| async move {
                match reference.kind {
                    ReferenceKind::ConfigMap => {
                        follow_object::<ConfigMap>(client, status, reference, last).await
                    }
                    ReferenceKind::Secret => {
                        follow_object::<SecretObject>(client, status, reference, last).await
                    }
                }
            },
        ));
        WatchedReference { known, _task: task }
    }
}

/// A kind of object with key-value data.
trait HasData:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + fmt::Debug
    + DeserializeOwned
    + Send
    + 'static
{
    fn into_entries(self) -> BTreeMap<String, Secret>;
}

impl HasData for ConfigMap {
    fn into_entries(self) -> BTreeMap<String, Secret> {
        let data = self.data.unwrap_or_default().into_iter();
        data.map(|(key, text)| (key, Secret::new(text))).collect()
    }
}

impl HasData for SecretObject {
    fn into_entries(self) -> BTreeMap<String, Secret> {
        let data = self.data.unwrap_or_default().into_iter();
        let into_entries = data.filter_map(|(key, bytes)| {
            let text = String::from_utf8(bytes.0).ok()?;
            Some((key, Secret::new(text)))
        });
        into_entries.collect()
    }
}

/// Rereads an object after every change, or periodically if watching is forbidden.
async fn follow_object<K: HasData>(
    client: Client,
    status: Arc<WatchStatus>,
    reference: ObjectReference,
    last: Arc<Mutex<LastObjectRead>>,
) {
    let objects: Api<K> = Api::namespaced(client, &reference.namespace);
    loop {
        let mut version = None;
        let mut is_gone = false;
        let result = timeout(REQUEST_TIMEOUT, objects.get(&reference.name)).await;
        let is_definitive = match &result {
            Ok(Ok(_)) => true,
            Ok(Err(kube::Error::Api(status))) => !matches!(status.code, 401 | 429 | 500..),
            _ => false,
        };

        let data = match result {
            Ok(Ok(object)) => {
                version = object.resource_version();
                Ok(object.into_entries())
            }
            Ok(Err(kube::Error::Api(status))) if status.code == NOT_FOUND => {
                is_gone = true;
                Err(ReferenceError::NotFound(reference.clone()))
            }
            Ok(Err(error)) => Err(ReferenceError::Unreadable(
                reference.clone(),
                explain(&error),
            )),
            Err(_) => Err(ReferenceError::Timeout(reference.clone(), REQUEST_TIMEOUT)),
        };

        {
            let last = &mut *last.lock();
            // Keep the last good data until the server reports a change.
            let stays =
                data.is_err() && !is_gone && last.known.as_ref().is_some_and(|it| it.is_ok());
            if !stays && last.known.as_deref() != Some(&data) {
                last.is_unanswered = !is_definitive && (last.known.is_none() || last.is_unanswered);
                last.known = Some(Arc::new(data));
                status.notice();
            }
        }

        let pause = if is_definitive {
            wait_for_change(&objects, &reference.name, version).await
        } else {
            AFTER_FAILURE
        };
        tokio::time::sleep(pause).await;
    }
}

/// Waits for a change to an object. Returns the delay before rereading it.
async fn wait_for_change<K: HasData>(
    objects: &Api<K>,
    name: &str,
    version: Option<String>,
) -> Duration {
    let which = WatchParams::default().fields(&format!("metadata.name={name}"));
    // For a missing object, any event is a change.
    let version = version.as_deref().unwrap_or("0");
    let events = match objects.watch(&which, version).await {
        Ok(events) => events,
        Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403) => return UNWATCHED,
        Err(_) => return AFTER_FAILURE,
    };
    let mut events = std::pin::pin!(events);
    loop {
        match events.next().await {
            Some(Ok(WatchEvent::Bookmark(_))) => {}
            Some(Ok(WatchEvent::Error(_)) | Err(_)) => return AFTER_FAILURE,
            // The server closes watches periodically.
            Some(Ok(_)) | None => return AFTER_CHANGE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_names_missing_keys_and_records_references() {
        let data = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter();
            let into_entries =
                pairs.map(|(key, text)| ((*key).to_owned(), Secret::new((*text).to_owned())));
            Some(Arc::new(Ok(into_entries.collect())))
        };
        let find = |reference: &ObjectReference| match reference.name.as_str() {
            "late" => None,
            "gone" => Some(Arc::new(Err(ReferenceError::NotFound(reference.clone())))),
            _ => data(&[("password", "hidden"), ("echoed", "hidden\r\n")]),
        };
        let reader = ReferenceResolver::new("shop", &find);
        let key = |name: &str, key: &str| KeySelector {
            name: name.to_owned(),
            key: key.to_owned(),
        };

        for name in ["password", "echoed"] {
            let found = reader.secret(&key("login", name)).unwrap();
            assert_eq!(found.expose(), "hidden", "{name}");
        }
        for (name, words) in [
            ("login", "the secret shop/login has no key \"user\""),
            ("gone", "the secret shop/gone does not exist"),
            ("late", "the secret shop/late has not been read yet"),
        ] {
            assert_eq!(
                reader.secret(&key(name, "user")).unwrap_err().to_string(),
                words
            );
        }

        let any = SecretOrConfigMapKey {
            secret: None,
            config_map: Some(key("gone", "ca")),
        };
        let error = reader.any(&any).unwrap_err().to_string();
        assert_eq!(error, "the config map shop/gone does not exist");
        assert!(
            reader
                .any(&SecretOrConfigMapKey::default())
                .unwrap()
                .is_none()
        );
        assert_eq!(reader.into_read().len(), 6);
    }
}
