//! Imports from git repositories.

use std::{fs, path::Path, sync::Arc};

use corten::graph::{Engine, HealthState, Stability};
use test_support::{eventually, git::BareRepository};

use crate::{
    parts::*,
    remote::{becomes, module},
    server::{serve, serve_git},
};

const FILE: &str = "modules/lib.alloy";

/// An engine that stores fetched files in this directory.
fn keeping(folder: &Path) -> Arc<Engine> {
    let services = services();
    services.set_storage(folder.join("data"));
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
    let folder = tempfile::tempdir().unwrap();
    let repository = BareRepository::new(&folder.path().join("repo"));
    let place = repository.path.display().to_string();
    let first = repository.commit("main", &[(FILE, &module("one"))]);
    repository.tag("v1", first);
    let text = |revision: &str, path: &str| text(&place, revision, path, "g1", "");
    let engine = keeping(folder.path());
    load(&engine, &text("main", FILE)).await;
    let id = "lib.pipe.g1/test.sink.s";
    assert_eq!(seen(id).notes, ["one"]);
    let _following = ExportPropagation::of(&engine);
    repository.commit("main", &[(FILE, &module("two"))]);
    eventually(async || seen(id).running == 2).await;
    repository.commit("main", &[(FILE, "declare \"pipe\" {")]);
    let import = "import.git.lib";
    let ill = HealthState::Unhealthy;
    becomes(&engine, import, ill, "@main:modules/lib.alloy:1").await;
    // A deleted file does not stop the running module either.
    repository.commit("main", &[("other", "")]);
    becomes(&engine, import, ill, "cannot read").await;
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
        let found = refused(&engine, &text(revision, path)).await;
        assert!(found.contains(expected), "{found}");
    }
    engine.stop().await;
}

#[tokio::test]
async fn fetches_http_repository_with_credentials() {
    let folder = tempfile::tempdir().unwrap();
    let repository = BareRepository::new(&folder.path().join("repo"));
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
    let engine = keeping(folder.path());
    let found = refused(&engine, &text("main", "wrong")).await;
    assert!(found.contains("check basic_auth"), "{found}");
    let cause = found.lines().next().unwrap();
    assert!(
        !cause.contains("wrong"),
        "the error contains the password: {cause}"
    );
    load(&engine, &text("main", "p")).await;
    let following = ExportPropagation::of(&engine);
    let id = "lib.pipe.g2/deep.pipe.d/test.sink.s";
    assert_eq!(seen(id).notes, ["deep"]);
    // Nested imports are read from the same commit, and are updated with it.
    commit("main", "deeper");
    eventually(async || seen(id).running == 2).await;
    assert_eq!(seen(id).notes, ["deep", "deeper"]);
    drop(following);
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
        let found = refused(&engine, &text(revision, "p")).await;
        assert!(found.contains("no tag, branch or commit"), "{found}");
    }
    engine.stop().await;
}

#[tokio::test]
async fn unreachable_repository_keeps_cached_module() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("repo");
    let repository = BareRepository::new(&path);
    repository.commit("main", &[(FILE, &module("one"))]);
    let place = path.display().to_string();
    let text = text(&place, "main", "modules", "g3", "");
    let engine = keeping(folder.path());
    load(&engine, &text).await;
    let following = ExportPropagation::of(&engine);
    let away = folder.path().join("away");
    fs::rename(&path, &away).unwrap();
    let (import, ill) = ("import.git.lib", HealthState::Unhealthy);
    becomes(
        &engine,
        import,
        ill,
        "the previous version of the module keeps running",
    )
    .await;
    assert_eq!(seen("lib.pipe.g3/test.sink.s").stopped, 0);
    drop(following);
    engine.stop().await;
    // The last pulled files are available after a restart.
    let services = services();
    services.set_storage(folder.path().join("data"));
    let engine = Arc::new(Engine::new(TABLE, Stability::GenerallyAvailable, services));
    load(&engine, &text).await;
    let _following = ExportPropagation::of(&engine);
    becomes(
        &engine,
        import,
        ill,
        "using the files from the last successful pull",
    )
    .await;
    let id = "lib.pipe.g3/test.sink.s";
    assert_eq!(seen(id).notes, ["one", "one"]);
    fs::rename(&away, &path).unwrap();
    repository.commit("main", &[(FILE, &module("two"))]);
    eventually(async || seen(id).notes.last().is_some_and(|note| note == "two")).await;
    becomes(&engine, import, HealthState::Healthy, "").await;
    engine.stop().await;
}

#[tokio::test]
async fn oversized_or_invalid_git_response_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let kind = (
        "Content-Type",
        "application/x-git-upload-pack-advertisement".to_owned(),
    );
    let engine = keeping(folder.path());
    let answers: [(&str, crate::server::HttpResponse); 5] = [
        (
            "response has more than",
            (200, vec![kind.clone()], vec![b'0'; 65 << 20]),
        ),
        ("cannot fetch", (200, vec![kind.clone()], b"zzzz".to_vec())),
        ("cannot fetch", (200, vec![kind], Vec::new())),
        ("protocol", (200, Vec::new(), b"<html>".to_vec())),
        ("503", (503, Vec::new(), Vec::new())),
    ];
    for (expected, answer) in answers {
        let address = serve(move |_| answer.clone());
        let text = text(&format!("http://{address}/a.git"), "main", "a", "g4", "");
        let found = refused(&engine, &text).await;
        assert!(found.contains(expected), "{expected}: {found}");
        assert!(found.contains("import.git.lib"), "{found}");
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
        let found = check(&format!(
            "import.git \"lib\" {{\n path = \"a.alloy\"\n {text} }}"
        ));
        assert!(found.contains(expected), "{text}\n{found}");
        assert_eq!(found.is_empty(), expected.is_empty(), "{text}\n{found}");
    }
    let found = check("import.git \"lib\" { repository = \"/srv/a\"\n path = \"../a\" }");
    assert!(found.contains("path must be a path inside"), "{found}");
}
