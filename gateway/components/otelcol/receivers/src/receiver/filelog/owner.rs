//! The `log.file.*` attributes of records.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

use stanza::{FILE_PATH, Map, Value};

/// Selects the file attributes to add to records.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
pub(super) struct FileAttributes {
    /// Whether to add the file name as `log.file.name`.
    #[attr(default = true)]
    include_file_name: bool,
    /// Whether to add the file name after resolving symbolic links as `log.file.name_resolved`.
    #[attr(default = false)]
    include_file_name_resolved: bool,
    /// Whether to add the file's group as `log.file.owner.group.name`.
    #[attr(default = false)]
    include_file_owner_group_name: bool,
    /// Whether to add the file's owner as `log.file.owner.name`.
    #[attr(default = false)]
    include_file_owner_name: bool,
    /// Whether to add the file path as `log.file.path`.
    #[attr(default = false)]
    include_file_path: bool,
    /// Whether to add the file path after resolving symbolic links as `log.file.path_resolved`.
    #[attr(default = false)]
    include_file_path_resolved: bool,
    /// Whether to add the file's permissions, such as `644`, as `log.file.permissions`.
    #[attr(default = false)]
    include_file_permissions: bool,
    /// Whether to add the record's number within the file as `log.file.record_number`.
    #[attr(default = false)]
    pub(super) include_file_record_number: bool,
    /// Whether to add the byte offset of the record's first line as `log.file.record_offset`.
    #[attr(default = false)]
    pub(super) include_file_record_offset: bool,
}

impl FileAttributes {
    /// Returns the attributes for all records of a file. This performs blocking I/O.
    pub(super) fn for_path(self, path: &str) -> Map<String, Value> {
        let mut attributes = Map::new();
        let mut set = |name: &str, value: String| attributes.insert(name.to_owned(), value.into());
        let name = |path: &Path| {
            path.file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned()
        };

        if self.include_file_name {
            set("log.file.name", name(Path::new(path)));
        }
        if self.include_file_path {
            set(FILE_PATH, path.to_owned());
        }

        let resolves = self.include_file_name_resolved || self.include_file_path_resolved;
        if resolves && let Ok(resolved) = fs::canonicalize(path) {
            if self.include_file_name_resolved {
                set("log.file.name_resolved", name(&resolved));
            }
            if self.include_file_path_resolved {
                set(
                    "log.file.path_resolved",
                    resolved.to_string_lossy().into_owned(),
                );
            }
        }

        let needs_metadata = self.include_file_owner_name
            || self.include_file_owner_group_name
            || self.include_file_permissions;
        if needs_metadata && let Ok(metadata) = fs::metadata(path) {
            if self.include_file_owner_name {
                set(
                    "log.file.owner.name",
                    lookup_name("/etc/passwd", metadata.uid()),
                );
            }
            if self.include_file_owner_group_name {
                set(
                    "log.file.owner.group.name",
                    lookup_name("/etc/group", metadata.gid()),
                );
            }
            if self.include_file_permissions {
                let permissions = metadata.permissions().mode() & 0o777;
                set("log.file.permissions", format!("{permissions:03o}"));
            }
        }
        attributes
    }
}

/// Looks up an ID in `/etc/passwd` or `/etc/group`, and returns the ID itself if it has no name.
fn lookup_name(table: &str, id: u32) -> String {
    let table = fs::read_to_string(table).unwrap_or_default();
    let id = id.to_string();
    let name = table.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1) == Some(&id)).then(|| name.to_owned())
    });
    name.unwrap_or(id)
}
