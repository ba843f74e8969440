//! Collects NFS client and server statistics.

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

/// NFSv2 procedures in the kernel's order, spelled as in `node_exporter`.
const V2: &[&str] = &[
    "Null", "GetAttr", "SetAttr", "Root", "Lookup", "ReadLink", "Read", "WrCache", "Write",
    "Create", "Remove", "Rename", "Link", "SymLink", "MkDir", "RmDir", "ReadDir", "FsStat",
];

/// NFSv3 procedures.
const V3: &[&str] = &[
    "Null",
    "GetAttr",
    "SetAttr",
    "Lookup",
    "Access",
    "ReadLink",
    "Read",
    "Write",
    "Create",
    "MkDir",
    "SymLink",
    "MkNod",
    "Remove",
    "RmDir",
    "Rename",
    "Link",
    "ReadDir",
    "ReadDirPlus",
    "FsStat",
    "FsInfo",
    "PathConf",
    "Commit",
];

/// NFSv4 client procedures.
const V4_CLIENT: &[&str] = &[
    "Null",
    "Read",
    "Write",
    "Commit",
    "Open",
    "OpenConfirm",
    "OpenNoattr",
    "OpenDowngrade",
    "Close",
    "Setattr",
    "FsInfo",
    "Renew",
    "SetClientID",
    "SetClientIDConfirm",
    "Lock",
    "Lockt",
    "Locku",
    "Access",
    "Getattr",
    "Lookup",
    "LookupRoot",
    "Remove",
    "Rename",
    "Link",
    "Symlink",
    "Create",
    "Pathconf",
    "StatFs",
    "ReadLink",
    "ReadDir",
    "ServerCaps",
    "DelegReturn",
    "GetACL",
    "SetACL",
    "FsLocations",
    "ReleaseLockowner",
    "Secinfo",
    "FsidPresent",
    "ExchangeID",
    "CreateSession",
    "DestroySession",
    "Sequence",
    "GetLeaseTime",
    "ReclaimComplete",
    "GetDeviceInfo",
    "LayoutGet",
    "LayoutCommit",
    "LayoutReturn",
    "SecinfoNoName",
    "TestStateID",
    "FreeStateID",
    "GetDeviceList",
    "BindConnToSession",
    "DestroyClientID",
    "Seek",
    "Allocate",
    "DeAllocate",
    "LayoutStats",
    "Clone",
];

/// NFSv4 server operations. The first three are unused.
const V4_SERVER: &[&str] = &[
    "",
    "",
    "",
    "Access",
    "Close",
    "Commit",
    "Create",
    "DelegPurge",
    "DelegReturn",
    "GetAttr",
    "GetFH",
    "Link",
    "Lock",
    "Lockt",
    "Locku",
    "Lookup",
    "LookupRoot",
    "Nverify",
    "Open",
    "OpenAttr",
    "OpenConfirm",
    "OpenDgrd",
    "PutFH",
    "PutPubFH",
    "PutRootFH",
    "Read",
    "ReadDir",
    "ReadLink",
    "Remove",
    "Rename",
    "Renew",
    "RestoreFH",
    "SaveFH",
    "SecInfo",
    "SetAttr",
    "SetClientID",
    "SetClientIDConfirm",
    "Verify",
    "Write",
    "RelLockOwner",
];

/// Splits each line into its first word and its numbers.
fn parse_lines(text: &str) -> impl Iterator<Item = (&str, Vec<f64>)> {
    text.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        Some((fields.next()?, fields.filter_map(parse_number).collect()))
    })
}

pub(super) fn collect_client(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for (line, values) in parse_lines(&unix.options.paths.proc("net/rpc/nfs")?) {
        let mut requests = |version: &str, names: &[&str]| {
            // Procedures that the kernel does not know yet count as zero.
            let values = values.iter().skip(1).copied().chain(std::iter::repeat(0.0));
            for (method, value) in names.iter().zip(values) {
                let labels = [("proto", version), ("method", method)];
                page.counter(
                    "node_nfs_requests_total",
                    "Number of NFS requests sent by the client.",
                    &labels,
                    value,
                );
            }
        };
        match (line, values.as_slice()) {
            ("proc2", _) => requests("2", V2),
            ("proc3", _) => requests("3", V3),
            ("proc4", _) => requests("4", V4_CLIENT),
            ("net", &[_, udp, tcp, connections]) => {
                for (protocol, packets) in [("udp", udp), ("tcp", tcp)] {
                    let labels = [("protocol", protocol)];
                    page.counter(
                        "node_nfs_packets_total",
                        "Number of packets of the NFS client.",
                        &labels,
                        packets,
                    );
                }
                page.counter(
                    "node_nfs_connections_total",
                    "Number of TCP connections of the NFS client.",
                    &[],
                    connections,
                );
            }
            ("rpc", &[calls, repeated, refreshed]) => {
                page.counter(
                    "node_nfs_rpcs_total",
                    "Number of RPCs sent by the client.",
                    &[],
                    calls,
                );
                let help = "Number of RPC retransmissions.";
                page.counter("node_nfs_rpc_retransmissions_total", help, &[], repeated);
                let help = "Number of RPC credential refreshes.";
                page.counter(
                    "node_nfs_rpc_authentication_refreshes_total",
                    help,
                    &[],
                    refreshed,
                );
            }
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn collect_server(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for (line, values) in parse_lines(&unix.options.paths.proc("net/rpc/nfsd")?) {
        let mut requests = |version: &str, names: &[&str], values: &[f64]| {
            let values = values.iter().copied().chain(std::iter::repeat(0.0));
            for (method, value) in names
                .iter()
                .zip(values)
                .filter(|(name, _)| !matches!(**name, "" | "Null"))
            {
                let labels = [("proto", version), ("method", method)];
                page.counter(
                    "node_nfsd_requests_total",
                    "Number of NFS requests received by the server.",
                    &labels,
                    value,
                );
            }
        };
        match (line, values.as_slice()) {
            ("proc2", [_, values @ ..]) => requests("2", V2, values),
            ("proc3", [_, values @ ..]) => requests("3", V3, values),
            ("proc4ops", [_, values @ ..]) => requests("4", V4_SERVER, values),
            ("wdeleg_getattr", values) => requests("4", &["WdelegGetattr"], values),
            ("rc", &[hits, misses, uncached]) => {
                let help = "Number of retransmitted requests served from the reply cache.";
                page.counter("node_nfsd_reply_cache_hits_total", help, &[], hits);
                let help = "Number of cacheable requests not found in the reply cache.";
                page.counter("node_nfsd_reply_cache_misses_total", help, &[], misses);
                let help = "Number of requests that bypassed the reply cache.";
                page.counter("node_nfsd_reply_cache_nocache_total", help, &[], uncached);
            }
            ("fh", &[stale, ..]) => {
                let help = "Number of stale file handle errors.";
                page.counter("node_nfsd_file_handles_stale_total", help, &[], stale);
            }
            ("io", &[read, written]) => {
                page.counter(
                    "node_nfsd_disk_bytes_read_total",
                    "Number of bytes read.",
                    &[],
                    read,
                );
                page.counter(
                    "node_nfsd_disk_bytes_written_total",
                    "Number of bytes written.",
                    &[],
                    written,
                );
            }
            ("th", &[threads, ..]) => {
                page.gauge(
                    "node_nfsd_server_threads",
                    "Number of NFS server threads.",
                    &[],
                    threads,
                );
            }
            ("ra", &[size, .., not_found]) => {
                let help = "Size of the read-ahead cache in blocks.";
                page.gauge("node_nfsd_read_ahead_cache_size_blocks", help, &[], size);
                let help = "Number of read-ahead cache misses.";
                page.counter(
                    "node_nfsd_read_ahead_cache_not_found_total",
                    help,
                    &[],
                    not_found,
                );
            }
            ("net", &[_, udp, tcp, connections]) => {
                for (protocol, packets) in [("udp", udp), ("tcp", tcp)] {
                    let labels = [("proto", protocol)];
                    page.counter(
                        "node_nfsd_packets_total",
                        "Number of packets of the NFS server.",
                        &labels,
                        packets,
                    );
                }
                page.counter(
                    "node_nfsd_connections_total",
                    "Number of TCP connections to the NFS server.",
                    &[],
                    connections,
                );
            }
            ("rpc", &[calls, _, format, authentication, client]) => {
                page.counter(
                    "node_nfsd_server_rpcs_total",
                    "Number of RPCs received by the server.",
                    &[],
                    calls,
                );
                for (error, calls) in [("fmt", format), ("auth", authentication), ("cInt", client)]
                {
                    let labels = [("error", error)];
                    page.counter(
                        "node_nfsd_rpc_errors_total",
                        "Number of rejected RPCs.",
                        &labels,
                        calls,
                    );
                }
            }
            _ => {}
        }
    }
    Ok(())
}
