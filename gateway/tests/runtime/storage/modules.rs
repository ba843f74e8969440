//! Modules in the `corten` binary: the admin API lists their components, and their queues survive
//! restarts.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    time::Duration,
};

use http::Method;
use loadtest::ports;
use test_support::{TIMEOUT, wait_until};

/// The exporter inside the custom component.
const EXPORTER: &str = "lib.to.backend/otelcol.exporter.otlphttp.default";

const LIBRARY: &str = "
declare \"to\" {
    argument \"url\" { }

    otelcol.exporter.otlphttp \"default\" {
        client {
            endpoint    = argument.url.value
            compression = \"none\"
        }

        retry_on_failure {
            initial_interval = \"100ms\"
            max_interval     = \"200ms\"
        }
    }

    export \"input\" {
        value = otelcol.exporter.otlphttp.default.input
    }
}
";

fn configuration(receiver: SocketAddr, backend: SocketAddr) -> String {
    format!(
        "import.file \"lib\" {{
            filename = file.path_join(module_path, \"lib\")
        }}

        lib.to \"backend\" {{
            url = \"http://{backend}\"
        }}

        otelcol.receiver.otlp \"default\" {{
            http {{
                endpoint = \"{receiver}\"
            }}

            output {{
                logs = [lib.to.backend.input]
            }}
        }}"
    )
}

/// A gateway with its files.
struct Gateway {
    directory: tempfile::TempDir,
    program: test_support::Gateway,
    receiver: SocketAddr,
    backend: SocketAddr,
}

impl Gateway {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [receiver, backend] = ports::free(2).unwrap()[..] else {
            panic!("expected two ports");
        };
        std::fs::create_dir(directory.path().join("lib")).unwrap();
        std::fs::write(directory.path().join("lib/to.alloy"), LIBRARY).unwrap();
        let configuration = configuration(receiver, backend);
        let program = test_support::Gateway::start(directory.path(), &configuration, &[]);
        Self {
            program: program.await.unwrap(),
            directory,
            receiver,
            backend,
        }
    }

    async fn get(&self, path: &str) -> (u16, String) {
        self.program.get(path).await.unwrap()
    }

    async fn json(&self, path: &str) -> serde_json::Value {
        let (status, text) = self.get(path).await;
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Sends one log line and returns the response status.
    async fn send(&self, line: &str) -> u16 {
        let body = serde_json::json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [
            { "body": { "stringValue": line } }
        ] }] }] });
        let json = [("content-type", "application/json")];
        let address = self.receiver.to_string();
        let body = body.to_string();
        let response =
            test_support::http_request(&address, Method::POST, "/v1/logs", &json, body).await;
        response.unwrap().0
    }
}

/// Starts a backend that accepts everything, and returns the request bodies.
fn start_backend(address: SocketAddr) -> mpsc::Receiver<Vec<u8>> {
    let listener = TcpListener::bind(address).unwrap();
    let (sender, bodies) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let sender = sender.clone();
            std::thread::spawn(move || while handle_request(&stream, &sender).is_some() {});
        }
    });
    bodies
}

fn handle_request(stream: &TcpStream, bodies: &mpsc::Sender<Vec<u8>>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let mut length = 0;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).ok()? == 0 {
            return None;
        }
        let line = line.trim().to_ascii_lowercase();
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        }
        if line.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    bodies.send(body).ok()?;
    let response =
        "HTTP/1.1 200 OK\r\nContent-Type: application/x-protobuf\r\nContent-Length: 0\r\n\r\n";
    let mut stream = stream;
    stream.write_all(response.as_bytes()).ok()
}

fn contains_line(body: &[u8], line: &str) -> bool {
    body.windows(line.len())
        .any(|window| window == line.as_bytes())
}

#[tokio::test]
async fn admin_api_lists_modules_as_alloy_does() {
    let gateway = Gateway::start().await;
    let all = gateway.json("/api/v0/web/components").await;
    let listed: Vec<_> = all.as_array().unwrap().iter().collect();
    assert_eq!(
        listed.len(),
        2,
        "imports and module contents must not be listed: {all}"
    );
    assert_eq!(listed[0]["localID"], "lib.to.backend");
    assert_eq!(listed[0]["moduleID"], "");
    assert_eq!(listed[0]["name"], "lib.to");
    assert_eq!(listed[0]["label"], "backend");
    assert_eq!(listed[0]["createdModuleIDs"][0], "lib.to.backend");
    assert_eq!(
        listed[0]["referencedBy"][0],
        "otelcol.receiver.otlp.default"
    );
    let inside = gateway
        .json("/api/v0/web/modules/lib.to.backend/components")
        .await;
    assert_eq!(inside.as_array().unwrap().len(), 1, "{inside}");
    assert_eq!(inside[0]["localID"], "otelcol.exporter.otlphttp.default");
    assert_eq!(inside[0]["moduleID"], "lib.to.backend");
    let detail = gateway
        .json(&format!("/api/v0/web/components/{EXPORTER}"))
        .await;
    assert_eq!(detail["health"]["state"], "healthy");
    assert_eq!(detail["arguments"][0]["name"], "client");
    let endpoint = &detail["arguments"][0]["body"][0]["value"]["value"];
    assert_eq!(*endpoint, format!("http://{}", gateway.backend));
    let custom = gateway.json("/api/v0/web/components/lib.to.backend").await;
    assert_eq!(custom["arguments"][0]["name"], "url");
    assert_eq!(custom["arguments"][0]["value"]["value"], *endpoint);
    assert_eq!(custom["exports"][0]["name"], "input");
    let (status, text) = gateway.get("/api/v0/web/modules/absent/components").await;
    assert_eq!((status, text.as_str()), (500, "module not found\n"));
    assert_eq!(gateway.get("/-/healthy").await.0, 200);

    // An invalid module update is reported, and its components keep running.
    let library = gateway.directory.path().join("lib/to.alloy");
    std::fs::write(&library, "declare \"to\" {").unwrap();
    wait_until(async || gateway.get("/-/healthy").await.0 == 500).await;
    let healthy = gateway.get("/-/healthy").await;
    assert_eq!(
        healthy,
        (500, "unhealthy components: import.file.lib\n".to_owned())
    );
    assert_eq!(gateway.send("still taken").await, 200);
}

#[tokio::test]
async fn queue_in_a_module_survives_a_kill() {
    let mut gateway = Gateway::start().await;
    assert_eq!(gateway.send("before the kill").await, 200);
    let (_, metrics) = gateway.get("/metrics").await;
    let queued = metrics
        .lines()
        .find(|line| line.starts_with("corten_queue_items{") && line.contains(EXPORTER));
    assert!(
        queued.is_some_and(|line| line.ends_with(" 1.0")),
        "{queued:?}\n{metrics}"
    );
    gateway.program.process.kill().await.unwrap();
    gateway.program.process.restart().unwrap();
    gateway.program.ready().await.unwrap();
    let bodies = start_backend(gateway.backend);
    let body = bodies.recv_timeout(TIMEOUT).unwrap();
    assert!(contains_line(&body, "before the kill"));
    assert_eq!(gateway.send("after the kill").await, 200);
    let body = bodies.recv_timeout(TIMEOUT).unwrap();
    assert!(contains_line(&body, "after the kill"));
    let log = gateway.program.log();
    assert!(!log.contains("not in the configuration"), "{log}");
}

#[tokio::test]
async fn backlog_of_renamed_component_is_delivered() {
    let gateway = Gateway::start().await;
    assert_eq!(gateway.send("before the reload").await, 200);
    let renamed = configuration(gateway.receiver, gateway.backend)
        .replace("lib.to \"backend\"", "lib.to \"store\"")
        .replace("lib.to.backend.input", "lib.to.store.input");
    std::fs::write(gateway.directory.path().join("config.alloy"), renamed).unwrap();
    assert_eq!(gateway.get("/-/reload").await.0, 200);
    assert_eq!(gateway.send("after the reload").await, 200);
    let taken = start_backend(gateway.backend);
    // The lines can arrive in one request or in two.
    let mut bodies: Vec<u8> = Vec::new();
    for line in ["before the reload", "after the reload"] {
        while !contains_line(&bodies, line) {
            bodies.extend(taken.recv_timeout(TIMEOUT).expect(line));
        }
    }
    let log = gateway.program.log();
    assert!(!log.contains("not in the configuration"), "{log}");
}

#[tokio::test]
async fn late_commit_for_renamed_component_is_delivered() {
    let gateway = Gateway::start().await;
    // The request waits for this backend, and is committed after its response.
    let slow = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let unqueued = format!(
        "otelcol.exporter.otlphttp \"slow\" {{
            client {{ endpoint = \"http://{}\" }}
            sending_queue {{ enabled = false }}
        }}\n",
        slow.local_addr().unwrap()
    );

    let load = async |name: &str| {
        let inputs = format!("lib.to.{name}.input, otelcol.exporter.otlphttp.slow.input");
        let text = configuration(gateway.receiver, gateway.backend)
            .replace("lib.to \"backend\"", &format!("lib.to {name:?}"))
            .replace("lib.to.backend.input", &inputs);
        let path = gateway.directory.path().join("config.alloy");
        std::fs::write(path, unqueued.clone() + &text).unwrap();
        assert_eq!(gateway.get("/-/reload").await.0, 200);
    };

    load("backend").await;
    let bodies = start_backend(gateway.backend);

    let rename = async {
        let (mut stream, _) = slow.accept().await.unwrap();
        let response = async {
            tokio::time::sleep(Duration::from_millis(2500)).await;
            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
            let written = tokio::io::AsyncWriteExt::write_all(&mut stream, response);
            written.await.unwrap();
        };
        tokio::join!(load("store"), response);
        stream
    };
    let (status, _open) = tokio::join!(gateway.send("under way"), rename);
    assert_eq!(status, 200);
    assert!(contains_line(
        &bodies.recv_timeout(TIMEOUT).unwrap(),
        "under way"
    ));
}
