//! Tests decoding of blocks through the derive macros.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use syntax::eval::EmptyScope;
use syntax::stdlib::{Library, System};
use syntax::{
    Arguments, BlockEnum, Decoder, Diagnostics, Evaluator, Exports, FieldKind, Keyword, Object,
    OptionalSecret, Scope, SourceFile, Value, decode, parse,
};

#[derive(Keyword, Clone, Copy, Debug, PartialEq)]
enum Compression {
    #[keyword("gzip", "gz")]
    Gzip,
    Zstd,
    None,
}

/// How to connect.
#[derive(Arguments, Clone, Debug, PartialEq)]
struct Client {
    /// Where to send to.
    #[attr]
    endpoint: String,
    #[attr(default = "10s")]
    timeout: Duration,
    #[attr(default = Compression::Gzip)]
    compression: Compression,
}

#[derive(Arguments, Clone, Debug, PartialEq)]
struct Queue {
    #[attr(default = 1000)]
    size: u32,
    #[attr(default)]
    blocking: bool,
}

#[derive(Arguments, Clone, Debug, PartialEq)]
struct Rule {
    #[label]
    label: String,
    #[attr(name = "type")]
    kind: Option<String>,
}

#[derive(Arguments, Clone, Debug, PartialEq)]
struct Json {
    #[attr]
    expressions: BTreeMap<String, String>,
}

#[derive(Arguments, Clone, Debug, PartialEq)]
struct Match {
    #[attr]
    selector: String,
    #[stages(prefix = "stage")]
    stages: Vec<Stage>,
}

#[derive(BlockEnum, Clone, Debug, PartialEq)]
enum Stage {
    /// Extracts values from a line.
    #[block("json")]
    Json(Json),
    Match(Match),
}

/// A block without fields.
#[derive(Arguments, Clone, Debug, Default, PartialEq)]
struct Marker {}

/// Sends things.
#[derive(Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
struct Example {
    #[squash]
    client: Client,
    #[attr]
    headers: Option<BTreeMap<String, OptionalSecret>>,
    #[attr(default = ["a", "b"])]
    names: Vec<String>,
    #[block(default)]
    queue: Queue,
    #[block(name = "rule")]
    rules: Vec<Rule>,
    #[block]
    marker: Option<Box<Marker>>,
    #[stages(prefix = "stage")]
    stages: Vec<Stage>,
}

impl Example {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.names.len() {
            0 => Err(("names", "needs at least one name".to_owned())),
            _ => Ok(()),
        }
    }
}

fn with_scope(text: &str, scope: &dyn Scope) -> (Option<Example>, Diagnostics) {
    let source = SourceFile::new("config.alloy", format!("example \"x\" {{\n{text}\n}}\n"));
    let (file, diagnostics) = parse(&source);
    assert!(diagnostics.is_empty(), "{}", diagnostics.render());
    let library = Library::new(Arc::new(System), "1.0.0");
    let evaluator = Evaluator::new(&source, scope, &library);
    let block = file.body.blocks().next().expect("the block");
    let mut decoder = syntax::Decoder::new(block, &evaluator).ignoring_label();
    let example = Example::decode(&block.body, &mut decoder);
    (example, decoder.finish())
}

fn decode_valid(text: &str) -> Example {
    let (example, diagnostics) = with_scope(text, &EmptyScope);
    assert!(diagnostics.is_empty(), "{}", diagnostics.render());
    example.expect("arguments")
}

fn decode_errors(text: &str) -> Vec<String> {
    let (example, diagnostics) = with_scope(text, &EmptyScope);
    assert_eq!(example, None);
    let shown = |d: &syntax::Diagnostic| {
        let at = d.file.position(d.span.start);
        format!("{}:{} {}", at.line - 1, at.column, d.message)
    };
    diagnostics.iter().map(shown).collect()
}

#[test]
fn omitted_fields_use_defaults() {
    let example = decode_valid("endpoint = \"e:4317\"");
    assert_eq!(example.client.timeout, Duration::from_secs(10));
    assert_eq!(example.client.compression, Compression::Gzip);
    assert_eq!(example.headers, None);
    assert_eq!(example.names, ["a", "b"]);
    assert_eq!(
        example.queue,
        Queue {
            size: 1000,
            blocking: false
        }
    );
    assert!(example.rules.is_empty() && example.stages.is_empty());
    assert!(
        example.marker.is_none() && decode_valid("endpoint = \"\"\nmarker { }").marker.is_some()
    );
}

#[test]
fn decodes_all_fields_in_order() {
    let example = decode_valid(
        "endpoint = \"a\" + \"b\"\ntimeout = \"1m\"\ncompression = \"none\"\nheaders = { \"x-y\" = \"1\", \"x-z\" = 2 }\n\
         names = [\"n\"]\nqueue { size = \"5\" }\nrule \"one\" { type = \"t\" }\nrule \"two\" { }\n\
         stage.match {\n selector = \"s\"\n stage.json { expressions = { } }\n}\nstage.json { expressions = { a = \"b\" } }",
    );
    assert_eq!(example.client.endpoint, "ab");
    assert_eq!(example.client.timeout, Duration::from_mins(1));
    assert_eq!(example.client.compression, Compression::None);
    let headers = example.headers.expect("headers");
    assert_eq!(headers["x-y"], OptionalSecret::plain("1"));
    assert_eq!(headers["x-z"], OptionalSecret::plain("2"));
    assert_eq!(example.queue.size, 5);
    let labels: Vec<&str> = example
        .rules
        .iter()
        .map(|rule| rule.label.as_str())
        .collect();
    assert_eq!(labels, ["one", "two"]);
    assert_eq!(example.rules[0].kind.as_deref(), Some("t"));
    assert!(matches!(&example.stages[0], Stage::Match(inner) if inner.stages.len() == 1));
    assert!(matches!(&example.stages[1], Stage::Json(_)));
}

#[test]
fn reports_all_errors_with_positions() {
    let text = "timeout = \"10\"\ntimeout = \"5s\"\nendpiont = \"x\"\nqueue = 5\nheaders { }\n\
                compression = \"gzp\"\nqueue { size = -1 }\nqueue { }\nrule { }\nrool \"x\" { }\n\
                names = [\"a\", true]\nstage.json \"l\" { expressions = 5 }\nstage.match { }";
    let mut found = decode_errors(text);
    found.sort_by_key(|shown| {
        shown
            .split(':')
            .next()
            .and_then(|line| line.parse::<u32>().ok())
    });
    let expected = [
        "0:1 missing required attribute \"endpoint\" in block \"example\"",
        "1:11 timeout is a duration without a unit: \"10\"; write \"10s\"?",
        "2:1 attribute \"timeout\" may only be given once",
        "3:1 unknown attribute \"endpiont\" in block \"example\"",
        "4:1 \"queue\" must be a block, but is used as an attribute",
        "5:1 \"headers\" must be an attribute, but is used as a block",
        "6:15 compression should be one of \"gzip\", \"zstd\", \"none\", got \"gzp\"; did you mean \"gzip\"?",
        "7:16 size should be from 0 to 4294967295, got -1",
        "8:1 block \"queue\" may only be given once",
        "9:1 block \"rule\" needs a label",
        "10:1 unknown block \"rool\" in block \"example\"",
        "11:15 names[1] should be string, got bool",
        "12:12 block \"stage.json\" takes no label",
        "12:32 expressions should be object, got number",
        "13:1 missing required attribute \"selector\" in block \"stage.match\"",
    ];
    assert_eq!(found, expected);
}

#[test]
fn unparsed_fields_are_not_reported_missing() {
    for text in [
        "stage.match { selector = }",
        "stage.match { selector \"s\" }",
    ] {
        let source = SourceFile::new("config.alloy", format!("example \"x\" {{ {text}\n}}\n"));
        let (file, errors) = parse(&source);
        assert_eq!(errors.len(), 1, "{}", errors.render());
        let block = file.body.blocks().next().expect("the block");
        let inner = block.body.blocks().next().expect("the block in it");
        assert!(!inner.body.is_complete && block.body.is_complete);
        let library = Library::new(Arc::new(System), "1.0.0");
        let evaluator = Evaluator::new(&source, &EmptyScope, &library);
        let mut decoder = syntax::Decoder::new(block, &evaluator).ignoring_label();
        assert_eq!(Example::decode(&block.body, &mut decoder), None);
        let found = decoder.finish();
        let found: Vec<&str> = found.iter().map(|error| &*error.message).collect();
        assert_eq!(
            found,
            ["missing required attribute \"endpoint\" in block \"example\""]
        );
    }
}

#[test]
fn validation_error_points_at_field() {
    assert_eq!(
        decode_errors("endpoint = \"e\"\nnames = []"),
        ["2:9 names needs at least one name"]
    );
}

#[test]
fn unknown_values_are_not_errors_and_hide_none() {
    let scope: Object = [("u".to_owned(), Value::Unknown)].into_iter().collect();
    let (example, diagnostics) = with_scope("endpoint = u.a.b\nnames = [u[0] + 1]", &scope);
    assert_eq!(example, None);
    assert!(diagnostics.is_empty(), "{}", diagnostics.render());
    let (example, diagnostics) = with_scope("endpoint = u\ntimeout = 5\nx = u", &scope);
    assert_eq!(
        (example, diagnostics.len()),
        (None, 2),
        "{}",
        diagnostics.render()
    );
}

#[test]
fn a_block_decodes_with_its_label() {
    let source = SourceFile::new("f", "rule \"r\" { }");
    let (file, _) = parse(&source);
    let library = Library::new(Arc::new(System), "");
    let evaluator = Evaluator::new(&source, &EmptyScope, &library);
    let block = file.body.blocks().next().expect("the block");
    let (rule, _) = decode::<Rule>(block, &evaluator);
    assert_eq!(
        rule,
        Some(Rule {
            label: "r".to_owned(),
            kind: None
        })
    );
}

#[test]
fn schema_describes_all_fields() {
    let schema = Example::schema();
    assert_eq!(schema.doc, "Sends things.");
    let names: Vec<&str> = schema
        .fields
        .iter()
        .map(|field| field.name.as_str())
        .collect();
    let expected = [
        "endpoint",
        "timeout",
        "compression",
        "headers",
        "names",
        "queue",
        "rule",
        "marker",
        "stage.json",
        "stage.match",
    ];
    assert_eq!(names, expected);

    let field = |name| schema.field(name).expect("a field");
    assert!(field("endpoint").required && field("endpoint").doc == "Where to send to.");
    assert_eq!(field("timeout").default.as_deref(), Some("\"10s\""));
    assert_eq!(field("timeout").type_name, "duration");
    assert_eq!(field("compression").default.as_deref(), Some("\"gzip\""));
    assert_eq!(field("compression").keywords, ["gzip", "zstd", "none"]);
    assert_eq!(field("headers").type_name, "map(secret or string)");
    assert_eq!(field("names").default.as_deref(), Some("[\"a\", \"b\"]"));

    let FieldKind::Block { schema, group, .. } = field("stage.match").kind else {
        panic!("a block");
    };
    assert_eq!(group, Some("stages"));
    assert!(
        schema().field("stage.match").is_some(),
        "a stage contains stages"
    );
    assert_eq!(field("stage.json").doc, "Extracts values from a line.");
}

#[derive(Exports)]
struct Content {
    /// The text.
    #[attr]
    content: OptionalSecret,
    #[attr(name = "size")]
    length: u64,
}

#[test]
fn exports_become_an_object() {
    let exports = Content {
        content: OptionalSecret::plain("x"),
        length: 1,
    };
    assert_eq!(
        exports.to_object().to_string(),
        "{ content = \"x\", size = 1 }"
    );
    assert_eq!(Content::schema().fields[0].doc, "The text.");
}

/// A block with ignored fields.
#[derive(Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
struct Idle {
    #[attr(unused = "it is not used")]
    label: Option<String>,
    #[attr(default = "1s", unused = "nothing waits")]
    wait: Duration,
    #[block(unused = "there is one already")]
    queue: Option<Queue>,
    #[attr(default = 1)]
    size: u32,
}

impl Idle {
    fn warnings(&self) -> Option<(&'static str, String)> {
        (self.size > 9).then(|| ("size", format!("is {}, 9 is used", self.size)))
    }
}

#[test]
fn ignored_fields_warn_with_positions() {
    let warnings = |text: &str| {
        let source = SourceFile::new("f", format!("idle {{\n{text}\n}}"));
        let (file, _) = parse(&source);
        let library = Library::new(Arc::new(System), "");
        let evaluator = Evaluator::new(&source, &EmptyScope, &library);
        let block = file.body.blocks().next().expect("the block");
        let (idle, found) = decode::<Idle>(block, &evaluator);
        assert!(idle.is_some() && !found.has_errors(), "{}", found.render());
        let shown =
            |d: &syntax::Diagnostic| format!("{} {}", source.line_of(d.span.start) - 1, d.message);
        found.iter().map(shown).collect::<Vec<_>>()
    };
    assert_eq!(warnings("wait = \"1000ms\"\nsize = 2"), [""; 0]);
    assert_eq!(
        warnings("label = \"x\"\nwait = \"2s\"\nsize = 10\nqueue { }"),
        [
            "1 label has no effect: it is not used",
            "2 wait has no effect: nothing waits",
            "4 queue has no effect: there is one already",
            "3 size is 10, 9 is used",
        ]
    );
    let unused = |name| Idle::schema().field(name).expect("a field").unused;
    assert_eq!(
        (unused("queue"), unused("size")),
        (Some("there is one already"), None)
    );
}

#[derive(Arguments, Clone, Debug, PartialEq)]
struct Files {
    #[attr(file, default)]
    one: String,
    #[attr(file, default)]
    several: Vec<String>,
}

#[test]
fn file_attributes_are_recorded() {
    let text = "files {\none = \"a\"\nseveral = [\"b\", \"c\"]\n}".to_owned();
    let source = SourceFile::new("f", text);
    let (file, _) = parse(&source);
    let library = Library::new(Arc::new(System), "");
    let evaluator = Evaluator::new(&source, &EmptyScope, &library);
    let block = file.body.blocks().next().expect("the block");
    let mut decoder = Decoder::new(block, &evaluator);
    assert!(Files::decode(&block.body, &mut decoder).is_some());
    let paths = decoder.files().iter().map(|(_, path)| path.as_str());
    assert_eq!(paths.collect::<Vec<_>>(), ["a", "b", "c"]);
}
