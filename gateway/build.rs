//! Takes the `//!` comment of each component's file into the program, for its reference page: the
//! compiler gives a module's own comment to nobody. Has the linker save memory, and says what `make` would have done
//! better.

use std::{
    collections::BTreeMap,
    env,
    fmt::Write as _,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Command,
};

/// Folders with components: what the names in them begin with, and the file with their table.
const FOLDERS: [(&str, &str, &str); 5] = [
    ("src/components", "", "mod.rs"),
    ("components/common/src", "", "table.rs"),
    ("components/loki/src", "loki.", "table.rs"),
    ("components/otelcol/src", "otelcol.", "table.rs"),
    ("components/prometheus/src", "prometheus.", "table.rs"),
];

/// How the names of the functions begin that nearly every gateway runs; `order.py` beside it writes the list.
const ORDER: &str = "package/order.txt";

fn main() -> io::Result<()> {
    let mut comments = BTreeMap::new();
    for (folder, prefix, table) in FOLDERS {
        let root = Path::new(folder);
        let table = fs::read_to_string(root.join(table))?;
        let mut files = Vec::new();
        find(root, &mut files)?;
        for file in files {
            // A component is what has a row.
            let name = format!("{prefix}{}", name(root, &file));
            if !name.is_empty() && table.contains(&format!("{name:?}")) {
                comments.insert(name, comment(&fs::read_to_string(&file)?));
            }
        }
    }
    let mut rows = String::new();
    for (name, comment) in comments {
        // Writing to a string cannot fail.
        let _ = writeln!(rows, "    ({name:?}, {comment:?}),");
    }
    let out = PathBuf::from(env::var("OUT_DIR").map_err(io::Error::other)?);
    fs::write(
        out.join("comments.rs"),
        format!("pub(super) const COMMENTS: &[(&str, &str)] = &[\n{rows}];\n"),
    )?;
    let mut cargo = io::stdout();
    for sentence in advice() {
        writeln!(cargo, "cargo::warning={sentence}")?;
    }
    if reads_packed_relocations() {
        writeln!(
            cargo,
            "cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs"
        )?;
    }
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        // Code that compilers call unlikely lies apart, in pages that are never read.
        writeln!(
            cargo,
            "cargo::rustc-link-arg-bins=-Wl,-z,keep-text-section-prefix"
        )?;
        if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
            let script = out.join("order.ld");
            fs::write(&script, linker_script(&fs::read_to_string(ORDER)?))?;
            writeln!(cargo, "cargo::rustc-link-arg-bins=-T{}", script.display())?;
            writeln!(cargo, "cargo::rerun-if-changed={ORDER}")?;
        }
    }
    writeln!(cargo, "cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR")?;
    for (folder, ..) in FOLDERS {
        writeln!(cargo, "cargo::rerun-if-changed={folder}")?;
    }
    writeln!(cargo, "cargo::rerun-if-changed=build.rs")
}

/// Has these functions, and those that run before `main`, put beside each other, so that few pages of code are resident.
/// An empty line begins a group that lies behind the one before.
fn linker_script(names: &str) -> String {
    let sections = |name: &str| match name {
        "" => ") *(\n".to_owned(),
        name => format!(".text.{name}* .text.unlikely.{name}*\n"),
    };
    let sections: String = names.lines().map(sections).collect();
    format!("SECTIONS {{ .text.hot : {{ *(.text.startup*\n{sections}) }} }} INSERT BEFORE .text;\n")
}

/// Whether the program is for this system, and that has glibc 2.36 or later. Relocations that are not packed are
/// 2 MiB of the memory of each process.
fn reads_packed_relocations() -> bool {
    let minor = || {
        let output = Command::new("getconf")
            .arg("GNU_LIBC_VERSION")
            .output()
            .ok()?;
        let version = String::from_utf8(output.stdout).ok()?;
        let minor = version.trim().strip_prefix("glibc 2.")?.split('.').next()?;
        minor.parse::<u32>().ok()
    };
    env::var_os("HOST") == env::var_os("TARGET") && minor().is_some_and(|minor| minor >= 36)
}

/// What this build lacks. `cargo install --git` knows nothing of `.cargo/config.toml` and `.ci/cargo`.
fn advice() -> Vec<&'static str> {
    let is = |name: &str, wanted: &str| env::var(name).is_ok_and(|value| value == wanted);
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    let has = |wanted: &str| features.split(',').any(|feature| feature == wanted);
    let mut advice = Vec::new();
    if is("CARGO_CFG_TARGET_ARCH", "x86_64") && !(has("sse4.2") && has("pclmulqdq")) {
        advice.push(
            "checksums of this program take ten times as long as they could: build it with \
             RUSTFLAGS=\"-C target-cpu=x86-64-v2 -C target-feature=+pclmulqdq\"",
        );
    }
    if env::var_os("ROCKSDB_LIB_DIR").is_none() {
        advice.push(
            "RocksDB is compiled file by file, which takes about 25 minutes on two cores; \
             `make build` in a checkout needs a fifth of that",
        );
    }
    advice
}

fn find(folder: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            find(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    Ok(())
}

/// The component's name, which is its file's path; that of a folder's `mod.rs` is the folder's.
fn name(root: &Path, file: &Path) -> String {
    let path = file.strip_prefix(root).unwrap_or(file).with_extension("");
    let path = match path.file_name().is_some_and(|name| name == "mod") {
        true => path.parent().unwrap_or(&path).to_owned(),
        false => path,
    };
    let steps = path.iter().map(|step| step.to_string_lossy());
    steps.collect::<Vec<_>>().join(".")
}

/// The comment at the head of a file, without its marks. Configurations in it are indented with spaces, as
/// lints want it of comments, and get the tabs that the language has.
fn comment(source: &str) -> String {
    let lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    let mut is_configuration = false;
    let lines = lines.map(|line| {
        let line = line.strip_prefix(' ').unwrap_or(line);
        if line.starts_with("```") {
            is_configuration = line == "```alloy";
        }
        let text = line.trim_start_matches("    ");
        match is_configuration {
            true => "\t".repeat((line.len() - text.len()) / 4) + text,
            false => line.to_owned(),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}
