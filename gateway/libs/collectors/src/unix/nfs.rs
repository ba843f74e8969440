//! NFS: what a client asked for, and what a server was asked for.

use super::{Fault, Unix};
use crate::{files::number, page::Page};

/// Procedures of version 2, in the order in which the kernel counts them. As the node exporter spells them.
const V2: &[&str] = &[
    "Null", "GetAttr", "SetAttr", "Root", "Lookup", "ReadLink", "Read", "WrCache", "Write",
    "Create", "Remove", "Rename", "Link", "SymLink", "MkDir", "RmDir", "ReadDir", "FsStat",
];

/// Those of version 3.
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

/// Those of version 4, at a client.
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

/// Operations of version 4 that a server counts. The first three have no name.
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

/// The lines of a file by their first word, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (&str, Vec<f64>)> {
    text.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        Some((fields.next()?, fields.filter_map(number).collect()))
    })
}

pub(super) fn client(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    for (line, values) in lines(&unix.options.paths.proc("net/rpc/nfs")?) {
        let mut requests = |version: &str, names: &[&str]| {
            // A kernel that does not know a procedure yet has never asked for it.
            let values = values.iter().skip(1).copied().chain(std::iter::repeat(0.0));
            for (method, value) in names.iter().zip(values) {
                let labels = [("proto", version), ("method", method)];
                page.counter(
                    "node_nfs_requests_total",
                    "What this client asked for.",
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
                        "Packets of this client.",
                        &labels,
                        packets,
                    );
                }
                page.counter(
                    "node_nfs_connections_total",
                    "Connections of this client.",
                    &[],
                    connections,
                );
            }
            ("rpc", &[calls, repeated, refreshed]) => {
                page.counter("node_nfs_rpcs_total", "Calls of this client.", &[], calls);
                let help = "Calls that were repeated.";
                page.counter("node_nfs_rpc_retransmissions_total", help, &[], repeated);
                let help = "Times that credentials were renewed.";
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

pub(super) fn server(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    for (line, values) in lines(&unix.options.paths.proc("net/rpc/nfsd")?) {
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
                    "What this server was asked for.",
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
            ("rc", &[hits, misses, not_kept]) => {
                let help = "Repeated requests that were answered from memory.";
                page.counter("node_nfsd_reply_cache_hits_total", help, &[], hits);
                let help = "Requests whose answers were kept.";
                page.counter("node_nfsd_reply_cache_misses_total", help, &[], misses);
                let help = "Requests whose answers need not be kept.";
                page.counter("node_nfsd_reply_cache_nocache_total", help, &[], not_kept);
            }
            ("fh", &[stale, ..]) => {
                let help = "Requests for files that are gone.";
                page.counter("node_nfsd_file_handles_stale_total", help, &[], stale);
            }
            ("io", &[read, written]) => {
                page.counter(
                    "node_nfsd_disk_bytes_read_total",
                    "Bytes that were read.",
                    &[],
                    read,
                );
                page.counter(
                    "node_nfsd_disk_bytes_written_total",
                    "Bytes that were written.",
                    &[],
                    written,
                );
            }
            ("th", &[threads, ..]) => {
                page.gauge(
                    "node_nfsd_server_threads",
                    "Threads of this server.",
                    &[],
                    threads,
                );
            }
            ("ra", &[size, .., not_found]) => {
                let help = "Blocks that may be read ahead.";
                page.gauge("node_nfsd_read_ahead_cache_size_blocks", help, &[], size);
                let help = "Reads that were not read ahead.";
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
                        "Packets of this server.",
                        &labels,
                        packets,
                    );
                }
                page.counter(
                    "node_nfsd_connections_total",
                    "Connections to this server.",
                    &[],
                    connections,
                );
            }
            ("rpc", &[calls, _, format, authentication, client]) => {
                page.counter(
                    "node_nfsd_server_rpcs_total",
                    "Calls to this server.",
                    &[],
                    calls,
                );
                for (error, calls) in [("fmt", format), ("auth", authentication), ("cInt", client)]
                {
                    let labels = [("error", error)];
                    page.counter(
                        "node_nfsd_rpc_errors_total",
                        "Calls that were refused.",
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
