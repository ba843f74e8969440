//! Describes where a destination stores data, so that a handoff can compare two nodes.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{HeaderMap, Uri};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::BackendAccount;
use crate::{batch::RequestMetadata, telemetry::redact::without_credentials};

/// The request headers that belong to an address, by the name under which they are compared.
/// `Authorization` contributes only the user name of basic authentication.
const HEADERS: [(&str, AddressScope); 7] = [
    ("X-Scope-OrgID", AddressScope::Tenant),
    // Thanos.
    ("THANOS-TENANT", AddressScope::Tenant),
    // VictoriaLogs.
    ("AccountID", AddressScope::Tenant),
    ("ProjectID", AddressScope::Tenant),
    ("X-ClickHouse-User", AddressScope::User),
    ("X-ClickHouse-Database", AddressScope::Storage),
    ("Host", AddressScope::Storage),
];

const AUTHORIZATION: &str = "Authorization";
const USER_NAME: &str = "the user name";
const URLS: &str = "the URL";
const NAMES: &str = "the name of a topic, table, index or path";
const RULES: &str = "write_relabel_config";

/// What a setting of an address selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressScope {
    /// The backend's tenant. No handoff changes it.
    Tenant,
    /// The account that writes the data. No handoff changes it.
    User,
    /// The server, or the place and form in which it stores data. Only a decommission changes it.
    Storage,
    /// The [`RecordRules`].
    Rules,
}

/// Relabelling rules that a destination also applies to queued records that have not passed them.
pub trait RecordRules: fmt::Debug + Send + Sync {
    /// The hash of each rule, in order.
    fn hashes(&self) -> Vec<String>;

    /// Applies the rules that a record with this metadata has still to pass to an uncompressed body. Returns the new
    /// body and the number of dropped items, or `None` if no rule is missing.
    fn apply_missing(&self, metadata: &RequestMetadata, body: &[u8]) -> Option<(Bytes, u64)>;
}

/// Where a destination stores data. Peers receive hashes of it, so it must not contain a secret.
#[derive(Clone, Debug, Default)]
pub struct BackendAddress {
    /// The servers. There are none for a local backend, such as a file.
    pub urls: Vec<Uri>,
    /// The accounts, topics, tables, indexes or key prefixes. Peers compare one hash of the list, so
    /// another entry would end handoffs during an upgrade. Use [`BackendAddress::set`] for a new setting.
    names: Vec<String>,
    settings: BTreeMap<(AddressScope, &'static str), SettingValue>,
    /// The rules of a destination that can have any.
    pub rules: Option<Arc<dyn RecordRules>>,
    /// The tenant under which the destination queues data that has none. The data keeps it in a
    /// handoff, so peers do not compare it.
    pub queue_tenant: String,
}

/// Files are read at the comparison, because they change without a reload.
#[derive(Clone, Debug)]
enum SettingValue {
    Text(String),
    File(PathBuf),
    /// A file with the value of an `Authorization` header.
    AuthorizationFile(PathBuf),
}

impl BackendAddress {
    /// The address of a backend that its URLs alone identify.
    pub fn from_urls(urls: impl IntoIterator<Item = Uri>) -> Self {
        Self::new(urls, Vec::new())
    }

    /// The address of the topics, tables or other `names` on these servers.
    pub fn new(urls: impl IntoIterator<Item = Uri>, names: Vec<String>) -> Self {
        let mut address = Self {
            urls: urls.into_iter().collect(),
            names,
            ..Self::default()
        };
        let tenants: Vec<_> = address.urls.iter().filter_map(tenant_in_path).collect();
        let tenants = tenants.join(",");
        address.set(AddressScope::Tenant, "the tenant in the URL", tenants);
        let users: Vec<_> = address.urls.iter().filter_map(user_in_query).collect();
        let users = users.join(",");
        address.set(AddressScope::User, "the user in the URL", users);
        address
    }

    /// Adds or replaces a setting. An empty value removes it. Peers compare settings by name, and
    /// error messages show the name.
    pub fn set(&mut self, scope: AddressScope, name: &'static str, value: impl Into<String>) {
        match value.into() {
            text if text.is_empty() => self.settings.remove(&(scope, name)),
            text => self
                .settings
                .insert((scope, name), SettingValue::Text(text)),
        };
    }

    /// Adds settings of [`AddressScope::Storage`].
    #[must_use]
    pub fn with_storage<V: Into<String>>(
        mut self,
        settings: impl IntoIterator<Item = (&'static str, V)>,
    ) -> Self {
        for (name, value) in settings {
            self.set(AddressScope::Storage, name, value);
        }
        self
    }

    /// Sets the name under which the destination logs in.
    pub fn set_user(&mut self, name: impl Into<String>) {
        self.set(AddressScope::User, USER_NAME, name);
    }

    /// Like [`BackendAddress::set_user`], with the content of a file.
    pub fn set_user_file(&mut self, path: impl Into<PathBuf>) {
        let value = SettingValue::File(path.into());
        self.settings.insert((AddressScope::User, USER_NAME), value);
    }

    /// Records a request header, if it belongs to an address. An empty value removes it.
    pub fn set_header(&mut self, name: &str, value: &[u8]) {
        let value = String::from_utf8_lossy(value);
        if name.eq_ignore_ascii_case(AUTHORIZATION) {
            self.set_user(basic_user(&value).unwrap_or_default());
        } else if let Some((scope, name)) = header_setting(name) {
            self.set(scope, name, value);
        }
    }

    /// Calls [`BackendAddress::set_header`] for each header.
    pub fn set_headers(&mut self, headers: &HeaderMap) {
        for (name, value) in headers {
            self.set_header(name.as_str(), value.as_bytes());
        }
    }

    /// Like [`BackendAddress::set_header`], with the content of a file.
    pub fn set_header_file(&mut self, name: &str, path: impl Into<PathBuf>) {
        let value = if name.eq_ignore_ascii_case(AUTHORIZATION) {
            SettingValue::AuthorizationFile(path.into())
        } else {
            SettingValue::File(path.into())
        };
        if let Some(setting) = header_setting(name) {
            self.settings.insert(setting, value);
        }
    }

    /// Whether a value of this header has been recorded.
    pub fn has_header(&self, name: &str) -> bool {
        header_setting(name).is_some_and(|setting| self.settings.contains_key(&setting))
    }

    /// Whether it has neither a server nor a name.
    pub(crate) fn is_empty(&self) -> bool {
        self.urls.is_empty() && self.names.is_empty()
    }

    /// Its URLs, tenant and user, whichever settings name them.
    pub(crate) fn account(&self) -> BackendAccount {
        let urls = self.urls.iter();
        let urls = urls.map(|url| without_credentials(&url.to_string()));
        let settings = self.settings.iter();
        let owners = settings
            .filter(|((scope, _), _)| scope.is_account())
            .filter_map(|((scope, _), value)| Some((*scope, value.read()?)))
            .chain([(AddressScope::Tenant, self.queue_tenant.clone())])
            .filter(|(_, value)| !value.is_empty())
            .map(|(scope, value)| format!("{} {value}", scope == AddressScope::Tenant));
        BackendAccount::new(&urls.collect(), &owners.collect())
    }

    /// The form in which peers receive the address. `host` is the node's advertised IP address.
    pub fn digest(&self, host: Option<IpAddr>) -> AddressDigest {
        let mut digest = AddressDigest {
            rules: self.rules.iter().flat_map(|rules| rules.hashes()).collect(),
            ..AddressDigest::default()
        };
        let urls = self.urls.iter();
        let urls = urls.map(|url| without_credentials(&qualify_url(url, host)));
        digest.storage.insert(URLS.to_owned(), hash_parts(urls));
        let names = hash_parts(self.names.iter().cloned());
        digest.storage.insert(NAMES.to_owned(), names);

        for ((scope, name), value) in &self.settings {
            let hashes = match scope {
                AddressScope::Tenant => &mut digest.tenant,
                AddressScope::User => &mut digest.user,
                AddressScope::Storage | AddressScope::Rules => &mut digest.storage,
            };
            if let Some(text) = value.read() {
                hashes.insert((*name).to_owned(), xxh3_64(text.as_bytes()));
            }
        }
        digest
    }
}

impl AddressScope {
    pub(crate) fn is_account(self) -> bool {
        matches!(self, Self::Tenant | Self::User)
    }
}

impl SettingValue {
    fn read(&self) -> Option<String> {
        let path = match self {
            Self::Text(text) => return Some(text.clone()),
            Self::File(path) | Self::AuthorizationFile(path) => path,
        };
        // An unreadable file matches no value, and only the same unreadable file of another node.
        let content =
            std::fs::read(path).and_then(|bytes| Ok(crate::text::decode(&bytes)?.into_owned()));
        let Ok(content) = content else {
            return Some(format!("unreadable {}", path.display()));
        };
        let content = content.trim();
        match self {
            Self::AuthorizationFile(_) => basic_user(content),
            _ => Some(content.to_owned()),
        }
    }
}

/// The hashes of an address's settings, by name. Fields may be added, but never changed or removed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AddressDigest {
    #[prost(btree_map = "string, fixed64", tag = "1")]
    tenant: BTreeMap<String, u64>,
    #[prost(btree_map = "string, fixed64", tag = "2")]
    user: BTreeMap<String, u64>,
    #[prost(btree_map = "string, fixed64", tag = "3")]
    storage: BTreeMap<String, u64>,
    /// See [`RecordRules::hashes`].
    #[prost(string, repeated, tag = "4")]
    pub(crate) rules: Vec<String>,
}

/// A setting that differs between two addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressDifference {
    /// What the setting selects.
    pub scope: AddressScope,
    /// The name of the setting.
    pub setting: String,
}

impl AddressDigest {
    /// The difference with the first scope in the order of [`AddressScope`].
    pub fn difference(&self, other: &Self) -> Option<AddressDifference> {
        let scopes = [
            (AddressScope::Tenant, &self.tenant, &other.tenant),
            (AddressScope::User, &self.user, &other.user),
            (AddressScope::Storage, &self.storage, &other.storage),
        ];
        for (scope, one, other) in scopes {
            let mut names = one.keys().chain(other.keys());
            if let Some(name) = names.find(|name| one.get(*name) != other.get(*name)) {
                let setting = name.clone();
                return Some(AddressDifference { scope, setting });
            }
        }
        (self.rules != other.rules).then(|| AddressDifference {
            scope: AddressScope::Rules,
            setting: RULES.to_owned(),
        })
    }

    pub(crate) fn has_same_urls(&self, other: &Self) -> bool {
        self.storage.get(URLS) == other.storage.get(URLS)
    }
}

impl fmt::Display for AddressDifference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let other = match self.scope {
            AddressScope::Tenant => "another tenant",
            AddressScope::User => "another user",
            AddressScope::Storage => "another address",
            AddressScope::Rules => "other rules",
        };
        write!(formatter, "{other} ({} differs)", self.setting)
    }
}

fn header_setting(header: &str) -> Option<(AddressScope, &'static str)> {
    if header.eq_ignore_ascii_case(AUTHORIZATION) {
        return Some((AddressScope::User, USER_NAME));
    }
    let mut headers = HEADERS.into_iter();
    let (name, scope) = headers.find(|(name, _)| name.eq_ignore_ascii_case(header))?;
    Some((scope, name))
}

/// The user name in an `Authorization` header. Without a colon, the text could be a password.
pub fn basic_user(authorization: &str) -> Option<String> {
    let (scheme, encoded) = authorization.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let login = String::from_utf8_lossy(&decoded);
    login.split_once(':').map(|(user, _)| user.to_owned())
}

/// A VictoriaMetrics cluster has the tenant in the path: `/insert/ACCOUNT[:PROJECT]/`.
fn tenant_in_path(url: &Uri) -> Option<&str> {
    let (_, rest) = url.path().split_once("/insert/")?;
    let tenant = rest.split('/').next()?;
    let is_number = tenant.starts_with(|first: char| first.is_ascii_digit());
    is_number.then_some(tenant)
}

/// ClickHouse accepts the user name as the parameter `user`, and InfluxDB as `u`.
fn user_in_query(url: &Uri) -> Option<&str> {
    let mut parameters = url.query()?.split('&');
    parameters.find_map(|pair| {
        pair.strip_prefix("user=")
            .or_else(|| pair.strip_prefix("u="))
    })
}

fn hash_parts(parts: impl Iterator<Item = String>) -> u64 {
    parts.fold(0, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed))
}

/// A loopback URL names another backend on each host.
fn qualify_url(url: &Uri, host: Option<IpAddr>) -> String {
    let name = url.host().unwrap_or_default().trim_matches(['[', ']']);
    // S3 puts the bucket in front of the host name.
    let last_label = name.rsplit('.').next().unwrap_or(name);
    let is_local = name.is_empty()
        || last_label.eq_ignore_ascii_case("localhost")
        || name
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback() || address.is_unspecified());
    match host {
        Some(host) if is_local && !host.is_loopback() => format!("{host} {url}"),
        _ => url.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: &str, header: &str, value: &str) -> BackendAddress {
        let mut address = BackendAddress::from_urls([url.parse().unwrap()]);
        address.set_header(header, value.as_bytes());
        address
    }

    fn basic(login: &str) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(login))
    }

    fn differing_scope(one: &BackendAddress, other: &BackendAddress) -> Option<AddressScope> {
        let difference = one.digest(None).difference(&other.digest(None));
        difference.map(|difference| difference.scope)
    }

    #[test]
    fn loopback_urls_are_equal_only_on_one_host() {
        for (url, hosts, expected) in [
            ("http://mimir/push", ["10.0.0.1", "10.0.0.2"], true),
            ("http://localhost:9090", ["10.0.0.1", "10.0.0.2"], false),
            ("localhost:9092", ["10.0.0.1", "10.0.0.2"], false),
            ("http://bucket.localhost", ["10.0.0.1", "10.0.0.2"], false),
            ("http://[::1]:9090", ["10.0.0.1", "10.0.0.2"], false),
            ("http://127.0.0.1:9090", ["10.0.0.1", "10.0.0.1"], true),
            ("http://127.0.0.1:9090", ["127.0.0.1", "127.0.0.2"], true),
        ] {
            let [one, other] =
                hosts.map(|host| qualify_url(&Uri::from_static(url), host.parse().ok()));
            assert_eq!(one == other, expected, "{url} on {hosts:?}");
        }
    }

    #[test]
    fn digest_does_not_depend_on_secrets() {
        let digests = |secret: &str| {
            [
                address(&format!("http://a/?p={secret}&token={secret}"), "", ""),
                address("http://a", "authorization", &basic(&format!("me:{secret}"))),
                address("http://a", "authorization", &basic(secret)),
                address("http://a", "authorization", &format!("Bearer {secret}")),
                address("http://a", "x-api-key", secret),
            ]
            .map(|address| address.digest(None))
        };
        assert_eq!(digests("sesame"), digests("rotated"));
    }

    #[test]
    fn account_is_unrelated_only_if_the_url_and_the_tenant_or_user_differ() {
        let tenant = |url, name| address(url, "x-scope-orgid", name);
        let user = |url, login| address(url, "authorization", &basic(login));
        let queued = |url, name: &str| BackendAddress {
            queue_tenant: name.to_owned(),
            ..address(url, "", "")
        };
        for (one, other, expected) in [
            (tenant("http://a", "x"), tenant("http://b", "y"), true),
            (tenant("http://a", "x"), tenant("http://b", ""), true),
            (tenant("http://a", "x"), tenant("http://b", "x"), false),
            (tenant("http://a", "x"), tenant("http://a", "y"), false),
            (user("http://a", "x:1"), user("http://b", "y:1"), true),
            (user("http://a", "x:1"), user("http://b", "x:2"), false),
            (queued("http://a", "x"), queued("http://b", "y"), true),
            (queued("http://a", "x"), tenant("http://b", "x"), false),
        ] {
            let is_unrelated = one.account().is_unrelated_to(other.account());
            assert_eq!(is_unrelated, expected, "{one:?} {other:?}");
            assert!(!one.account().is_unrelated_to(BackendAccount::default()));
        }
    }

    #[test]
    fn tenant_in_the_path_is_a_tenant() {
        let [one, other] = [
            "http://a/insert/1/prometheus",
            "http://a/insert/2:1/prometheus",
        ]
        .map(|url| address(url, "", ""));
        assert_eq!(differing_scope(&one, &other), Some(AddressScope::Tenant));
    }

    #[test]
    fn files_are_compared_by_their_current_content() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (header, same, other, scope) in [
            ("x-scope-orgid", "a", "b", AddressScope::Tenant),
            (
                "authorization",
                &basic("a:1"),
                &basic("b:1"),
                AddressScope::User,
            ),
        ] {
            let fixed = address("http://a", header, same);
            let mut from_file = address("http://a", "", "");
            from_file.set_header_file(header, file.path());

            std::fs::write(&file, format!("{same}\n")).unwrap();
            assert_eq!(differing_scope(&fixed, &from_file), None);
            std::fs::write(&file, other).unwrap();
            assert_eq!(differing_scope(&fixed, &from_file), Some(scope));
        }
    }

    /// Nodes of different versions compare these names and hashes.
    #[test]
    fn digest_of_urls_and_names_is_stable() {
        let url = Uri::from_static("http://a/push");
        let address = BackendAddress::new([url], vec!["me".to_owned(), "team".to_owned()]);
        let names = xxh3_64_with_seed(b"team", xxh3_64(b"me"));
        let expected = [
            ("the URL", xxh3_64(b"http://a/push")),
            ("the name of a topic, table, index or path", names),
        ];
        let expected = expected.map(|(name, hash)| (name.to_owned(), hash));
        assert_eq!(address.digest(None).storage, BTreeMap::from(expected));
    }
}
