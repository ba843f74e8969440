//! Metrics of Percona Backup for MongoDB, read from its collections.

use std::time::{SystemTime, UNIX_EPOCH};

use mongodb::bson::{Bson, Document, doc};

use super::{ScrapeContext, error::MongoError, fields::DocumentExt};

/// Seconds without a heartbeat after which an agent counts as lost.
const SILENCE: f64 = 30.0;

/// Writes the backup configuration, and the status of backups and agents.
pub(super) async fn collect_backups(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let config = find_documents(context, "pbmConfig").await?;
    let is_configured = f64::from(u8::from(!config.is_empty()));
    let help = "Whether backups are configured.";
    context.samples.gauge(
        "pbm_cluster_backup_configured",
        help,
        Vec::new(),
        is_configured,
    );
    let Some(config) = config.first() else {
        return Ok(());
    };
    let is_on = config.at(&["pitr", "enabled"]) == Some(&Bson::Boolean(true));
    let help = "Whether point-in-time recovery is enabled.";
    let name = "pbm_cluster_pitr_backup_enabled";
    context
        .samples
        .gauge(name, help, Vec::new(), f64::from(u8::from(is_on)));

    let own_host = context.server.hello.text(&["me"]).to_owned();
    let is_self = |host: &str| u8::from(host == own_host).to_string();
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs_f64().floor();
    for backup in find_documents(context, "pbmBackups").await? {
        let text = |name: &str| backup.text(&[name]).to_owned();
        let changed = backup.number(&["last_transition_ts"]);
        let is_over = matches!(&*text("status"), "done" | "canceled" | "error" | "down");
        let ended = if is_over { changed } else { now };
        for set in backup.documents(&["replsets"]) {
            let host = set.text(&["node"]);
            let labels = vec![
                ("opid", text("opid")),
                ("status", text("status")),
                ("name", text("name")),
                ("host", host.to_owned()),
                ("replica_set", set.text(&["name"]).to_owned()),
                ("self", is_self(host)),
                ("type", text("type")),
            ];
            for (name, help, value) in [
                (
                    "size_bytes",
                    "Size of the backup, in bytes.",
                    backup.number(&["size"]),
                ),
                (
                    "last_transition_ts",
                    "Unix time of the backup's last status change.",
                    changed,
                ),
                (
                    "duration_seconds",
                    "Duration of the backup so far, in seconds.",
                    ended - backup.number(&["start_ts"]),
                ),
            ] {
                let name = format!("pbm_backup_{name}");
                context.samples.gauge(&name, help, labels.clone(), value);
            }
        }
    }
    for agent in find_documents(context, "pbmAgents").await? {
        let part = |name| agent.at(&[name, "ok"]) == Some(&Bson::Boolean(true));
        let status = match () {
            () if agent.number(&["hb"]) + SILENCE < now => 2.0,
            () if part("pbms") && part("nodes") && part("stors") => 0.0,
            () => 1.0,
        };
        let host = agent.text(&["n"]);
        let labels = vec![
            ("host", host.to_owned()),
            ("replica_set", agent.text(&["rs"]).to_owned()),
            ("role", agent_role(&agent).to_owned()),
            ("self", is_self(host)),
        ];
        let help = "Agent status: 0 OK, 1 failing, 2 lost.";
        context
            .samples
            .gauge("pbm_agent_status", help, labels, status);
    }
    Ok(())
}

async fn find_documents(
    context: &mut ScrapeContext<'_, '_>,
    collection: &str,
) -> Result<Vec<Document>, MongoError> {
    let find = doc! { "find": collection };
    context.server.all("admin", find).await
}

/// The role of the replica set member that an agent runs on.
fn agent_role(agent: &Document) -> &str {
    match agent.text(&["str"]) {
        "PRIMARY" => "P",
        "ARBITER" => "A",
        "SECONDARY" if agent.number(&["delay"]) != 0.0 => "D",
        "SECONDARY" if agent.get("hdn") == Some(&Bson::Boolean(true)) => "H",
        "SECONDARY" => "S",
        other => other,
    }
}
