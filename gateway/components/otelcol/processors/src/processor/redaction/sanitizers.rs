//! Removes IDs from URLs and literals from database statements.

use std::{borrow::Cow, collections::HashSet};

use protos::{AttributeValue, Span};
use sanitize::SqlDialect;

/// `SpanKind`.
const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;

/// Attributes that mark an HTTP span.
const OF_HTTP: [&str; 9] = [
    "http.route",
    "http.request.method",
    "http.request.method_original",
    "http.response.status_code",
    "url.full",
    "http.scheme",
    "http.target",
    "http.method",
    "http.url",
];

/// Attributes that name the database system, in order of priority.
const SYSTEMS: [&str; 2] = ["db.system.name", "db.system"];

/// Removes the query from URLs and replaces each ID in the path with `*`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct UrlSanitizer {
    /// Whether to sanitize URLs.
    #[attr(default = false)]
    enabled: bool,
    /// Attributes that contain URLs.
    #[attr(default)]
    attributes: Vec<String>,
    /// Whether to also sanitize the names of HTTP client and server spans.
    #[attr(default = true)]
    sanitize_span_name: bool,
}

/// Replaces each literal in database statements and commands with `?`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct DbSanitizer {
    /// Whether to also sanitize the names of spans that identify their database system.
    #[attr(default = true)]
    sanitize_span_name: bool,
    /// Configures sanitization for SQL databases.
    #[block(default)]
    sql: DatabaseBlock,
    /// Configures sanitization for Redis.
    #[block(default)]
    redis: DatabaseBlock,
    /// Configures sanitization for Valkey.
    #[block(default)]
    valkey: DatabaseBlock,
    /// Configures sanitization for Memcached.
    #[block(default)]
    memcached: DatabaseBlock,
    /// Configures sanitization for MongoDB.
    #[block(default)]
    mongo: DatabaseBlock,
    /// Configures sanitization for OpenSearch.
    #[block(default)]
    opensearch: DatabaseBlock,
    /// Configures sanitization for Elasticsearch.
    #[block(default)]
    es: DatabaseBlock,
}

/// Sanitization settings for one type of database.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct DatabaseBlock {
    /// Whether to sanitize this database's statements. This also applies to log bodies.
    #[attr(default = false)]
    enabled: bool,
    /// Attributes that contain statements. They are sanitized if the same item's `db.system.name`
    /// or `db.system` names this type of database.
    #[attr(default)]
    attributes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DatabaseKind {
    Sql,
    Redis,
    Valkey,
    Memcached,
    Mongo,
    OpenSearch,
    Elasticsearch,
}

/// The compiled sanitizer settings.
#[derive(Debug, Default)]
pub(super) struct Sanitizers {
    /// Attributes with URLs.
    urls: Option<HashSet<String>>,
    /// Whether span names are sanitized as URLs or as statements.
    url_names: bool,
    database_names: bool,
    /// Attributes with statements.
    databases: Vec<(DatabaseKind, HashSet<String>)>,
}

impl Sanitizers {
    pub(super) fn new(url: Option<&UrlSanitizer>, db: Option<&DbSanitizer>) -> Self {
        let keys = |keys: &[String]| keys.iter().cloned().collect();
        let url = url.filter(|url| url.enabled);
        let databases = db.into_iter().flat_map(|db| {
            [
                (DatabaseKind::Sql, &db.sql),
                (DatabaseKind::Redis, &db.redis),
                (DatabaseKind::Valkey, &db.valkey),
                (DatabaseKind::Memcached, &db.memcached),
                (DatabaseKind::Mongo, &db.mongo),
                (DatabaseKind::OpenSearch, &db.opensearch),
                (DatabaseKind::Elasticsearch, &db.es),
            ]
        });
        let databases = databases.filter(|(_, database)| database.enabled);
        Self {
            urls: url.map(|url| keys(&url.attributes)),
            url_names: url.is_some_and(|url| url.sanitize_span_name),
            database_names: db.is_some_and(|db| db.sanitize_span_name),
            databases: databases
                .map(|(kind, database)| (kind, keys(&database.attributes)))
                .collect(),
        }
    }

    /// Returns the database system that the attributes name, if any database sanitizer is enabled.
    pub(super) fn system<'a>(
        &self,
        get: impl Fn(&'static str) -> Option<AttributeValue<'a>>,
    ) -> Option<String> {
        if self.databases.is_empty() {
            return None;
        }
        let mut named = SYSTEMS.into_iter().filter_map(get);
        named.find_map(|system| {
            Some(system.as_str()?.to_ascii_lowercase()).filter(|name| !name.is_empty())
        })
    }

    /// Sanitizes an attribute of an item with the given database system.
    pub(super) fn attribute<'t>(
        &self,
        key: &str,
        text: Cow<'t, str>,
        system: Option<&str>,
    ) -> Cow<'t, str> {
        let is_url = self.urls.as_ref().is_some_and(|urls| urls.contains(key));
        let text = if is_url {
            sanitize::url(&text).into()
        } else {
            text
        };
        let database = self.databases.iter().find(|(kind, keys)| {
            system.is_some_and(|system| kind.has(system)) && keys.contains(key)
        });
        match database {
            Some((kind, _)) => kind.sanitize(&text, system).into(),
            None => text,
        }
    }

    /// Sanitizes a string in a log body. Its database is unknown, so all enabled sanitizers apply.
    pub(super) fn body<'t>(&self, text: Cow<'t, str>) -> Cow<'t, str> {
        let databases = self.databases.iter();
        databases.fold(text, |text, (kind, _)| kind.sanitize(&text, None).into())
    }

    pub(super) fn sanitizes_span_names(&self) -> bool {
        self.url_names || self.database_names
    }

    /// Returns a span's sanitized name, if it changes.
    pub(super) fn span_name(&self, span: Span<'_>) -> Option<String> {
        let name = span.name();
        let kind = span.kind();
        let get = |wanted: &str| {
            let found = span.attributes().find(|attribute| attribute.key == wanted);
            found.map(|attribute| attribute.value)
        };
        let is_of_http = || name.contains('/') || OF_HTTP.into_iter().any(|key| get(key).is_some());
        if self.url_names && matches!(kind, CLIENT | SERVER) && is_of_http() {
            let sanitized = sanitize::url(name);
            // A name of only wildcards would be useless.
            let has_literal_segment = sanitized.split('/').any(|part| !matches!(part, "" | "*"));
            if sanitized != name && has_literal_segment {
                return Some(sanitized);
            }
        }
        if !self.database_names || !matches!(kind, CLIENT | SERVER | INTERNAL) {
            return None;
        }
        let system = self.system(get)?;
        let mut databases = self.databases.iter();
        let (kind, _) = databases.find(|(kind, _)| kind.has(&system))?;
        let sanitized = kind.sanitize(name, Some(&system));
        (sanitized != name && !matches!(&*sanitized, "" | "...")).then_some(sanitized)
    }
}

impl DatabaseKind {
    fn has(self, system: &str) -> bool {
        match self {
            Self::Sql => SqlDialect::for_system(system).is_some(),
            Self::Redis => system == "redis",
            Self::Valkey => system == "valkey",
            Self::Memcached => system == "memcached",
            Self::Mongo => system == "mongodb",
            Self::OpenSearch => system == "opensearch",
            Self::Elasticsearch => system == "elasticsearch",
        }
    }

    fn sanitize(self, text: &str, system: Option<&str>) -> String {
        match self {
            Self::Sql => {
                let dialect = system.and_then(SqlDialect::for_system);
                sanitize::sql(text, dialect.unwrap_or_default())
            }
            Self::Redis | Self::Valkey => sanitize::redis(text),
            Self::Memcached => sanitize::memcached(text),
            Self::Mongo | Self::OpenSearch | Self::Elasticsearch => sanitize::json(text),
        }
    }
}
