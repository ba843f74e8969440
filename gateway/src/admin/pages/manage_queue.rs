//! The pages that plan and confirm a change to one queue.

use axum::{
    extract::{Path, Query, RawQuery},
    http::StatusCode,
    response::{Redirect, Response},
};
use ui::{CompletedAction, ManageQueuePage, PlannedChange};
use url::form_urlencoded;

use super::{PageRequest, action::ActionRequest};
use crate::{
    admin::{action::ActionError, queue_operations::QueueQuery},
    delivery::{PlannedRecords, QueueAdmin, QueueContents, exporter_type},
};

/// Shows a queue with the forms that change it.
pub(super) async fn page(
    request: PageRequest,
    Query(query): Query<QueueQuery>,
) -> Result<Response, ActionError> {
    let page = build_forms(&request, &query)?;
    Ok(request.respond(page.render(&request.frame)))
}

/// Shows the data that an operation would affect. It never applies the operation.
pub(super) async fn plan(
    request: PageRequest,
    Path(operation): Path<String>,
    Query(mut query): Query<QueueQuery>,
    RawQuery(raw): RawQuery,
) -> Result<Response, ActionError> {
    query.confirm = false;
    let mut page = build_forms(&request, &query)?;
    match query.run(&request.app, &operation).await {
        Ok(affected) => {
            (page.items, page.bytes) = sum_queues(&affected);
            let to = query.to;
            let query = confirmation_query(&raw.unwrap_or_default(), &affected);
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

/// Returns the query string that applies the `requested` operation to the `affected` records only.
fn confirmation_query(requested: &str, affected: &[QueueContents]) -> String {
    let pairs = form_urlencoded::parse(requested.as_bytes())
        .filter(|(name, _)| name != "plan" && name != "confirm");
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .append_pair("plan", &PlannedRecords::of_plan(affected).to_string())
        .append_pair("confirm", "true")
        .finish()
}

/// Applies an operation and returns to the list of queues.
pub(super) async fn apply(
    Path(operation): Path<String>,
    Query(query): Query<QueueQuery>,
    ActionRequest(request): ActionRequest,
) -> Result<Redirect, ActionError> {
    if !query.confirm {
        let message = "nothing was changed: review the change, and confirm it".to_owned();
        return Err(ActionError(StatusCode::BAD_REQUEST, message));
    }
    let (items, _) = sum_queues(&query.run(&request.app, &operation).await?);
    let to = query.to;
    Ok(request.redirect_after(CompletedAction::QueueChanged { items, to }))
}

fn build_forms(request: &PageRequest, query: &QueueQuery) -> Result<ManageQueuePage, ActionError> {
    let services = request.app.services();
    let (items, bytes) = sum_queues(&QueueAdmin::new(services).list(&query.selector()?));
    let selector = query.component.clone().unwrap_or_default();
    let destination = selector.trim_end_matches('#').to_owned();
    let running = services.queues().destinations().into_iter();
    let targets = running
        .filter(|name| **name != destination && exporter_type(name) == exporter_type(&destination));
    Ok(ManageQueuePage {
        targets: targets.map(|name| name.to_string()).collect(),
        signal: query.signal.clone().unwrap_or_default(),
        tenant: query.tenant.clone().unwrap_or_default(),
        selector,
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
