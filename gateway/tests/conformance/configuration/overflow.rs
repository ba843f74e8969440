//! The warning about a log budget whose overflow skips masking or the choice of the tenant.

use super::connections::warnings_with;

const ARCHIVE: &str = "otelcol.receiver.loki.archive.receiver";
const DESTINATIONS: &str = r#"
loki.write "out" {
    endpoint {
        url       = sys.env("CORTEN_TEST_ABSENT")
        tenant_id = "shop"
    }
}
otelcol.receiver.loki "archive" {
    output { logs = [otelcol.exporter.debug.archive.input] }
}
otelcol.exporter.debug "archive" { }
otelcol.exporter.debug "out" { }
"#;

fn warnings(text: &str) -> Vec<String> {
    warnings_with("the overflow reaches", &format!("{text}{DESTINATIONS}"))
}

fn budget_stage(kept: &str, overflow: &str) -> String {
    format!(
        "loki.process \"budget\" {{
            forward_to = [{kept}]
            stage.budget {{
                bytes_per_second = \"1MiB\"
                overflow_to = [{overflow}]
            }}
        }}\n"
    )
}

fn loki_component(name: &str, label: &str, body: &str, next: &str) -> String {
    format!("loki.{name} \"{label}\" {{\nforward_to = [{next}]\n{body}\n}}\n")
}

/// Checks for one warning about the component `id` if it has a `purpose`, and otherwise for none.
fn assert_warning(text: &str, id: &str, purpose: Option<&str>) {
    let found = warnings(text);
    assert_eq!(
        found.len(),
        usize::from(purpose.is_some()),
        "{text}\n{found:#?}"
    );
    if let Some(purpose) = purpose {
        assert!(
            found[0].starts_with(&format!("{id} {purpose} after the budget")),
            "{found:#?}"
        );
        assert!(
            found[0].contains("reaches otelcol.exporter.debug.archive"),
            "{found:#?}"
        );
    }
}

const MASKS: Option<&str> = Some("masks data");
const SETS_TENANT: Option<&str> = Some("sets the tenant");
const REPLACE: &str = "stage.replace {\nexpression = `password=(\\S+)`\nreplace = \"*\"\n}";

#[test]
fn loki_components_after_the_stage_need_a_copy_on_the_overflow_path() {
    let nested = "stage.match {\nselector = `{a=\"b\"}`\nstage.luhn { }\n}";
    for (name, body, purpose) in [
        ("secretfilter", "", MASKS),
        ("process", REPLACE, MASKS),
        ("process", nested, MASKS),
        ("process", "stage.label_drop { values = [\"user\"] }", MASKS),
        (
            "process",
            "stage.structured_metadata_drop { values = [\"user\"] }",
            MASKS,
        ),
        ("process", "stage.tenant { label = \"team\" }", SETS_TENANT),
        (
            "process",
            "stage.static_labels { values = {__tenant_id__ = \"a\"} }",
            SETS_TENANT,
        ),
        (
            "process",
            "stage.static_labels { values = {cluster = \"a\"} }",
            None,
        ),
        (
            "relabel",
            "rule {\naction = \"labeldrop\"\nregex = \"user\"\n}",
            MASKS,
        ),
        (
            "relabel",
            "rule {\nsource_labels = [\"ip\"]\ntarget_label = \"ip\"\nreplacement = \"-\"\n}",
            MASKS,
        ),
        (
            "relabel",
            "rule {\nsource_labels = [\"team\"]\ntarget_label = \"__tenant_id__\"\n}",
            SETS_TENANT,
        ),
        (
            "relabel",
            "rule {\nsource_labels = [\"app\"]\ntarget_label = \"job\"\n}",
            None,
        ),
    ] {
        let id = format!("loki.{name}.later");
        let input = format!("{id}.receiver");
        let later = loki_component(name, "later", body, "loki.write.out.receiver");
        assert_warning(&(budget_stage(&input, ARCHIVE) + &later), &id, purpose);

        let copy = loki_component(name, "copy", body, ARCHIVE);
        let copy_input = format!("loki.{name}.copy.receiver");
        for overflow in ["", &input, &copy_input] {
            assert_warning(
                &(budget_stage(&input, overflow) + &later + &copy),
                &id,
                None,
            );
        }
    }
}

#[test]
fn copy_must_have_the_same_settings_and_cover_every_branch() {
    let later = loki_component("process", "later", REPLACE, "loki.write.out.receiver");
    let both = format!("loki.process.copy.receiver, {ARCHIVE}");
    for (body, overflow) in [
        (
            REPLACE.replace("password", "token"),
            "loki.process.copy.receiver",
        ),
        (REPLACE.to_owned(), &both),
    ] {
        let text = budget_stage("loki.process.later.receiver", overflow)
            + &later
            + &loki_component("process", "copy", &body, ARCHIVE);
        assert_warning(&text, "loki.process.later", MASKS);
    }
}

#[test]
fn masking_before_the_budget_and_an_exporters_tenant_get_no_warning() {
    let text = loki_component("secretfilter", "first", "", "loki.process.budget.receiver")
        + &budget_stage("loki.write.out.receiver", ARCHIVE);
    assert_eq!(warnings(&text), [""; 0]);
}

#[test]
fn masking_is_found_behind_bridges_and_in_modules() {
    let module = r#"
declare "mask" {
    argument "to" { }
    otelcol.receiver.loki "in" {
        output { logs = [otelcol.processor.redaction.r.input] }
    }
    otelcol.processor.redaction "r" {
        allow_all_keys = true
        blocked_values = ["[0-9]{16}"]
        output { logs = argument.to.value }
    }
    export "receiver" { value = otelcol.receiver.loki.in.receiver }
}
mask "kept" { to = [otelcol.exporter.debug.out.input] }
mask "overflow" { to = [otelcol.exporter.debug.archive.input] }
"#;
    let id = "mask.kept/otelcol.processor.redaction.r";
    for (overflow, purpose) in [(ARCHIVE, MASKS), ("mask.overflow.receiver", None)] {
        assert_warning(
            &(budget_stage("mask.kept.receiver", overflow) + module),
            id,
            purpose,
        );
    }
}

#[test]
fn processors_after_the_log_budget_count_if_they_mask_its_logs() {
    let delete = "action {\nkey = \"user\"\naction = \"delete\"\n}";
    let insert = "action {\nkey = \"a\"\nvalue = \"b\"\naction = \"insert\"\n}";
    for (name, body, purpose) in [
        ("redaction", "allowed_keys = [\"a\"]", MASKS),
        ("attributes", delete, MASKS),
        ("attributes", insert, None),
        ("resource", &delete.replace("delete", "hash"), MASKS),
        (
            "transform",
            "log_statements { statements = [`delete_key(log.attributes, \"a\")`] }",
            MASKS,
        ),
        (
            "transform",
            "statements { log = [`replace_pattern(log.body, \"a\", \"b\")`] }",
            MASKS,
        ),
        (
            "transform",
            "log_statements { statements = [`set(log.attributes[\"a\"], 1)`] }",
            None,
        ),
        (
            "transform",
            "trace_statements { statements = [`delete_key(span.attributes, \"a\")`] }",
            None,
        ),
        ("tenant", "from_resource = \"team\"", SETS_TENANT),
    ] {
        let id = format!("otelcol.processor.{name}.later");
        let pipeline = |signal: &str| {
            format!(
                "otelcol.processor.log_budget \"budget\" {{
                    bytes_per_second = \"1MiB\"
                    overflow_to = [otelcol.exporter.debug.archive.input]
                    output {{ logs = [otelcol.processor.batch.b.input] }}
                }}
                otelcol.processor.batch \"b\" {{
                    output {{ {signal} = [{id}.input] }}
                }}
                otelcol.processor.{name} \"later\" {{
                    {body}
                    output {{ {signal} = [otelcol.exporter.debug.out.input] }}
                }}\n"
            )
        };
        assert_warning(&pipeline("logs"), &id, purpose);
        assert_warning(&pipeline("traces"), &id, None);
    }
}

#[test]
fn both_log_outputs_of_a_sampler_need_the_same_masking() {
    const MASK: &str = "otelcol.processor.attributes.mask.input";
    const OUT: &str = "otelcol.exporter.debug.out.input";
    for (sampled, other, bypass) in [
        (OUT, MASK, Some("output.logs")),
        (MASK, OUT, Some("other_logs_to")),
        (MASK, MASK, None),
        (MASK, "", None),
    ] {
        let text = format!(
            r#"otelcol.processor.tail_sampling "x" {{
                other_logs_to = [{other}]
                policy {{
                    name = "all"
                    type = "always_sample"
                }}
                output {{ logs = [{sampled}] }}
            }}
            otelcol.processor.attributes "mask" {{
                action {{
                    key    = "password"
                    action = "delete"
                }}
                output {{ logs = [{OUT}] }}
            }}
            {DESTINATIONS}"#
        );
        let expected = bypass.map(|argument| {
            format!(
                "otelcol.processor.attributes.mask masks data after \
                 otelcol.processor.tail_sampling.x, but {argument} reaches \
                 otelcol.exporter.debug.out without passing through it"
            )
        });
        assert_eq!(warnings_with("masks data", &text), Vec::from_iter(expected));
    }
}
