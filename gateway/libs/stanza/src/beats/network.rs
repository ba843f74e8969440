//! The fields of Filebeat's `tcp`, `udp` and `syslog` inputs.

use super::{Event, fields};
use crate::Value;

const SEVERITIES: &str = "Emergency,Alert,Critical,Error,Warning,Notice,Informational,Debug";
const FACILITIES: &str = "kernel,user-level,mail,system,security/authorization,syslogd,line printer,network news,UUCP,clock,security/authorization,FTP,NTP,log audit,log alert,clock,local0,local1,local2,local3,local4,local5,local6,local7";

/// Adds the peer's address and the results of `syslog_parser`, whose message replaces `line`.
pub(super) fn add_fields(attributes: &Value, line: &mut String, event: &mut Event) {
    let mut put = |path: &str, value: Value| {
        if !value.is_null() {
            fields::put(event, path, value);
        }
    };

    if let Some((ip, port)) = attributes["net.peer.ip"]
        .as_str()
        .zip(attributes["net.peer.port"].as_str())
    {
        let address = if ip.contains(':') {
            format!("[{ip}]:{port}")
        } else {
            format!("{ip}:{port}")
        };
        put("log.source.address", address.into());
    }
    if let Some(message) = attributes["message"].as_str() {
        message.trim_end_matches('\n').clone_into(line);
    }
    put("hostname", attributes["hostname"].clone());

    if let Some(priority) = attributes["priority"]
        .as_u64()
        .and_then(|number| usize::try_from(number).ok())
    {
        put("syslog.priority", priority.into());
        put("syslog.facility", (priority / 8).into());
        put(
            "syslog.facility_label",
            FACILITIES.split(',').nth(priority / 8).into(),
        );
        put(
            "syslog.severity_label",
            SEVERITIES.split(',').nth(priority % 8).into(),
        );
        put("event.severity", (priority % 8).into());
    }

    if attributes["version"].is_null() {
        put("process.program", attributes["appname"].clone());
        put(
            "process.pid",
            attributes["proc_id"]
                .as_str()
                .and_then(|pid| pid.parse::<u64>().ok())
                .into(),
        );
    } else {
        for (attribute, path) in [
            ("appname", "process.name"),
            ("proc_id", "process.entity_id"),
            ("msg_id", "syslog.msgid"),
            ("version", "syslog.version"),
            ("structured_data", "syslog.data"),
        ] {
            put(path, attributes[attribute].clone());
        }
    }
}
