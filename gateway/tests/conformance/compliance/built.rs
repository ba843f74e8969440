//! Checks of components that are built but not run, as in `corten validate`.

use std::fs;

use corten::{app, graph::Stability, registry::TABLE};
use syntax::{FieldKind, Schema, SourceFile, Value};
use tokio::runtime::Handle;

use crate::compliance::{
    SECRET,
    example::ReferenceExample,
    generated::{DEPTH_MAX, find_paths, is_secret, write_body},
    node::count_sockets,
    sandbox,
};

fn collect_diagnostics(text: &str) -> Vec<String> {
    let found = app::check(Stability::Experimental, &[SourceFile::new("t.alloy", text)]);
    let all = found
        .iter()
        .flat_map(|one| std::iter::once(&one.message).chain(&one.notes));
    all.cloned().collect()
}

#[test]
fn diagnostics_contain_no_secrets() {
    let mut tried = 0;
    for definition in TABLE.iter() {
        let schema = (definition.arguments)();
        for way in find_paths(schema, is_secret, 0) {
            for label in ["", "\"x\" "] {
                let mut text = format!("{} {label}", definition.name);
                write_body(schema, &way, SECRET, &mut text);
                let found = collect_diagnostics(&text);
                let exposed = found.iter().find(|message| message.contains(SECRET));
                assert_eq!(exposed, None, "{text}");
            }
            tried += 1;
        }
    }
    assert!(tried > 200, "{tried}");
}

#[test]
fn pages_hide_every_secret() {
    fn go(path: &str, schema: &Schema, depth: usize) {
        for field in &schema.fields {
            let path = format!("{path} > {}", field.name);
            match field.kind {
                FieldKind::Block { schema, .. } if depth < DEPTH_MAX => {
                    go(&path, schema(), depth + 1)
                }
                FieldKind::Attribute if field.type_name == "secret" => {
                    let exposed = (field.shown)(&Value::from(SECRET));
                    assert!(!format!("{exposed:?}").contains(SECRET), "{path}");
                }
                _ => {}
            }
        }
    }
    TABLE
        .iter()
        .for_each(|definition| go(definition.name, (definition.arguments)(), 0));
}

#[test]
fn build_has_no_side_effects() {
    sandbox::run(async |directory| {
        let effects = || {
            let tasks = Handle::current().metrics().num_alive_tasks();
            let entries = |directory| fs::read_dir(directory).unwrap().count();
            (
                tasks,
                count_sockets(),
                entries("."),
                entries("/proc/self/task"),
            )
        };
        let mut faults = Vec::new();
        for example in ReferenceExample::all(directory) {
            let before = effects();
            example.check().unwrap();
            let name = example.definition.name;
            let after = effects();
            if after != before {
                faults.push(format!(
                    "{name}: tasks, sockets, files and threads changed from {before:?} to \
                     {after:?}"
                ));
            }
        }
        faults
    });
}
