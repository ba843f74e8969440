//! Maps the endpoints of a component to queues, also after endpoints were added, changed or removed.
//!
//! Queues are found by name, so an endpoint keeps the name that it has: the component's, if it was
//! the only endpoint, or one derived from its own name or URL. The backlog of a removed endpoint goes
//! only to a new endpoint that replaces it, one to one. Without such a successor it stays in the WAL
//! until the endpoint returns or an operator moves or drops it. The same holds if the successor has
//! an [unrelated](BackendAccount::is_unrelated_to) account, which its sender checks.

mod history;
mod reference;

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::history::endpoint_history_owner;
use self::history::{EndpointHistory, RecordedEndpoint};
use super::accounts::QueuedAccounts;
use crate::{
    services::{BackendAccount, Services, SharedEndpoint},
    telemetry::redact,
};

/// An endpoint, as far as its queues are concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointIdentity {
    /// Its name, or else its URL.
    pub key: String,
    /// Whether the key is a name from the configuration.
    pub is_named: bool,
    /// Where its data ends up: the URL, tenant and account. It identifies an endpoint whose key has
    /// changed. Only a hash of it is stored. If the key is a URL, this starts with that URL and a space.
    pub target: String,
}

impl EndpointIdentity {
    /// A key with the secrets of its URL redacted. Keys that differ only in those stay distinct.
    pub fn shown(key: &str) -> String {
        with_key_hash(key, &redact::url(key))
    }

    /// The key by which nodes of all versions know the endpoint.
    fn shared_key(&self) -> String {
        with_key_hash(&self.key, &redact::stable_url(&self.key))
    }

    /// The key that is written to the WAL.
    fn stored_key(&self) -> String {
        escape_key(&Self::shown(&self.key))
    }

    /// The keys under which any version may have stored the endpoint.
    fn known_keys(&self) -> [String; 4] {
        [
            escape_key(&self.key),
            escape_key(&self.shared_key()),
            escape_key(&with_key_hash(&self.key, &redact::regular_urls(&self.key))),
            self.stored_key(),
        ]
    }

    fn fingerprint(&self) -> u64 {
        xxh3_64(self.target.as_bytes())
    }

    /// Derives the account of a previous endpoint from this one's. The previous fingerprint stands in
    /// for each part that differs. It covers the URL too, so it shows whether the tenant, user or
    /// headers differ only if the previous key contains the whole URL.
    fn infer_account(
        &self,
        own: BackendAccount,
        previous_key: &str,
        previous_fingerprint: u64,
    ) -> Option<BackendAccount> {
        let has_whole_url = previous_key.contains(':') && !previous_key.contains("(secret)");
        if !has_whole_url || previous_fingerprint == self.fingerprint() {
            return None;
        }
        let previous_url = without_key_hash(previous_key).replace('|', "/");
        let (url, rest) = self.target.split_once(' ')?;
        let unknown = BackendAccount::from_bits(previous_fingerprint);
        let has_same_rest =
            xxh3_64(format!("{previous_url} {rest}").as_bytes()) == previous_fingerprint;
        let owner = if has_same_rest { own } else { unknown };
        Some(owner.with_urls_of(if previous_url == url { own } else { unknown }))
    }
}

/// The queue names that a component's endpoints last had, in their order.
pub(super) fn recorded_destinations(wal: &wal::Wal, component: &Arc<str>) -> Vec<String> {
    let list = EndpointHistory::load(wal, component).list;
    list.into_iter().flatten().map(|it| it.name).collect()
}

/// The endpoints of a component.
#[derive(Debug)]
pub struct EndpointSet {
    component: Arc<str>,
    endpoints: Vec<EndpointIdentity>,
    /// The account of each endpoint, which is set when its sender is created.
    accounts: Vec<OnceLock<BackendAccount>>,
    /// Computed at first use, when the WAL is open.
    mapping: OnceLock<QueueMapping>,
}

#[derive(Debug)]
struct QueueMapping {
    /// The queue name of each endpoint.
    names: Vec<Arc<str>>,
    /// The endpoint that delivers the backlog of a removed one, by that one's queue name.
    successors: HashMap<String, usize>,
}

/// The name of a destination's queues.
#[derive(Clone, Debug)]
pub enum QueueName {
    /// A fixed name.
    Known(Arc<str>),
    /// The name of the endpoint with this index.
    Endpoint(Arc<EndpointSet>, usize),
}

/// Two endpoints of a component would share a queue.
#[derive(Debug, thiserror::Error)]
#[error("{key:?} is duplicated; give each endpoint a unique name")]
pub struct DuplicateEndpointError {
    /// The name or URL of the endpoints, without credentials.
    key: String,
}

impl EndpointSet {
    /// The endpoints of the component with this name.
    ///
    /// # Errors
    /// Fails if two of them would share a queue.
    pub fn new(
        component: &Arc<str>,
        endpoints: Vec<EndpointIdentity>,
    ) -> Result<Arc<Self>, DuplicateEndpointError> {
        let keys: Vec<String> = endpoints.iter().map(|one| escape_key(&one.key)).collect();
        let duplicate = (1..keys.len()).find(|at| keys[..*at].contains(&keys[*at]));
        if let Some(at) = duplicate {
            let key = redact::url(&endpoints[at].key).to_string();
            return Err(DuplicateEndpointError { key });
        }
        Ok(Arc::new(Self {
            component: component.clone(),
            accounts: vec![OnceLock::new(); endpoints.len()],
            endpoints,
            mapping: OnceLock::new(),
        }))
    }

    fn mapping(&self, wal: &wal::Wal) -> &QueueMapping {
        self.mapping.get_or_init(|| {
            let mut history = EndpointHistory::load(wal, &self.component);
            let (names, replaced) = self.assign(&history);
            self.infer_accounts(wal, &history, &names, &replaced);
            let list = names
                .iter()
                .zip(&self.endpoints)
                .map(|(name, endpoint)| RecordedEndpoint {
                    name: name.to_string(),
                    fingerprint: endpoint.fingerprint(),
                });
            let default = names.iter().position(|name| *name == self.component);
            let default_key = default.map(|at| self.endpoints[at].stored_key());
            history.record(wal, list.collect(), &replaced, default_key);
            let successors = history.successors();
            let is_orphan = |name: &&String| {
                !successors.contains_key(*name) && names.iter().all(|other| **other != ***name)
            };
            for queue in history.pending.iter().filter(is_orphan) {
                tracing::warn!(
                    component = %self.component, queue,
                    "data is queued for an endpoint that was removed and is not sent; restore the \
                     endpoint, or use `corten queue move` or `corten queue drop`"
                );
            }
            QueueMapping { names, successors }
        })
    }

    /// Records what the previous list shows about the accounts of queues that 0.3.0 wrote, which have
    /// no recorded account.
    fn infer_accounts(
        &self,
        wal: &wal::Wal,
        history: &EndpointHistory,
        names: &[Arc<str>],
        replaced: &[(String, usize)],
    ) {
        let infer = |old: &RecordedEndpoint| {
            let successor = replaced.iter().find(|(name, _)| *name == old.name);
            let kept = names.iter().position(|name| **name == *old.name);
            let at = kept.or(successor.map(|(_, at)| *at))?;
            let key = old.name.split_once('#').map(|(_, key)| key);
            let key = key.or(history.default_key.as_deref())?;
            self.endpoints[at].infer_account(*self.accounts[at].get()?, key, old.fingerprint)
        };
        for old in history.list.iter().flatten() {
            if BackendAccount::recorded(wal, &old.name) == BackendAccount::default()
                && let Some(account) = infer(old)
                && let Err(error) =
                    QueuedAccounts::from_bits(&[account.to_bits()]).pass_to(wal, &old.name)
            {
                tracing::warn!(component = %self.component, "failed to record the account of queued data: {error}");
            }
        }
    }

    /// Returns the queue name of each endpoint, and the queue names of the removed endpoints, each
    /// with the index of the endpoint that replaces it.
    fn assign(&self, history: &EndpointHistory) -> (Vec<Arc<str>>, Vec<(String, usize)>) {
        let name = |key: String| format!("{}#{key}", self.component);
        // An existing queue keeps its name, even one that contains a secret.
        let own_name = |endpoint: &EndpointIdentity| {
            let mut known = endpoint.known_keys().into_iter().map(name);
            known
                .find(|queue| history.present.contains(queue))
                .unwrap_or_else(|| name(endpoint.stored_key()))
        };
        let may_take_default = |endpoint: &EndpointIdentity| {
            !endpoint.is_named && !history.present.contains(&own_name(endpoint))
        };

        let has_default_queue = history.present.contains(&*self.component);
        let mut endpoints = self.endpoints.iter();
        let mut default = match &history.default_key {
            Some(key) => endpoints
                .position(|endpoint| !endpoint.is_named && endpoint.known_keys().contains(key)),
            None if has_default_queue && history.list.is_none() => {
                endpoints.position(may_take_default)
            }
            None => None,
        };

        let mut names: Vec<Arc<str>> = self
            .endpoints
            .iter()
            .map(|endpoint| own_name(endpoint).into())
            .collect();
        if let Some(index) = default {
            names[index] = self.component.clone();
        }

        self.follow_targets(history, &mut names);
        default = names.iter().position(|name| *name == self.component);
        let mut replaced = self.pair(history, &names);
        if default.is_none() {
            let takes_over = |(old, new): &mut (String, usize)| {
                **old == *self.component && may_take_default(&self.endpoints[*new])
            };
            default = replaced
                .extract_if(.., takes_over)
                .next()
                .map(|(_, new)| new);
        }

        let is_default_unused = !has_default_queue
            || history.list.is_none() && !history.pending.contains(&*self.component);
        if default.is_none()
            && let [only] = self.endpoints.as_slice()
            && is_default_unused
            && may_take_default(only)
            && history.is_new(&names[0])
        {
            default = Some(0);
        }

        if let Some(index) = default {
            names[index] = self.component.clone();
        }
        (names, replaced)
    }

    /// If an existing endpoint has taken the name of another one that has a backlog, gives all
    /// endpoints the queues that their targets had, so that the backlog does not change hands.
    fn follow_targets(&self, history: &EndpointHistory, names: &mut [Arc<str>]) {
        let list = history.list.as_deref().unwrap_or_default();
        let previous = |at: usize| {
            let fingerprint = self.endpoints[at].fingerprint();
            let same = || list.iter().filter(|old| old.fingerprint == fingerprint);
            let own = same().find(|old| *old.name == *names[at]);
            own.or_else(|| same().next())
                .map(|old| Arc::<str>::from(&*old.name))
        };
        let previous: Vec<_> = (0..names.len()).map(previous).collect();
        let takes_backlog = |(name, previous): (&Arc<str>, &Option<Arc<str>>)| {
            previous.as_ref().is_some_and(|previous| previous != name)
                && history.pending.contains(&**name)
        };
        if !names.iter().zip(&previous).any(takes_backlog) {
            return;
        }
        for at in 0..names.len() {
            let is_free = |name: &&Arc<str>| !names[..at].contains(name);
            if let Some(previous) = previous[at].as_ref().filter(is_free) {
                names[at] = previous.clone();
            } else if previous.iter().flatten().any(|taken| *taken == names[at]) {
                let key = self.endpoints[at].stored_key();
                let fingerprint = self.endpoints[at].fingerprint();
                names[at] = format!("{}#{key}~{fingerprint:016x}", self.component).into();
            }
        }
    }

    /// Pairs removed endpoints with new ones: first those with the same target, then in order if
    /// equally many are left, and otherwise those at the same position. Two endpoints whose names and
    /// targets both differ are unrelated, and are never paired.
    fn pair(&self, history: &EndpointHistory, names: &[Arc<str>]) -> Vec<(String, usize)> {
        let is_removed = |name: &str| names.iter().all(|other| **other != *name);
        let mut new: Vec<usize> = (0..names.len())
            .filter(|index| history.is_new(&names[*index]))
            .collect();
        let Some(list) = &history.list else {
            // An earlier version did not record the list, so only an unambiguous pair is safe.
            let removed: Vec<_> = history
                .pending
                .iter()
                .filter(|name| is_removed(name))
                .collect();
            return match (removed.as_slice(), new.as_slice()) {
                ([old], [new]) => vec![((*old).clone(), *new)],
                _ => Vec::new(),
            };
        };

        let mut pairs = Vec::new();
        let mut unmatched = Vec::new();
        for (position, old) in list
            .iter()
            .enumerate()
            .filter(|(_, old)| is_removed(&old.name))
        {
            let is_same = |index: &usize| self.endpoints[*index].fingerprint() == old.fingerprint;
            match new.iter().position(is_same) {
                Some(index) => pairs.push((old.name.clone(), new.remove(index))),
                None => unmatched.push((old.name.clone(), position)),
            }
        }

        if unmatched.len() == new.len() {
            unmatched = unmatched
                .into_iter()
                .map(|(name, _)| name)
                .zip(new)
                .collect();
        } else {
            unmatched.retain(|(_, position)| new.contains(position));
        }
        unmatched.retain(|(old, new)| !(is_named(old) && self.endpoints[*new].is_named));
        pairs.extend(unmatched);
        pairs
    }
}

impl QueueName {
    /// Makes an endpoint's account known to the other endpoints of its component.
    pub(super) fn set_account(&self, account: BackendAccount) {
        if let Self::Endpoint(set, at) = self {
            set.accounts[*at].get_or_init(|| account);
        }
    }

    /// The account that is inferred for this endpoint's data if 0.3.0 queued it, and an unrelated
    /// endpoint has replaced it since.
    pub(super) fn unrecorded_account(&self) -> BackendAccount {
        match self {
            Self::Known(_) => BackendAccount::default(),
            Self::Endpoint(set, at) => BackendAccount::from_bits(set.endpoints[*at].fingerprint()),
        }
    }

    /// Registers the name that a destination has on every node, for the shared log.
    pub(super) fn register_shared_name(&self, services: &Services, account: BackendAccount) {
        let list: (Arc<[SharedEndpoint]>, usize) = match self {
            Self::Endpoint(set, at) => {
                let endpoints = set.endpoints.iter().zip(&set.accounts);
                let endpoints = endpoints.map(|(endpoint, account)| SharedEndpoint {
                    name: format!("{}#{}", set.component, endpoint.shared_key()),
                    is_named: endpoint.is_named,
                    fingerprint: endpoint.fingerprint(),
                    account: account.get().copied().unwrap_or_default(),
                });
                (endpoints.collect(), *at)
            }
            // The backends of a load balancer are not in the log.
            Self::Known(name) if name.contains('#') => return,
            Self::Known(name) => {
                let only = SharedEndpoint {
                    name: name.to_string(),
                    is_named: true,
                    fingerprint: account.to_bits(),
                    account,
                };
                (Arc::from([only]), 0)
            }
        };
        let name = self.get(services.wal());
        services.shared_log().set_endpoint(name, list);
    }

    /// The names that an unnamed endpoint can have on nodes that have run other configurations.
    pub(super) fn aliases(&self, wal: &wal::Wal) -> Vec<String> {
        let Self::Endpoint(set, position) = self else {
            return Vec::new();
        };
        let endpoint = &set.endpoints[*position];

        let [_unredacted, keys @ ..] = endpoint.known_keys();
        let mut aliases = Vec::from(keys.map(|key| format!("{}#{key}", set.component)));
        aliases.dedup();
        if !endpoint.is_named && !set.mapping(wal).names.contains(&set.component) {
            aliases.push(set.component.to_string());
        }
        aliases
    }

    /// The position of the endpoint in its component.
    pub(super) fn position(&self) -> usize {
        match self {
            Self::Known(_) => 0,
            Self::Endpoint(_, position) => *position,
        }
    }

    /// The name in this WAL.
    pub(super) fn get(&self, wal: &wal::Wal) -> Arc<str> {
        match self {
            Self::Known(name) => name.clone(),
            Self::Endpoint(endpoints, at) => endpoints.mapping(wal).names[*at].clone(),
        }
    }

    /// The queue names of the removed endpoints that this one has replaced.
    pub(super) fn predecessors(&self, wal: &wal::Wal) -> Vec<String> {
        let Self::Endpoint(endpoints, at) = self else {
            return Vec::new();
        };
        let successors = endpoints.mapping(wal).successors.iter();
        let replaced = successors.filter(|(_, successor)| *successor == at);
        replaced.map(|(name, _)| name.clone()).collect()
    }

    /// Whether this destination delivers the backlog of the removed endpoint with that queue name.
    pub(super) fn inherits(&self, wal: &wal::Wal, owner: &str) -> bool {
        match self {
            Self::Known(_) => false,
            Self::Endpoint(endpoints, at) => {
                endpoints.mapping(wal).successors.get(owner) == Some(at)
            }
        }
    }
}

impl From<Arc<str>> for QueueName {
    fn from(name: Arc<str>) -> Self {
        Self::Known(name)
    }
}

/// Adds a hash of `key` to its redacted form, if they differ.
fn with_key_hash(key: &str, redacted: &str) -> String {
    if redacted == key {
        return key.to_owned();
    }
    format!("{redacted}~{:06x}", xxh3_64(key.as_bytes()) >> 40)
}

/// Removes the hash that distinguishes endpoints with the same URL.
fn without_key_hash(key: &str) -> &str {
    let is_hash = |hash: &str| {
        matches!(hash.len(), 6 | 16) && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    match key.rsplit_once('~') {
        Some((url, hash)) if is_hash(hash) => url,
        _ => key,
    }
}

/// Makes a name or URL usable in a queue name, where a slash is a separator.
fn escape_key(key: &str) -> String {
    key.replace('/', "|")
}

/// Whether a queue name contains the name of its endpoint. A URL always has a colon.
fn is_named(queue: &str) -> bool {
    queue
        .split_once('#')
        .is_some_and(|(_, key)| !key.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::QueueKey;

    /// Endpoints written as `KEY` or `KEY>TARGET`. A key with a colon is a URL.
    fn parse_endpoints(list: &str) -> Vec<QueueName> {
        let endpoint = |text: &str| {
            let (key, target) = text.split_once('>').unwrap_or((text, text));
            EndpointIdentity {
                key: key.to_owned(),
                is_named: !key.contains(':'),
                target: target.to_owned(),
            }
        };
        let all = EndpointSet::new(&"c".into(), list.split(' ').map(endpoint).collect()).unwrap();
        let indexes = 0..all.endpoints.len();
        indexes
            .map(|at| QueueName::Endpoint(all.clone(), at))
            .collect()
    }

    async fn enqueue_record(wal: &wal::Wal, owner: &str) {
        let queue = wal.queue(&format!("{owner}/logs/"), wal::QueueLimits::default());
        let append = wal::Append {
            queues: (&queue.unwrap()).into(),
            record: wal::Record {
                payload: "data".into(),
                attributes: bytes::Bytes::new(),
                items: 1,
                accepted_at: std::time::SystemTime::now(),
            },
        };
        wal.commit(vec![append]).await.unwrap();
    }

    /// Loads the first list, queues one record for each of its endpoints, and loads the others.
    /// Returns for each endpoint of the last list the positions in the first whose record it gets.
    async fn route_records(lists: &[&str]) -> Vec<Vec<usize>> {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let first: Vec<_> = parse_endpoints(lists[0])
            .iter()
            .map(|one| one.get(&wal))
            .collect();
        for owner in &first {
            enqueue_record(&wal, owner).await;
        }
        let mut routes = Vec::new();
        // The last list is loaded twice, as after a restart.
        for list in lists[1..].iter().chain(lists.last()) {
            let received = |new: &QueueName| {
                let gets =
                    |at: &usize| new.get(&wal) == first[*at] || new.inherits(&wal, &first[*at]);
                (0..first.len()).filter(gets).collect()
            };
            routes = parse_endpoints(list).iter().map(received).collect();
        }
        wal.close();
        routes
    }

    #[tokio::test]
    async fn backlogs_go_only_to_their_own_endpoint_or_its_replacement() {
        let table: [(&[&str], &[&[usize]]); 18] = [
            (&["a:", "b: a:"], &[&[], &[0]]),
            (&["a:", "b:"], &[&[0]]),
            (&["vendor own", "vendor"], &[&[0]]),
            (&["a: b:", "b:"], &[&[1]]),
            (&["a: b:", "c: d:"], &[&[0], &[1]]),
            (&["a: b: c:", "b: d:"], &[&[1], &[]]),
            (&["a:", "b: a:", "c: d:"], &[&[], &[0]]),
            (&["a: b:", "c: b:", "d: b:"], &[&[0], &[1]]),
            // A new name or a new target is an edit. Both together are another endpoint.
            (&["a>x b", "c>x b", "c>y b"], &[&[0], &[1]]),
            (&["a b", "c b"], &[&[], &[1]]),
            // An endpoint that takes the name of another keeps its own backlog.
            (&["a b", "a>b"], &[&[1]]),
            (&["a b", "a>b b>a"], &[&[1], &[0]]),
            (&["a b", "a>b b>x"], &[&[1], &[]]),
            (&["a b", "c b", "a b"], &[&[0], &[1]]),
            (&["a b", "b", "b c"], &[&[1], &[]]),
            (&["a", "b", "a b", "b"], &[&[]]),
            // Two tenants of one URL, whose keys change when one is added or removed.
            (&["u:1>one u:2>two", "u:>two"], &[&[1]]),
            (&["u:>one", "u:2>two u:1>one"], &[&[], &[0]]),
        ];
        for (lists, expected) in table {
            assert_eq!(route_records(lists).await, expected, "{lists:?}");
        }
    }

    #[tokio::test]
    async fn queues_of_earlier_versions_keep_their_names_and_new_ones_have_no_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let old = ["c", "c#http:||a?token=two"];
        for owner in old {
            enqueue_record(&wal, owner).await;
        }
        let list = parse_endpoints("named http://a?token=two http://b http://a?token=one");
        let names: Vec<_> = list.iter().map(|one| one.get(&wal).to_string()).collect();
        assert_eq!(names[..3], ["c#named", old[1], old[0]]);
        assert!(
            names[3].starts_with("c#http:||a?token=(secret)~"),
            "{names:?}"
        );
        assert!(QueueKey::parse(&format!("{}/logs/", names[3])).is_some());
        wal.close();
    }

    #[tokio::test]
    async fn queue_with_a_partly_redacted_name_keeps_its_endpoint() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let url = "http://me:a/b@host?sig=one";
        let old = with_key_hash(url, "c#http:||me:a|b@host?sig=(secret)");
        enqueue_record(&wal, &old).await;

        let list = parse_endpoints(&format!("http://b {url}"));
        assert_eq!(*list[1].get(&wal), *old);
        wal.close();
    }

    #[tokio::test]
    async fn endpoint_history_has_no_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        assert_eq!(
            &*parse_endpoints("http://a?token=hunter1")[0].get(&wal),
            "c"
        );
        enqueue_record(&wal, "c").await;

        let list = parse_endpoints("http://a?sig=hunter2 http://a?token=hunter1");
        assert_eq!(&*list[1].get(&wal), "c");
        for counter in wal.counters() {
            assert!(!counter.name().contains("hunter"), "{}", counter.name());
        }
        wal.close();
    }
}
