//! What GitHub tells of repositories, as `github-exporter` shows it.
//!
//! An answer that did not change since the last time costs nothing of what GitHub allows in an hour, if it is asked
//! for with the tag of the last one. So the answers are kept.

mod app;
#[cfg(test)]
mod tests;

pub use app::App;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use protos::prometheus::exposition::Exposition;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    page::Page,
    said::Said,
    web::{Web, some_at_a_time},
};

/// Elements of a page: as many as GitHub gives.
const PER_PAGE: usize = 100;

/// Pages of a list that are asked for at most: ten thousand repositories, or pull requests.
const PAGES: usize = 100;

/// Questions under way at most. GitHub wants few at once.
const AT_ONCE: usize = 10;

/// Whose repositories are shown.
#[derive(Debug, Default)]
pub struct Options {
    /// Repositories, `owner/name`.
    pub repositories: Vec<String>,
    /// Organizations, all of whose repositories are shown.
    pub organizations: Vec<String>,
    /// Users, likewise.
    pub users: Vec<String>,
    /// The app in whose name GitHub is asked, where the client has no token.
    pub app: Option<App>,
}

/// GitHub, or a server of its kind.
#[derive(Debug)]
pub struct GitHub {
    web: Web,
    options: Options,
    /// Answers by path, with their tags.
    kept: Mutex<BTreeMap<String, Kept>>,
    said: Said,
}

#[derive(Clone, Debug)]
struct Kept {
    tag: HeaderValue,
    body: Bytes,
    has_next: bool,
}

#[derive(Deserialize)]
struct Repository {
    name: String,
    owner: Owner,
    license: Option<License>,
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
    /// Only told of a repository that is asked for by its name.
    #[serde(rename = "subscribers_count")]
    watchers: Option<f64>,
    #[serde(default)]
    size: f64,
}

#[derive(Deserialize)]
struct Owner {
    login: String,
}

#[derive(Deserialize)]
struct License {
    key: String,
}

#[derive(Deserialize)]
struct Release {
    name: Option<String>,
    tag_name: String,
    assets: Vec<Asset>,
}

#[derive(Deserialize)]
struct Asset {
    name: String,
    download_count: f64,
    created_at: String,
}

/// A repository, and what is only asked of those that are named.
struct Found {
    repository: Repository,
    pulls: Option<usize>,
    releases: Vec<Release>,
}

impl GitHub {
    /// One that has asked nothing yet.
    pub fn new(web: Web, options: Options) -> Self {
        Self {
            web,
            options,
            kept: Mutex::default(),
            said: Said::default(),
        }
    }

    /// Asks for all repositories, and shows those that are told.
    ///
    /// # Errors
    /// If there is nobody who answers.
    pub async fn collect(&self, exposition: &mut Exposition) -> Result<(), String> {
        let token = match &self.options.app {
            Some(app) => Some(app.token(&self.web).await?),
            None => None,
        };
        let rates = self.send("/rate_limit", token.as_ref(), None).await?;
        if let (StatusCode::UNAUTHORIZED, Some(app)) = (rates.status, &self.options.app) {
            app.forget();
        }
        let page = &mut Page::new(exposition);
        write_rates(&rates.headers, page);

        let token = token.as_ref();
        let named = self.options.repositories.iter().map(async |name| {
            let found = self.named(name, token).await;
            self.said.failed(name, found.as_ref().err());
            found.ok().into_iter().collect::<Vec<_>>()
        });
        let named = some_at_a_time(AT_ONCE, named.collect()).await;
        let owners = [
            ("orgs", &self.options.organizations),
            ("users", &self.options.users),
        ];
        let owners = owners
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)));
        let listed = owners.map(async |(kind, name)| {
            let found = self.list(&format!("/{kind}/{name}/repos"), token).await;
            self.said.failed(name, found.as_ref().err());
            let found = found.unwrap_or_default().into_iter();
            let found = found.map(|repository| Found {
                repository,
                pulls: None,
                releases: Vec::new(),
            });
            found.collect::<Vec<_>>()
        });
        let listed = some_at_a_time(AT_ONCE, listed.collect()).await;
        // One that is named and in a list is shown as the one that is named: more is known of it.
        let mut shown = BTreeSet::new();
        for found in named.into_iter().chain(listed).flatten() {
            let repository = &found.repository;
            if shown.insert((repository.owner.login.clone(), repository.name.clone())) {
                found.write(page);
            }
        }
        Ok(())
    }

    async fn named(&self, name: &str, token: Option<&HeaderValue>) -> Result<Found, String> {
        let path = format!("/repos/{name}");
        let answer = self.get(&path, token).await?;
        let repository: Repository = read(&path, &answer.body)?;
        let (releases, pulls) = (format!("{path}/releases"), format!("{path}/pulls"));
        let (releases, pulls) = tokio::try_join!(
            self.list::<Release>(&releases, token),
            self.list::<serde::de::IgnoredAny>(&pulls, token)
        )?;
        Ok(Found {
            repository,
            pulls: Some(pulls.len()),
            releases,
        })
    }

    /// All elements of a list, page for page.
    async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        token: Option<&HeaderValue>,
    ) -> Result<Vec<T>, String> {
        let mut all = Vec::new();
        for page in 1..=PAGES {
            let path = format!("{path}?per_page={PER_PAGE}&page={page}");
            let answer = self.get(&path, token).await?;
            all.extend(read::<Vec<T>>(&path, &answer.body)?);
            if !answer.has_next {
                break;
            }
        }
        Ok(all)
    }

    /// An answer that is fine: a new one, or that of the last time if it still holds.
    async fn get(&self, path: &str, token: Option<&HeaderValue>) -> Result<Kept, String> {
        let kept = {
            let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
            kept.get(path).cloned()
        };
        let tag = kept.as_ref().map(|kept| &kept.tag);
        let answer = self.send(path, token, tag).await?;
        match (answer.status, kept) {
            (StatusCode::NOT_MODIFIED, Some(kept)) => Ok(kept),
            (StatusCode::OK, _) => {
                let links = answer.headers.get_all(header::LINK).iter();
                let mut links = links.filter_map(|links| links.to_str().ok());
                let tag = answer.headers.get(header::ETAG).cloned();
                let found = Kept {
                    has_next: links.any(|links| links.contains("rel=\"next\"")),
                    tag: tag.unwrap_or_else(|| HeaderValue::from_static("")),
                    body: answer.body,
                };
                let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
                match found.tag.is_empty() {
                    true => kept.remove(path),
                    false => kept.insert(path.to_owned(), found.clone()),
                };
                Ok(found)
            }
            (status, _) => Err(format!("{path} is answered with {status}{}", answer.hint())),
        }
    }

    async fn send(
        &self,
        path: &str,
        token: Option<&HeaderValue>,
        tag: Option<&HeaderValue>,
    ) -> Result<Answer, String> {
        let mut request = Request::get(path);
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(tag) = tag {
            request = request.header(header::IF_NONE_MATCH, tag);
        }
        let request = request.body(Bytes::new());
        let request = request.map_err(|error| format!("{path}: {error}"))?;
        let (head, body) = self.web.send(request).await?.into_parts();
        Ok(Answer {
            status: head.status,
            headers: head.headers,
            body,
        })
    }
}

struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl Answer {
    fn number(&self, header: &str) -> Option<f64> {
        number(&self.headers, header)
    }

    /// What to do about a refusal.
    fn hint(&self) -> &'static str {
        match self.status {
            StatusCode::UNAUTHORIZED => ": the token is not valid",
            StatusCode::NOT_FOUND => ": there is none of this name, or the token may not see it",
            _ if self.number("x-ratelimit-remaining") == Some(0.0) => {
                ": no more questions are allowed in this hour; with a token there are more"
            }
            _ => "",
        }
    }
}

impl Found {
    fn write(&self, page: &mut Page) {
        let repository = &self.repository;
        let word = |is_so| if is_so { "true" } else { "false" };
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
            (
                "stars",
                "People who starred a repository.",
                Some(repository.stars),
            ),
            ("forks", "Forks of a repository.", Some(repository.forks)),
            (
                "watchers",
                "People who watch a repository.",
                repository.watchers,
            ),
            (
                "size_kb",
                "Kilobytes of a repository.",
                Some(repository.size),
            ),
            ("open_issues", "Open issues.", Some(issues.max(0.0))),
        ] {
            if let Some(value) = value {
                page.gauge(&format!("github_repo_{name}"), help, &labels, value);
            }
        }
        let [repo, user, ..] = labels;
        if let Some(pulls) = pulls {
            let help = "Open pull requests.";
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
                let help = "Downloads of a file of a release.";
                let name = "github_repo_release_downloads";
                page.gauge(name, help, &labels, asset.download_count);
            }
        }
    }
}

/// Shows how many questions are allowed; nothing if the server does not count them.
fn write_rates(headers: &HeaderMap, page: &mut Page) {
    for (name, help) in [
        ("limit", "Questions that are allowed in an hour."),
        ("remaining", "Questions that are still allowed."),
        (
            "reset",
            "When they are counted anew, in seconds since 1970.",
        ),
    ] {
        if let Some(value) = number(headers, &format!("x-ratelimit-{name}")) {
            page.gauge(&format!("github_rate_{name}"), help, &[], value);
        }
    }
}

fn number(headers: &HeaderMap, name: &str) -> Option<f64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

fn read<T: DeserializeOwned>(path: &str, body: &[u8]) -> Result<T, String> {
    let read = serde_json::from_slice(body);
    read.map_err(|error| format!("the answer to {path} cannot be read: {error}"))
}
