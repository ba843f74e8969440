//! A scripted HTTP server, and a Git HTTP server.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

/// A request that the server received.
pub(crate) struct ReceivedRequest {
    pub(crate) method: String,
    pub(crate) path: String,
    /// Header lines, with lowercase names.
    pub(crate) headers: Vec<String>,
    pub(crate) body: Vec<u8>,
}

impl ReceivedRequest {
    pub(crate) fn header(&self, name: &str) -> &str {
        let value = |line: &String| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().len());
        let found = self.headers.iter().find(|line| value(line).is_some());
        found.map_or("", |line| line[name.len() + 1..].trim())
    }
}

/// The status, headers and body of a response.
pub(crate) type HttpResponse = (u16, Vec<(&'static str, String)>, Vec<u8>);

/// Serves on loopback for as long as the test runs.
pub(crate) fn serve(
    script: impl Fn(&ReceivedRequest) -> HttpResponse + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = listener.local_addr().expect("it is bound");
    let script = Arc::new(script);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let script = script.clone();
            std::thread::spawn(move || while handle_request(&stream, &*script).is_some() {});
        }
    });
    address
}

fn handle_request(
    stream: &TcpStream,
    script: &impl Fn(&ReceivedRequest) -> HttpResponse,
) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let mut line = || {
        let mut line = String::new();
        (reader.read_line(&mut line).ok()? > 0).then(|| line.trim().to_owned())
    };
    let first = line()?;
    let mut words = first.split(' ');
    let method = words.next()?.to_owned();
    let path = words.next()?.to_owned();

    let mut headers = Vec::new();
    loop {
        let next = line()?;
        if next.is_empty() {
            break;
        }
        let (name, value) = next.split_once(':')?;
        headers.push(format!("{}:{value}", name.to_ascii_lowercase()));
    }

    let mut request = ReceivedRequest {
        method,
        path,
        headers,
        body: Vec::new(),
    };
    let length = request.header("content-length").parse().unwrap_or(0);
    request.body = vec![0; length];
    reader.read_exact(&mut request.body).ok()?;

    let (status, headers, body) = script(&request);
    let mut head = format!(
        "HTTP/1.1 {status} Answer\r\nContent-Length: {}\r\n",
        body.len()
    );
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    let mut stream = stream;
    stream.write_all(format!("{head}\r\n").as_bytes()).ok()?;
    stream.write_all(&body).ok()
}

/// Serves a repository with `git upload-pack` and basic authentication. Paths outside `/repo.git`
/// are redirected to it.
pub(crate) fn serve_git(repository: PathBuf, authorization: &'static str) -> SocketAddr {
    serve(move |request| {
        let Some(path) = request.path.strip_prefix("/repo.git/") else {
            let (_, rest) = request.path.split_once("/info/").unwrap_or_default();
            let location = ("Location", format!("/repo.git/info/{rest}"));
            return (301, vec![location], Vec::new());
        };
        if request.header("authorization") != authorization {
            let realm = ("WWW-Authenticate", "Basic realm=\"git\"".to_owned());
            return (401, vec![realm], Vec::new());
        }
        let kind = |suffix: &str| {
            let kind = format!("application/x-git-upload-pack-{suffix}");
            vec![("Content-Type", kind)]
        };
        match (request.method.as_str(), path) {
            ("GET", "info/refs?service=git-upload-pack") => {
                let mut body = b"001e# service=git-upload-pack\n0000".to_vec();
                body.extend(upload_pack(&repository, request, &["--advertise-refs"]));
                (200, kind("advertisement"), body)
            }
            ("POST", "git-upload-pack") => {
                (200, kind("result"), upload_pack(&repository, request, &[]))
            }
            _ => (404, Vec::new(), Vec::new()),
        }
    })
}

fn upload_pack(repository: &Path, request: &ReceivedRequest, arguments: &[&str]) -> Vec<u8> {
    let mut child = Command::new("git")
        .args(["upload-pack", "--stateless-rpc"])
        .args(arguments)
        .arg(repository)
        .env("GIT_PROTOCOL", request.header("git-protocol"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("this test needs git");
    let mut input = child.stdin.take().expect("stdin is piped");
    input.write_all(&request.body).expect("git reads its input");
    drop(input);
    child.wait_with_output().expect("git exits").stdout
}
