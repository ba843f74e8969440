//! What members of a cluster ask each other for somebody who looks at the pages of one of them.
//!
//! A question goes the way of all that members hand to each other, so only members can ask. One of an earlier
//! version says that it takes nothing of the kind, and is named as silent.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::findings;
use crate::{
    app::App,
    batch::{Metadata, Refusal, Reservation, Tenant},
    cluster::{Open, PeerHandler, PeerRequest, TakeFuture, Taken},
    trail::TraceId,
};

/// Where questions are taken. No component can have this name.
const HANDLER: &str = "?";

/// What is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// What a member has of a tenant: a [`Holding`].
    Tenant(String),
    /// What a member knows of a trace, by its id in hexadecimal digits: [`findings::Finding`]s.
    Trace(String),
}

/// The trace of an id as people copy it. Those of 64 bits, which some tracers make, have zeros before them.
pub(super) fn trace_id(text: &str) -> Option<TraceId> {
    let is_id = matches!(text.len(), 16 | 32) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = is_id.then(|| u128::from_str_radix(text, 16).ok())??;
    (number != 0).then(|| number.to_be_bytes())
}

/// What a member has of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Holding {
    /// Items that it has taken from senders.
    pub(super) taken: u64,
    /// Items that it owes to destinations.
    pub(super) queued: u64,
    /// Bytes of these, as stored.
    pub(super) bytes: u64,
}

/// What was answered.
pub(super) struct Answers<T> {
    /// By the name of the member; of a node without a cluster the name is empty.
    pub(super) given: BTreeMap<String, T>,
    /// Members that have not answered.
    pub(super) silent: Vec<String>,
}

/// Answers other members as long as what it returns exists.
pub(super) fn open(app: &Arc<App>) -> Open {
    let handler = Arc::new(Handler(Arc::downgrade(app)));
    app.services().tier().open_door(HANDLER, handler)
}

/// Asks all members, this one too.
pub(super) async fn ask<T: DeserializeOwned>(app: &App, question: &Question) -> Answers<T> {
    let standing = app.services().tier().standing();
    let peers = standing.map(|standing| standing.peers).unwrap_or_default();
    let others = peers.iter().filter(|peer| !peer.is_self);
    let asked = others.map(|peer| async move {
        let answer = send(app, &peer.name, question).await;
        (peer.name.clone(), answer)
    });
    let me = peers.iter().find(|peer| peer.is_self);
    let me = me.map(|peer| peer.name.clone()).unwrap_or_default();
    let own = async { (me, Some(answer(app, question).await)) };
    let (own, others) = futures::join!(own, join_all(asked));
    let (mut given, mut silent) = (BTreeMap::new(), Vec::new());
    for (name, text) in others.into_iter().chain([own]) {
        match text.and_then(|text| serde_json::from_str(&text).ok()) {
            Some(answer) => drop(given.insert(name, answer)),
            None => silent.push(name),
        }
    }
    Answers { given, silent }
}

async fn send(app: &App, member: &str, question: &Question) -> Option<String> {
    let parcel = PeerRequest {
        component: HANDLER.to_owned(),
        signal: protos::Signal::Logs,
        tenant: Tenant::default(),
        metadata: Metadata::default(),
        client: None,
        body: serde_json::to_vec(question).ok()?.into(),
    };
    match app.services().tier().send(member, parcel).await {
        Ok(taken) => taken.message,
        Err(why) => {
            tracing::debug!(member, "it does not answer: {why:?}");
            None
        }
    }
}

/// This node's answer, as JSON.
async fn answer(app: &App, question: &Question) -> String {
    let answer = match question {
        Question::Tenant(name) => serde_json::to_string(&holding(app, name)),
        Question::Trace(id) => match trace_id(id) {
            Some(id) => serde_json::to_string(&findings::of(app, &id).await),
            None => return String::new(),
        },
    };
    answer.unwrap_or_default()
}

fn holding(app: &App, tenant: &str) -> Holding {
    let mut holding = Holding::default();
    for account in app.services().ledger().accounts() {
        if account.tenant != tenant {
            continue;
        }
        if !account.is_destination() {
            // What a processor drops, it has accepted from another component: it brought nothing.
            holding.taken += account.accepted.saturating_sub(account.lost());
        }
        if let Some(owed) = &account.owed {
            holding.queued += owed.items;
            holding.bytes += owed.bytes;
        }
    }
    holding
}

/// Takes the questions of other members.
struct Handler(Weak<App>);

impl Handler {
    async fn read(&self, question: &Bytes) -> Result<Taken, Refusal> {
        let question = serde_json::from_slice(question)
            .map_err(|error| Refusal::invalid("question", format!("not known here: {error}")))?;
        let app = self.0.upgrade();
        let app = app.ok_or_else(|| Refusal::unavailable("stopping", "this node ends"))?;
        Ok(Taken {
            rejected: 0,
            message: Some(answer(&app, &question).await),
        })
    }
}

impl PeerHandler for Handler {
    fn take(&self, parcel: PeerRequest, _: Option<Arc<Reservation>>) -> TakeFuture<'_> {
        Box::pin(async move { self.read(&parcel.body).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_ids_are_known_as_people_write_them() {
        let id = "4bf92f3577b34da6a3ce929d0e0e4736";
        let bytes = trace_id(id).unwrap();
        assert_eq!((bytes[0], bytes[15]), (0x4b, 0x36));
        assert_eq!(trace_id(&id.to_uppercase()), Some(bytes));
        assert_eq!(trace_id(&id[16..]).unwrap()[..8], [0; 8]);
        for other in ["", "team-a", "+bf92f3577b34da6", &id[1..], &"0".repeat(32)] {
            assert_eq!(trace_id(other), None, "{other}");
        }
    }
}
