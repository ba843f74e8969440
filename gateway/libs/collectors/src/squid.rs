//! Collects metrics from Squid's cache manager, named as in `squid-exporter`.

use std::collections::BTreeMap;

use http::StatusCode;
use protos::prometheus::{MetricKind, exposition::Exposition};

use crate::{
    log_once::LogOnce,
    page::ExpositionWriter,
    web::{HttpTransport, RequestError},
};

/// One counter per line: its name in Squid, the metric name suffix, and the help text.
const COUNTERS: &str = "\
client_http.requests total Number of client requests.
client_http.hits total Number of client requests served from the cache.
client_http.errors total Number of failed client requests.
client_http.kbytes_in kbytes_total Kilobytes received from clients.
client_http.kbytes_out kbytes_total Kilobytes sent to clients.
client_http.hit_kbytes_out bytes_total Kilobytes sent to clients from the cache.
server.http.requests total Number of requests to HTTP servers.
server.http.errors total Number of failed requests to HTTP servers.
server.http.kbytes_in kbytes_total Kilobytes received from HTTP servers.
server.http.kbytes_out kbytes_total Kilobytes sent to HTTP servers.
server.all.requests total Number of requests to servers.
server.all.errors total Number of failed requests to servers.
server.all.kbytes_in kbytes_total Kilobytes received from servers.
server.all.kbytes_out kbytes_total Kilobytes sent to servers.
server.ftp.requests total Number of requests to FTP servers.
server.ftp.errors total Number of failed requests to FTP servers.
server.ftp.kbytes_in kbytes_total Kilobytes received from FTP servers.
server.ftp.kbytes_out kbytes_total Kilobytes sent to FTP servers.
server.other.requests total Number of requests to other servers.
server.other.errors total Number of failed requests to other servers.
server.other.kbytes_in kbytes_total Kilobytes received from other servers.
server.other.kbytes_out kbytes_total Kilobytes sent to other servers.
swap.ins total Number of objects read from disk.
swap.outs total Number of objects written to disk.
swap.files_cleaned total Number of orphaned cache files removed.
";

/// The numeric fields of the `info` report and their units.
const INFO: &str = "\
Number_of_clients_accessing_cache number
Number_of_HTTP_requests_received number
Number_of_ICP_messages_received number
Number_of_ICP_messages_sent number
Number_of_queued_ICP_replies number
Number_of_HTCP_messages_received number
Number_of_HTCP_messages_sent number
Request_failure_ratio %
Average_HTTP_requests_per_minute_since_start number
Average_ICP_messages_per_minute_since_start number
Select_loop_called number
Hits_as_%_of_all_requests_5min %
Hits_as_%_of_bytes_sent_5min %
Memory_hits_as_%_of_hit_requests_5min %
Disk_hits_as_%_of_hit_requests_5min %
Hits_as_%_of_all_requests_60min %
Hits_as_%_of_bytes_sent_60min %
Memory_hits_as_%_of_hit_requests_60min %
Disk_hits_as_%_of_hit_requests_60min %
Storage_Swap_size KB
Storage_Swap_capacity % used
Storage_Mem_size KB
Storage_Mem_capacity % used
Mean_Object_Size KB
Requests_given_to_unlinkd number
UP_Time seconds
CPU_Time seconds
CPU_Usage %
CPU_Usage_5_minute_avg %
CPU_Usage_60_minute_avg %
Maximum_Resident_Size KB
Page_faults_with_physical_i_o number
Total_accounted KB
memPoolAlloc_calls number
memPoolFree_calls number
Maximum_number_of_file_descriptors number
Largest_file_desc_currently_in_use number
Number_of_file_desc_currently_in_use number
Files_queued_for_open number
Available_number_of_file_descriptors number
Reserved_number_of_file_descriptors number
Store_Disk_files_open number
StoreEntries number
StoreEntries_with_MemObjects number
Hot_Object_Cache_Items number
on_disk_objects number
";

/// The exposed rows of the `service_times` report, which covers the last five minutes.
const TIMES: [&str; 5] = [
    "HTTP_Requests_All",
    "Cache_Misses",
    "Cache_Hits",
    "Near_Hits",
    "DNS_Lookups",
];

/// Collects metrics from one Squid proxy.
#[derive(Debug)]
pub struct SquidCollector {
    web: HttpTransport,
    host: String,
    error_log: LogOnce,
}

impl SquidCollector {
    /// Creates the collector. `host` is the `host` label of `squid_up`.
    pub fn new(web: HttpTransport, host: String) -> Self {
        Self {
            web,
            host,
            error_log: LogOnce::default(),
        }
    }

    /// Fetches all reports concurrently and exposes those that succeed.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let (counters, times, info) = tokio::join!(
            self.report("counters"),
            self.report("service_times"),
            self.report("info")
        );
        let page = &mut ExpositionWriter::new(exposition);
        let is_up = f64::from(u8::from(counters.is_some()));
        let help = "Whether the counters report could be fetched from Squid.";
        page.gauge("squid_up", help, &[("host", &self.host)], is_up);
        write_reports(
            &counters.unwrap_or_default(),
            &times.unwrap_or_default(),
            &info.unwrap_or_default(),
            exposition,
        );
    }

    async fn report(&self, name: &str) -> Option<String> {
        let response = self.web.get(&format!("/squid-internal-mgr/{name}")).await;
        let part = format!("Squid at {} ({name})", self.host);
        let error = response.as_ref().err().map(|error| match error {
            RequestError::Status {
                status: StatusCode::FORBIDDEN,
                ..
            } => {
                format!("{error}: grant this host access with `http_access allow manager`")
            }
            error => error.to_string(),
        });
        self.error_log.failed(&part, error.as_ref());
        Some(String::from_utf8_lossy(&response.ok()?).into_owned())
    }
}

/// Writes the metrics of the `counters`, `service_times` and `info` reports.
pub fn write_reports(counters: &str, times: &str, info: &str, exposition: &mut Exposition) {
    let page = &mut ExpositionWriter::new(exposition);
    write_counters(counters, page);
    write_times(times, page);
    write_info(info, page);
}

/// Exposes lines such as `client_http.requests = 12`.
fn write_counters(report: &str, page: &mut ExpositionWriter) {
    let lines = report.lines().filter_map(|line| line.split_once('='));
    let values: BTreeMap<&str, f64> = lines
        .filter_map(|(name, value)| Some((name.trim(), first_number(value)?)))
        .collect();
    for row in COUNTERS.lines() {
        let mut words = row.splitn(3, ' ');
        let (Some(name), Some(end), Some(help)) = (words.next(), words.next(), words.next()) else {
            continue;
        };
        if let Some(value) = values.get(name) {
            let metric = format!("squid_{}_{end}", name.replace('.', "_"));
            page.counter(&metric, help, &[], *value);
        }
    }
}

/// Exposes the first value of lines such as `Cache Hits:  50%  0.00179  0.00286`.
fn write_times(report: &str, page: &mut ExpositionWriter) {
    for line in report.lines() {
        let Some((name, values)) = line.split_once(':') else {
            continue;
        };
        let name = sanitize_name(name);
        let Some((percent, values)) = values.split_once('%') else {
            continue;
        };
        if let (true, Some(value)) = (TIMES.contains(&&*name), first_number(values)) {
            let metric = format!("squid_{name}_{}", percent.trim());
            let help = "Service time percentile over the last five minutes in seconds.";
            page.gauge(&metric, help, &[], value);
        }
    }
}

fn write_info(report: &str, page: &mut ExpositionWriter) {
    let mut found: BTreeMap<String, f64> = BTreeMap::new();
    let mut info = Vec::new();
    for line in report.lines().map(str::trim) {
        match line.split_once(':') {
            Some(("Squid Object Cache", version)) => {
                let version = version.trim().trim_start_matches("Version").trim();
                info.push(("Squid_Object_Cache_Version", version));
            }
            Some(("Build Info", value)) => info.push(("Build_Info", value.trim())),
            Some(("Service Name", value)) => info.push(("Service_Name", value.trim())),
            // `Hits as % of bytes sent:  5min: 78.3%, 60min: 29.3%`
            Some((name, values)) if values.trim().starts_with("5min:") => {
                for part in values.split(',') {
                    if let Some((time, value)) = part.split_once(':') {
                        let name = format!("{}_{}", sanitize_name(name), time.trim());
                        found.extend(first_number(value).map(|value| (name, value)));
                    }
                }
            }
            Some((name, value)) => {
                found.extend(first_number(value).map(|value| (sanitize_name(name), value)));
            }
            // `   52 StoreEntries`
            None => {
                if let Some((value, name)) = line.split_once(' ') {
                    found.extend(first_number(value).map(|value| (sanitize_name(name), value)));
                }
            }
        }
    }

    for row in INFO.lines() {
        let Some((name, unit)) = row.split_once(' ') else {
            continue;
        };
        if let Some(value) = found.get(name) {
            let metric = format!("squid_info_{}", name.replace('%', "pct"));
            let help = format!("{}, in {unit}.", name.replace('_', " "));
            page.gauge(&metric, &help, &[], *value);
        }
    }

    if !info.is_empty() {
        let help = "Version, build and service name of the proxy.";
        page.sample("squid_info_service", help, MetricKind::Gauge, &info, 1.0);
    }
}

/// Converts a line's caption to a metric name fragment.
fn sanitize_name(name: &str) -> String {
    let retained = name
        .trim()
        .chars()
        .filter(|character| !matches!(character, '(' | ')' | ','));
    retained
        .map(|character| match character {
            ' ' | '-' | '/' => '_',
            character => character,
        })
        .collect()
}

/// Parses the leading number of `text`, ignoring its unit.
fn first_number(text: &str) -> Option<f64> {
    let word = text.split_whitespace().next()?;
    word.trim_end_matches(['%', ',']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::testing::mock_transport;

    const COUNTERS_REPORT: &str = "\
sample_time = 1700000000.123 (Tue, 14 Nov 2023 22:13:20 GMT)
client_http.requests = 12
client_http.hit_kbytes_out = 3
server.http.kbytes_in = 7
";

    const TIMES_REPORT: &str = "\
Service Time Percentiles            5 min    60 min:
\tHTTP Requests (All):   5%   0.00179  0.00286
\tHTTP Requests (All): 100%   0.50000  0.60000
\tCache Hits:           50%   0.00000  0.00000
\tNot-Modified Replies: 50%   0.00000  0.00000
";

    const INFO_REPORT: &str = "\
Squid Object Cache: Version 5.7
Build Info: Debian linux
Service Name: squid
Start Time:\tTue, 14 Nov 2023 22:13:20 GMT
Connection information for squid:
\tNumber of clients accessing cache:\t4
\tSelect loop called: 3595989 times, 357.875 ms avg
Cache information for squid:
\tHits as % of bytes sent:\t5min: 78.3%, 60min: -29.3%
\tStorage Swap capacity:\t 0.5% used, 99.5% free
\tCPU Usage, 5 minute avg:\t0.08%
\tPage faults with physical i/o: 2
Internal Data Structures:
\t    52 StoreEntries
\t     0 on-disk objects
";

    #[tokio::test]
    async fn metrics_match_squid_exporter() {
        let web = mock_transport(&[
            ("/squid-internal-mgr/counters", 200, COUNTERS_REPORT),
            ("/squid-internal-mgr/service_times", 200, TIMES_REPORT),
            ("/squid-internal-mgr/info", 200, INFO_REPORT),
        ]);
        let mut page = Exposition::new();
        SquidCollector::new(web, "proxy".to_owned())
            .collect(&mut page)
            .await;
        let text = page.finish();

        for line in [
            "up{host=\"proxy\"} 1",
            "client_http_requests_total 12",
            "client_http_hit_kbytes_out_bytes_total 3",
            "server_http_kbytes_in_kbytes_total 7",
            "HTTP_Requests_All_5 0.00179",
            "HTTP_Requests_All_100 0.5",
            "Cache_Hits_50 0",
            "info_service{Squid_Object_Cache_Version=\"5.7\",Build_Info=\"Debian linux\",Service_Name=\"squid\"} 1",
            "info_Number_of_clients_accessing_cache 4",
            "info_Select_loop_called 3595989",
            "info_Hits_as_pct_of_bytes_sent_5min 78.3",
            "info_Hits_as_pct_of_bytes_sent_60min -29.3",
            "info_Storage_Swap_capacity 0.5",
            "info_CPU_Usage_5_minute_avg 0.08",
            "info_Page_faults_with_physical_i_o 2",
            "info_StoreEntries 52",
            "info_on_disk_objects 0",
        ] {
            let line = format!("\nsquid_{line}\n");
            assert!(text.contains(&line), "{line} is missing in {text}");
        }
        assert!(!text.contains("Not_Modified"), "{text}");
    }

    #[tokio::test]
    async fn forbidden_proxy_is_down() {
        let web = mock_transport(&[("/squid-internal-mgr/counters", 403, "")]);
        let mut page = Exposition::new();
        SquidCollector::new(web, "proxy".to_owned())
            .collect(&mut page)
            .await;
        assert!(page.finish().ends_with("\nsquid_up{host=\"proxy\"} 0\n"));
    }
}
