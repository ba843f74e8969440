//! Maps positions in minified scripts to positions in their sources.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use engine::graph::ComponentError;
use gocompat::glob::matches_wildcards;
use http::{HeaderMap, StatusCode, Uri, header::LOCATION};
use parking_lot::Mutex;
use sourcemap::SourceMap;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments, resolve},
};
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout, timeout_at},
};

use super::payload::StackFrame;

/// Maximum size of a script or source map.
const FILE_BYTES_MAX: usize = 64 << 20;

/// Maximum number of cached source maps. Clients control the cache keys.
const MAPS_MAX: usize = 500;

/// Time limit for mapping one request's frames. Remaining frames stay unmapped.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum number of redirects in one download.
const REDIRECTS_MAX: usize = 10;

/// The metadata servers outside the link-local ranges: Alibaba Cloud, AWS and Google Cloud.
const METADATA_SERVERS: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Configures how source maps are loaded.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SourceMaps {
    /// Downloads scripts from their URLs to find their source maps.
    #[attr(default = true)]
    download: bool,
    /// Origins to download from; `*` is a wildcard. Clients control the URLs, so a download or
    /// redirect reaches a loopback, link-local or metadata address only if an entry names its host.
    #[attr(default = ["*"])]
    download_from_origins: Vec<String>,
    /// Download timeout. Zero means no timeout.
    #[attr(default = "1s")]
    download_timeout: Duration,
    /// Configures the source map cache.
    #[block(default)]
    cache: CacheBlock,
    /// Directories with source maps, searched before downloading.
    #[block(name = "location")]
    locations: Vec<LocationBlock>,
}

/// Configures the source map cache.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct CacheBlock {
    /// How often to check for expired entries.
    #[attr(
        default = "30s",
        unused = "expired entries are removed whenever one is added"
    )]
    cleanup_check_interval: Duration,
    /// How long a failed lookup is cached.
    #[attr(default = "1h")]
    error_cleanup_interval: Duration,
    /// How long an unused source map is cached. If unset, it stays until the cache is full.
    #[attr]
    ttl: Option<Duration>,
}

/// A directory with source maps.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct LocationBlock {
    /// URL prefix of the scripts whose source maps are in this directory.
    #[attr]
    minified_path_prefix: String,
    /// The directory. `{{ .Release }}` is replaced by the application's release.
    #[attr]
    path: String,
}

impl LocationBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.folder("") {
            Some(_) => Ok(()),
            None => {
                let why = "supports only the template placeholder {{ .Release }}";
                Err(ArgumentError::new("path", why))
            }
        }
    }

    /// Returns the directory of a release, guarding against path traversal.
    fn folder(&self, release: &str) -> Option<PathBuf> {
        let release = release.replace(['/', '\\'], "");
        let mut parts = self.path.split("{{");
        let mut directory = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) = part.split_once("}}")?;
            if name.trim_matches(|letter| letter == ' ' || letter == '-') != ".Release" {
                return None;
            }
            directory.push_str(release.trim_start_matches('.'));
            directory.push_str(rest);
        }
        Some(directory.into())
    }

    /// Returns the expected path of a script's source map.
    fn file(&self, script: &str, release: &str) -> Option<PathBuf> {
        let path = script
            .split('?')
            .next()?
            .strip_prefix(&self.minified_path_prefix)?;
        if path.is_empty() || path.ends_with('/') {
            return None;
        }
        let mut file = self.folder(release)?;
        file.extend(
            path.split('/')
                .filter(|part| !matches!(*part, "" | "." | "..")),
        );
        file.as_mut_os_string().push(".map");
        Some(file)
    }
}

/// A source map and the base URL of its sources.
struct LoadedSourceMap {
    map: SourceMap,
    url: String,
}

type Slot = Arc<OnceCell<Option<LoadedSourceMap>>>;

/// All source maps.
pub(super) struct SourceMapStore {
    arguments: SourceMaps,
    /// For the hosts that `download_from_origins` names.
    client: HttpClient,
    /// For all other hosts. It does not connect to local addresses.
    guarded_client: HttpClient,
    /// Source maps and their last use, by script and release.
    known: Mutex<HashMap<(String, String), (Slot, Instant)>>,
}

impl SourceMapStore {
    pub(super) fn new(arguments: &SourceMaps) -> Result<Self, ComponentError> {
        let client_arguments = HttpClientArguments {
            follow_redirects: false,
            ..HttpClientArguments::default()
        };
        Ok(Self {
            arguments: arguments.clone(),
            client: HttpClient::new(&client_arguments)?,
            guarded_client: HttpClient::with_address_filter(&client_arguments, Some(is_remote))?,
            known: Mutex::default(),
        })
    }

    /// Replaces minified positions with source positions where possible.
    pub(super) async fn map(&self, frames: &mut [StackFrame], release: &str, since: Instant) {
        for frame in frames {
            let until = since + REQUEST_TIME_MAX;
            let Ok(mapped) = timeout_at(until, self.source(frame, release)).await else {
                return;
            };
            if let Some(mapped) = mapped {
                *frame = mapped;
            }
        }
    }

    async fn source(&self, frame: &StackFrame, release: &str) -> Option<StackFrame> {
        let slot = self.slot(&frame.filename, release);
        let found = slot
            .get_or_init(|| self.find(&frame.filename, release))
            .await
            .as_ref()?;
        // Lines are counted from 1, columns from 0.
        let token = found
            .map
            .lookup_token(frame.lineno.checked_sub(1)?, frame.colno)?;
        let source = token.get_source()?;
        let filename = match url::Url::parse(&found.url).and_then(|url| url.join(source)) {
            Ok(url) => url.to_string(),
            Err(_) => source.to_owned(),
        };
        Some(StackFrame {
            function: token.get_name().unwrap_or("?").to_owned(),
            module: String::new(),
            filename,
            lineno: token.get_src_line() + 1,
            colno: token.get_src_col(),
        })
    }

    fn slot(&self, script: &str, release: &str) -> Slot {
        let mut known = self.known.lock();
        let key = (script.to_owned(), release.to_owned());
        let now = Instant::now();
        if let Some((slot, used)) = known.get_mut(&key) {
            // Failed lookups expire and are retried.
            let is_missing = slot.get().is_some_and(Option::is_none);
            let retry_interval = self.arguments.cache.error_cleanup_interval;
            if !is_missing || now.duration_since(*used) < retry_interval {
                if !is_missing {
                    *used = now;
                }
                return slot.clone();
            }
        }
        if let Some(ttl) = self.arguments.cache.ttl {
            known.retain(|_, (_, used)| now.duration_since(*used) < ttl);
        }
        if known.len() >= MAPS_MAX {
            let oldest = known.iter().min_by_key(|(_, (_, used))| *used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                known.remove(&oldest);
            }
        }
        let slot = Slot::default();
        known.insert(key, (slot.clone(), now));
        slot
    }

    async fn find(&self, script: &str, release: &str) -> Option<LoadedSourceMap> {
        let found = match self.read(script, release).await {
            Some(content) => Ok(Some((content, script.to_owned()))),
            None => self.download(script).await,
        };
        let (content, url) = match found {
            Ok(found) => found?,
            Err(why) => {
                tracing::debug!(program = script, "source map not found: {why}");
                return None;
            }
        };
        let parsed = engine::task::run_blocking(move || SourceMap::from_slice(&content)).await;
        match parsed {
            Ok(Ok(map)) => Some(LoadedSourceMap { map, url }),
            Ok(Err(error)) => {
                tracing::debug!(program = script, "failed to parse source map: {error}");
                None
            }
            Err(_) => None,
        }
    }

    async fn read(&self, script: &str, release: &str) -> Option<Vec<u8>> {
        for location in &self.arguments.locations {
            if let Some(file) = location.file(script, release)
                && let Ok(content) = tokio::fs::read(&file).await
            {
                return Some(content);
            }
        }
        None
    }

    /// Downloads a script and the source map it references.
    async fn download(&self, script: &str) -> Result<Option<(Vec<u8>, String)>, ComponentError> {
        let Ok(url) = script.parse::<Uri>() else {
            return Ok(None);
        };
        if !self.arguments.download || !self.may_download(script, &url) {
            return Ok(None);
        }

        let content = self.get(&url).await?;
        let content = String::from_utf8_lossy(&content);
        let Some(location) = map_url(&content) else {
            return Ok(None);
        };
        if let Some(data) = location.strip_prefix("data:") {
            let (kind, data) = data
                .split_once(',')
                .ok_or("the source map's data URL has no data")?;
            let data = if kind.ends_with(";base64") {
                STANDARD.decode(data).map_err(|error| error.to_string())?
            } else {
                data.as_bytes().to_vec()
            };
            return Ok(Some((data, format!("{script}.map"))));
        }

        let location =
            resolve(&url, location).ok_or_else(|| format!("{location:?} is not a valid URL"))?;
        let is_allowed = self.may_download(&location.to_string(), &location);
        if is_allowed {
            Ok(Some((self.get(&location).await?, location.to_string())))
        } else {
            Ok(None)
        }
    }

    fn may_download(&self, script: &str, url: &Uri) -> bool {
        let is_web = matches!(url.scheme_str(), Some("http" | "https"));
        let mut origins = self.arguments.download_from_origins.iter();
        is_web && origins.any(|origin| matches_wildcards(&format!("{origin}*"), script))
    }

    /// Whether an origin matches the whole host, and not only a prefix or another part of the URL.
    fn names_host(&self, url: &Uri) -> bool {
        let host = url.host().unwrap_or_default();
        let authority = url
            .port()
            .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        self.arguments.download_from_origins.iter().any(|origin| {
            let after_scheme = origin.split_once("://").map_or(&**origin, |(_, rest)| rest);
            let pattern = after_scheme.split('/').next().unwrap_or_default();
            let is_any_host = pattern.split(':').next() == Some("*");
            !is_any_host
                && (matches_wildcards(pattern, host) || matches_wildcards(pattern, &authority))
        })
    }

    async fn get(&self, url: &Uri) -> Result<Vec<u8>, ComponentError> {
        let limit = match self.arguments.download_timeout {
            Duration::ZERO => Duration::MAX,
            limit => limit,
        };
        timeout(limit, self.follow_redirects(url.clone()))
            .await
            .map_err(|_| format!("{url} did not respond within {limit:?}"))?
    }

    /// Chooses the client for each hop, because a trusted origin can have an open redirect.
    async fn follow_redirects(&self, mut url: Uri) -> Result<Vec<u8>, ComponentError> {
        for _ in 0..=REDIRECTS_MAX {
            let client = if self.names_host(&url) {
                &self.client
            } else {
                &self.guarded_client
            };
            let response = client
                .get_whole(&url, &HeaderMap::new(), Duration::MAX, FILE_BYTES_MAX)
                .await?;

            let location = response
                .headers()
                .get(LOCATION)
                .and_then(|location| resolve(&url, location.to_str().ok()?));
            match (response.status(), location) {
                (StatusCode::OK, _) => return Ok(response.into_body().to_vec()),
                (status, Some(location)) if status.is_redirection() => url = location,
                (status, _) => return Err(format!("{url} responded with {status}").into()),
            }
        }
        Err(format!("too many redirects before {url}").into())
    }
}

/// Whether an address is neither this host, nor link-local, nor a cloud's metadata server.
fn is_remote(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_link_local
        || address.is_loopback()
        || address.is_unspecified()
        || METADATA_SERVERS.contains(&address))
}

/// Returns the source map URL in the last line of a script.
fn map_url(script: &str) -> Option<&str> {
    let line = script.trim_end().lines().next_back()?;
    let at = line
        .rfind("sourceMappingURL=")
        .or_else(|| line.rfind("sourceURL="))?;
    let comment = line[..at].trim_end();
    let url = line[at..].split_once('=')?.1.trim();
    let is_comment = comment.ends_with("//#") || comment.ends_with("//@");
    (is_comment && !url.is_empty() && !url.contains(' ')).then_some(url)
}

/// Returns the location's path if it has no template and is not a directory.
pub(super) fn is_missing(location: &LocationBlock) -> Option<&str> {
    let is_fixed = !location.path.contains("{{");
    (is_fixed && !Path::new(&location.path).is_dir()).then_some(&location.path)
}

impl SourceMaps {
    pub(super) fn locations(&self) -> &[LocationBlock] {
        &self.locations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_arguments(text: &str) -> Result<SourceMaps, String> {
        support::testing::decode(text)
    }

    fn stack_frame(filename: &str) -> StackFrame {
        StackFrame {
            function: "x".to_owned(),
            filename: filename.to_owned(),
            lineno: 1,
            colno: 10,
            ..StackFrame::default()
        }
    }

    /// The tenth column of the first line is the fifth of the third line of `src/app.ts`.
    const MAP: &str =
        r#"{"version":3,"sources":["../src/app.ts"],"names":["greet"],"mappings":"UAEIA"}"#;

    #[tokio::test]
    async fn maps_minified_positions_to_sources() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("v1")).unwrap();
        std::fs::write(directory.path().join("v1/app.js.map"), MAP).unwrap();
        let text = format!(
            r#"download = false
            location {{
                path                 = "{}/{{{{ .Release }}}}"
                minified_path_prefix = "http://shop/js/"
            }}"#,
            directory.path().display()
        );
        let store = SourceMapStore::new(&decode_arguments(&text).unwrap()).unwrap();
        let mut frames = [
            stack_frame("http://shop/js/app.js?a=b"),
            stack_frame("http://shop/js/other.js"),
        ];
        store.map(&mut frames, "../v1", Instant::now()).await;
        let expected = StackFrame {
            function: "greet".to_owned(),
            module: String::new(),
            filename: "http://shop/src/app.ts".to_owned(),
            lineno: 3,
            colno: 4,
        };
        assert_eq!(frames, [expected, stack_frame("http://shop/js/other.js")]);
    }

    #[test]
    fn classifies_addresses() {
        for (address, expected) in [
            ("127.0.0.1", false),
            ("169.254.169.254", false),
            ("::ffff:169.254.169.254", false),
            ("fd00:ec2::254", false),
            ("10.0.0.1", true),
        ] {
            assert_eq!(is_remote(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn origins_name_only_whole_hosts() {
        let origins = r#"download_from_origins = ["http://localhost:*", "https://*.shop.com"]"#;
        let store = SourceMapStore::new(&decode_arguments(origins).unwrap()).unwrap();
        for (url, is_listed, is_named) in [
            ("http://localhost:8080/a.js", true, true),
            ("http://127.0.0.1/a.js", false, false),
            ("https://cdn.shop.com/a.js", true, true),
            ("https://127.0.0.1/a.shop.com", true, false),
            ("file:///etc/passwd", false, false),
        ] {
            let uri = url.parse().unwrap_or_default();
            assert_eq!(store.may_download(url, &uri), is_listed, "{url}");
            assert_eq!(store.names_host(&uri), is_named, "{url}");
        }
    }

    #[test]
    fn the_last_line_names_the_source_map() {
        for (script, url) in [
            ("a()\n//# sourceMappingURL=a.js.map\n", Some("a.js.map")),
            (
                "a();//@ sourceMappingURL=/m/a.js.map\r\n",
                Some("/m/a.js.map"),
            ),
            ("//# sourceMappingURL=a.js.map\nb()", None),
            ("var x = 'sourceMappingURL=a'", None),
            ("", None),
        ] {
            assert_eq!(map_url(script), url, "{script}");
        }
        assert!(
            decode_arguments(
                r#"location { path = "/a/{{ .Name }}"
            minified_path_prefix = "" }"#
            )
            .is_err()
        );
    }

    #[test]
    fn origins_match_globs() {
        for (pattern, text, is_match) in support::testing::GLOBS {
            let origins = format!(r#"download_from_origins = ["http://shop/{pattern}/"]"#);
            let store = SourceMapStore::new(&decode_arguments(&origins).unwrap()).unwrap();
            let script = format!("http://shop/{text}/app.js");

            let is_allowed = store.may_download(&script, &Uri::from_static("http://shop/"));
            assert_eq!(is_allowed, is_match, "{pattern} {text}");
        }
    }
}
