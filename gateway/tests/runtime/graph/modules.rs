//! Custom components: their contents, arguments and exports.

use std::sync::Arc;

use corten::{batch::Consumer, graph::HealthState};
use test_support::eventually;

use crate::graph::parts::*;

/// A custom component that forwards to an external sink and contains an internal one.
const PIPELINE: &str = "
    declare \"pipe\" {
        argument \"note\" { }
        argument \"to\" { optional = true\n default = [] }
        test.sink \"in\" { note = argument.note.value }
        test.source \"s\" { forward_to = argument.to.value }
        export \"input\" { value = test.sink.in.input }
    }
";

#[tokio::test]
async fn custom_component_contents_are_part_of_the_graph() {
    let engine = engine();
    let text = format!(
        "{PIPELINE}
        pipe \"m1\" {{ note = \"one\"\n to = [test.sink.m1.input] }}
        test.sink \"m1\" {{ }}
        test.source \"m1\" {{ forward_to = [pipe.m1.input] }}"
    );
    let loaded = load(&engine, &text).await;
    assert_eq!(
        names(&loaded.started),
        [
            "test.sink.m1",
            "pipe.m1/test.sink.in",
            "pipe.m1/test.source.s",
            "test.source.m1"
        ]
    );
    assert_eq!(seen("pipe.m1/test.sink.in").notes, ["one"]);
    let port = engine.port("pipe.m1/test.sink.in").await.unwrap();
    port.consume(batch(4)).await.unwrap();
    assert_eq!(seen("pipe.m1/test.sink.in").items, 4);

    // Only one nested component's argument has changed.
    let loaded = load(&engine, &text.replace("\"one\"", "\"two\"")).await;
    assert_eq!(names(&loaded.replaced), ["pipe.m1/test.sink.in"]);
    assert_eq!(loaded.unchanged, 3);
    assert_eq!(seen("pipe.m1/test.sink.in").notes, ["one", "two"]);
    port.consume(batch(1)).await.unwrap();

    let loaded = load(&engine, "test.sink \"m1\" { }").await;
    assert_eq!((loaded.unchanged, loaded.stopped.len()), (1, 3));
    engine.stop().await;
}

#[tokio::test]
async fn api_lists_custom_component_contents_as_module() {
    let engine = engine();
    let text = format!(
        "{PIPELINE}
        pipe \"m2\" {{ note = \"one\"\n to = [test.sink.m2.input] }}
        test.sink \"m2\" {{ }}"
    );
    load(&engine, &text).await;
    let views = engine.view().await;
    let listed: Vec<_> = views
        .iter()
        .map(|view| (view.module_id(), view.local_id(), view.name.as_str()))
        .collect();
    assert_eq!(
        listed,
        [
            ("", "pipe.m2", "pipe"),
            ("pipe.m2", "test.sink.in", "test.sink"),
            ("pipe.m2", "test.source.s", "test.source"),
            ("", "test.sink.m2", "test.sink"),
        ]
    );
    assert_eq!(views[0].references_to, ["test.sink.m2"]);
    assert_eq!(views[3].referenced_by, ["pipe.m2"]);
    let modules: Vec<&str> = views[0].modules.iter().map(|id| &**id).collect();
    assert_eq!(modules, ["pipe.m2"]);
    assert_eq!(views[0].health.state, HealthState::Healthy);
    assert!(views[1].references_to.is_empty() && views[1].modules.is_empty());
    engine.stop().await;
}

#[tokio::test]
async fn values_propagate_through_arguments_and_exports() {
    let engine = Arc::new(engine());
    let text = "
        declare \"outer\" {
            argument \"a\" { }
            declare \"inner\" {
                argument \"b\" { }
                argument \"c\" { optional = true\n default = \"!\" }
                export \"d\" { value = argument.b.value + argument.c.value }
            }
            inner \"x\" { b = argument.a.value + \"?\" }
            inner \"y\" { b = inner.x.d\n c = \".\" }
            export \"e\" { value = inner.y.d }
            test.sink \"fixed\" { }
        }
        test.text \"m3\" { value = \"old\" }
        outer \"m3\" { a = test.text.m3.value }
        test.sink \"m3\" { note = outer.m3.e }
    ";
    load(&engine, text).await;
    assert_eq!(seen("test.sink.m3").notes, ["old?!."]);

    let _propagation = ExportPropagation::start(&engine);
    let value = "new".to_owned();
    seen("test.text.m3")
        .ctx
        .unwrap()
        .publish(&TextExports { value });
    eventually(async || seen("test.sink.m3").built == 2).await;
    assert_eq!(seen("test.sink.m3").notes, ["old?!.", "new?!."]);
    assert_eq!(seen("outer.m3/test.sink.fixed").built, 1);
    engine.stop().await;
    assert_eq!(seen("outer.m3/test.sink.fixed").stopped, 1);
}

#[tokio::test]
async fn sources_stop_before_downstream_custom_components() {
    let engine = engine();
    let text = "
        declare \"pipe\" {
            argument \"to\" { }
            test.sink \"in\" { }
            test.source \"s\" { forward_to = argument.to.value }
            export \"input\" { value = test.sink.in.input }
        }
        test.source \"m4\" { forward_to = [pipe.m4.input] }
        pipe \"m4\" { to = [test.sink.m4.input] }
        test.sink \"m4\" { }
    ";
    load(&engine, text).await;
    let sinks = ["pipe.m4/test.sink.in", "test.sink.m4"];
    eventually(async || sinks.iter().all(|sink| seen(sink).running == 1)).await;
    engine.stop().await;
    let cancelled_at = sinks.map(|sink| seen(sink).cancelled_at.unwrap());
    assert!(seen("test.source.m4").stopped_at.unwrap() <= cancelled_at[0]);
    assert!(seen("pipe.m4/test.source.s").stopped_at.unwrap() <= cancelled_at[1]);
}

#[tokio::test]
async fn secondary_configuration_is_independent() {
    let engine = engine();
    let sibling = engine.sibling("remote");
    load(&engine, "test.sink \"m5\" { }").await;
    load(&sibling, "test.sink \"m5\" { }").await;
    let both = ["test.sink.m5", "remote/test.sink.m5"];
    eventually(async || both.iter().all(|sink| seen(sink).running == 1)).await;
    for bad in [
        "test.sink \"m5\" { broken = true }",
        "test.sink \"m5\" {",
        "test.source \"m5\" { forward_to = [test.sink.m6.input] }",
    ] {
        refused(&sibling, bad).await;
    }
    assert!(both.iter().all(|sink| seen(sink).stopped == 0));
    assert!(sibling.port(both[1]).await.is_some());
    assert!(engine.port(both[1]).await.is_none());
    assert_eq!(sibling.view().await[0].module_id(), "remote");
    sibling.stop().await;
    assert_eq!(both.map(|sink| seen(sink).stopped), [0, 1]);
    load(&sibling, "test.sink \"m5\" { }").await;
    eventually(async || seen(both[1]).running == 2).await;
    engine.stop().await;
    sibling.stop().await;
}

#[test]
fn custom_component_errors_are_reported() {
    for (text, expected) in [
        ("declare \"a\" { }\na \"x\" { }", ""),
        ("declare { }", "declare block must have a label"),
        ("declare \"declare\" { }", "cannot be named declare"),
        (
            "declare \"a\" { }\ndeclare \"a\" { }",
            "already declared at test.alloy:1",
        ),
        ("declare \"a\" { x = 1 }", "must be inside a block"),
        (
            "declare \"a\" { }\na { }",
            "component \"a\" must have a label",
        ),
        ("argument \"x\" { }", "only allowed inside a declare block"),
        (
            "export \"x\" { value = 1 }",
            "only allowed inside a declare block",
        ),
        (
            "declare \"a\" { argument { } }",
            "argument block must have a label",
        ),
        (
            "declare \"a\" { export \"x\" { } }",
            "missing required attribute \"value\"",
        ),
        (
            "declare \"a\" { argument \"x\" { dflt = 1 } }",
            "unknown attribute \"dflt\"",
        ),
        (
            "declare \"a\" { argument \"x\" { }\n argument \"x\" { } }",
            "already declared",
        ),
        // Unused declarations are checked too.
        (
            "declare \"a\" { test.snk \"x\" { } }",
            "component name \"test.snk\"",
        ),
        (
            "declare \"a\" { test.sink \"x\" { no_such_argument = 1 } }",
            "no_such_argument",
        ),
        (
            "declare \"a\" { declare \"b\" { test.snk \"x\" { } } }",
            "component name \"test.snk\"",
        ),
        (
            "declare \"a\" { argument \"x\" { comment = \"the x\" } }\na \"y\" { }",
            "missing required attribute \"x\" in block \"a\"",
        ),
        (
            "declare \"a\" { argument \"x\" { comment = \"the x\" } }\na \"y\" { }",
            "the argument is declared at test.alloy:1: the x",
        ),
        (
            "declare \"a\" { argument \"size\" { } }\na \"y\" { size = 1\n sise = 2 }",
            "unknown attribute \"sise\" in block \"a\"",
        ),
        (
            "declare \"a\" { argument \"size\" { } }\na \"y\" { size = 1\n sise = 2 }",
            "did you mean \"size\"",
        ),
        (
            "declare \"a\" { }\na \"y\" { b { } }",
            "cannot contain nested blocks",
        ),
        ("declare \"ab\" { }\nac \"y\" { }", "component name \"ac\""),
        (
            "declare \"a\" { export \"x\" { value = 1 } }\na \"y\" { }\n\
             test.text \"z\" { value = a.y.w }",
            "field \"w\" does not exist",
        ),
        // From the enclosing scope, a custom component sees only other custom components.
        (
            "test.text \"z\" { value = \"\" }\n\
             declare \"a\" { export \"x\" { value = test.text.z.value } }",
            "component \"test.text.z.value\" does not exist or is out of scope",
        ),
        (
            "declare \"a\" { }\ndeclare \"b\" { a \"x\" { } }\nb \"y\" { }",
            "",
        ),
        (
            "declare \"a\" { declare \"b\" { } }\nb \"x\" { }",
            "component name \"b\"",
        ),
        (
            "declare \"a\" { export \"p\" { value = module_path } }\na \"x\" { }",
            "",
        ),
        // Types are checked where an argument is passed.
        (
            "declare \"a\" { argument \"t\" { }\n test.source \"s\" { forward_to = argument.t.value } }\n\
             a \"x\" { t = 5 }",
            "forward_to should be array",
        ),
        // Cycles.
        (
            "declare \"a\" { a \"x\" { } }",
            "cannot reference self: declare.a",
        ),
        (
            "declare \"a\" { b \"x\" { } }\ndeclare \"b\" { a \"x\" { } }\na \"y\" { }",
            "cycle: declare.a, declare.b, declare.a",
        ),
        (
            "declare \"a\" { declare \"b\" { a \"x\" { } }\n b \"x\" { } }\na \"y\" { }",
            "cannot reference self: declare.a",
        ),
        (
            "declare \"a\" { argument \"x\" { }\n export \"y\" { value = argument.x.value } }\n\
             a \"p\" { x = a.q.y }\na \"q\" { x = a.p.y }",
            "cycle: a.p, a.q, a.p",
        ),
        (
            "declare \"a\" { test.text \"x\" { value = test.text.y.value }\n\
             test.text \"y\" { value = test.text.x.value } }",
            "cycle: test.text.x, test.text.y, test.text.x",
        ),
    ] {
        let errors = check(text);
        assert!(errors.contains(expected), "{text}\n{errors}");
        assert_eq!(errors.is_empty(), expected.is_empty(), "{text}\n{errors}");
    }
}

#[test]
fn invalid_argument_is_not_reported_as_missing() {
    let errors = check("declare \"a\" { argument \"x\" { } }\na \"y\" { x = [1][4] }");
    assert!(errors.contains("out of range"), "{errors}");
    assert!(!errors.contains("missing"), "{errors}");
}

#[tokio::test]
async fn error_in_custom_component_fails_the_load() {
    let engine = engine();
    let text = format!("{PIPELINE}\npipe \"m7\" {{ note = \"fine\" }}");
    load(&engine, &text).await;
    let bad = text.replace("note = argument.note.value", "broken = true");
    let errors = refused(&engine, &bad).await;
    assert!(
        errors.contains("failed to build pipe.m7/test.sink.in: it is broken"),
        "{errors}"
    );
    assert!(errors.contains("test.alloy:6"), "{errors}");
    let errors = refused(&engine, &text.replace("note = \"fine\"", "")).await;
    assert!(
        errors.contains("missing required attribute \"note\""),
        "{errors}"
    );
    // As in Alloy, a load does not check unused declarations.
    let unused = format!("{text}\ndeclare \"other\" {{ test.snk \"x\" {{ }} }}");
    assert_eq!(load(&engine, &unused).await.unchanged, 2);
    engine.stop().await;
}

#[tokio::test]
async fn custom_component_count_and_depth_are_limited() {
    let engine = engine();
    // Each level has ten instances of the next, for ten billion components in total.
    let mut text = String::from("declare \"d10\" { test.sink \"s\" { } }\n");
    for level in 0..10 {
        let inner = (0..10).map(|label| format!("d{} \"i{label}\" {{ }}\n", level + 1));
        text += &format!("declare \"d{level}\" {{ {} }}\n", inner.collect::<String>());
    }
    let errors = refused(&engine, &format!("{text}d0 \"x\" {{ }}")).await;
    assert!(
        errors.contains("more than 65536 components, arguments and exports"),
        "{errors}"
    );

    let deep =
        (0..40).map(|level| format!("declare \"d{level}\" {{ d{} \"x\" {{ }} }}\n", level + 1));
    let deep = format!(
        "{}declare \"d40\" {{ }}\nd0 \"x\" {{ }}",
        deep.collect::<String>()
    );
    let errors = refused(&engine, &deep).await;
    assert!(
        errors.contains("custom components are nested more than 32 levels deep"),
        "{errors}"
    );
}
