//! Resolves a revision, fetches it if it has changed, and checks it out.
//!
//! `repo` is a symlink to a sibling directory with the current commit's files, so switching commits
//! is atomic.

use std::{
    collections::BTreeMap,
    fs, io,
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, atomic::AtomicBool},
};

use engine::graph::ComponentError;
use engine::net::dial::format_error_chain;
use gix::{
    ObjectId, Repository as Store,
    progress::Discard,
    remote::{
        Direction,
        fetch::{Shallow, Tags},
    },
};
use gix_transport::{
    Protocol,
    client::blocking_io::{Transport as Talk, http::Transport},
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{
    SshKey,
    checkout::{write_error, write_tree},
    ssh::SshSession,
    url::{GitCredentials, RepositoryUrl},
    web::GitHttpTransport,
};

/// Name prefix of a commit's checkout directory.
const COMMIT: &str = "commit-";

/// Refspecs that fetch all branches and tags under their own names.
const ALL: [&str; 2] = ["+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"];

/// Serializes pulls per directory: during a reload, the old and the new component may pull
/// concurrently.
static FOLDERS: LazyLock<Mutex<BTreeMap<PathBuf, Arc<Mutex<()>>>>> = LazyLock::new(Mutex::default);

/// A repository and its checkout directory.
#[derive(Debug)]
pub(super) struct GitRepository {
    pub(super) url: RepositoryUrl,
    pub(super) revision: String,
    pub(super) account: Option<GitCredentials>,
    pub(super) key: Option<SshKey>,
    pub(super) folder: PathBuf,
}

/// The result of a fetch request.
enum FetchResult {
    Nothing,
    Commit(ObjectId),
}

impl GitRepository {
    /// The path of the checked-out files.
    pub(super) fn files(&self) -> PathBuf {
        self.folder.join("repo")
    }

    /// The commit that is checked out, if any.
    pub(super) fn present(&self) -> Option<ObjectId> {
        let target = fs::read_link(self.files()).ok()?;
        let commit = target.to_str()?.strip_prefix(COMMIT)?.to_owned();
        let commit = ObjectId::from_hex(commit.as_bytes()).ok()?;
        self.files().is_dir().then_some(commit)
    }

    /// Fetches the revision if necessary and checks it out.
    ///
    /// # Errors
    /// Fails if the fetch or checkout fails. The existing checkout is left unchanged.
    pub(super) fn pull(&self, stop: &CancellationToken) -> Result<(), ComponentError> {
        let lock = {
            let mut folders = FOLDERS.lock();
            folders.entry(self.folder.clone()).or_default().clone()
        };
        let _alone = lock.lock();
        let present = self.present();
        let found = match &self.url {
            RepositoryUrl::Here(path) => {
                let store = open_store(path)?;
                let commit = self.find(&store)?;
                Some((store, commit))
            }
            _ => self.fetch(present, stop)?,
        };
        match found {
            Some((store, commit)) if present != Some(commit) => self.put(&store, commit),
            _ => Ok(()),
        }
    }

    /// Replaces the current checkout with this commit.
    fn put(&self, store: &Store, commit: ObjectId) -> Result<(), ComponentError> {
        let object = store.find_object(commit).map_err(format_error_chain)?;
        let tree = object.peel_to_tree().map_err(format_error_chain)?.id;
        let failed = |error| write_error(&self.folder, &error);
        let next = self.folder.join("next");
        let link = self.folder.join("link");
        remove_path(&next).map_err(failed)?;
        fs::create_dir_all(&self.folder).map_err(failed)?;
        write_tree(store, tree, &next)?;
        let name = format!("{COMMIT}{commit}");
        remove_path(&self.folder.join(&name)).map_err(failed)?;
        fs::rename(&next, self.folder.join(&name)).map_err(failed)?;
        remove_path(&link).map_err(failed)?;
        std::os::unix::fs::symlink(&name, &link).map_err(failed)?;
        fs::rename(&link, self.files()).map_err(failed)?;
        self.tidy(&name);
        Ok(())
    }

    /// Removes old checkouts and the temporary object store. Errors are ignored because leftovers
    /// are harmless.
    fn tidy(&self, present: &str) {
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name.starts_with(COMMIT) && name != present || name == "objects.git" {
                let _ = remove_path(&entry.path());
            }
        }
    }

    /// Resolves the revision in a local repository.
    fn find(&self, store: &Store) -> Result<ObjectId, ComponentError> {
        for name in self.names() {
            let found = store
                .try_find_reference(name.as_str())
                .map_err(format_error_chain)?;
            if let Some(mut found) = found {
                return Ok(found.peel_to_id().map_err(format_error_chain)?.detach());
            }
        }
        self.commit_in(store).ok_or_else(|| self.unknown().into())
    }

    /// Fetches the revision. Returns `None` if it is already checked out.
    fn fetch(
        &self,
        present: Option<ObjectId>,
        stop: &CancellationToken,
    ) -> Result<Option<(Store, ObjectId)>, ComponentError> {
        let commit = self.commit();
        if present.is_some() && present == commit {
            return Ok(None);
        }

        let store = self.empty_store()?;
        let receive = |specs: &[String], is_shallow, present| {
            self.receive(&store, specs, is_shallow, present, stop)
        };
        if let Some(commit) = commit
            && receive(&[commit.to_string()], true, None).is_ok()
            && store.has_object(commit)
        {
            return Ok(Some((store, commit)));
        }
        match receive(&self.names(), true, present)? {
            FetchResult::Commit(id) if present == Some(id) => return Ok(None),
            FetchResult::Commit(id) => return Ok(Some((store, id))),
            FetchResult::Nothing => {}
        }

        if !self.may_be_commit() {
            return Err(self.unknown().into());
        }
        // The hash may be abbreviated, and servers need not support fetching by hash.
        let is_present = |id: &ObjectId| id.to_string().starts_with(&self.revision);
        if present.as_ref().is_some_and(is_present) {
            return Ok(None);
        }
        receive(&ALL.map(str::to_owned), false, None)?;
        let commit = self.commit_in(&store).ok_or_else(|| self.unknown())?;
        Ok(Some((store, commit)))
    }

    /// Requests references from the server, and their objects unless the first one is already
    /// checked out.
    fn receive(
        &self,
        store: &Store,
        specs: &[String],
        is_shallow: bool,
        present: Option<ObjectId>,
        stop: &CancellationToken,
    ) -> Result<FetchResult, String> {
        let failed = |error: String| format!("cannot fetch {}: {error}", self.url);
        let wanted = FetchRequest {
            store,
            specs,
            is_shallow,
            present,
        };

        match &self.url {
            RepositoryUrl::Web(url, account) => {
                let account = self.account.as_ref().or(account.as_ref());
                let web = GitHttpTransport::new(account, stop)
                    .map_err(|error| failed(error.to_string()))?;
                let address = gix::url::parse(url.as_str())
                    .map_err(|error| failed(format_error_chain(error)))?;
                let transport = Transport::new_http(web, address, Protocol::V2, false);
                wanted.receive(url, transport).map_err(failed)
            }
            RepositoryUrl::Ssh(address) => {
                let opened = SshSession::open(address, self.key.as_ref(), &self.folder, stop);
                let (session, transport) = opened.map_err(|error| failed(error.to_string()))?;
                let url = address.to_bstring().to_string();
                let received = wanted.receive(&url, transport);
                received.map_err(|error| failed(session.explain(error)))
            }
            RepositoryUrl::Here(_) => Err(failed(
                "cannot fetch a local repository over the network".to_owned(),
            )),
        }
    }

    /// The references that the revision may name, in order of precedence.
    fn names(&self) -> Vec<String> {
        let revision = &self.revision;
        let mut names = vec![
            format!("refs/tags/{revision}"),
            format!("refs/heads/{revision}"),
        ];
        // Also accept full reference names and remote-tracking branch names.
        if revision.starts_with("refs/") {
            names.push(revision.clone());
        }
        if let Some(branch) = revision.strip_prefix("origin/") {
            names.push(format!("refs/heads/{branch}"));
        }
        names
    }

    /// The revision as a commit ID, if it is a full hash.
    fn commit(&self) -> Option<ObjectId> {
        ObjectId::from_hex(self.revision.as_bytes()).ok()
    }

    /// Whether the revision could be a full or abbreviated commit hash.
    fn may_be_commit(&self) -> bool {
        gix::hash::Prefix::from_hex(&self.revision).is_ok()
    }

    /// Looks up the revision in `store` as a full or abbreviated commit hash.
    fn commit_in(&self, store: &Store) -> Option<ObjectId> {
        let prefix = gix::hash::Prefix::from_hex(&self.revision).ok()?;
        let found = store.objects.lookup_prefix(prefix, None).ok()??;
        let id = found.ok()?;
        store.find_commit(id).ok().map(|commit| commit.id)
    }

    fn unknown(&self) -> String {
        let url = &self.url;
        let revision = &self.revision;
        format!("{url} has no tag, branch or commit {revision:?}: set revision to one that it has")
    }

    /// Creates an empty bare repository.
    fn empty_store(&self) -> Result<Store, String> {
        let directory = self.folder.join("objects.git");
        let failed = |error| write_error(&directory, &error);
        remove_path(&directory).map_err(failed)?;
        fs::create_dir_all(&directory).map_err(failed)?;
        let store = gix::ThreadSafeRepository::init_opts(
            &directory,
            gix::create::Kind::Bare,
            gix::create::Options::default(),
            gix::open::Options::isolated(),
        );
        Ok(store.map_err(format_error_chain)?.to_thread_local())
    }
}

/// A fetch request.
struct FetchRequest<'a> {
    store: &'a Store,
    specs: &'a [String],
    /// Whether to omit history.
    is_shallow: bool,
    /// The checked-out commit, which need not be fetched again.
    present: Option<ObjectId>,
}

impl FetchRequest<'_> {
    fn receive(&self, url: &str, transport: impl Talk) -> Result<FetchResult, String> {
        let specs = self.specs.iter().map(String::as_str);
        let remote = self.store.remote_at(url).map_err(format_error_chain)?;
        let remote = remote.with_fetch_tags(Tags::None);
        let remote = remote
            .with_refspecs(specs, Direction::Fetch)
            .map_err(format_error_chain)?;
        let connection = remote.to_connection_with_transport(transport);
        // Never prompt for credentials: the process is not interactive.
        let connection = connection.with_credentials(|_| Ok(None));
        let prepared = connection.prepare_fetch(Discard, Default::default());
        let prepared = prepared.map_err(format_error_chain)?;

        let mappings = &prepared.ref_map().mappings;
        let named = |spec: &String| {
            let is_it = |name: &gix::bstr::BStr| name == spec.as_str();
            let mut mappings = mappings.iter();
            mappings.find(|mapping| mapping.remote.as_name().is_some_and(is_it))
        };
        let first = self.specs.iter().find_map(named).or(mappings.first());
        let Some(first) = first.and_then(|mapping| mapping.remote.peeled_id()) else {
            return Ok(FetchResult::Nothing);
        };
        let first = first.to_owned();
        if self.present == Some(first) {
            return Ok(FetchResult::Commit(first));
        }

        let prepared = if self.is_shallow {
            prepared.with_shallow(Shallow::DepthAtRemote(NonZeroU32::MIN))
        } else {
            prepared
        };
        let received = prepared.receive(Discard, &AtomicBool::new(false));
        received.map_err(format_error_chain)?;
        Ok(FetchResult::Commit(first))
    }
}

fn open_store(path: &Path) -> Result<Store, String> {
    let opened = gix::open_opts(path, gix::open::Options::isolated());
    opened.map_err(|error| {
        format!(
            "cannot open {}: {}",
            path.display(),
            format_error_chain(error)
        )
    })
}

/// Removes a file, symlink or directory tree, if it exists.
fn remove_path(path: &Path) -> io::Result<()> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
