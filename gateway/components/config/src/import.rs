//! Module imports: local or remote files of `declare` and `import` blocks.

pub mod file;
pub mod git;
pub mod http;
pub mod string;

use std::{fs, path::Path};

use engine::graph::{ComponentContext, ComponentError, Health, ModuleContent};
use parking_lot::Mutex;
use syntax::SourceFile;

/// Maximum number of files read from a directory. The engine enforces and reports the limit across
/// all modules; this only avoids reading a huge directory by mistake.
const FOLDER_FILES_MAX: usize = 257;

/// The current module of an import.
#[derive(Debug)]
struct ModuleSlot {
    ctx: ComponentContext,
    module: Mutex<ModuleContent>,
}

impl ModuleSlot {
    fn new(ctx: ComponentContext) -> Self {
        let module = Mutex::default();
        Self { ctx, module }
    }

    fn module(&self) -> ModuleContent {
        self.module.lock().clone()
    }

    /// Stores a module and returns whether it changed.
    fn replace(&self, new: ModuleContent) -> bool {
        let mut module = self.module.lock();
        let changed = *module != new;
        *module = new;
        changed
    }

    /// Stores the result of a refresh and reports it to the engine.
    fn update(&self, fetched: Result<ModuleContent, ComponentError>) {
        match fetched {
            Ok(module) => {
                self.ctx.report(Health::healthy("module loaded"));
                if self.replace(module) {
                    self.ctx.publish(&self.module());
                }
            }
            Err(reason) => {
                tracing::error!(component = %self.ctx.id(), "{reason}");
                let message = format!("{reason}; the previous version of the module keeps running");
                self.ctx.report_failure(message, true);
            }
        }
    }
}

/// Reads a module from a file or from all `*.alloy` files in a directory. `shown` returns each
/// file's display name.
fn read_sources(
    path: &Path,
    shown: impl Fn(&Path) -> String,
) -> Result<Vec<SourceFile>, ComponentError> {
    let unreadable = |error| format!("cannot read {}: {error}", shown(path));
    if !fs::metadata(path).map_err(unreadable)?.is_dir() {
        return Ok(vec![read_file(path, shown(path))?]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(unreadable)? {
        let file = entry.map_err(unreadable)?.path();
        let is_source = file.extension().is_some_and(|end| end == "alloy");
        if is_source && file.is_file() {
            files.push(file);
        }
        if files.len() >= FOLDER_FILES_MAX {
            break;
        }
    }
    files.sort();
    let read = |file: &std::path::PathBuf| read_file(file, shown(file));
    files.iter().map(read).collect()
}

fn read_file(path: &Path, name: String) -> Result<SourceFile, ComponentError> {
    let unreadable = |error| format!("cannot read {name}: {error}");
    let file = fs::File::open(path).map_err(unreadable)?;
    Ok(SourceFile::read(&name, file, syntax::MODULE_BYTES_MAX).map_err(unreadable)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_import_reads_alloy_files_in_name_order() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["b.alloy", "a.alloy", "c.txt"] {
            fs::write(directory.path().join(name), name).unwrap();
        }
        fs::create_dir(directory.path().join("d.alloy")).unwrap();
        let shown = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
        let files = read_sources(directory.path(), shown).unwrap();
        let names: Vec<&str> = files.iter().map(SourceFile::name).collect();
        assert_eq!(names, ["a.alloy", "b.alloy"]);
        let one = read_sources(&directory.path().join("c.txt"), shown).unwrap();
        assert_eq!(one[0].text(), "c.txt");
        assert!(read_sources(&directory.path().join("absent"), shown).is_err());
    }
}
