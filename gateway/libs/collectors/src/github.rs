//! Collects GitHub repository metrics, named as in `github-exporter`.
//!
//! Responses are cached with their ETags, because a conditional request for an unchanged resource
//! does not count against the rate limit.

mod app;
#[cfg(test)]
mod tests;

pub use app::{AppKeyError, GitHubApp};

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    log_once::LogOnce,
    page::ExpositionWriter,
    web::{HttpTransport, RequestError, run_concurrently},
};

/// The maximum page size that GitHub allows.
const PER_PAGE: usize = 100;

/// Maximum number of pages per list, which covers 10,000 repositories or pull requests.
const PAGES: usize = 100;

/// Maximum number of concurrent requests, which GitHub asks clients to keep low.
const CONCURRENCY: usize = 10;

/// A request to the GitHub API failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{path} returned HTTP status {status}{hint}")]
    Status {
        path: String,
        status: StatusCode,
        hint: &'static str,
    },
    #[error("invalid response from {path}: {source}")]
    Decode {
        path: String,
        source: serde_json::Error,
    },
    #[error(transparent)]
    TokenRequest(#[from] http::Error),
    #[error(
        "failed to get an installation token: HTTP status {0}; check the App's ID, key and installation ID"
    )]
    TokenStatus(StatusCode),
    #[error("the installation token is not a valid HTTP header value")]
    InvalidToken,
    #[error("failed to sign with the App's private key")]
    Signing,
}

/// Selects the repositories to collect.
#[derive(Debug, Default)]
pub struct GitHubOptions {
    /// Repositories, as `owner/name`.
    pub repositories: Vec<String>,
    /// Organizations whose repositories are collected.
    pub organizations: Vec<String>,
    /// Users whose repositories are collected.
    pub users: Vec<String>,
    /// The App to authenticate as, if the client has no token.
    pub app: Option<GitHubApp>,
}

/// The GitHub collector.
#[derive(Debug)]
pub struct GitHub {
    web: HttpTransport,
    options: GitHubOptions,
    /// Cached responses by path.
    cache: Mutex<BTreeMap<String, CachedResponse>>,
    error_log: LogOnce,
}

#[derive(Clone, Debug)]
struct CachedResponse {
    tag: HeaderValue,
    body: Bytes,
    has_next: bool,
}

#[derive(Deserialize)]
struct Repository {
    name: String,
    owner: RepositoryOwner,
    license: Option<RepositoryLicense>,
    language: Option<String>,
    #[serde(default)]
    archived: bool,
    #[serde(default)]
    private: bool,
    #[serde(default)]
    fork: bool,
    #[serde(default)]
    forks: f64,
    #[serde(default, rename = "stargazers_count")]
    stars: f64,
    #[serde(default)]
    open_issues: f64,
    /// Present only when the repository is fetched individually.
    #[serde(rename = "subscribers_count")]
    watchers: Option<f64>,
    #[serde(default)]
    size: f64,
}

#[derive(Deserialize)]
struct RepositoryOwner {
    login: String,
}

#[derive(Deserialize)]
struct RepositoryLicense {
    key: String,
}

#[derive(Deserialize)]
struct Release {
    name: Option<String>,
    tag_name: String,
    assets: Vec<ReleaseAsset>,
}

#[derive(Deserialize)]
struct ReleaseAsset {
    name: String,
    download_count: f64,
    created_at: String,
}

/// A repository. Pull requests and releases are fetched only for those listed by name.
struct RepositoryData {
    repository: Repository,
    pulls: Option<usize>,
    releases: Vec<Release>,
}

impl GitHub {
    /// Creates the collector.
    pub fn new(web: HttpTransport, options: GitHubOptions) -> Self {
        Self {
            web,
            options,
            cache: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Fetches all repositories, and writes the metrics of those that succeed.
    ///
    /// # Errors
    /// Fails if the API is unreachable or App authentication fails.
    pub async fn collect(&self, exposition: &mut Exposition) -> Result<(), ApiError> {
        let token = match &self.options.app {
            Some(app) => Some(app.token(&self.web).await?),
            None => None,
        };
        let rates = self.send("/rate_limit", token.as_ref(), None).await?;
        if let (StatusCode::UNAUTHORIZED, Some(app)) = (rates.status, &self.options.app) {
            app.forget();
        }
        let page = &mut ExpositionWriter::new(exposition);
        write_rates(&rates.headers, page);

        let token = token.as_ref();
        let named = self.options.repositories.iter().map(async |name| {
            let fetched = self.fetch_repository(name, token).await;
            self.error_log.failed(name, fetched.as_ref().err());
            fetched.ok().into_iter().collect::<Vec<_>>()
        });
        let named = run_concurrently(CONCURRENCY, named.collect()).await;
        let owners = [
            ("orgs", &self.options.organizations),
            ("users", &self.options.users),
        ];
        let owners = owners
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)));
        let listed = owners.map(async |(kind, name)| {
            let fetched = self.list(&format!("/{kind}/{name}/repos"), token).await;
            self.error_log.failed(name, fetched.as_ref().err());
            let fetched = fetched.unwrap_or_default().into_iter();
            let fetched = fetched.map(|repository| RepositoryData {
                repository,
                pulls: None,
                releases: Vec::new(),
            });
            fetched.collect::<Vec<_>>()
        });
        let listed = run_concurrently(CONCURRENCY, listed.collect()).await;
        // If a repository is both named and listed, the named result wins because it has more data.
        let mut written = BTreeSet::new();
        for fetched in named.into_iter().chain(listed).flatten() {
            let repository = &fetched.repository;
            if written.insert((repository.owner.login.clone(), repository.name.clone())) {
                fetched.write(page);
            }
        }
        Ok(())
    }

    async fn fetch_repository(
        &self,
        name: &str,
        token: Option<&HeaderValue>,
    ) -> Result<RepositoryData, ApiError> {
        let path = format!("/repos/{name}");
        let response = self.get(&path, token).await?;
        let repository: Repository = decode_json(&path, &response.body)?;
        let releases = format!("{path}/releases");
        let pulls = format!("{path}/pulls");
        let (releases, pulls) = tokio::try_join!(
            self.list::<Release>(&releases, token),
            self.list::<serde::de::IgnoredAny>(&pulls, token)
        )?;
        Ok(RepositoryData {
            repository,
            pulls: Some(pulls.len()),
            releases,
        })
    }

    /// Fetches all pages of a list.
    async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        token: Option<&HeaderValue>,
    ) -> Result<Vec<T>, ApiError> {
        let mut items = Vec::new();
        for page in 1..=PAGES {
            let path = format!("{path}?per_page={PER_PAGE}&page={page}");
            let response = self.get(&path, token).await?;
            items.extend(decode_json::<Vec<T>>(&path, &response.body)?);
            if !response.has_next {
                return Ok(items);
            }
        }
        tracing::warn!("{path} has more than {PAGES} pages on GitHub; the rest is not collected");
        Ok(items)
    }

    /// Sends a conditional request, and returns the new or the cached response.
    async fn get(
        &self,
        path: &str,
        token: Option<&HeaderValue>,
    ) -> Result<CachedResponse, ApiError> {
        let cached = {
            let cached = self.cache.lock();
            cached.get(path).cloned()
        };
        let tag = cached.as_ref().map(|cached| &cached.tag);
        let response = self.send(path, token, tag).await?;

        match (response.status, cached) {
            (StatusCode::NOT_MODIFIED, Some(cached)) => Ok(cached),
            (StatusCode::OK, _) => {
                let links = response.headers.get_all(header::LINK).iter();
                let mut links = links.filter_map(|links| links.to_str().ok());
                let tag = response.headers.get(header::ETAG).cloned();
                let entry = CachedResponse {
                    has_next: links.any(|links| links.contains("rel=\"next\"")),
                    tag: tag.unwrap_or_else(|| HeaderValue::from_static("")),
                    body: response.body,
                };
                let mut cached = self.cache.lock();
                if entry.tag.is_empty() {
                    cached.remove(path)
                } else {
                    cached.insert(path.to_owned(), entry.clone())
                };
                Ok(entry)
            }
            (status, _) => Err(ApiError::Status {
                path: path.to_owned(),
                status,
                hint: response.hint(),
            }),
        }
    }

    async fn send(
        &self,
        path: &str,
        token: Option<&HeaderValue>,
        tag: Option<&HeaderValue>,
    ) -> Result<ApiResponse, ApiError> {
        let mut request = Request::get(path);
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(tag) = tag {
            request = request.header(header::IF_NONE_MATCH, tag);
        }
        let request = request.body(Bytes::new());
        let request = request.map_err(|source| RequestError::Invalid {
            path: path.to_owned(),
            source,
        })?;
        let (head, body) = self.web.send(request).await?.into_parts();
        Ok(ApiResponse {
            status: head.status,
            headers: head.headers,
            body,
        })
    }
}

struct ApiResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl ApiResponse {
    fn number(&self, header: &str) -> Option<f64> {
        parse_header(&self.headers, header)
    }

    /// Explains an error status.
    fn hint(&self) -> &'static str {
        match self.status {
            StatusCode::UNAUTHORIZED => ": the token is not valid",
            StatusCode::NOT_FOUND => ": it does not exist, or the token has no access to it",
            _ if self.number("x-ratelimit-remaining") == Some(0.0) => {
                ": the hourly rate limit is exhausted; authenticated requests have a higher \
                 limit"
            }
            _ => "",
        }
    }
}

impl RepositoryData {
    fn write(&self, page: &mut ExpositionWriter) {
        let repository = &self.repository;
        let word = |flag| if flag { "true" } else { "false" };
        let license = repository.license.as_ref();
        let labels = [
            ("repo", &*repository.name),
            ("user", &repository.owner.login),
            ("private", word(repository.private)),
            ("fork", word(repository.fork)),
            ("archived", word(repository.archived)),
            ("license", license.map_or("", |license| &license.key)),
            ("language", repository.language.as_deref().unwrap_or("")),
        ];

        let pulls = self.pulls.map(|count| count as f64);
        // GitHub counts pull requests as issues.
        let issues = repository.open_issues - pulls.unwrap_or_default();
        for (name, help, value) in [
            ("stars", "Number of stars.", Some(repository.stars)),
            ("forks", "Number of forks.", Some(repository.forks)),
            ("watchers", "Number of watchers.", repository.watchers),
            (
                "size_kb",
                "Size of the repository, in kilobytes.",
                Some(repository.size),
            ),
            (
                "open_issues",
                "Number of open issues.",
                Some(issues.max(0.0)),
            ),
        ] {
            if let Some(value) = value {
                page.gauge(&format!("github_repo_{name}"), help, &labels, value);
            }
        }

        let [repo, user, ..] = labels;
        if let Some(pulls) = pulls {
            let help = "Number of open pull requests.";
            page.gauge("github_repo_pull_request_count", help, &[repo, user], pulls);
        }
        for release in &self.releases {
            for asset in &release.assets {
                let labels = [
                    repo,
                    user,
                    ("release", release.name.as_deref().unwrap_or("")),
                    ("name", &asset.name),
                    ("tag", &release.tag_name),
                    ("created_at", &asset.created_at),
                ];
                let help = "Number of downloads of a release asset.";
                let name = "github_repo_release_downloads";
                page.gauge(name, help, &labels, asset.download_count);
            }
        }
    }
}

/// Writes the rate limit metrics, if the server has a rate limit.
fn write_rates(headers: &HeaderMap, page: &mut ExpositionWriter) {
    for (name, help) in [
        ("limit", "Number of API requests allowed per hour."),
        (
            "remaining",
            "Number of API requests left in the current window.",
        ),
        ("reset", "Unix time at which the rate limit resets."),
    ] {
        if let Some(value) = parse_header(headers, &format!("x-ratelimit-{name}")) {
            page.gauge(&format!("github_rate_{name}"), help, &[], value);
        }
    }
}

fn parse_header(headers: &HeaderMap, name: &str) -> Option<f64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

fn decode_json<T: DeserializeOwned>(path: &str, body: &[u8]) -> Result<T, ApiError> {
    let read = serde_json::from_slice(body);
    read.map_err(|source| ApiError::Decode {
        path: path.to_owned(),
        source,
    })
}
