//! `foreach` instantiates its template once per item.

use std::{sync::Arc, time::Duration};

use corten::graph::{HealthState, Stability, standard_library};
use test_support::eventually;

use crate::graph::parts::*;

const ITEMS: &str = "
    test.text \"NAME\" { value = \"a,b\" }
    test.sink \"NAME\" { }
    foreach \"NAME\" {
        collection = string.split(test.text.NAME.value, \",\")
        var        = \"each\"
        template {
            test.sink \"s\" { note = each }
            test.source \"s\" { forward_to = [test.sink.s.input, test.sink.NAME.input] }
        }
    }
";

#[tokio::test]
async fn each_item_keeps_its_own_components() {
    let engine = Arc::new(experimental());
    let loaded = load(&engine, &ITEMS.replace("NAME", "f1")).await;
    assert_eq!(loaded.started.len(), 6);
    assert_eq!(seen("foreach.f1/foreach_a_1/test.sink.s").notes, ["a"]);
    assert_eq!(seen("foreach.f1/foreach_b_1/test.sink.s").notes, ["b"]);
    let views = engine.view().await;
    let foreach = views.iter().find(|view| &*view.id == "foreach.f1").unwrap();
    assert_eq!(foreach.modules.len(), 2);

    let _propagation = ExportPropagation::start(&engine);
    let ctx = seen("test.text.f1").ctx.unwrap();
    let publish = |value: &str| {
        let value = value.to_owned();
        ctx.publish(&TextExports { value });
    };
    publish("b,c");
    eventually(async || seen("foreach.f1/foreach_c_1/test.sink.s").running == 1).await;
    eventually(async || seen("foreach.f1/foreach_a_1/test.sink.s").stopped == 1).await;
    let unchanged = seen("foreach.f1/foreach_b_1/test.sink.s");
    assert_eq!((unchanged.built, unchanged.stopped), (1, 0));
    assert_eq!(seen("test.sink.f1").built, 1);

    engine.stop().await;
}

#[tokio::test]
async fn invalid_collection_keeps_current_items() {
    let engine = Arc::new(experimental());
    let text = "
        test.text \"f2\" { value = \"false\" }
        foreach \"f2\" {
            collection = [encoding.from_json(test.text.f2.value)]
            var        = \"each\"
            template {
                test.sink \"s\" { broken = each }
            }
        }
    ";
    load(&engine, text).await;
    let _propagation = ExportPropagation::start(&engine);
    let ctx = seen("test.text.f2").ctx.unwrap();
    let publish = |value: &str| {
        let value = value.to_owned();
        ctx.publish(&TextExports { value });
    };

    publish("true");
    let ill = async || health(&engine, "foreach.f2").await;
    let mut found = ill().await;
    for _ in 0..12_000 {
        if found.0 == HealthState::Unhealthy {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        found = ill().await;
    }
    assert!(found.1.contains("it is broken"), "{found:?}");
    assert_eq!(seen("foreach.f2/foreach_false_1/test.sink.s").stopped, 0);

    publish("false");
    for _ in 0..12_000 {
        if ill().await.0 == HealthState::Healthy {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert_eq!(ill().await.0, HealthState::Healthy);
    assert_eq!(seen("foreach.f2/foreach_false_1/test.sink.s").built, 1);
    engine.stop().await;
}

#[tokio::test]
async fn nested_templates_see_enclosing_scopes() {
    let engine = experimental();
    let text = "
        declare \"pair\" {
            argument \"x\" { }
            declare \"echo\" {
                argument \"v\" { }
                test.sink \"s\" { note = argument.v.value }
            }
            foreach \"outer\" {
                collection = [1, 2]
                var        = \"a\"
                template {
                    foreach \"inner\" {
                        collection = [{ n = \"p\" }, { n = \"q\" }]
                        var        = \"b\"
                        id         = \"n\"
                        template {
                            echo \"e\" { v = argument.x.value + string.format(\"%d\", a) + b.n }
                        }
                    }
                }
            }
        }
        pair \"f3\" { x = \"x\" }
    ";

    load(&engine, text).await;
    for (item, inner, note) in [("1", "p", "x1p"), ("1", "q", "x1q"), ("2", "q", "x2q")] {
        let id = format!(
            "pair.f3/foreach.outer/foreach_{item}_1/foreach.inner/foreach_{inner}_1/echo.e/test.sink.s"
        );
        assert_eq!(seen(&id).notes, [note], "{id}");
    }
    engine.stop().await;
}

#[tokio::test]
async fn item_metrics_are_exposed_only_if_enabled() {
    let text = |enabled: bool| {
        format!(
            "foreach \"f4\" {{
                collection     = [1]
                var            = \"each\"
                enable_metrics = {enabled}
                template {{
                    test.sink \"s\" {{ }}
                }}
            }}"
        )
    };
    let services = services();
    let engine = corten::graph::Engine::new(TABLE, Stability::Experimental, services.clone());
    let enabled = || {
        services
            .metrics()
            .encode()
            .unwrap()
            .contains("foreach.f4/foreach_1_1/test.sink.s")
    };

    load(&engine, &text(false)).await;
    assert!(!enabled());

    let loaded = load(&engine, &text(true)).await;
    assert_eq!(
        names(&loaded.replaced),
        ["foreach.f4/foreach_1_1/test.sink.s"]
    );
    assert!(enabled());
    engine.stop().await;
}

#[test]
fn foreach_errors_are_reported() {
    let check = |text: &str| {
        let library = standard_library();
        let found =
            corten::graph::Engine::check(TABLE, Stability::Experimental, &library, &file(text));
        found.render()
    };
    let list = "collection = [1]\n var = \"each\"";

    for (text, expected) in [
        (format!("foreach \"x\" {{ {list}\n template {{ }} }}"), ""),
        (
            format!("foreach {{ {list}\n template {{ }} }}"),
            "foreach block must have a label",
        ),
        (
            format!("foreach \"x\" {{ {list} }}"),
            "missing required block \"template\"",
        ),
        (
            format!("foreach \"x\" {{ {list}\n template {{ }}\n template {{ }} }}"),
            "block \"template\" may only be given once",
        ),
        (
            "foreach \"x\" { template { } }".to_owned(),
            "missing required attribute \"collection\"",
        ),
        (
            "foreach \"x\" { collection = 1\n var = \"v\"\n template { } }".to_owned(),
            "should be array",
        ),
        (
            format!("foreach \"x\" {{ {list}\n a = 1\n template {{ }} }}"),
            "unknown attribute \"a\"",
        ),
        (
            format!(
                "foreach \"x\" {{ {list}\n template {{ test.sink \"s\" {{ note = eech }} }} }}"
            ),
            "component \"eech\" does not exist",
        ),
        (
            format!("foreach \"x\" {{ {list}\n template {{ argument \"a\" {{ }} }} }}"),
            "only allowed inside a declare block",
        ),
        // The template is checked even if the collection is not known yet.
        (
            "test.text \"t\" { value = \"\" }\n\
             foreach \"x\" { collection = string.split(test.text.t.value, \",\")\n var = \"v\"\n\
             template { test.sink \"s\" { no_such_argument = v } } }"
                .to_owned(),
            "no_such_argument",
        ),
        (
            format!(
                "foreach \"x\" {{ {list}\n template {{ test.text \"in\" {{ value = \"\" }} }} }}\n\
                 test.sink \"s\" {{ note = test.text.in.value }}"
            ),
            "component \"test.text.in.value\" does not exist or is out of scope",
        ),
    ] {
        let found = check(&text);
        assert!(found.contains(expected), "{text}\n{found}");
        assert_eq!(found.is_empty(), expected.is_empty(), "{text}\n{found}");
    }

    let found = crate::graph::parts::check(&format!("foreach \"x\" {{ {list}\n template {{ }} }}"));
    assert!(
        found.contains("use --stability.level=experimental"),
        "{found}"
    );
}

#[tokio::test(start_paused = true)]
async fn items_stay_until_pending_discovery_responds_or_times_out() {
    let engine = Arc::new(experimental());
    let followed = engine.clone();
    tokio::spawn(async move { followed.follow().await });
    load(&engine, &ITEMS.replace("NAME", "retained")).await;
    engine.settle().await;
    let ctx = seen("test.text.retained").ctx.unwrap();

    for (value, is_pending, seconds, is_running) in [
        ("a", true, 1, true),
        ("a", false, 1, false),
        ("a,b", false, 1, true),
        ("a", true, 59, true),
        ("a", true, 2, false),
        ("a,b", false, 1, true),
        ("a,edited", true, 1, false),
    ] {
        let exports = TextExports {
            value: value.to_owned(),
        };
        if is_pending {
            ctx.publish_pending(&exports);
        } else {
            ctx.publish(&exports);
        }
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let item = engine
            .port("foreach.retained/foreach_b_1/test.sink.s")
            .await;
        assert_eq!(
            item.is_some(),
            is_running,
            "{value}, {is_pending}, {seconds}"
        );
    }
}
