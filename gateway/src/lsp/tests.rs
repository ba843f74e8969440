//! Tests the language server through the protocol.

use std::thread::JoinHandle;

use lsp_server::RequestId;
use serde_json::json;

use super::*;

const URI: &str = "file:///conf%20d/a.alloy";

const PIPELINE: &str = "\
otelcol.receiver.otlp \"in\" {
	grpc { }

	output {
		logs = [otelcol.exporter.debug.out.input]
	}
}

// \u{1F600} columns behind this count in UTF-16
otelcol.exporter.debug \"out\" { /* \u{1F600} */ verbosity = \"basc\" }
";

/// A mock editor whose server runs in a thread.
struct MockEditor {
    connection: Connection,
    server: Option<JoinHandle<Result<(), CommandError>>>,
    last: i32,
}

impl MockEditor {
    fn start(includes_siblings: bool) -> Self {
        let (server, connection) = Connection::memory();
        let options = ServerOptions {
            stability: Stability::GenerallyAvailable,
            folder: includes_siblings,
        };
        let server = Some(std::thread::spawn(move || serve(&server, options)));
        let mut editor = Self {
            connection,
            server,
            last: 0,
        };
        let item = json!({ "completionItem": { "snippetSupport": true } });
        let capabilities = json!({ "textDocument": { "completion": item } });
        let params = json!({ "capabilities": capabilities });
        let offered = editor.request("initialize", params).unwrap();
        assert_eq!(offered["capabilities"]["hoverProvider"], true);
        editor.notify("initialized", json!({}));
        editor
    }

    fn notify(&self, method: &str, params: Value) {
        let notification = Notification::new(method.to_owned(), params);
        let message = Message::Notification(notification);
        self.connection.sender.send(message).unwrap();
    }

    fn request(&mut self, method: &str, params: Value) -> Result<Value, String> {
        self.last += 1;
        let id = RequestId::from(self.last);
        let request = Request::new(id.clone(), method.to_owned(), params);
        let message = Message::Request(request);
        self.connection.sender.send(message).unwrap();
        loop {
            if let Message::Response(response) = self.next() {
                assert_eq!(response.id, id);
                return response.response_result.map_err(|error| error.message);
            }
        }
    }

    fn next(&self) -> Message {
        let wait = Duration::from_secs(10);
        self.connection.receiver.recv_timeout(wait).unwrap()
    }

    fn open(&self, uri: &str, text: &str) {
        let document = json!({
            "uri": uri, "languageId": "alloy", "version": 1, "text": text,
        });
        self.notify("textDocument/didOpen", json!({ "textDocument": document }));
    }

    fn change(&self, text: &str) {
        let document = json!({ "uri": URI, "version": 2 });
        let changes = json!([{ "text": text }]);
        let params = json!({ "textDocument": document, "contentChanges": changes });
        self.notify("textDocument/didChange", params);
    }

    /// Waits for the next diagnostics and returns them with their document URI.
    fn diagnostics(&self) -> (String, Vec<Value>) {
        loop {
            if let Message::Notification(found) = self.next() {
                assert_eq!(found.method, PublishDiagnostics::METHOD);
                let list = found.params["diagnostics"].as_array().unwrap().clone();
                return (found.params["uri"].as_str().unwrap().to_owned(), list);
            }
        }
    }

    /// Replaces the document with `text` and sends a request for the position of its `|`.
    fn at(&mut self, method: &str, text: &str) -> Value {
        let offset = text.find('|').unwrap();
        let source = syntax::SourceFile::new("t", text.replacen('|', "", 1));
        self.change(source.text());
        let position = position::position(&source, offset as u32);
        let document = json!({ "uri": URI });
        let params = json!({ "textDocument": document, "position": position });
        self.request(method, params).unwrap()
    }

    fn stop(mut self) {
        self.request("shutdown", Value::Null).unwrap();
        self.notify("exit", Value::Null);
        let served = self.server.take().unwrap().join().unwrap();
        served.unwrap();
    }
}

fn item_labels(items: &Value) -> Vec<&str> {
    let items = items.as_array().unwrap();
    items
        .iter()
        .map(|item| item["label"].as_str().unwrap())
        .collect()
}

#[test]
fn diagnostics_have_positions_and_clear_when_fixed() {
    let editor = MockEditor::start(false);
    editor.open(URI, PIPELINE);
    let (uri, found) = editor.diagnostics();
    assert_eq!(uri, URI);
    assert_eq!(found.len(), 1, "{found:?}");
    let message = found[0]["message"].as_str().unwrap();
    assert!(message.contains("must be \"basic\""), "{message}");
    // The preceding comment contains a surrogate pair.
    let start = &found[0]["range"]["start"];
    let column = "otelcol.exporter.debug \"out\" { /* 12 */ verbosity = ".len();
    assert_eq!(
        (start["line"].as_u64(), start["character"].as_u64()),
        (Some(9), Some(column as u64))
    );
    editor.change(&PIPELINE.replace("basc", "basic"));
    assert_eq!(editor.diagnostics().1, Vec::<Value>::new());
    // A burst of changes is checked once.
    for text in ["a", "a.b", "logging { }"] {
        editor.change(text);
    }
    assert_eq!(editor.diagnostics().1, Vec::<Value>::new());
    editor.notify(
        "textDocument/didClose",
        json!({ "textDocument": { "uri": URI } }),
    );
    assert_eq!(editor.diagnostics().1, Vec::<Value>::new());
    editor.stop();
}

#[test]
fn hover_shows_the_reference() {
    let mut editor = MockEditor::start(false);
    editor.open(URI, "");
    let before = "otelcol.exporter.debug \"out\" { }\n";
    let after = "\n";
    for (text, expected) in [
        (
            "otelcol.expor|ter.otlp \"x\" { }",
            "Sends telemetry to a backend with OTLP over gRPC",
        ),
        (
            "otelcol.exporter.otlp \"x\" {\n\tclient {\n\t\tend|point = 1\n\t}\n}",
            "(string, required)",
        ),
        (
            "otelcol.receiver.otlp \"x\" {\n\toutput {\n\t\tlogs = [otelcol.exporter.debug.out.in|put]\n\t}\n}",
            "capsule(otelcol.Consumer)",
        ),
        (
            "declare \"c\" {\n\totelcol.exporter.otlp \"x\" {\n\t\tclient {\n\t\t\tend|point = 1\n\t\t}\n\t}\n}",
            "(string, required)",
        ),
        (
            "otelcol.exporter.data|dog \"x\" { }",
            "Corten does not have it yet",
        ),
    ] {
        let found = editor.at(HoverRequest::METHOD, &format!("{before}{text}{after}"));
        let value = found["contents"]["value"].as_str().unwrap_or_default();
        assert!(value.contains(expected), "{text}: {found}");
    }

    let nothing = editor.at(HoverRequest::METHOD, "// comm|ent\n");
    assert!(nothing.is_null(), "{nothing}");
    editor.stop();
}

#[test]
fn completion_depends_on_context() {
    let mut editor = MockEditor::start(false);
    editor.open(URI, "");
    let inside = |text: &str| {
        format!("otelcol.exporter.debug \"out\" {{ }}\notelcol.auth.basic \"b\" {{ }}\n{text}")
    };
    for (text, offered, absent) in [
        ("otelcol.exp|", "otelcol.exporter.otlp", "client"),
        (
            "otelcol.exporter.otlp \"x\" {\n\tcl|\n}",
            "client",
            "otelcol.exporter.otlp",
        ),
        (
            "otelcol.exporter.otlp \"x\" {\n\tclient {\n\t\t|\n\t}\n}",
            "endpoint",
            "client",
        ),
        (
            "otelcol.exporter.otlp \"x\" {\n\tclient {\n\t\tcompression = |\n\t}\n}",
            "zstd",
            "endpoint",
        ),
        (
            "otelcol.exporter.otlp \"x\" {\n\tclient {\n\t\tcompression = \"z|\"\n\t}\n}",
            "zstd",
            "string",
        ),
        (
            "otelcol.exporter.otlp \"x\" {\n\tclient {\n\t\tauth = ote|\n\t}\n}",
            "otelcol.auth.basic.b.handler",
            "otelcol.exporter.debug.out.input",
        ),
        (
            "otelcol.receiver.otlp \"x\" {\n\toutput {\n\t\tlogs = [|\n",
            "otelcol.exporter.debug.out.input",
            "otelcol.auth.basic.b.handler",
        ),
        ("local.file \"x\" {\n\tis_secret = |\n}", "true", "fsnotify"),
        ("local.file \"x\" {\n\tfilename = |\n}", "string", "format"),
        ("argum|", "declare", "argument"),
        ("declare \"c\" {\n\t|\n}", "argument", "logging"),
        ("declare \"c\" {\n\t|\n}\ndeclare \"d\" { }", "d", "c"),
        ("declare \"c\" { }\nc|", "c", "client"),
        (
            "declare \"c\" {\n\totelcol.exporter.otlp \"x\" {\n\t\tclient {\n\t\t\t|\n\t\t}\n\t}\n}",
            "endpoint",
            "argument",
        ),
        (
            "declare \"c\" {\n\targument \"url\" {\n\t\t|\n\t}\n}",
            "optional",
            "argument",
        ),
        (
            "declare \"c\" {\n\targument \"url\" { }\n\tlocal.file \"x\" {\n\t\tfilename = |\n\t}\n}",
            "argument.url.value",
            "otelcol.auth.basic.b.handler",
        ),
        (
            // Blocks outside a declare are not in scope inside it.
            "declare \"c\" {\n\totelcol.exporter.debug \"in\" { }\n\texport \"x\" {\n\t\tvalue = 1\n\t}\n\totelcol.processor.batch \"y\" {\n\t\toutput {\n\t\t\tlogs = [|]\n\t\t}\n\t}\n}",
            "otelcol.exporter.debug.in.input",
            "otelcol.exporter.debug.out.input",
        ),
        (
            "declare \"c\" {\n\texport \"sink\" { }\n}\nc \"d\" { }\notelcol.processor.batch \"y\" {\n\toutput {\n\t\tlogs = [|]\n\t}\n}",
            "c.d.sink",
            "otelcol.auth.basic.b.handler",
        ),
        ("foreach \"f\" {\n\t|\n}", "collection", "logging"),
        ("foreach \"f\" {\n\t|\n}", "template", "argument"),
        (
            "foreach \"f\" {\n\tvar = \"each\"\n\ttemplate {\n\t\t|\n\t}\n}",
            "otelcol.exporter.debug",
            "argument",
        ),
        (
            // Blocks outside a foreach are in scope in its template.
            "foreach \"f\" {\n\tvar = \"each\"\n\ttemplate {\n\t\totelcol.processor.batch \"y\" {\n\t\t\toutput {\n\t\t\t\tlogs = [|]\n\t\t\t}\n\t\t}\n\t}\n}",
            "otelcol.exporter.debug.out.input",
            "argument",
        ),
        (
            "foreach \"f\" {\n\tvar = \"each\"\n\ttemplate {\n\t\tlocal.file \"y\" {\n\t\t\tfilename = |\n\t\t}\n\t}\n}",
            "each",
            "argument",
        ),
    ] {
        let items = editor.at(Completion::METHOD, &inside(text));
        let labels = item_labels(&items);
        assert!(
            labels.contains(&offered),
            "{text}: {offered} is not in {labels:?}"
        );
        assert!(
            !labels.contains(&absent),
            "{text}: {absent} is in {labels:?}"
        );
    }

    let items = editor.at(Completion::METHOD, "otelcol.exporter.ot|");
    let item = items
        .as_array()
        .unwrap()
        .iter()
        .find(|item| item["label"] == "otelcol.exporter.otlp");
    let edit = &item.unwrap()["textEdit"];
    assert_eq!(edit["range"]["start"]["character"], 0);
    assert_eq!(
        edit["newText"],
        "otelcol.exporter.otlp \"${1:default}\" {\n\t$0\n}"
    );
    editor.stop();
}

#[test]
fn formatting_matches_fmt_and_skips_invalid_documents() {
    let mut editor = MockEditor::start(false);
    let params = json!({ "textDocument": { "uri": URI }, "options": { "tabSize": 4, "insertSpaces": true } });
    for (text, expected) in [
        (
            "logging {\nlevel=\"info\"\n}",
            json!("logging {\n\tlevel = \"info\"\n}\n"),
        ),
        ("logging { }\n", json!([])),
        ("logging {", Value::Null),
    ] {
        editor.open(URI, text);
        let edits = editor.request(Formatting::METHOD, params.clone()).unwrap();
        let found = edits.pointer("/0/newText").unwrap_or(&edits);
        assert_eq!(*found, expected, "{text}");
    }
    editor.stop();
}

#[test]
fn definition_resolves_across_files() {
    let directory = tempfile::tempdir().unwrap();
    let text = "\notelcol.exporter.debug \"out\" { }\n";
    std::fs::write(directory.path().join("b.alloy"), text).unwrap();
    let uri = |name: &str| format!("file://{}/{name}", directory.path().display());
    let receiver = PIPELINE.lines().take(7).collect::<Vec<_>>().join("\n");
    for (in_folder, errors) in [(true, 0), (false, 1)] {
        let mut editor = MockEditor::start(in_folder);
        editor.open(&uri("a.alloy"), &receiver);
        let (_, found) = editor.diagnostics();
        assert_eq!(found.len(), errors, "{found:?}");
        let params = json!({
            "textDocument": { "uri": uri("a.alloy") },
            "position": { "line": 4, "character": 20 },
        });
        let location = editor.request(GotoDefinition::METHOD, params).unwrap();
        if in_folder {
            assert_eq!(location["uri"], uri("b.alloy"));
            assert_eq!(
                location["range"]["start"],
                json!({ "line": 1, "character": 0 })
            );
        } else {
            assert!(location.is_null(), "{location}")
        }
        editor.stop();
    }
}

#[test]
fn unsupported_and_invalid_requests_return_errors() {
    let mut editor = MockEditor::start(false);
    let refused = editor.request("textDocument/rename", json!({}));
    assert!(refused.unwrap_err().contains("not supported"));
    let params =
        json!({ "textDocument": { "uri": URI }, "position": { "line": 0, "character": 0 } });
    let unknown = editor.request(HoverRequest::METHOD, params);
    assert!(unknown.unwrap_err().contains("is not open"));
    assert!(editor.request(HoverRequest::METHOD, json!(3)).is_err());
    editor.notify("textDocument/didOpen", json!({ "nonsense": true }));
    editor.notify("$/unknown", Value::Null);
    editor.stop();
}
