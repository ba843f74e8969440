//! What resources refer to: the secrets and config maps with passwords and certificates. They are followed, so
//! that a change counts at once, and what they hold is shown nowhere.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::StreamExt;
use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{ConfigMap, Secret as SecretObject},
};
use kube::{Api, Client, Resource, ResourceExt, api::WatchParams, core::WatchEvent};
use serde::{Deserialize, de::DeserializeOwned};
use syntax::Secret;
use tokio::{task::JoinSet, time::timeout};

use super::{client::explain, watch::WatchStatus};

/// How long the API server may take to give an object out.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The pause before an object is looked at again: several changes are often made at once.
const AFTER_CHANGE: Duration = Duration::from_millis(200);

/// The same where the server has failed.
const AFTER_FAILURE: Duration = Duration::from_secs(5);

/// The same where the object may be read but not watched.
const UNWATCHED: Duration = Duration::from_secs(60);

/// What the server answers where an object is not there.
const NOT_FOUND: u16 = 404;

/// An object with data.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reference {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    ConfigMap,
    Secret,
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::ConfigMap => "config map",
            Kind::Secret => "secret",
        };
        write!(formatter, "the {kind} {}/{}", self.namespace, self.name)
    }
}

/// Texts by their keys, or why there are none.
pub type Data = Result<BTreeMap<String, Secret>, String>;

/// An object as it was read last; nothing before it was.
pub type Known = Option<Arc<Data>>;

/// A key in an object, as resources name it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Key {
    pub name: String,
    key: String,
}

/// A key in either kind of object.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AnyKey {
    secret: Option<Key>,
    config_map: Option<Key>,
}

/// Reads what a resource in a namespace refers to, and notes what it was.
pub struct Reader<'a> {
    namespace: &'a str,
    find: &'a dyn Fn(&Reference) -> Known,
    read: RefCell<Vec<(Reference, Known)>>,
}

impl<'a> Reader<'a> {
    pub fn new(namespace: &'a str, find: &'a dyn Fn(&Reference) -> Known) -> Self {
        let read = RefCell::default();
        Self {
            namespace,
            find,
            read,
        }
    }

    /// The text in a secret.
    ///
    /// # Errors
    /// If there is none.
    pub fn secret(&self, key: &Key) -> Result<Secret, String> {
        self.text(Kind::Secret, key)
    }

    /// The text in an object of either kind; none if none is named.
    ///
    /// # Errors
    /// If there is none where it should be.
    pub fn any(&self, key: &AnyKey) -> Result<Option<Secret>, String> {
        match (&key.secret, &key.config_map) {
            (Some(key), _) => self.text(Kind::Secret, key).map(Some),
            (None, Some(key)) => self.text(Kind::ConfigMap, key).map(Some),
            (None, None) => Ok(None),
        }
    }

    /// What was read.
    pub fn into_read(self) -> Vec<(Reference, Known)> {
        self.read.into_inner()
    }

    fn text(&self, kind: Kind, key: &Key) -> Result<Secret, String> {
        let reference = Reference {
            kind,
            namespace: self.namespace.to_owned(),
            name: key.name.clone(),
        };
        let known = (self.find)(&reference);
        self.read
            .borrow_mut()
            .push((reference.clone(), known.clone()));
        let data = known.ok_or_else(|| format!("{reference} has not been read yet"))?;
        let data = data.as_ref().as_ref().map_err(Clone::clone)?;
        let text = data.get(&key.key);
        text.map(without_end_of_line)
            .ok_or_else(|| format!("{reference} has no key {:?}", key.key))
    }
}

/// A secret that was made with `echo` has a line's end, which no password, token or certificate needs.
fn without_end_of_line(text: &Secret) -> Secret {
    Secret::new(text.expose().trim_end_matches(['\r', '\n']).to_owned())
}

/// The objects that are followed.
pub struct References {
    client: Client,
    board: Arc<WatchStatus>,
    followed: Mutex<HashMap<Reference, Followed>>,
}

/// What came of reading an object.
#[derive(Default)]
struct Last {
    known: Known,
    /// Whether the server has never said anything of the object itself: it did not answer, or failed.
    is_unanswered: bool,
}

struct Followed {
    known: Arc<Mutex<Last>>,
    /// Ends with it.
    _task: JoinSet<()>,
}

impl References {
    pub fn new(client: Client, board: Arc<WatchStatus>) -> Self {
        Self {
            client,
            board,
            followed: Mutex::default(),
        }
    }

    /// What is known of an object, which is followed from now on.
    pub fn find(&self, reference: &Reference) -> Known {
        let mut followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        let found = followed
            .entry(reference.clone())
            .or_insert_with(|| self.follow(reference));
        let known = found.known.lock();
        known.unwrap_or_else(PoisonError::into_inner).known.clone()
    }

    /// Why it is not known of some object whether it is there, if that is so: the server fails, and no resource is
    /// to blame.
    pub fn unanswered(&self) -> Option<String> {
        let followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        followed.values().find_map(|followed| {
            let last = followed
                .known
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let data = last.known.as_deref().filter(|_| last.is_unanswered)?;
            data.as_ref().err().cloned()
        })
    }

    /// Lets go of the objects that nobody refers to.
    pub fn retain(&self, is_wanted: impl Fn(&Reference) -> bool) {
        let mut followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        followed.retain(|reference, _| is_wanted(reference));
    }

    fn follow(&self, reference: &Reference) -> Followed {
        let known: Arc<Mutex<Last>> = Arc::default();
        let (client, board) = (self.client.clone(), self.board.clone());
        let (reference, kept) = (reference.clone(), known.clone());
        let mut task = JoinSet::new();
        match reference.kind {
            Kind::ConfigMap => task.spawn(follow::<ConfigMap>(client, board, reference, kept)),
            Kind::Secret => task.spawn(follow::<SecretObject>(client, board, reference, kept)),
        };
        Followed { known, _task: task }
    }
}

/// A kind of object that has data.
trait HasData:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + fmt::Debug
    + DeserializeOwned
    + Send
    + 'static
{
    fn texts(self) -> BTreeMap<String, Secret>;
}

impl HasData for ConfigMap {
    fn texts(self) -> BTreeMap<String, Secret> {
        let data = self.data.unwrap_or_default().into_iter();
        data.map(|(key, text)| (key, Secret::new(text))).collect()
    }
}

impl HasData for SecretObject {
    fn texts(self) -> BTreeMap<String, Secret> {
        let data = self.data.unwrap_or_default().into_iter();
        let texts = data.filter_map(|(key, bytes)| {
            let text = String::from_utf8(bytes.0).ok()?;
            Some((key, Secret::new(text)))
        });
        texts.collect()
    }
}

/// Reads an object again and again: after each change, and now and then where it may not be watched.
async fn follow<K: HasData>(
    client: Client,
    board: Arc<WatchStatus>,
    reference: Reference,
    last: Arc<Mutex<Last>>,
) {
    let objects: Api<K> = Api::namespaced(client, &reference.namespace);
    loop {
        let failed = |why: String| format!("cannot read {reference}: {why}");
        let (mut version, mut is_gone) = (None, false);
        let answer = timeout(ANSWER_LIMIT, objects.get(&reference.name)).await;
        let is_answered = match &answer {
            Ok(Ok(_)) => true,
            Ok(Err(kube::Error::Api(status))) => !matches!(status.code, 401 | 429 | 500..),
            _ => false,
        };
        let data = match answer {
            Ok(Ok(object)) => {
                version = object.resource_version();
                Ok(object.texts())
            }
            Ok(Err(kube::Error::Api(status))) if status.code == NOT_FOUND => {
                is_gone = true;
                Err(format!("{reference} is not there"))
            }
            Ok(Err(error)) => Err(failed(explain(&error))),
            Err(_) => Err(failed(format!("no answer within {ANSWER_LIMIT:?}"))),
        };
        {
            let last = &mut *last.lock().unwrap_or_else(PoisonError::into_inner);
            // What was read before counts until the server says something else.
            let stays =
                data.is_err() && !is_gone && last.known.as_ref().is_some_and(|it| it.is_ok());
            if !stays && last.known.as_deref() != Some(&data) {
                last.is_unanswered = !is_answered && (last.known.is_none() || last.is_unanswered);
                last.known = Some(Arc::new(data));
                board.notice();
            }
        }
        let pause = match is_answered {
            true => changed(&objects, &reference.name, version).await,
            false => AFTER_FAILURE,
        };
        tokio::time::sleep(pause).await;
    }
}

/// Waits until something has happened to an object, and says when it is to be looked at.
async fn changed<K: HasData>(objects: &Api<K>, name: &str, version: Option<String>) -> Duration {
    let which = WatchParams::default().fields(&format!("metadata.name={name}"));
    // Of an object that is not there all is news.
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
            // Now and then the server ends a watch.
            Some(Ok(_)) | None => return AFTER_CHANGE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named_and_what_was_read_is_noted() {
        let data = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter();
            let texts =
                pairs.map(|(key, text)| ((*key).to_owned(), Secret::new((*text).to_owned())));
            Some(Arc::new(Ok(texts.collect())))
        };
        let find = |reference: &Reference| match reference.name.as_str() {
            "late" => None,
            "gone" => Some(Arc::new(Err(format!("{reference} is not there")))),
            _ => data(&[("password", "hidden"), ("echoed", "hidden\r\n")]),
        };
        let reader = Reader::new("shop", &find);
        let key = |name: &str, key: &str| Key {
            name: name.to_owned(),
            key: key.to_owned(),
        };
        for name in ["password", "echoed"] {
            let found = reader.secret(&key("login", name)).unwrap();
            assert_eq!(found.expose(), "hidden", "{name}");
        }
        for (name, words) in [
            ("login", "the secret shop/login has no key \"user\""),
            ("gone", "the secret shop/gone is not there"),
            ("late", "the secret shop/late has not been read yet"),
        ] {
            assert_eq!(reader.secret(&key(name, "user")).unwrap_err(), words);
        }
        let any = AnyKey {
            secret: None,
            config_map: Some(key("gone", "ca")),
        };
        let error = reader.any(&any).unwrap_err();
        assert_eq!(error, "the config map shop/gone is not there");
        assert!(reader.any(&AnyKey::default()).unwrap().is_none());
        assert_eq!(reader.into_read().len(), 6);
    }
}
