//! Every component that takes targets accepts new ones while it runs.

use syntax::{Field, FieldKind};

use crate::compliance::{
    example::ReferenceExample,
    node::{TestNode, require},
    sandbox,
};

/// A target with the labels that any component requires.
const TARGET: &str = r#"{name = "NAME", __address__ = "127.0.0.1:1", __path__ = "/run/NAME.log"}"#;

/// The values for the required attributes of a `target` block.
const BLOCK_ATTRIBUTES: [(&str, &str); 3] = [
    ("address", r#""127.0.0.1:1""#),
    ("endpoints", r#"["http://127.0.0.1:1/NAME"]"#),
    ("name", r#""NAME""#),
];

fn takes_targets(field: &Field) -> bool {
    match field.kind {
        FieldKind::Block { .. } => field.name == "target",
        // The filters of otelcol.receiver.journald have the same type as targets.
        _ if field.name == "matches" => false,
        _ => field.name.ends_with("targets") || field.type_name == "list(map(string))",
    }
}

/// Writes the attribute or the blocks that set these targets.
fn write_targets(field: &Field, names: &[&str]) -> String {
    let repeat = |template: &str| -> String {
        names
            .iter()
            .map(|name| template.replace("NAME", name))
            .collect()
    };
    let FieldKind::Block { schema, .. } = field.kind else {
        return format!("\n{} = [{}]\n", field.name, repeat(&format!("{TARGET},")));
    };

    let label = if schema().has_label() { "\"NAME\"" } else { "" };
    let mut block = format!("\ntarget {label} {{\n");
    for (name, value) in BLOCK_ATTRIBUTES {
        if schema().field(name).is_some() && (name != "name" || label.is_empty()) {
            block += &format!("{name} = {value}\n");
        }
    }
    repeat(&format!("{block}}}\n"))
}

/// The example with these targets in place of its own.
fn with_targets(example: &ReferenceExample, field: &Field, names: &[&str]) -> ReferenceExample {
    let statements = write_targets(field, names);
    with_replaced(example, &["target", "targets", &field.name], &statements)
}

/// The example with `statements` in place of the attributes and blocks that have these names.
fn with_replaced(example: &ReferenceExample, names: &[&str], statements: &str) -> ReferenceExample {
    let (file, _) = syntax::parse(&example.files()[0]);
    let own = file
        .body
        .blocks()
        .find(|block| block.id() == example.id)
        .unwrap();
    let attributes = own
        .body
        .attributes()
        .filter(|it| names.contains(&&*it.name.text));
    let blocks = own
        .body
        .blocks()
        .filter(|it| names.contains(&&*it.name.dotted()));
    let spans = attributes
        .map(|it| (it.name.span.start, it.value.span().end))
        .chain(blocks.map(|it| (it.span.start, it.span.end)));

    let mut varied = example.clone();
    for (start, end) in spans {
        let range = start as usize..end as usize;
        varied
            .text
            .replace_range(range.clone(), &" ".repeat(range.len()));
    }
    varied
        .text
        .insert_str(own.span.end as usize - 1, statements);
    varied
}

async fn check_updates(example: &ReferenceExample, field: &Field) -> Result<(), String> {
    let node = TestNode::new();
    node.load(&with_targets(example, field, &["a"])).await?;
    for names in [&["a", "b"][..], &["b"], &[], &["a"]] {
        // Blocks do not come from discovery, and some components require one.
        if names.is_empty() && matches!(field.kind, FieldKind::Block { .. }) {
            continue;
        }
        let summary = node.load(&with_targets(example, field, names)).await?;
        let is_updated = summary.updated.iter().any(|id| **id == example.id);
        require(is_updated && summary.replaced.is_empty(), || {
            format!(
                "new targets restarted {:?}; implement Component::update",
                summary.replaced
            )
        })?;
    }
    node.stop().await
}

#[test]
fn new_targets_restart_no_component() {
    sandbox::run(async |directory| {
        let mut checked = 0;
        let mut faults = Vec::new();
        for example in ReferenceExample::all(directory) {
            let fields = (example.definition.arguments)().fields.iter();
            for field in fields.filter(|field| takes_targets(field)) {
                checked += 1;
                if let Err(error) = check_updates(&example, field).await {
                    faults.push(format!("{}, {}: {error}", example.id, field.name));
                }
            }
        }
        assert!(checked >= 20, "{checked}");
        faults
    });
}

#[test]
fn new_receivers_restart_no_scraper_profiler_or_container_reader() {
    const PREFIXES: [&str; 10] = [
        "database_observability.",
        "loki.source.docker.",
        "loki.source.kubernetes.",
        "loki.source.podlogs.",
        "otelcol.receiver.httpcheck.",
        "prometheus.operator.",
        "prometheus.scrape.",
        "pyroscope.ebpf.",
        "pyroscope.java.",
        "pyroscope.scrape.",
    ];
    sandbox::run(async |directory| {
        let mut checked = 0;
        let mut faults = Vec::new();
        for example in ReferenceExample::all(directory) {
            if !PREFIXES.iter().any(|prefix| example.id.starts_with(prefix)) {
                continue;
            }
            checked += 1;
            let node = TestNode::new();
            let unconnected = if example.id.starts_with("otelcol.") {
                with_replaced(&example, &["output"], "\noutput { }\n")
            } else {
                with_replaced(&example, &["forward_to"], "\nforward_to = []\n")
            };
            node.load(&unconnected).await.unwrap();
            let replaced = node.load(&example).await.unwrap().replaced;
            faults.extend(replaced.iter().map(|id| format!("{id} was restarted")));
            node.stop().await.unwrap();
        }
        assert!(checked >= 13, "{checked}");
        faults
    });
}
