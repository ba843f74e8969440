//! A configuration of 500 components of which one changes.

use std::fmt::Write;

use test_support::eventually;
use tokio::time::Instant;

use crate::graph::parts::*;

/// A configuration with 100 plain components, and 100 custom components that contain four each.
fn render_config(changed: &str) -> String {
    let mut text = String::from(
        "declare \"four\" {
            argument \"note\" { optional = true\n default = \"\" }
            test.text \"t\" { value = argument.note.value }
            test.sink \"a\" { note = test.text.t.value }
            test.sink \"b\" { }
            test.source \"c\" { forward_to = [test.sink.a.input, test.sink.b.input] }
            export \"input\" { value = test.sink.b.input }
        }\n",
    );
    for number in 0..100 {
        let _ = writeln!(
            text,
            "test.source \"scale{number}\" {{ forward_to = [four.scale{number}.input] }}\n\
             four \"scale{number}\" {{ note = \"{number}\" }}"
        );
    }
    text.replace("note = \"42\"", &format!("note = \"{changed}\""))
}

#[tokio::test]
async fn large_reload_restarts_only_changed_components() {
    let engine = engine();
    let started_at = Instant::now();
    let loaded = load(&engine, &render_config("42")).await;
    let first = started_at.elapsed();
    assert_eq!((loaded.started.len(), loaded.unchanged), (500, 0));

    let started_at = Instant::now();
    let loaded = load(&engine, &render_config("other")).await;
    let one = started_at.elapsed();
    let changed = ["four.scale42/test.text.t", "four.scale42/test.sink.a"];
    assert_eq!(names(&loaded.replaced), changed);
    assert_eq!(
        (loaded.started.len(), loaded.stopped.len(), loaded.unchanged),
        (0, 0, 498)
    );

    let started_at = Instant::now();
    let loaded = load(&engine, &render_config("other")).await;
    let same = started_at.elapsed();
    assert_eq!((loaded.replaced.len(), loaded.unchanged), (0, 500));
    eventually(async || seen("four.scale42/test.sink.a").running == 2).await;
    assert_eq!(seen("four.scale42/test.sink.b").built, 1);
    println!("500 components: first load {first:?}, one changed {one:?}, nothing changed {same:?}");
    engine.stop().await;
}
