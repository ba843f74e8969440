//! The pages that plan and confirm a change to one queue.

use axum::{
    extract::{Path, Query, RawQuery},
    response::{Redirect, Response},
};
use ui::{ManageQueuePage, PlannedChange};

use super::PageRequest;
use crate::{
    admin::queue_operations::{QueueApiError, QueueQuery},
    delivery::{QueueAdmin, QueueContents, exporter_type},
};

/// Shows a queue with the forms that change it.
pub(super) async fn page(
    request: PageRequest,
    Query(query): Query<QueueQuery>,
) -> Result<Response, QueueApiError> {
    let page = build_forms(&request, &query)?;
    Ok(request.respond(page.render(&request.frame)))
}

/// Shows the data that an operation would affect. It never applies the operation.
pub(super) async fn plan(
    request: PageRequest,
    Path(operation): Path<String>,
    Query(mut query): Query<QueueQuery>,
    RawQuery(raw): RawQuery,
) -> Result<Response, QueueApiError> {
    query.confirm = false;
    let mut page = build_forms(&request, &query)?;
    match query.run(&request.app, &operation).await {
        Ok(affected) => {
            (page.items, page.bytes) = sum_queues(&affected);
            let to = query.to;
            let query = raw.unwrap_or_default();
            page.plan = Some(PlannedChange {
                operation,
                to,
                query,
            });
        }
        Err(error) => page.error = Some(error.1),
    }
    Ok(request.respond(page.render(&request.frame)))
}

/// Applies an operation and returns to the list of queues.
pub(super) async fn apply(
    request: PageRequest,
    Path(operation): Path<String>,
    Query(query): Query<QueueQuery>,
) -> Result<Redirect, QueueApiError> {
    query.run(&request.app, &operation).await?;
    Ok(Redirect::to(&format!("{}/queues", request.frame.prefix)))
}

fn build_forms(
    request: &PageRequest,
    query: &QueueQuery,
) -> Result<ManageQueuePage, QueueApiError> {
    let services = request.app.services();
    let (items, bytes) = sum_queues(&QueueAdmin::new(services).list(&query.selector()?));
    let destination = query.component.clone().unwrap_or_default();
    let running = services.queues().destinations().into_iter();
    let targets = running
        .filter(|name| **name != destination && exporter_type(name) == exporter_type(&destination));
    Ok(ManageQueuePage {
        targets: targets.map(|name| name.to_string()).collect(),
        signal: query.signal.clone().unwrap_or_default(),
        tenant: query.tenant.clone().unwrap_or_default(),
        destination,
        items,
        bytes,
        ..ManageQueuePage::default()
    })
}

fn sum_queues(queues: &[QueueContents]) -> (u64, u64) {
    let stats = queues.iter().map(|queue| &queue.stats);
    stats.fold((0, 0), |(items, bytes), stats| {
        (items + stats.items, bytes + stats.bytes)
    })
}
