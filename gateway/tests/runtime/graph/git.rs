//! Imports from git repositories.

use std::{fs, path::Path, sync::Arc};

use corten::graph::{Engine, HealthState, Stability};
use test_support::{eventually, git::BareRepository};

use crate::graph::{
    parts::*,
    remote::{becomes, module},
    server::{serve, serve_git},
};

const FILE: &str = "modules/lib.alloy";

/// An engine that stores fetched files in this directory.
pub(crate) fn engine_with_storage(directory: &Path) -> Arc<Engine> {
    let services = services();
    services.set_storage(directory.join("data"));
    let engine = Engine::new(TABLE, Stability::GenerallyAvailable, services);
    Arc::new(engine)
}

/// A configuration that imports a repository and uses one of its components.
fn text(repository: &str, revision: &str, path: &str, instance: &str, more: &str) -> String {
    format!(
        "import.git \"lib\" {{
            repository     = \"{repository}\"
            revision       = \"{revision}\"
            path           = \"{path}\"
            pull_frequency = \"50ms\"
            {more}
        }}
        lib.pipe \"{instance}\" {{ }}"
    )
}

#[tokio::test]
async fn follows_local_repository() {
    let directory = tempfile::tempdir().unwrap();
    let repository = BareRepository::new(&directory.path().join("repo"));
    let location = repository.path.display().to_string();
    let first = repository.commit("main", &[(FILE, &module("one"))]);
    repository.tag("v1", first);
    let text = |revision: &str, path: &str| text(&location, revision, path, "g1", "");

    let engine = engine_with_storage(directory.path());
    load(&engine, &text("main", FILE)).await;
    let id = "lib.pipe.g1/test.sink.s";
    assert_eq!(seen(id).notes, ["one"]);

    let _propagation = ExportPropagation::start(&engine);
    repository.commit("main", &[(FILE, &module("two"))]);
    eventually(async || seen(id).running == 2).await;

    repository.commit("main", &[(FILE, "declare \"pipe\" {")]);
    let import = "import.git.lib";
    let unhealthy = HealthState::Unhealthy;
    becomes(&engine, import, unhealthy, "@main:modules/lib.alloy:1").await;

    // A deleted file does not stop the running module either.
    repository.commit("main", &[("other", "")]);
    becomes(&engine, import, unhealthy, "cannot read").await;
    assert_eq!(seen(id).notes, ["one", "two"]);
    assert_eq!(seen(id).stopped, 1);

    // Tags and commits are fixed revisions, and a directory is a module.
    let number = first.to_string();
    for revision in ["v1", "refs/tags/v1", &number, &number[..7]] {
        load(&engine, &text(revision, "modules")).await;
        assert_eq!(seen(id).notes.last().unwrap(), "one", "{revision}");
        load(&engine, "").await;
    }

    for (revision, path, expected) in [
        ("absent", "modules", "no tag, branch or commit \"absent\""),
        ("1234567", "modules", "no tag, branch or commit \"1234567\""),
        ("main", "absent", "@main:absent"),
    ] {
        let errors = refused(&engine, &text(revision, path)).await;
        assert!(errors.contains(expected), "{errors}");
    }
    engine.stop().await;
}

#[tokio::test]
async fn fetches_http_repository_with_credentials() {
    let directory = tempfile::tempdir().unwrap();
    let repository = BareRepository::new(&directory.path().join("repo"));
    let nested = "import.file \"deep\" { filename = file.path_join(module_path, \"deep.alloy\") }
        declare \"pipe\" { deep.pipe \"d\" { } }";
    let files = |note: &str| [("deep.alloy", module(note)), (FILE, nested.to_owned())];
    let commit = |branch: &str, note: &str| {
        let files = files(note);
        let files = files.each_ref().map(|(path, text)| (*path, text.as_str()));
        repository.commit(branch, &files)
    };
    let first = commit("main", "deep");
    repository.tag("v1", first);
    commit("release/1", "released");

    let address = serve_git(repository.path.clone(), "Basic dTpw");
    let with = |path: &str, revision: &str, password: &str| {
        let auth = format!("basic_auth {{\nusername = \"u\"\npassword = \"{password}\"\n}}");
        let url = format!("http://{address}/{path}");
        text(&url, revision, "modules", "g2", &auth)
    };
    let text = |revision: &str, password: &str| with("repo.git", revision, password);
    let engine = engine_with_storage(directory.path());

    let errors = refused(&engine, &text("main", "wrong")).await;
    assert!(errors.contains("check basic_auth"), "{errors}");
    let cause = errors.lines().next().unwrap();
    assert!(
        !cause.contains("wrong"),
        "the error contains the password: {cause}"
    );

    load(&engine, &text("main", "p")).await;
    let propagation = ExportPropagation::start(&engine);
    let id = "lib.pipe.g2/deep.pipe.d/test.sink.s";
    assert_eq!(seen(id).notes, ["deep"]);

    // Nested imports are read from the same commit, and are updated with it.
    commit("main", "deeper");
    eventually(async || seen(id).running == 2).await;
    assert_eq!(seen(id).notes, ["deep", "deeper"]);
    drop(propagation);

    let number = first.to_string();
    for (path, revision, expected) in [
        ("repo.git", "release/1", "released"),
        ("repo.git", "v1", "deep"),
        ("repo.git", &number, "deep"),
        ("repo.git", &number[..8], "deep"),
        ("moved", "main", "deeper"),
    ] {
        load(&engine, "").await;
        load(&engine, &with(path, revision, "p")).await;
        assert_eq!(seen(id).notes.last().unwrap(), expected, "{revision}");
    }
    for revision in ["absent", "1234567"] {
        let errors = refused(&engine, &text(revision, "p")).await;
        assert!(errors.contains("no tag, branch or commit"), "{errors}");
    }
    engine.stop().await;
}

#[tokio::test]
async fn unreachable_repository_keeps_cached_module() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("repo");
    let repository = BareRepository::new(&path);
    repository.commit("main", &[(FILE, &module("one"))]);
    let location = path.display().to_string();
    let text = text(&location, "main", "modules", "g3", "");

    let engine = engine_with_storage(directory.path());
    load(&engine, &text).await;
    let propagation = ExportPropagation::start(&engine);

    let moved = directory.path().join("away");
    fs::rename(&path, &moved).unwrap();
    let import = "import.git.lib";
    becomes(
        &engine,
        import,
        HealthState::Healthy,
        "the previous version of the module keeps running",
    )
    .await;
    assert_eq!(seen("lib.pipe.g3/test.sink.s").stopped, 0);

    drop(propagation);
    engine.stop().await;

    // The last pulled files are available after a restart.
    let services = services();
    services.set_storage(directory.path().join("data"));
    let engine = Arc::new(Engine::new(TABLE, Stability::GenerallyAvailable, services));
    load(&engine, &text).await;
    let _propagation = ExportPropagation::start(&engine);
    becomes(
        &engine,
        import,
        HealthState::Healthy,
        "using the files from the last successful pull",
    )
    .await;
    let id = "lib.pipe.g3/test.sink.s";
    assert_eq!(seen(id).notes, ["one", "one"]);

    fs::rename(&moved, &path).unwrap();
    repository.commit("main", &[(FILE, &module("two"))]);
    eventually(async || seen(id).notes.last().is_some_and(|note| note == "two")).await;
    becomes(&engine, import, HealthState::Healthy, "").await;
    engine.stop().await;
}

#[tokio::test]
async fn oversized_or_invalid_git_response_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let kind = (
        "Content-Type",
        "application/x-git-upload-pack-advertisement".to_owned(),
    );
    let engine = engine_with_storage(directory.path());
    let cases: [(&str, crate::graph::server::HttpResponse); 5] = [
        (
            "response has more than",
            (200, vec![kind.clone()], vec![b'0'; 65 << 20]),
        ),
        ("cannot fetch", (200, vec![kind.clone()], b"zzzz".to_vec())),
        ("cannot fetch", (200, vec![kind], Vec::new())),
        ("protocol", (200, Vec::new(), b"<html>".to_vec())),
        ("503", (503, Vec::new(), Vec::new())),
    ];
    for (expected, response) in cases {
        let address = serve(move |_| response.clone());
        let text = text(&format!("http://{address}/a.git"), "main", "a", "g4", "");
        let errors = refused(&engine, &text).await;
        assert!(errors.contains(expected), "{expected}: {errors}");
        assert!(errors.contains("import.git.lib"), "{errors}");
    }
    engine.stop().await;
}

#[test]
fn invalid_git_arguments_are_reported() {
    for (text, expected) in [
        ("repository = \"https://h/a.git\"", ""),
        ("repository = \"git@h:a.git\"", ""),
        (
            "repository = \"ssh://h/a\"\n ssh_key { username = \"u\" }",
            "",
        ),
        ("repository = \"git://h/a.git\"", "unsupported scheme git"),
        (
            "repository = \"https://h/a\"\n ssh_key { username = \"u\" }",
            "ssh_key has no effect",
        ),
        (
            "repository = \"https://h/a\"\n revision = \"HEAD\"",
            "special Git reference",
        ),
        (
            "repository = \"https://h/a\"\n revision = \"a..b\"",
            "not a valid branch, tag or commit",
        ),
        (
            "repository = \"/srv/a\"\n basic_auth { username = \"u\"\n password = \"p\" }",
            "basic_auth has no effect",
        ),
        ("repository = \"\"", "is empty"),
    ] {
        let errors = check(&format!(
            "import.git \"lib\" {{\n path = \"a.alloy\"\n {text} }}"
        ));
        assert!(errors.contains(expected), "{text}\n{errors}");
        assert_eq!(errors.is_empty(), expected.is_empty(), "{text}\n{errors}");
    }
    let errors = check("import.git \"lib\" { repository = \"/srv/a\"\n path = \"../a\" }");
    assert!(errors.contains("path must be a path inside"), "{errors}");
}
