//! `corten cost report`: prints received against sent data for each tenant and destination.

use std::{process::ExitCode, time::Duration};

use http_body_util::BodyExt;
use ui::units;

use crate::{
    admin::{CostReport, CostRow, as_spreadsheet_text},
    cli::{CostReportFormat, CostReportOptions},
    commands::{
        admin::{AdminClient, block_on, escape_control},
        fail,
        offline::format_table,
        queue::format_cell,
        write_out,
    },
    error::CommandError,
};

/// Timeout for the body of a report, which has several megabytes for many tenants.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn print_report(options: &CostReportOptions) -> Result<ExitCode, CommandError> {
    let mut report = block_on(fetch_report(&AdminClient::new(&options.node)?))?;
    let omissions = describe_omissions(&report);
    if let Some(tenant) = &options.tenant {
        report.rows.retain(|row| row.tenant == *tenant);
        // An omitted member may have the tenant's data.
        if report.rows.is_empty() && omissions.is_none() {
            return Ok(fail(format!(
                "unknown tenant {tenant:?}: no data counts as received or sent for it. Omit \
                 --tenant to list all tenants"
            )));
        }
    }

    match options.format {
        CostReportFormat::Table => write_out(&to_table(&report.rows))?,
        CostReportFormat::Json => write_out(&format!("{}\n", serde_json::to_string(&report)?))?,
        // A CSV file cannot show that it is incomplete.
        CostReportFormat::Csv if omissions.is_some() => {}
        CostReportFormat::Csv => write_out(&to_csv(&report.rows)?)?,
    }
    Ok(omissions.map_or(ExitCode::SUCCESS, fail))
}

async fn fetch_report(admin: &AdminClient) -> Result<CostReport, CommandError> {
    let body = admin.open("/api/v0/cost/report").await?;
    let body = tokio::time::timeout(BODY_TIMEOUT, body.collect())
        .await
        .map_err(|_| "timed out reading the cost report")?
        .map_err(|error| format!("failed to read the cost report: {error}"))?;
    serde_json::from_slice(&body.to_bytes())
        .map_err(|error| format!("the response is not a cost report: {error}").into())
}

fn describe_omissions(report: &CostReport) -> Option<String> {
    let causes = [
        (
            &report.unreachable_nodes,
            "did not respond",
            "Retry, or run `corten cluster forget` if they are permanently gone",
        ),
        (
            &report.outdated_nodes,
            "run a version that does not count sent data",
            "Upgrade them",
        ),
    ];
    let causes = causes.into_iter().filter(|(nodes, ..)| !nodes.is_empty());
    let lines = Vec::from_iter(causes.map(|(nodes, cause, fix)| {
        let nodes = escape_control(&nodes.join(", "));
        format!("the report omits these nodes, because they {cause}: {nodes}. {fix}")
    }));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn to_table(rows: &[CostRow]) -> String {
    let header = [
        "TENANT",
        "SIGNAL",
        "DESTINATION",
        "ITEMS IN",
        "ITEMS SENT",
        "BYTES IN",
        "BYTES SENT",
        "SERIES IN",
        "SERIES SENT",
    ];
    let count = |number: u64| number.to_string();
    let pair = |received: Option<u64>, sent: u64, format: fn(u64) -> String| {
        let share = received.and_then(|received| units::share(sent, received));
        let share = share.map(|share| format!(" ({share})")).unwrap_or_default();
        (
            received.map(format).unwrap_or_default(),
            format(sent) + &share,
        )
    };
    let rows = rows.iter().map(|row| {
        let items = pair(row.received_items, row.sent_items, count);
        let bytes = pair(row.received_bytes, row.sent_bytes, units::bytes);
        let series = row
            .sent_series
            .map(|sent| pair(row.received_series, sent, count));
        let series = series.unwrap_or_default();
        let cells = [
            row.tenant.clone(),
            row.signal.clone(),
            row.destination.clone().unwrap_or_default(),
            items.0,
            items.1,
            bytes.0,
            bytes.1,
            series.0,
            series.1,
        ];
        cells.map(|text| format_cell(&text.into()))
    });
    format_table(header, rows.collect())
}

fn to_csv(rows: &[CostRow]) -> Result<String, CommandError> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    let failed = |error: csv::Error| format!("failed to format the report as CSV: {error}");
    let header = [
        "tenant",
        "signal",
        "destination",
        "received_items",
        "sent_items",
        "received_bytes",
        "sent_bytes",
        "received_series",
        "sent_series",
    ];
    writer.write_record(header).map_err(failed)?;
    for row in rows {
        let record = (
            as_spreadsheet_text(&row.tenant),
            as_spreadsheet_text(&row.signal),
            row.destination.as_deref().map(as_spreadsheet_text),
            row.received_items,
            row.sent_items,
            row.received_bytes,
            row.sent_bytes,
            row.received_series,
            row.sent_series,
        );
        writer.serialize(record).map_err(failed)?;
    }
    writer.flush()?;
    Ok(String::from_utf8_lossy(writer.get_ref()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_stay_text_and_uncounted_series_are_empty() {
        let rows = [CostRow {
            tenant: "-1".to_owned(),
            signal: "logs".to_owned(),
            destination: Some("=a,b".to_owned()),
            received_items: Some(8),
            sent_items: 2,
            received_bytes: Some(0),
            sent_bytes: 2048,
            received_series: None,
            sent_series: None,
        }];
        let csv = to_csv(&rows).unwrap();
        assert!(
            csv.ends_with("series\n'-1,logs,\"'=a,b\",8,2,0,2048,,\n"),
            "{csv}"
        );
        let table = to_table(&rows);
        let cells = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
        assert_eq!(cells.join(" "), "-1 logs =a,b 8 2 (25 %) 0 B 2 KiB - -");
    }

    #[test]
    fn members_of_an_earlier_version_are_named() {
        let report = CostReport {
            rows: Vec::new(),
            unreachable_nodes: Vec::new(),
            outdated_nodes: vec!["a".to_owned(), "b".to_owned()],
        };
        let message = describe_omissions(&report).unwrap();
        assert!(
            message.ends_with("sent data: a, b. Upgrade them"),
            "{message}"
        );
    }
}
