//! Converts the `k8sattributes` processor.

use crate::table::{FieldMapping, block, blocks, boolean, custom, duration, ignored, text, texts};

pub(super) const FIELDS: &[FieldMapping] = &[
    text("auth_type").default("serviceAccount"),
    ignored("context", "the kubeconfig's current context is used"),
    boolean("passthrough"),
    block(
        "extract",
        &[
            texts("metadata"),
            blocks("annotations", KEY).named("annotation"),
            blocks("labels", KEY).named("label"),
            boolean("otel_annotations"),
            boolean("deployment_name_from_replicaset").default("true"),
            boolean("current_attribute_names"),
            texts("legacy_attributes"),
        ],
    ),
    block(
        "filter",
        &[
            text("node"),
            text("node_from_env_var"),
            text("namespace"),
            blocks("fields", VALUE).named("field"),
            blocks("labels", VALUE).named("label"),
        ],
    ),
    custom("pod_association", |converter, processor, body| {
        // In the legacy form, an association without `sources` is itself a source.
        const SOURCES: &[FieldMapping] = &[blocks("sources", SOURCE).named("source")];
        for association in processor
            .get("pod_association")
            .into_iter()
            .flat_map(|associations| associations.elements())
        {
            let arguments = match association.get("sources") {
                Some(_) => converter.convert(SOURCES, association),
                None => {
                    let mut arguments = crate::body::BlockBody::default();
                    arguments.block("source", converter.convert(SOURCE, association));
                    arguments
                }
            };
            body.block("pod_association", arguments);
        }
    }),
    block("exclude", &[blocks("pods", &[text("name")]).named("pod")]),
    boolean("wait_for_metadata"),
    duration("wait_for_metadata_timeout").default("10s"),
    duration("watch_sync_period").default("5m"),
    duration("pod_delete_grace_period").default("2m"),
];

const KEY: &[FieldMapping] = &[
    text("tag_name"),
    text("key"),
    text("key_regex"),
    text("from").default("pod"),
];

const VALUE: &[FieldMapping] = &[
    text("key"),
    text("value").required().absent(""),
    text("op").default("equals"),
];

const SOURCE: &[FieldMapping] = &[text("from"), text("name")];
