//! Examples use real host names, ports and sockets, so they run in namespaces with only a loopback
//! interface, no other processes and an empty `/run`.

use std::{env, fs, path::Path, process::Command};

use crate::compliance::SECRET;

/// Set for the test process inside the namespaces.
const INSIDE: &str = "CORTEN_SANDBOX";

const NAMESPACES: [&str; 7] = [
    "--map-root-user",
    "--net",
    "--mount",
    "--pid",
    "--fork",
    "--mount-proc",
    "--kill-child",
];

/// Brings up loopback with SIOCSIFFLAGS, because `ip` may not be installed, and hides the host's
/// sockets.
const PREPARE: &str = r#"perl -e 'socket(S, 2, 2, 0) && ioctl(S, 0x8914, $up = pack("a16 s x22", "lo", 0x41)) or die $!' &&
    mount -t tmpfs none /run && exec "$@""#;

/// A kubeconfig for an unreachable cluster.
const KUBECONFIG: &str = "
apiVersion: v1
kind: Config
current-context: none
clusters: [{name: none, cluster: {server: 'http://127.0.0.1:1'}}]
users: [{name: none, user: {}}]
contexts: [{name: none, context: {cluster: none, user: none}}]
";

/// Reruns the calling test inside the namespaces, where `test` gets a directory and returns its
/// failures. The output must not contain the secret.
pub(crate) fn run(test: impl AsyncFnOnce(&Path) -> Vec<String>) {
    if let Some(directory) = env::var_os(INSIDE) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let faults = runtime.block_on(test(directory.as_ref()));
        runtime.shutdown_background();
        return assert!(faults.is_empty(), "\n{}", faults.join("\n"));
    }

    let name = std::thread::current().name().unwrap().to_owned();
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(NAMESPACES).args(["sh", "-c", PREPARE, "sh"]);
        command
    };
    let tried = unshare().arg("true").output();
    if !tried.as_ref().is_ok_and(|tried| tried.status.success()) {
        return test_skip::skip(format!("cannot create namespaces: {tried:?}"));
    }

    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("kubeconfig"), KUBECONFIG).unwrap();
    let output = unshare()
        .arg(env::current_exe().unwrap())
        .args(["--exact", &name, "--include-ignored", "--nocapture"])
        .current_dir(directory)
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)))
        .env(INSIDE, directory)
        .env("HOME", directory)
        .env("KUBECONFIG", directory.join("kubeconfig"))
        // With missing credential files, Azure and Google clients do not try a metadata service.
        .env("GOOGLE_APPLICATION_CREDENTIALS", directory.join("missing"))
        .env("AZURE_FEDERATED_TOKEN_FILE", directory.join("missing"))
        .envs(["AZURE_CLIENT_ID", "AZURE_TENANT_ID"].map(|name| (name, "corten")))
        .env("AWS_ACCESS_KEY_ID", "corten")
        .envs(["AWS_SECRET_ACCESS_KEY", "PASSWORD", "TOKEN"].map(|name| (name, SECRET)))
        .output()
        .unwrap();

    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    let (_, faults) = printed.split_once("panicked at").unwrap_or(("", &printed));
    assert!(output.status.success(), "{faults}");
    assert!(printed.contains("1 passed"), "{printed}");
    let leaks: Vec<&str> = printed
        .lines()
        .filter(|line| line.contains(SECRET))
        .collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}
