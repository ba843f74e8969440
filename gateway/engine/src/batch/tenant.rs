//! The tenant of a batch, and the request headers that accompany it.

use std::{fmt, sync::Arc};

/// Maximum length of a tenant name in bytes, as in Mimir, Loki and Tempo.
const TENANT_LENGTH_MAX: usize = 150;

/// The metadata key of the authenticated user's name.
pub const USERNAME_KEY: &str = ":auth.username";

/// The metadata key of the tenant header.
const HEADER_KEY: &str = "x-scope-orgid";

/// The metadata key of the [`TenantSource`]. Clients cannot send a name that starts with a colon.
const SOURCE_KEY: &str = ":tenant.source";

/// Marks a [local](Tenant::to_local) tenant. As part of the name, the mark stays with the data in
/// every queue and on every node.
const LOCAL_PREFIX: &str = "(local)";

/// In a local tenant, separates the user from the name that it has sent in its tenant header.
const REQUESTED_SEPARATOR: &str = "(as)";

/// How a batch got its tenant, where that decides which settings may replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantSource {
    /// The client's credentials permit the tenant. It outranks an exporter's default tenant.
    Login,
    /// The policy applies to the source, but the client is unknown. The data has `default_tenant` or
    /// no tenant, and a processor may assign one.
    Default,
}

impl TenantSource {
    fn as_str(self) -> &'static str {
        match self {
            Self::Login => "login",
            Self::Default => "default",
        }
    }

    /// The metadata entry that records the source.
    pub fn to_pair(self) -> (String, String) {
        (SOURCE_KEY.to_owned(), self.as_str().to_owned())
    }
}

/// The name of a tenant, or none for single-tenant use.
///
/// The rules are those of Grafana's backends: up to 150 letters, digits and characters from
/// `!-_.*'()`. `.` and `..` are invalid, because backends use the name as a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Tenant(Option<Arc<str>>);

impl Tenant {
    /// The name under which metrics and usage add up the tenants that they do not list.
    pub const OVERFLOW_NAME: &str = "(other)";

    /// The tenant named [`Tenant::OVERFLOW_NAME`].
    pub fn overflow() -> Self {
        Self(Some(Self::OVERFLOW_NAME.into()))
    }

    /// Validates a name. The empty name means no tenant.
    ///
    /// # Errors
    /// If the name is too long, contains an invalid character, or is `.` or `..`.
    pub fn new(name: &str) -> Result<Self, InvalidTenant> {
        if name.is_empty() {
            return Ok(Self(None));
        }
        if name.len() > TENANT_LENGTH_MAX {
            return Err(InvalidTenant::TooLong(name.len()));
        }
        if let Some(position) = name.bytes().position(|byte| !is_allowed(byte)) {
            return Err(InvalidTenant::Character(position));
        }
        if name == "." || name == ".." {
            return Err(InvalidTenant::Path);
        }
        Ok(Self(Some(name.into())))
    }

    /// Derives a tenant from a name that cannot be refused, such as a login. A valid name is used
    /// as it is. In any other name the invalid characters become `_`, and a hash is appended to
    /// keep different names apart.
    pub fn sanitize(name: &str) -> Self {
        if name.starts_with(LOCAL_PREFIX) {
            // The space becomes `_`, so that a client cannot name a local tenant.
            return Self::make_valid(&format!(" {name}"));
        }
        Self::make_valid(name)
    }

    fn make_valid(name: &str) -> Self {
        Self::new(name).unwrap_or_else(|_| {
            let hash = format!("-{:016x}", xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
            let bytes = name.bytes().take(TENANT_LENGTH_MAX - hash.len());
            let valid = bytes.map(|byte| if is_allowed(byte) { byte } else { b'_' });
            let valid: String = valid.map(char::from).collect();
            Self(Some((valid + &hash).into()))
        })
    }

    /// Returns a tenant that has its own queues and state, but is never sent as a tenant header.
    /// It isolates senders that the configuration does not declare to be tenants of the backend.
    #[must_use]
    pub fn to_local(&self) -> Self {
        if self.is_none() {
            return Self::default();
        }
        // Spaces are invalid, so a name that imitates the separator gets a hash.
        let name = self.as_str().replace(REQUESTED_SEPARATOR, " as ");
        Self::make_valid(&format!("{LOCAL_PREFIX}{name}"))
    }

    /// Returns the local tenant of a user whose header names another user. It shares no queue with
    /// either of them, and its [bare name](Tenant::bare_name) is that of the login.
    #[must_use]
    pub fn to_local_requesting(&self, requested: &Self) -> Self {
        Self::make_valid(&format!(
            "{}{REQUESTED_SEPARATOR}{requested}",
            self.to_local()
        ))
    }

    /// The full name, if the tenant is local. Kafka envelopes store it in a field of its own, beside
    /// the bare name.
    pub fn local_name(&self) -> Option<String> {
        self.is_local().then(|| self.to_string())
    }

    /// Whether the tenant is [local](Tenant::to_local).
    pub fn is_local(&self) -> bool {
        self.as_str().starts_with(LOCAL_PREFIX)
    }

    /// The value of the tenant header for backends, if one is sent.
    pub fn header_value(&self) -> Option<&str> {
        self.0.as_deref().filter(|_| !self.is_local())
    }

    /// The name without the mark of a local tenant, for settings that explicitly use the tenant.
    pub fn bare_name(&self) -> &str {
        let name = self.as_str();
        let Some(local) = name.strip_prefix(LOCAL_PREFIX) else {
            return name;
        };
        local
            .split_once(REQUESTED_SEPARATOR)
            .map_or(local, |(user, _)| user)
    }

    /// Whether there is no tenant.
    pub fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// The name, or an empty string if there is no tenant.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }
}

fn is_allowed(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!-_.*'()".contains(&byte)
}

impl fmt::Display for Tenant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// Why a tenant name is invalid. The name is untrusted input, so it is not included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidTenant {
    /// Longer than 150 bytes.
    TooLong(usize),
    /// A character outside the allowed set, at this byte.
    Character(usize),
    /// `.` or `..`.
    Path,
}

impl fmt::Display for InvalidTenant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong(length) => write!(
                formatter,
                "tenant name has {length} bytes, at most {TENANT_LENGTH_MAX} are allowed"
            ),
            Self::Character(position) => write!(
                formatter,
                "tenant name has a character at byte {position} that is not a letter, a digit or \
                 one of !-_.*'()"
            ),
            Self::Path => formatter.write_str("tenant name must not be \".\" or \"..\""),
        }
    }
}

impl std::error::Error for InvalidTenant {}

/// The headers that stay with a batch, in order and with lowercase names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RequestMetadata(Option<Arc<[(String, String)]>>);

impl RequestMetadata {
    /// Creates metadata from pairs, and lowercases the names.
    pub fn new(pairs: impl IntoIterator<Item = (String, String)>) -> Self {
        let pairs: Vec<_> = pairs
            .into_iter()
            .map(|(mut name, value)| {
                name.make_ascii_lowercase();
                (name, value)
            })
            .collect();
        if pairs.is_empty() {
            Self(None)
        } else {
            Self(Some(pairs.into()))
        }
    }

    /// Returns the values of a header in order. The name is case-insensitive.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.iter()
            .filter(move |(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
    }

    /// All pairs, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .flat_map(|pairs| pairs.iter())
            .map(|(name, value)| (&**name, &**value))
    }

    /// Whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the pairs that are also in `others`, as the metadata of merged data.
    #[must_use]
    pub fn in_common(&self, others: &Self) -> Self {
        let both = self
            .iter()
            .filter(|pair| others.iter().any(|other| other == *pair));
        Self::new(both.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    /// Returns the pairs for which `keep` is true.
    #[must_use]
    pub fn filter(&self, keep: impl Fn(&str, &str) -> bool) -> Self {
        let selected = self.iter().filter(|(name, value)| keep(name, value));
        Self::new(selected.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    /// Whether a pair identifies the sender of `tenant`'s data. Components that remove metadata
    /// must keep these pairs.
    pub fn identifies_sender(name: &str, value: &str, tenant: &Tenant) -> bool {
        matches!(name, USERNAME_KEY | SOURCE_KEY)
            || (name == HEADER_KEY && tenant.is_local())
            || (!value.is_empty() && value == tenant.bare_name())
    }

    /// Returns the metadata with `source` as the source of the tenant.
    #[must_use]
    pub fn with_tenant_from(&self, source: TenantSource) -> Self {
        let others = self.iter().filter(|(name, _)| *name != SOURCE_KEY);
        let others = others.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self::new(others.chain([source.to_pair()]))
    }

    /// Whether the tenant comes from `source`.
    pub fn has_tenant_from(&self, source: TenantSource) -> bool {
        self.values(SOURCE_KEY).eq([source.as_str()])
    }

    /// The pairs as a configuration sees them. The tenant header is derived from `tenant`, so the
    /// two cannot differ.
    pub fn resolve<'a>(&'a self, tenant: &'a Tenant) -> impl Iterator<Item = (&'a str, &'a str)> {
        let header = tenant.header_value().map(|value| (HEADER_KEY, value));
        let is_hidden =
            move |name: &str| name == SOURCE_KEY || (name == HEADER_KEY && header.is_some());
        self.iter()
            .filter(move |(name, _)| !is_hidden(name))
            .chain(header)
    }

    /// Returns the metadata for data that moves from one tenant to another. Custom headers that
    /// named the old tenant name the new one. The tenant is also the user name, unless the client
    /// has a login that is not a tenant.
    #[must_use]
    pub fn reassign(&self, from: &Tenant, to: &Tenant) -> Self {
        let replaces_default = from != to && self.has_tenant_from(TenantSource::Default);
        let mut pairs = Vec::new();
        for (name, value) in self.iter() {
            let value = match name {
                SOURCE_KEY if replaces_default => continue,
                SOURCE_KEY => value,
                HEADER_KEY => to.header_value().unwrap_or(value),
                _ if from.header_value() == Some(value) => to.as_str(),
                _ => value,
            };
            pairs.push((name.to_owned(), value.to_owned()));
        }

        if self.values(USERNAME_KEY).next().is_none()
            && let Some(name) = to.header_value()
        {
            pairs.push((USERNAME_KEY.to_owned(), name.to_owned()));
        }
        Self::new(pairs)
    }

    /// Returns only the named headers.
    pub fn only(&self, names: &[String]) -> Self {
        if self.is_empty() || names.is_empty() {
            return Self::default();
        }
        let named = |key: &str| names.iter().any(|name| name.eq_ignore_ascii_case(key));
        let pairs = self.iter().filter(|(name, _)| named(name));
        Self::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_grafana_backends() {
        for name in ["", "team-a", "a_b.c!*'()", &"x".repeat(150)] {
            assert_eq!(
                Tenant::new(name).map(|tenant| tenant.as_str().to_owned()),
                Ok(name.into())
            );
        }
        assert_eq!(Tenant::new("."), Err(InvalidTenant::Path));
        assert_eq!(Tenant::new(".."), Err(InvalidTenant::Path));
        assert_eq!(Tenant::new("a|b"), Err(InvalidTenant::Character(1)));
        assert_eq!(Tenant::new("a/../b"), Err(InvalidTenant::Character(1)));
        assert_eq!(Tenant::new("ä"), Err(InvalidTenant::Character(0)));
        assert_eq!(
            Tenant::new(&"x".repeat(151)),
            Err(InvalidTenant::TooLong(151))
        );
    }

    #[test]
    fn metadata_names_are_case_insensitive() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata = RequestMetadata::new([pair("X-Scope-OrgID", "a"), pair("other", "b")]);
        assert_eq!(metadata.values("x-scope-orgid").collect::<Vec<_>>(), ["a"]);
        let selected = metadata.only(&["X-SCOPE-ORGID".to_owned()]);
        assert_eq!(
            selected.iter().collect::<Vec<_>>(),
            [("x-scope-orgid", "a")]
        );
        assert!(metadata.only(&["absent".to_owned()]).is_empty());
    }

    #[test]
    fn sanitized_names_are_valid_and_distinct() {
        assert_eq!(Tenant::sanitize("team-a").as_str(), "team-a");
        let long = "x".repeat(151);
        let longer = "x".repeat(152);
        let names = ["a@b", "a/b", "a_b", "..", "ä", &long, &longer];
        let tenants = std::collections::HashSet::from(names.map(Tenant::sanitize));
        assert_eq!(tenants.len(), names.len());
        for tenant in tenants {
            assert_eq!(Tenant::new(tenant.as_str()), Ok(tenant));
        }
    }

    #[test]
    fn local_tenant_survives_storage_and_cannot_be_named() {
        for name in ["shop", &"x".repeat(150)] {
            let local = Tenant::sanitize(name).to_local();
            assert_eq!(Tenant::new(local.as_str()).unwrap().header_value(), None);
            assert!(!Tenant::sanitize(local.as_str()).is_local());
        }
    }

    #[test]
    fn overflow_name_is_a_valid_tenant() {
        assert_eq!(Tenant::sanitize("(other)"), Tenant::overflow());
        assert_eq!(Tenant::new("(other)"), Ok(Tenant::overflow()));
    }

    #[test]
    fn stores_see_the_login_of_a_user_that_names_another() {
        let tenant = Tenant::sanitize("bob").to_local_requesting(&Tenant::sanitize("edge"));
        assert_eq!(tenant.bare_name(), "bob");

        let imitation = Tenant::sanitize("bob(as)edge").to_local();
        assert_ne!(imitation.bare_name(), "bob");
    }
}
