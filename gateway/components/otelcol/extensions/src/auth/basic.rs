//! HTTP basic authentication. Exporters send a user name and password, and receivers require them.
//!
//! On a receiver, each `htpasswd` user has its own queues. See `users_are_tenants`.
//!
//! ```alloy
//! otelcol.auth.basic "backend" {
//!     username = "corten"
//!     password = sys.env("PASSWORD")
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "https://otlp.example"
//!         auth     = otelcol.auth.basic.backend.handler
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use engine::{
    batch::RequestMetadata,
    delivery::BackendAddress,
    graph::{self, ComponentContext, ComponentError, Health, TenantRole},
};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports, ServerAuth, UserBinding},
};
use support::ArgumentError;
use syntax::Secret;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    reloadable_value::ReloadableValue,
    users::{TenantRules, UserList, UserRegistry},
};

/// How often the htpasswd file is checked for changes.
const HTPASSWD_INTERVAL: Duration = Duration::from_secs(1);

/// The arguments of `otelcol.auth.basic`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Users that may name any tenant in the tenant header, such as edge nodes. A trailing `*`
    /// matches any suffix. Other users are refused with 403 if they name a tenant other than their
    /// own. If this is not set, every user may name a tenant that is not the name of another user.
    /// Specific to Corten.
    #[attr]
    delegates: Option<Vec<String>>,
    /// Deprecated: the password of `username`.
    #[attr]
    password: Option<Secret>,
    /// Deprecated: a user for both exporters and receivers. Use `client_auth` and `htpasswd`
    /// instead.
    #[attr]
    username: Option<String>,
    /// Whether the user name is the tenant of the data that a client sends. If false, a login only
    /// grants access, and the tenant comes from the tenant header alone. The default is true with
    /// `delegates`, or with `htpasswd` and a `tenancy` block. With `htpasswd` alone, each user has
    /// its own queues, named `(local)USER`, and backends get no tenant header unless
    /// `otelcol.auth.headers` sets one. Specific to Corten.
    #[attr]
    users_are_tenants: Option<bool>,
    /// The credentials that exporters send.
    #[block]
    client_auth: Option<ClientBlock>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// The users that receivers accept.
    #[block]
    htpasswd: Option<HtpasswdBlock>,
}

/// The credentials that exporters send. Files take precedence over values, and are read again when
/// they change.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ClientBlock {
    /// The password.
    #[attr]
    password: Option<Secret>,
    /// Path of a file that contains the password.
    #[attr(file)]
    password_file: Option<String>,
    /// The user name.
    #[attr]
    username: Option<String>,
    /// Path of a file that contains the user name.
    #[attr(file)]
    username_file: Option<String>,
}

impl ClientBlock {
    fn is_empty(&self) -> bool {
        let texts = [
            self.username.as_deref(),
            self.username_file.as_deref(),
            expose_optional(self.password.as_ref()),
            self.password_file.as_deref(),
        ];
        texts.into_iter().flatten().all(str::is_empty)
    }
}

/// Users in `htpasswd` format, one `name:password` per line. Passwords can be plain text, or
/// bcrypt, MD5, SHA-1, SHA-256 crypt or SHA-512 crypt hashes. A malformed line or another hash
/// admits no client, and makes the component unhealthy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HtpasswdBlock {
    /// Path of an htpasswd file. Changes take effect within a few seconds, without a reload.
    #[attr(file)]
    file: Option<String>,
    /// The htpasswd content itself. Its entries take precedence over those in `file`.
    #[attr]
    inline: Option<Secret>,
}

impl HtpasswdBlock {
    /// The error for an htpasswd block without users.
    fn no_users_error(&self) -> String {
        match self.file.as_ref().filter(|path| !path.is_empty()) {
            Some(path) => format!("htpasswd: {path} has no users; add a line name:password"),
            None => {
                "htpasswd has no users: set file, or inline to lines of name:password".to_owned()
            }
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let Self {
            username,
            password,
            client_auth,
            htpasswd,
            ..
        } = self;

        if self.delegates.is_some() && self.users_are_tenants == Some(false) {
            let reason = "has no effect with users_are_tenants = false; remove one of them";
            return Err(ArgumentError::new("delegates", reason));
        }
        let mut patterns = self.delegates.iter().flatten();
        if let Some(pattern) = patterns.find(|pattern| pattern.trim_end_matches('*').contains('*'))
        {
            let reason =
                format!("has the invalid pattern {pattern:?}: * is only allowed at the end");
            return Err(ArgumentError::new("delegates", reason));
        }

        // An unset environment variable evaluates to an empty string.
        let has_username = username.as_ref().is_some_and(|name| !name.is_empty());
        let has_password = expose_optional(password.as_ref()).is_some_and(|text| !text.is_empty());
        if has_username && !has_password {
            return Err(ArgumentError::new("username", "needs a password"));
        }
        if htpasswd.is_some() {
            return Ok(());
        }

        match client_auth {
            None if !has_username => {
                let reason = match username {
                    Some(_) => "is empty",
                    None => "is not set: add a client_auth or htpasswd block",
                };
                Err(ArgumentError::new("username", reason))
            }
            Some(block) if block.is_empty() => {
                let reason = "has no credentials: username and password are empty";
                Err(ArgumentError::new("client_auth", reason))
            }
            _ => Ok(()),
        }
    }
}

/// Exports the handler, and keeps its users in sync with the htpasswd file.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
    users: Arc<UserRegistry>,
    /// The invalid htpasswd lines at the time of the build.
    problems: Vec<String>,
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let client = BasicCredentials::new(&arguments)?
            .map(|client| Arc::new(client) as Arc<dyn ClientAuth>);
        let rules = TenantRules {
            binding: arguments.user_binding(),
            delegates: arguments.delegates.clone(),
        };
        let users = Arc::new(UserRegistry::new(ctx.id().clone(), rules));
        let file = arguments.htpasswd_file().map(read_file).transpose()?;
        let UserList { entries, problems } = arguments.users(file.as_deref().unwrap_or_default());
        users.replace(&entries);
        if let Some(htpasswd) = &arguments.htpasswd
            && users.is_empty()
        {
            let cause = problems.into_iter().next();
            return Err(cause.unwrap_or_else(|| htpasswd.no_users_error()).into());
        }
        let server = (!users.is_empty()).then(|| users.clone() as Arc<dyn ServerAuth>);
        Ok(Self {
            handler: AuthHandler::auth(ctx.id(), client, server),
            arguments,
            ctx,
            users,
            problems,
        })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        match arguments.user_binding() {
            UserBinding::Implicit => TenantRole::ImplicitUsers,
            _ => TenantRole::Neutral,
        }
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        if !self.problems.is_empty() {
            self.report_problems(&self.problems);
        }

        match self.arguments.htpasswd_file() {
            Some(path) => drop(stop.run_until_cancelled(self.watch(path)).await),
            None => stop.cancelled().await,
        }
        Ok(())
    }
}

impl Component {
    async fn watch(&self, path: &str) {
        let mut previous = None;
        let mut applied = None;
        loop {
            sleep(HTPASSWD_INTERVAL).await;
            let path = path.to_owned();
            let content = engine::task::run_blocking(move || read_file(&path))
                .await
                .ok();
            // A file that is being rewritten can lack users, so a change must be seen twice before
            // it applies.
            if content == previous && content != applied {
                applied.clone_from(&content);
                content.iter().for_each(|content| self.apply(content));
            }
            previous = content;
        }
    }

    fn apply(&self, content: &Result<String, String>) {
        match content {
            Ok(content) => {
                let list = self.arguments.users(content);
                self.users.replace(&list.entries);
                self.report_problems(&list.problems);
            }
            Err(error) => {
                self.report_problems(&[format!("{error}; the previous users remain in effect")])
            }
        }
    }

    fn report_problems(&self, problems: &[String]) {
        for problem in problems {
            tracing::warn!(component = %self.ctx.id(), "{problem}");
        }

        self.ctx.report(match problems.first() {
            Some(problem) => Health::unhealthy(problem),
            None => Health::healthy("htpasswd file is loaded"),
        });
    }
}

impl Arguments {
    fn user_binding(&self) -> UserBinding {
        match self.users_are_tenants {
            Some(true) => UserBinding::Tenant,
            Some(false) => UserBinding::AccessOnly,
            None if self.delegates.is_some() => UserBinding::Tenant,
            None if self.htpasswd.is_some() => UserBinding::Implicit,
            None => UserBinding::AccessOnly,
        }
    }

    fn htpasswd_file(&self) -> Option<&str> {
        let path = self.htpasswd.as_ref()?.file.as_deref();
        path.filter(|path| !path.is_empty())
    }

    /// Returns all names and passwords, given the content of the htpasswd file. Later entries take
    /// precedence.
    fn users<'a>(&'a self, file: &'a str) -> UserList<'a> {
        let path = self.htpasswd_file().unwrap_or_default();
        let inline = self
            .htpasswd
            .as_ref()
            .and_then(|htpasswd| expose_optional(htpasswd.inline.as_ref()));
        // Unset environment variables must not create a user with an empty name and password.
        let username = self.username.as_deref().filter(|name| !name.is_empty());

        let mut list = UserList::default();
        list.add_lines(&format!("file {path}"), file);
        list.add_lines("inline", inline.unwrap_or_default());
        list.entries
            .extend(username.map(|name| (name, expose_optional(self.password.as_ref()))));
        list
    }
}

/// A line in another encoding must not make the other lines unreadable.
fn read_file(path: &str) -> Result<String, String> {
    let content = std::fs::read(path).map_err(|error| format!("cannot read {path}: {error}"))?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}

struct BasicCredentials {
    username: ReloadableValue,
    password: ReloadableValue,
}

impl BasicCredentials {
    fn new(arguments: &Arguments) -> Result<Option<Self>, String> {
        let (username, password) = match &arguments.client_auth {
            Some(block) => (
                ReloadableValue::new(block.username_file.as_ref(), block.username.as_deref()),
                ReloadableValue::new(
                    block.password_file.as_ref(),
                    expose_optional(block.password.as_ref()),
                ),
            ),
            None => (
                ReloadableValue::new(None, arguments.username.as_deref()),
                ReloadableValue::new(None, expose_optional(arguments.password.as_ref())),
            ),
        };
        match (username, password) {
            (Some(username), Some(password)) => Ok(Some(Self { username, password })),
            (None, None) => Ok(None),
            (None, Some(_)) => Err("client_auth has a password and no username".to_owned()),
            (Some(_), None) => Err("client_auth has a username and no password".to_owned()),
        }
    }
}

fn expose_optional(secret: Option<&Secret>) -> Option<&str> {
    secret.map(Secret::expose)
}

impl ClientAuth for BasicCredentials {
    fn add_to_address(&self, address: &mut BackendAddress) {
        match &self.username {
            ReloadableValue::Given(name) => address.set_user(name),
            ReloadableValue::File(path, _) => address.set_user_file(path),
        }
    }

    fn apply(
        &self,
        _metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        let pair = format!("{}:{}", self.username.get()?, self.password.get()?);
        let mut value = HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(pair)))
            .map_err(|_| ClientAuthError::TooLong)?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
        Ok(())
    }

    fn is_secret(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    fn basic_arguments(username: Option<&str>, inline: Option<&str>) -> Arguments {
        Arguments {
            delegates: None,
            users_are_tenants: Some(true),
            username: username.map(str::to_owned),
            password: username.map(|_| Secret::new("sesame")),
            client_auth: None,
            debug_metrics: None,
            htpasswd: inline.map(|text| HtpasswdBlock {
                file: None,
                inline: Some(Secret::new(text)),
            }),
        }
    }

    fn build_component(arguments: Arguments) -> Result<Component, ComponentError> {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        graph::Component::build(arguments, ComponentContext::alone("test", services))
    }

    async fn accepts_login(component: &Component, pair: &str) -> bool {
        let value = format!("Basic {}", BASE64_STANDARD.encode(pair));
        let headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);
        component.users.authenticate(&headers).await.is_ok()
    }

    #[tokio::test]
    async fn server_accepts_what_the_client_sends() {
        let handler = build_component(basic_arguments(Some("bob"), None))
            .unwrap()
            .handler;
        let client = handler.client().unwrap();
        let server = handler.server().unwrap();
        let mut headers = HeaderMap::new();
        client
            .apply(&RequestMetadata::default(), &mut headers)
            .unwrap();
        assert_eq!(headers[AUTHORIZATION], "Basic Ym9iOnNlc2FtZQ==");
        assert!(headers[AUTHORIZATION].is_sensitive());
        let identity = vec![(":auth.username".to_owned(), "bob".to_owned())];
        assert_eq!(server.authenticate(&headers).await, Ok(identity));
    }

    #[tokio::test(start_paused = true)]
    async fn htpasswd_file_changes_take_effect() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("htpasswd");
        std::fs::write(&path, "old:1").unwrap();
        let text = format!("htpasswd {{\nfile = {path:?}\n}}");
        let component =
            Arc::new(build_component(support::testing::decode(&text).unwrap()).unwrap());
        tokio::spawn(graph::Component::run(
            component.clone(),
            CancellationToken::new(),
        ));
        for (content, expected) in [
            ("old:1", [true, false]),
            ("new:2", [false, true]),
            ("malformed\nold:1", [true, false]),
            ("", [false, false]),
        ] {
            std::fs::write(&path, content).unwrap();
            sleep(HTPASSWD_INTERVAL * 3).await;
            let accepted = [
                accepts_login(&component, "old:1").await,
                accepts_login(&component, "new:2").await,
            ];
            assert_eq!(accepted, expected, "{content}");
        }
    }

    #[test]
    fn invalid_delegates_are_rejected() {
        for (text, message) in [
            ("delegates = [\"*-edge\"]", "only allowed at the end"),
            ("delegates = []\nusers_are_tenants = false", "has no effect"),
        ] {
            let text = format!("{text}\nhtpasswd {{\ninline = \"a:1\"\n}}");
            let error = support::testing::decode::<Arguments>(&text).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn empty_credentials_are_rejected() {
        for (text, words) in [
            ("username = \"\"\npassword = \"\"", "username is empty"),
            (
                "client_auth {\nusername = \"\"\n}",
                "client_auth has no credentials",
            ),
            ("", "add a client_auth or htpasswd block"),
        ] {
            let error = support::testing::decode::<Arguments>(text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn htpasswd_without_users_is_rejected() {
        let empty = |text| {
            build_component(basic_arguments(None, Some(text)))
                .unwrap_err()
                .to_string()
        };
        assert!(empty("").contains("set file, or inline"));
        assert!(empty("\n# bob:sesame\n").contains("has no users"));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("htpasswd");
        std::fs::write(&path, "\n").unwrap();
        let mut arguments = basic_arguments(None, Some(""));
        let file = Some(path.display().to_string());
        arguments.htpasswd = Some(HtpasswdBlock { file, inline: None });
        let refusal = build_component(arguments.clone()).unwrap_err().to_string();
        assert!(refusal.contains(path.to_str().unwrap()), "{refusal}");
        // The deprecated `username` and `password` count as a user.
        arguments.username = Some("bob".to_owned());
        arguments.password = Some(Secret::new("sesame"));
        assert!(build_component(arguments).unwrap().handler.server().is_ok());
    }

    #[test]
    fn incomplete_credentials_are_rejected() {
        assert_eq!(basic_arguments(Some("bob"), None).check(), Ok(()));
        assert!(basic_arguments(None, None).check().is_err());
        let lonely = Arguments {
            password: None,
            ..basic_arguments(Some("bob"), None)
        };
        assert_eq!(lonely.check().unwrap_err().argument, "username");
        let half = ClientBlock {
            password: Some(Secret::new("x")),
            password_file: None,
            username: None,
            username_file: None,
        };
        let half = Arguments {
            client_auth: Some(half),
            ..basic_arguments(None, None)
        };
        assert!(BasicCredentials::new(&half).is_err());
    }
}
