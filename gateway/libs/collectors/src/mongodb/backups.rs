//! What Percona Backup for MongoDB keeps in the database of its backups and agents.

use std::time::{SystemTime, UNIX_EPOCH};

use super::{Look, bson::Document, bson::Value};

/// Seconds after which an agent that is silent is lost.
const SILENCE: f64 = 30.0;

/// Shows whether there are backups, how they went, and how the agents are.
pub(super) async fn all(look: &mut Look<'_, '_>) -> Result<(), String> {
    let config = find(look, "pbmConfig").await?;
    let is_there = f64::from(u8::from(!config.is_empty()));
    let help = "Whether backups are set up.";
    look.samples
        .gauge("pbm_cluster_backup_configured", help, Vec::new(), is_there);
    let Some(config) = config.first() else {
        return Ok(());
    };
    let is_on = config.at(&["pitr", "enabled"]) == Some(&Value::Bool(true));
    let help = "Whether changes between backups are kept, too.";
    let name = "pbm_cluster_pitr_backup_enabled";
    look.samples
        .gauge(name, help, Vec::new(), f64::from(u8::from(is_on)));

    let own = look.server.hello.text(&["me"]).to_owned();
    let is_self = |host: &str| u8::from(host == own).to_string();
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs_f64().floor();
    for backup in find(look, "pbmBackups").await? {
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
                ("size_bytes", "Bytes of a backup.", backup.number(&["size"])),
                (
                    "last_transition_ts",
                    "When a backup came into its present state.",
                    changed,
                ),
                (
                    "duration_seconds",
                    "Seconds that a backup took, or has taken so far.",
                    ended - backup.number(&["start_ts"]),
                ),
            ] {
                let name = format!("pbm_backup_{name}");
                look.samples.gauge(&name, help, labels.clone(), value);
            }
        }
    }
    for agent in find(look, "pbmAgents").await? {
        let part = |name| agent.at(&[name, "ok"]) == Some(&Value::Bool(true));
        let status = match () {
            () if agent.number(&["hb"]) + SILENCE < now => 2.0,
            () if part("pbms") && part("nodes") && part("stors") => 0.0,
            () => 1.0,
        };
        let host = agent.text(&["n"]);
        let labels = vec![
            ("host", host.to_owned()),
            ("replica_set", agent.text(&["rs"]).to_owned()),
            ("role", role(&agent).to_owned()),
            ("self", is_self(host)),
        ];
        let help = "How an agent is: 0 fine, 1 failing, 2 lost.";
        look.samples.gauge("pbm_agent_status", help, labels, status);
    }
    Ok(())
}

async fn find(look: &mut Look<'_, '_>, collection: &str) -> Result<Vec<Document>, String> {
    let find = Document::default().with("find", collection);
    look.server.all("admin", find).await
}

/// What the member beside an agent is for.
fn role(agent: &Document) -> &str {
    match agent.text(&["str"]) {
        "PRIMARY" => "P",
        "ARBITER" => "A",
        "SECONDARY" if agent.number(&["delay"]) != 0.0 => "D",
        "SECONDARY" if agent.get("hdn") == Some(&Value::Bool(true)) => "H",
        "SECONDARY" => "S",
        other => other,
    }
}
