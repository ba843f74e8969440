//! The tenant of a batch, and the request headers that accompany it.

use std::{fmt, sync::Arc};

/// Maximum length of a tenant name in bytes, as in Mimir, Loki and Tempo.
const TENANT_LENGTH_MAX: usize = 150;

/// The metadata key of the authenticated user's name.
pub const USERNAME_KEY: &str = ":auth.username";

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
        Self::new(name).unwrap_or_else(|_| {
            let hash = format!("-{:016x}", xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
            let bytes = name.bytes().take(TENANT_LENGTH_MAX - hash.len());
            let valid = bytes.map(|byte| if is_allowed(byte) { byte } else { b'_' });
            let valid: String = valid.map(char::from).collect();
            Self(Some((valid + &hash).into()))
        })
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
            .filter(|pair| others.iter().any(|it| it == *pair));
        Self::new(both.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    /// Sets both keys from which `otelcol.auth.headers` commonly reads the tenant.
    #[must_use]
    pub fn with_tenant(&self, tenant: &Tenant) -> Self {
        const KEYS: [&str; 2] = ["x-scope-orgid", USERNAME_KEY];
        let others = self.iter().filter(|(name, _)| !KEYS.contains(name));
        let own = KEYS.into_iter().filter(|_| !tenant.is_none());
        let pairs = others.chain(own.map(|key| (key, tenant.as_str())));
        Self::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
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
        let kept = metadata.only(&["X-SCOPE-ORGID".to_owned()]);
        assert_eq!(kept.iter().collect::<Vec<_>>(), [("x-scope-orgid", "a")]);
        assert!(metadata.only(&["absent".to_owned()]).is_empty());
    }

    #[test]
    fn sanitized_names_are_valid_and_distinct() {
        assert_eq!(Tenant::sanitize("team-a").as_str(), "team-a");
        let (long, longer) = ("x".repeat(151), "x".repeat(152));
        let names = ["a@b", "a/b", "a_b", "..", "ä", &long, &longer];
        let tenants = std::collections::HashSet::from(names.map(Tenant::sanitize));
        assert_eq!(tenants.len(), names.len());
        for tenant in tenants {
            assert_eq!(Tenant::new(tenant.as_str()), Ok(tenant));
        }
    }

    #[test]
    fn overflow_name_is_a_valid_tenant() {
        assert_eq!(Tenant::sanitize("(other)"), Tenant::overflow());
        assert_eq!(Tenant::new("(other)"), Ok(Tenant::overflow()));
    }
}
