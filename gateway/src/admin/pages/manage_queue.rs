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
    visit: PageRequest,
    Query(query): Query<QueueQuery>,
) -> Result<Response, QueueApiError> {
    let page = forms(&visit, &query)?;
    Ok(visit.respond(page.render(&visit.frame)))
}

/// Shows the data that an operation would affect. It never applies the operation.
pub(super) async fn plan(
    visit: PageRequest,
    Path(operation): Path<String>,
    Query(mut query): Query<QueueQuery>,
    RawQuery(raw): RawQuery,
) -> Result<Response, QueueApiError> {
    query.confirm = false;
    let mut page = forms(&visit, &query)?;
    match query.run(&visit.app, &operation).await {
        Ok(affected) => {
            (page.items, page.bytes) = totals(&affected);
            let (to, query) = (query.to, raw.unwrap_or_default());
            page.plan = Some(PlannedChange {
                operation,
                to,
                query,
            });
        }
        Err(error) => page.error = Some(error.1),
    }
    Ok(visit.respond(page.render(&visit.frame)))
}

/// Applies an operation and returns to the list of queues.
pub(super) async fn apply(
    visit: PageRequest,
    Path(operation): Path<String>,
    Query(query): Query<QueueQuery>,
) -> Result<Redirect, QueueApiError> {
    query.run(&visit.app, &operation).await?;
    Ok(Redirect::to(&format!("{}/queues", visit.frame.prefix)))
}

fn forms(visit: &PageRequest, query: &QueueQuery) -> Result<ManageQueuePage, QueueApiError> {
    let services = visit.app.services();
    let (items, bytes) = totals(&QueueAdmin::new(services).list(&query.selector()?));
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

fn totals(queues: &[QueueContents]) -> (u64, u64) {
    let stats = queues.iter().map(|queue| &queue.stats);
    stats.fold((0, 0), |(items, bytes), stats| {
        (items + stats.items, bytes + stats.bytes)
    })
}
