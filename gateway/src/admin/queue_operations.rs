//! The API that lists queues, and skips, drops, moves or retags their data.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, Query, State},
    http::StatusCode,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::action::{ActionError, run_to_completion};
use crate::{
    app::App,
    batch::Tenant,
    delivery::{
        PlannedRecords, QueueAdmin, QueueContents, QueueOperation, QueueOperationError,
        QueueSelector,
    },
};

/// The parameters of the queue routes.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueQuery {
    pub(super) component: Option<String>,
    pub(super) signal: Option<String>,
    pub(super) tenant: Option<String>,
    /// Selects only parked data, or only other data.
    parked: Option<bool>,
    /// For `skip`: the number of records. The default is 1.
    records: Option<u64>,
    /// For `move`: the target destination. For `retag`: the new tenant.
    pub(super) to: Option<String>,
    /// Without it, the response only shows the data that would be affected.
    #[serde(default)]
    pub(super) confirm: bool,
    /// The `plan` of an earlier response. Only the records that it showed are affected.
    plan: Option<String>,
}

impl From<QueueOperationError> for ActionError {
    fn from(error: QueueOperationError) -> Self {
        let status = match error {
            QueueOperationError::NoMatch => StatusCode::NOT_FOUND,
            QueueOperationError::Read(_)
            | QueueOperationError::UnreadBacklog(_)
            | QueueOperationError::Write(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self(status, error.to_string())
    }
}

fn bad_request(message: impl Into<String>) -> ActionError {
    ActionError(StatusCode::BAD_REQUEST, message.into())
}

impl QueueQuery {
    pub(super) fn selector(&self) -> Result<QueueSelector, ActionError> {
        let signal = self.signal.as_deref().map(|signal| {
            let expected = "expected logs, metrics, profiles or traces";
            signal
                .parse()
                .map_err(|_| bad_request(format!("invalid signal {signal:?}: {expected}")))
        });
        Ok(QueueSelector {
            component: self.component.clone(),
            signal: signal.transpose()?,
            tenant: self.tenant.clone(),
            parked: self.parked,
        })
    }

    fn operation(&self, name: &str) -> Result<QueueOperation, ActionError> {
        if self.component.is_none() {
            return Err(bad_request("the parameter component is required"));
        }
        match (name, self.records, self.to.clone()) {
            ("skip", records @ (None | Some(1..)), None) => Ok(QueueOperation::Skip {
                records: records.unwrap_or(1),
            }),
            ("drop", None, None) => Ok(QueueOperation::Drop),
            ("move", None, Some(to)) => Ok(QueueOperation::Move { to }),
            ("retag", None, Some(to)) => match Tenant::new(&to) {
                Ok(tenant) => Ok(QueueOperation::Retag { tenant }),
                Err(error) => Err(bad_request(format!("invalid tenant {to:?}: {error}"))),
            },
            ("skip" | "drop" | "move" | "retag", ..) => Err(bad_request(
                "invalid parameters: move and retag require `to`, and only skip accepts `records`, \
                 which must be at least 1",
            )),
            _ => Err(ActionError(
                StatusCode::NOT_FOUND,
                format!("unknown operation {name:?}: expected skip, drop, move or retag"),
            )),
        }
    }

    /// Runs the operation with this name, or only plans it if the request is not confirmed.
    pub(super) async fn run(
        &self,
        app: &App,
        name: &str,
    ) -> Result<Vec<QueueContents>, ActionError> {
        let selector = self.selector()?;
        let operation = self.operation(name)?;
        let admin = QueueAdmin::new(app.services());
        if !self.confirm {
            return Ok(admin.plan(&selector, &operation).await?);
        }
        let planned = self.plan.as_deref().map(|plan| {
            PlannedRecords::parse(plan).ok_or_else(|| {
                bad_request(format!(
                    "invalid plan {plan:?}: expected the plan in a response without confirm=true"
                ))
            })
        });
        let planned = planned.transpose()?;
        run_to_completion(async move { admin.apply_within(&selector, &operation, planned).await })
            .await
    }
}

/// `GET /api/v0/queues`
pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(query): Query<QueueQuery>,
) -> Result<Json<Value>, ActionError> {
    let queues = QueueAdmin::new(app.services()).list(&query.selector()?);
    Ok(Json(json!({ "queues": to_json(&queues) })))
}

/// `POST /api/v0/queues/{skip,drop,move,retag}`
pub(super) async fn change(
    State(app): State<Arc<App>>,
    Path(operation): Path<String>,
    Query(query): Query<QueueQuery>,
) -> Result<Json<Value>, ActionError> {
    let queues = query.run(&app, &operation).await?;
    let mut response = json!({ "applied": query.confirm, "queues": to_json(&queues) });
    if !query.confirm {
        response["plan"] = PlannedRecords::of_plan(&queues).to_string().into();
    }
    Ok(Json(response))
}

fn to_json(queues: &[QueueContents]) -> Vec<Value> {
    let object = |queue: &QueueContents| {
        let oldest = queue.stats.oldest.map(humantime::format_rfc3339_seconds);
        json!({
            "destination": queue.destination,
            "signal": queue.key.signal.as_str(),
            "tenant": queue.key.tenant.as_str(),
            "records": queue.stats.records,
            "items": queue.stats.items,
            "bytes": queue.stats.bytes,
            "oldest": oldest.map(|time| time.to_string()),
        })
    };
    queues.iter().map(object).collect()
}
