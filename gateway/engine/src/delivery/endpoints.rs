//! Which queues belong to which endpoint of a component, also after endpoints were added, changed or removed.
//!
//! A queue is found by its name, so an endpoint keeps the name that it has: that of the component, where it was the
//! only one, or one with its own name or URL. Which endpoint has the component's name is noted in the log. What is
//! owed to one that is gone goes to one that has taken its place, or to one of the others: whatever was taken is
//! sent to somebody.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use xxhash_rust::xxh3::xxh3_64;

use crate::{batch::QueueKey, telemetry::redact};

/// What the names of the notes begin with. No component's name has such a beginning.
const NOTE: &str = "endpoint";

/// An endpoint, as far as its queues have to do with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// What it is known by: its name, or else its URL.
    pub key: String,
    /// Whether that is a name, which an operator has given it.
    pub is_named: bool,
}

impl Endpoint {
    /// A key without the secrets of its URL. Those that differ in these alone are still told apart.
    pub fn shown(key: &str) -> String {
        match redact::text(key) {
            shown if shown == key => key.to_owned(),
            shown => format!("{shown}~{:06x}", xxh3_64(key.as_bytes()) >> 40),
        }
    }
}

/// The endpoints of a component.
#[derive(Debug)]
pub struct Endpoints {
    component: Arc<str>,
    endpoints: Vec<Endpoint>,
    /// Found out when there is a log.
    owners: OnceLock<Owners>,
}

/// Whose queues an endpoint has.
#[derive(Debug, PartialEq, Eq)]
struct Owners {
    /// The names of the endpoints' queues.
    names: Vec<Arc<str>>,
    /// Who gets what is owed to those that are gone.
    heir: usize,
}

/// The name of a destination's queues.
#[derive(Clone, Debug)]
pub enum QueueName {
    /// This one.
    Known(Arc<str>),
    /// That of an endpoint, by its number.
    Endpoint(Arc<Endpoints>, usize),
}

impl Endpoints {
    /// The endpoints of the component with this name.
    ///
    /// # Errors
    /// If two of them would have the same queues.
    pub fn new(component: &Arc<str>, endpoints: Vec<Endpoint>) -> Result<Arc<Self>, String> {
        let keys: Vec<String> = endpoints.iter().map(|one| part(&one.key)).collect();
        let twice = (1..keys.len()).find(|at| keys[..*at].contains(&keys[*at]));
        if let Some(at) = twice {
            let key = redact::text(&endpoints[at].key);
            return Err(format!(
                "{key:?} is there twice: give each a name of its own"
            ));
        }
        Ok(Arc::new(Self {
            component: component.clone(),
            endpoints,
            owners: OnceLock::new(),
        }))
    }

    fn owners(&self, log: &wal::Log) -> &Owners {
        self.owners.get_or_init(|| {
            let queues = log.queues().into_iter();
            let present = queues.filter_map(|queue| {
                let (owner, _) = QueueKey::parse(&queue.name)?;
                self.is_ours(owner).then(|| owner.to_owned())
            });
            let prefix = format!("{NOTE}/{}/", self.component);
            // The last one who had the component's name has the highest count.
            let notes = log.tallies().into_iter();
            let noted = notes.filter(|note| note.name().starts_with(&prefix));
            let noted = noted.max_by_key(wal::Tally::get);
            let key = noted.as_ref().map(|note| &note.name()[prefix.len()..]);
            let owners = self.share_out(&present.collect(), key);
            let plain = owners.names.iter().position(|name| *name == self.component);
            if let Some(plain) = plain
                && let plain = part(&self.endpoints[plain].key)
                && key != Some(&plain)
                && let Ok(note) = log.tally(&format!("{prefix}{plain}"))
            {
                let latest = noted.as_ref().map_or(0, wal::Tally::get);
                note.add(latest + 1 - note.get().min(latest));
            }
            owners
        })
    }

    /// Gives the endpoints their queues. These names are there already, and this endpoint had the component's.
    fn share_out(&self, present: &BTreeSet<String>, noted: Option<&str>) -> Owners {
        let name = |key: &str| format!("{}#{}", self.component, part(key));
        // A queue that is there keeps its name, also one with a secret in it.
        let own = |endpoint: &Endpoint| match name(&endpoint.key) {
            whole if present.contains(&whole) => whole,
            _ => name(&Endpoint::shown(&endpoint.key)),
        };
        let has_own = |endpoint: &Endpoint| present.contains(&own(endpoint));
        let mut unnamed = (0..self.endpoints.len()).filter(|at| !self.endpoints[*at].is_named);
        let plain = match noted {
            Some(key) if self.endpoints.iter().any(|one| part(&one.key) == *key) => {
                unnamed.find(|at| part(&self.endpoints[*at].key) == *key)
            }
            // Who had it is gone, or it was never noted. It goes to who has no other queue.
            _ if self.endpoints.len() == 1 || present.contains(&*self.component) => {
                unnamed.find(|at| !has_own(&self.endpoints[*at]))
            }
            _ => None,
        };
        let names: Vec<Arc<str>> = self
            .endpoints
            .iter()
            .enumerate()
            .map(|(at, endpoint)| match plain == Some(at) {
                true => self.component.clone(),
                false => own(endpoint).into(),
            })
            .collect();
        let is_new = |name: &Arc<str>| !present.contains(&**name);
        Owners {
            heir: names.iter().position(is_new).unwrap_or(0),
            names,
        }
    }

    fn is_ours(&self, owner: &str) -> bool {
        let rest = owner.strip_prefix(&*self.component);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#'))
    }
}

impl QueueName {
    /// The name in this log.
    pub(super) fn get(&self, log: &wal::Log) -> Arc<str> {
        match self {
            Self::Known(name) => name.clone(),
            Self::Endpoint(endpoints, at) => endpoints.owners(log).names[*at].clone(),
        }
    }

    /// Whether what is owed under another name is sent here, because whom it was for is gone.
    pub(super) fn inherits(&self, log: &wal::Log, owner: &str) -> bool {
        match self {
            Self::Known(_) => false,
            Self::Endpoint(endpoints, at) => {
                let owners = endpoints.owners(log);
                let is_gone = owners.names.iter().all(|name| **name != *owner);
                owners.heir == *at && is_gone && endpoints.is_ours(owner)
            }
        }
    }
}

impl From<Arc<str>> for QueueName {
    fn from(name: Arc<str>) -> Self {
        Self::Known(name)
    }
}

/// A name or URL as a part of a queue's name, in which a slash has a meaning.
fn part(key: &str) -> String {
    key.replace('/', "|")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(keys: &[&str]) -> Arc<Endpoints> {
        let endpoint = |key: &&str| Endpoint {
            key: (*key).to_owned(),
            is_named: !key.contains(':'),
        };
        let endpoints = keys.iter().map(endpoint).collect();
        Endpoints::new(&"a.b.c".into(), endpoints).unwrap()
    }

    #[test]
    fn a_new_queue_has_no_token_in_its_name_and_an_old_one_is_found() {
        let endpoints = endpoints(&["http://a?token=one", "http://a?token=two"]);
        let new = endpoints.share_out(&BTreeSet::new(), None).names;
        assert_ne!(new[0], new[1]);
        assert!(
            new.iter()
                .all(|name| name.starts_with("a.b.c#http:||a?token=(secret)~")),
            "{new:?}"
        );
        let old = "a.b.c#http:||a?token=two";
        let names = endpoints.share_out(&[old.to_owned()].into(), None).names;
        assert_eq!(names, [new[0].clone(), old.into()]);
    }

    #[test]
    fn an_endpoint_keeps_its_queue_whatever_is_written_beside_it() {
        let (one, two) = ("http://a", "http://b");
        for (keys, present, noted, names, heir) in [
            // At first, and by the names that there were before there were notes.
            (&[one][..], &[][..], None, &["a.b.c"][..], 0),
            (
                &[one, two],
                &[],
                None,
                &["a.b.c#http:||a", "a.b.c#http:||b"],
                0,
            ),
            (
                &[one, two],
                &["a.b.c"],
                None,
                &["a.b.c", "a.b.c#http:||b"],
                1,
            ),
            (&["x", two], &["a.b.c"], None, &["a.b.c#x", "a.b.c"], 0),
            // Another one before it, or behind it.
            (
                &[two, one],
                &["a.b.c"],
                Some(one),
                &["a.b.c#http:||b", "a.b.c"],
                0,
            ),
            (
                &[one, two],
                &["a.b.c"],
                Some(one),
                &["a.b.c", "a.b.c#http:||b"],
                1,
            ),
            // A new URL takes over.
            (&[two], &["a.b.c"], Some(one), &["a.b.c"], 0),
            // One of two is gone: the other one keeps its queue, and empties that one.
            (
                &[two],
                &["a.b.c", "a.b.c#http:||b"],
                Some(one),
                &["a.b.c#http:||b"],
                0,
            ),
        ] {
            let noted = noted.map(part);
            let present = present.iter().map(|name| (*name).to_owned()).collect();
            let owners = endpoints(keys).share_out(&present, noted.as_deref());
            let names = names.iter().map(|name| Arc::from(*name)).collect();
            assert_eq!(owners, Owners { names, heir }, "{keys:?} {present:?}");
        }
    }

    #[test]
    fn what_was_for_one_that_is_gone_goes_to_who_took_its_place() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
        let limits = wal::QueueLimits::default();
        let names = |endpoints: &Arc<Endpoints>| -> Vec<Arc<str>> {
            let name = |at| QueueName::Endpoint(endpoints.clone(), at).get(&log);
            (0..endpoints.endpoints.len()).map(name).collect()
        };
        let open = |names: &[Arc<str>]| {
            for name in names {
                log.queue(&format!("{name}/logs/"), limits).unwrap();
            }
        };
        let first = endpoints(&["http://a"]);
        open(&names(&first));
        let both = endpoints(&["http://b", "http://a"]);
        assert_eq!(names(&both), ["a.b.c#http:||b", "a.b.c"].map(Arc::from));
        open(&names(&both));
        let other = endpoints(&["http://c", "http://a"]);
        assert_eq!(names(&other), ["a.b.c#http:||c", "a.b.c"].map(Arc::from));
        let heirs = [0, 1].map(|at| {
            let name = QueueName::Endpoint(other.clone(), at);
            name.inherits(&log, "a.b.c#http:||b")
        });
        assert_eq!(heirs, [true, false]);
        // A change of the URL is noted, too.
        let changed = endpoints(&["http://d"]);
        names(&changed);
        let again = endpoints(&["http://a", "http://d"]);
        assert_eq!(&*names(&again)[1], "a.b.c");
        log.close();
    }
}
