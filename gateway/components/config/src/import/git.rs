//! Imports a module from a Git repository and pulls it periodically.
//!
//! Only the selected commit is fetched, without history. It is checked out to a directory under the
//! storage path, which becomes the module's `module_path`.
//!
//! ```alloy
//! import.git "library" {
//!     repository = "https://git.example/telemetry/modules.git"
//!     revision   = "main"
//!     path       = "modules"
//! }
//! ```

mod checkout;
mod repository;
mod ssh;
mod url;
mod web;

use std::{path::PathBuf, sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use engine::graph::{self, ComponentContext, ComponentError, ModuleContent};
use gix::bstr::ByteSlice;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use support::ArgumentError;
use syntax::Secret;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;

use self::{
    repository::GitRepository,
    url::{GitCredentials, RepositoryUrl},
};
use super::ModuleSlot;
use crate::cache_file::create_private_directory;

/// Subdirectory of the storage path that holds the repositories.
const FOLDER: &str = "import.git";

/// Timeout for one pull. Module repositories are small, so a slower server is considered down.
const PULL_TIMEOUT: Duration = Duration::from_secs(120);

/// References that Git updates implicitly, so their meaning differs between clones.
const SPECIAL: [&str; 5] = [
    "HEAD",
    "FETCH_HEAD",
    "ORIG_HEAD",
    "MERGE_HEAD",
    "CHERRY_PICK_HEAD",
];

/// The repository, revision and path to import.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Path within the repository: a file, or a directory whose `*.alloy` files form one module.
    #[attr]
    path: String,
    /// How often to pull. `"0s"` pulls only once.
    #[attr(default = "1m")]
    pull_frequency: Duration,
    /// The repository address: an `https`, `http`, `ssh` or `file` URL, `user@host:path`, or a
    /// local path.
    #[attr]
    repository: String,
    /// A tag, branch or commit hash (at least four characters), resolved in that order.
    #[attr(default = "main")]
    revision: String,
    /// Basic authentication for an HTTP or HTTPS repository.
    #[block]
    basic_auth: Option<BasicAuth>,
    /// Key authentication for an SSH repository.
    #[block]
    ssh_key: Option<SshKey>,
}

/// Basic authentication credentials.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct BasicAuth {
    /// The password or access token.
    #[attr]
    password: Secret,
    /// The username.
    #[attr]
    username: String,
}

/// SSH key authentication. The `ssh` binary must be installed, and the server must be in
/// `known_hosts`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SshKey {
    /// The private key. If neither `key` nor `key_file` is set, the keys of the SSH agent or of the
    /// user running Corten are used.
    #[attr]
    key: Option<Secret>,
    /// Path of the private key, used if `key` is not set.
    #[attr(file, default)]
    key_file: String,
    /// The passphrase of the private key.
    #[attr]
    passphrase: Option<Secret>,
    /// The SSH username.
    #[attr]
    username: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let revision = self.revision.as_str();
        if SPECIAL.contains(&revision) {
            let why = "cannot be a special Git reference such as HEAD: use a branch, tag or commit";
            return Err(ArgumentError::new("revision", why));
        }
        if gix::validate::reference::name_partial(revision.as_bytes().as_bstr()).is_err() {
            let why = format!("is {revision:?}, which is not a valid branch, tag or commit name");
            return Err(ArgumentError::new("revision", why));
        }

        let url = RepositoryUrl::parse(&self.repository)
            .map_err(|why| ArgumentError::new("repository", why))?;
        if self.basic_auth.is_some() && !matches!(url, RepositoryUrl::Web(..)) {
            let why = "has no effect unless the repository uses HTTP or HTTPS";
            return Err(ArgumentError::new("basic_auth", why));
        }
        if let Some(key) = &self.ssh_key {
            if !matches!(url, RepositoryUrl::Ssh(_)) {
                let why = "has no effect unless the repository uses SSH";
                return Err(ArgumentError::new("ssh_key", why));
            }
            if key.username.starts_with('-') {
                return Err(ArgumentError::new(
                    "ssh_key",
                    "has a username that ssh would interpret as an option",
                ));
            }
        }

        checkout::relative_path(&self.path)
            .map(drop)
            .map_err(|why| ArgumentError::new("path", why))
    }

    /// Returns the repository, with a separate directory under `storage` per revision so that a
    /// revision that fails to load does not remove the previous one's files.
    fn repository(&self, storage: PathBuf, id: &str) -> Result<GitRepository, ComponentError> {
        let url = RepositoryUrl::parse(&self.repository)?;
        let sum = Sha256::digest(format!("{url}\n{}", self.revision));
        let sum = HEXLOWER.encode(&sum[..4]);
        // The slash is the only character in a component ID that is invalid in a file name.
        let directory = format!("{}-{sum}", id.replace('/', "+"));
        let account = self.basic_auth.as_ref().map(|auth| GitCredentials {
            username: auth.username.clone(),
            password: auth.password.clone(),
        });
        Ok(GitRepository {
            url,
            revision: self.revision.clone(),
            account,
            key: self.ssh_key.clone(),
            folder: storage.join(FOLDER).join(directory),
        })
    }

    /// Reads the module from the current checkout.
    fn module(&self, repository: &GitRepository) -> Result<ModuleContent, ComponentError> {
        let files = repository.files();
        let inside = files.join(checkout::relative_path(&self.path)?);
        let shown = |path: &std::path::Path| {
            let path = path.strip_prefix(&files).unwrap_or(path);
            format!("{}@{}:{}", repository.url, self.revision, path.display())
        };
        Ok(ModuleContent {
            files: super::read_sources(&inside, shown)?,
            path: Some(files.display().to_string()),
            ..ModuleContent::default()
        })
    }
}

/// Pulls the module periodically.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    held: ModuleSlot,
    /// Why a checkout from an earlier run is in use, if it is.
    stale: Mutex<Option<String>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ModuleContent;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            arguments,
            held: ModuleSlot::new(ctx),
            stale: Mutex::default(),
        })
    }

    fn exports(&self) -> ModuleContent {
        self.held.module()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        if let Some(reason) = self.stale().take() {
            self.held.ctx.report_failure(reason, true);
        }
        let frequency = self.arguments.pull_frequency;
        if frequency.is_zero() {
            stop.cancelled().await;
            return Ok(());
        }
        // The initial pull has just happened.
        let mut pull = tokio::time::interval_at(Instant::now() + frequency, frequency);
        pull.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = pull.tick() => {}
            }
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                pulled = self.pull() => self.held.update(pulled),
            }
        }
    }
}

impl graph::ModuleSource for Component {
    fn read(_: &Arguments, _: &str) -> Option<Result<ModuleContent, ComponentError>> {
        None
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        let module = match self.pull().await {
            Ok(module) => module,
            Err(reason) => {
                let module = self.last_pulled().ok_or_else(|| reason.clone())?;
                let why = format!("{reason}; using the files from the last successful pull");
                tracing::error!(component = %self.held.ctx.id(), "{why}");
                *self.stale() = Some(why);
                module
            }
        };
        self.held.replace(module);
        Ok(())
    }
}

impl Component {
    /// Pulls the repository and reads the module.
    async fn pull(&self) -> Result<ModuleContent, ComponentError> {
        let arguments = self.arguments.clone();
        let repository = self.repository()?;
        let stop = CancellationToken::new();
        // Dropping this future cancels the pull.
        let _guard = stop.clone().drop_guard();
        let pulled = tokio::task::spawn_blocking(move || {
            if let Some(directory) = repository.folder.parent() {
                create_private_directory(directory)
                    .map_err(|error| checkout::write_error(directory, &error))?;
            }
            repository.pull(&stop)?;
            arguments.module(&repository)
        });
        match timeout(PULL_TIMEOUT, pulled).await {
            Ok(Ok(pulled)) => pulled,
            Ok(Err(error)) => Err(format!("pulling the repository failed: {error}").into()),
            Err(_) => {
                Err(format!("pulling the repository timed out after {PULL_TIMEOUT:?}").into())
            }
        }
    }

    /// Reads the module from the last successful pull, possibly of an earlier run.
    fn last_pulled(&self) -> Option<ModuleContent> {
        let repository = self.repository().ok()?;
        repository.present()?;
        self.arguments.module(&repository).ok()
    }

    fn repository(&self) -> Result<GitRepository, ComponentError> {
        let ctx = &self.held.ctx;
        let storage = ctx.services().storage();
        let storage = storage.ok_or("import.git requires a storage directory (--storage.path)")?;
        self.arguments.repository(storage.to_owned(), ctx.id())
    }

    fn stale(&self) -> parking_lot::MutexGuard<'_, Option<String>> {
        self.stale.lock()
    }
}
