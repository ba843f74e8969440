//! `corten fmt`: formats files in the same way as `alloy fmt`.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, chown},
    path::Path,
    process::ExitCode,
};

use syntax::SourceFile;

use super::{CommandError, fail, sources::ConfigSources};
use crate::{app::render_redacted, cli::FmtOptions};

/// Prints, rewrites or checks the formatted files.
#[expect(
    clippy::manual_try_fold,
    reason = "every file is processed, even if an earlier one fails"
)]
pub fn fmt(options: &FmtOptions) -> ExitCode {
    let mut succeeded = true;
    for path in &options.paths {
        if options.write && path == Path::new("-") {
            return fail("--write cannot be used with standard input");
        }
        let done = ConfigSources::new(Some(path.clone()))
            .read()
            .and_then(|files| {
                let done = files.iter().map(|file| format_file(options, file));
                done.fold(Ok(true), |all, one| {
                    let all = all?;
                    let one = one?;
                    Ok::<_, CommandError>(all && one)
                })
            });
        match done {
            Ok(is_same) => succeeded &= is_same,
            Err(reason) => {
                fail(reason);
                succeeded = false;
            }
        }
    }
    if succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Formats one file. Returns `false` if `--test` finds it unformatted.
fn format_file(options: &FmtOptions, source: &SourceFile) -> Result<bool, CommandError> {
    let (file, diagnostics) = syntax::parse(source);
    if diagnostics.has_errors() {
        return Err(render_redacted(&diagnostics).into());
    }
    let printed = syntax::print(&file);
    let is_same = printed == source.text();
    let name = source.name();
    let written = match (options.test, options.write) {
        (true, _) => {
            if !is_same && options.paths.len() > 1 {
                let _ = writeln!(io::stderr(), "{name}");
            }
            return Ok(is_same);
        }
        (_, true) if is_same => Ok(()),
        (_, true) => replace_file(Path::new(name), &printed),
        _ => io::stdout().write_all(printed.as_bytes()),
    };
    match written {
        Ok(()) => Ok(true),
        Err(error) => Err(format!("cannot write {name}: {error}").into()),
    }
}

/// Replaces a file's contents, atomically if its ownership can be preserved.
fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    let target = fs::canonicalize(path)?;
    let mut temporary = target.clone().into_os_string();
    temporary.push(".formatting");
    let replaced = fs::metadata(&target).and_then(|before| {
        fs::write(&temporary, text)?;
        // Set the mode last, because chown clears the setuid and setgid bits.
        chown(&temporary, Some(before.uid()), Some(before.gid()))?;
        fs::set_permissions(&temporary, before.permissions())?;
        fs::rename(&temporary, &target)
    });
    if replaced.is_err() {
        let _ = fs::remove_file(&temporary);
        return fs::write(&target, text);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn replace_preserves_owner_and_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.alloy");
        fs::write(&path, "a").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        // Only root can change to an arbitrary group.
        let is_given = chown(&path, None, Some(12)).is_ok();
        replace_file(&path, "b").unwrap();
        let after = fs::metadata(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "b");
        assert_eq!(after.mode() & 0o777, 0o640);
        assert_eq!(after.gid() == 12, is_given);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
