//! Creates Git repositories without the `git` binary.

use std::path::{Path, PathBuf};

use gix::{
    ObjectId,
    actor::SignatureRef,
    objs::{
        Kind, Tree,
        tree::{Entry, EntryKind},
    },
    refs::transaction::PreviousValue,
};

/// A fixed author and time.
fn author() -> SignatureRef<'static> {
    SignatureRef {
        name: "t".into(),
        email: "t@localhost".into(),
        time: "1700000000 +0000",
    }
}

/// A repository without a working tree.
pub struct BareRepository {
    store: gix::Repository,
    pub path: PathBuf,
}

impl BareRepository {
    pub fn new(path: &Path) -> Self {
        std::fs::create_dir_all(path).unwrap();
        let store = gix::ThreadSafeRepository::init_opts(
            path,
            gix::create::Kind::Bare,
            gix::create::Options::default(),
            gix::open::Options::isolated(),
        );
        Self {
            store: store.unwrap().to_thread_local(),
            path: path.to_owned(),
        }
    }

    /// Commits exactly these files to a branch. A path can have one directory.
    pub fn commit(&self, branch: &str, files: &[(&str, &str)]) -> ObjectId {
        let blob = |text: &str| self.store.write_blob(text).unwrap().detach();
        let mut top = Vec::new();
        let mut below = std::collections::BTreeMap::new();
        for (path, text) in files {
            match path.split_once('/') {
                None => top.push(entry(path, EntryKind::Blob, blob(text))),
                Some((directory, name)) => {
                    let inside: &mut Vec<Entry> = below.entry(directory).or_default();
                    inside.push(entry(name, EntryKind::Blob, blob(text)));
                }
            }
        }
        for (directory, entries) in below {
            top.push(entry(directory, EntryKind::Tree, self.tree(entries)));
        }
        let tree = self.tree(top);
        let name = format!("refs/heads/{branch}");
        let parent = self.store.try_find_reference(name.as_str()).unwrap();
        let parent = parent.map(|mut reference| reference.peel_to_id().unwrap().detach());
        let commit =
            self.store
                .commit_as(author(), author(), name.as_str(), "a commit", tree, parent);
        commit.unwrap().detach()
    }

    fn tree(&self, mut entries: Vec<Entry>) -> ObjectId {
        entries.sort();
        self.store.write_object(Tree { entries }).unwrap().detach()
    }

    /// Creates an annotated tag.
    pub fn tag(&self, name: &str, commit: ObjectId) {
        let tagged = self.store.tag(
            name,
            commit,
            Kind::Commit,
            Some(author()),
            "a tag",
            PreviousValue::MustNotExist,
        );
        tagged.unwrap();
    }
}

fn entry(name: &str, kind: EntryKind, oid: ObjectId) -> Entry {
    Entry {
        mode: kind.into(),
        filename: name.into(),
        oid,
    }
}
