//! Components that forward batches keep their tenant and their login.

use std::sync::Arc;

use corten::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, RequestMetadata, StagedWrites, Tenant,
        TenantSource, USERNAME_KEY,
    },
    graph::ComponentContext,
    ingest::Intake,
};
use parking_lot::Mutex;

use crate::compliance::{
    account::samples,
    node::{check_each_example, require},
    sandbox,
};

/// A mock for all of the component's outputs.
#[derive(Default)]
struct SenderRecorder(Mutex<Vec<(Tenant, RequestMetadata)>>);

impl Consumer for SenderRecorder {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        self.0
            .lock()
            .push((batch.context.tenant, batch.context.metadata));
        Box::pin(async { Ok(StagedWrites::nothing()) })
    }
}

#[test]
#[ignore = "long"]
fn forwarded_data_keeps_its_tenant_and_login() {
    sandbox::run(async |directory| {
        let context = BatchContext {
            tenant: Tenant::sanitize("checkout"),
            metadata: RequestMetadata::new([
                (USERNAME_KEY.to_owned(), "edge".to_owned()),
                TenantSource::Login.to_pair(),
            ]),
            ..BatchContext::default()
        };

        let mut checked = 0;
        let faults = check_each_example(directory, async |node, example| {
            let exports = &(example.definition.exports)().fields;
            let arguments = &(example.definition.arguments)().fields;
            let has_output = arguments
                .iter()
                .any(|field| ["forward_to", "output", "priority_level"].contains(&&*field.name));
            let mut inputs = samples();
            inputs
                .retain(|(handle, _)| exports.iter().any(|field| field.type_name.contains(handle)));
            if inputs.is_empty() || !has_output {
                return Ok(());
            }

            node.load(example).await?;
            let recorder = Arc::new(SenderRecorder::default());
            for other in node.engine.view().await {
                if *other.id != example.id {
                    node.engine
                        .mock_component(&other.id, recorder.clone())
                        .await;
                }
            }

            let intake = Intake::new(&ComponentContext::alone("source", node.services.clone()));
            let port = node.engine.port(&example.id).await.unwrap();
            for (_, payload) in inputs {
                let batch = Batch {
                    context: context.clone(),
                    payload,
                };
                // A component may refuse the signals that it does not support.
                intake.submit(&*port, batch).await.ok();
            }

            let senders = recorder.0.lock();
            checked += u32::from(!senders.is_empty());
            let is_preserved = senders.iter().all(|(tenant, metadata)| {
                *tenant == context.tenant && *metadata == context.metadata
            });
            require(is_preserved, || format!("it forwards data as {senders:?}"))
        })
        .await;

        assert!(!faults.is_empty() || checked > 20, "{checked}");
        faults
    });
}
