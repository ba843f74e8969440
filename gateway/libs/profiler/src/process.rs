//! Reads a process's container ID, memory mappings and files through `/proc`.

use std::{fs, fs::File, io, os::fd::AsRawFd, sync::Arc};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};

/// Maximum number of executable mappings. JIT runtimes can have several thousand.
const MAPPINGS_MAX: usize = 16 << 10;

/// Length of a container ID.
const CONTAINER_ID_DIGITS: usize = 64;

/// The suffix that the kernel appends to the path of a deleted file.
const DELETED: &str = " (deleted)";

/// An executable memory mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemoryMapping {
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// The offset in the mapped file.
    pub(crate) offset: u64,
    pub(crate) code: MappingSource,
}

/// What backs a mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MappingSource {
    /// A file that has not been inspected yet.
    File(Arc<str>),
    /// The kernel's vDSO.
    Vdso,
    /// The cached binary with this number.
    Binary(u32),
    /// JIT-compiled code.
    Generated,
}

/// Returns the ID of the process's container, if any.
pub(crate) fn find_container(pid: u32) -> Option<Arc<str>> {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    container_id(&groups).map(Arc::from)
}

/// Returns the last container ID in the cgroup paths, because containers can be nested and can have
/// child cgroups.
fn container_id(groups: &str) -> Option<&str> {
    let mut words = groups.split(|character: char| !character.is_ascii_alphanumeric());
    let is_id = |word: &&str| {
        word.len() == CONTAINER_ID_DIGITS && word.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    words.rfind(is_id)
}

/// Returns the name of a thread.
pub(crate) fn thread_name(pid: u32, tid: u32) -> Option<Arc<str>> {
    let name = fs::read(format!("/proc/{pid}/task/{tid}/comm")).ok()?;
    Some(String::from_utf8_lossy(&name).trim_end().into())
}

/// Returns the process's PID in its own PID namespace.
pub(crate) fn own_pid(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let numbers = status
        .lines()
        .find_map(|line| line.strip_prefix("NSpid:"))?;
    numbers.split_whitespace().next_back()?.parse().ok()
}

/// Returns the executable mappings, sorted by address.
pub(crate) fn read_mappings(pid: u32) -> Vec<MemoryMapping> {
    let list = fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
    let list = String::from_utf8_lossy(&list);
    list.lines()
        .filter_map(parse_mapping)
        .take(MAPPINGS_MAX)
        .collect()
}

fn parse_mapping(line: &str) -> Option<MemoryMapping> {
    let (range, rest) = line.split_once(' ')?;
    let (permissions, rest) = rest.split_once(' ')?;
    if !permissions.contains('x') {
        return None;
    }
    let (offset, rest) = rest.split_once(' ')?;
    let (_device, rest) = rest.split_once(' ')?;
    let (inode, path) = rest.split_once(' ').unwrap_or((rest, ""));
    let path = path.trim_start();
    let (start, end) = range.split_once('-')?;
    let code = match (inode, path) {
        (_, "[vdso]") => MappingSource::Vdso,
        ("0", _) => MappingSource::Generated,
        _ => MappingSource::File(path.into()),
    };
    Some(MemoryMapping {
        start: u64::from_str_radix(start, 16).ok()?,
        end: u64::from_str_radix(end, 16).ok()?,
        offset: u64::from_str_radix(offset, 16).ok()?,
        code,
    })
}

/// Opens the mapped file itself or, without permission for that, the file now at its path.
pub(crate) fn open_code(pid: u32, mapping: &MemoryMapping, path: &str) -> io::Result<File> {
    let start = mapping.start;
    let end = mapping.end;
    let link = format!("/proc/{pid}/map_files/{start:x}-{end:x}");
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    match rustix::fs::open(link, flags, Mode::empty()) {
        Ok(handle) => reopen_for_reading(&handle),
        // The path may now belong to another file.
        Err(error) if path.ends_with(DELETED) => Err(error.into()),
        Err(_) => open_in_root(pid, path),
    }
}

/// Opens `path` without leaving the process's root, because the process controls both the path and
/// its target.
pub(crate) fn open_in_root(pid: u32, path: &str) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::open(format!("/proc/{pid}/root"), flags, Mode::empty())?;
    let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let handle = rustix::fs::openat2(root, path, flags, Mode::empty(), inside)?;
    reopen_for_reading(&handle)
}

/// Reopens an `O_PATH` descriptor for reading if it is a regular file. Opening a device or FIFO
/// could block or have side effects.
fn reopen_for_reading(handle: &impl std::os::fd::AsFd) -> io::Result<File> {
    let handle = handle.as_fd();
    let kind = FileType::from_raw_mode(rustix::fs::fstat(handle)?.st_mode);
    if kind != FileType::RegularFile {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "9a7c72f122922fe3445ba85ce72c507c8976c0f3d919403fda7c22dfe516f66f";
    const OTHER: &str = "57ac76ffc93d7e7735ca186bc67115656967fc8aecbe1f65526c4c48b033e6a5";

    #[test]
    fn finds_container_ids_of_all_runtimes() {
        for group in [
            format!("0::/kubepods.slice/kubepods-podab_c.slice/cri-containerd-{ID}.scope"),
            format!("0::/system.slice/docker-{ID}.scope"),
            format!("0::/kubepods/besteffort/pod72f9a42e-50d3/{ID}"),
            format!("0::/../crio-{ID}.scope/container"),
            format!("0::/machine.slice/libpod-{ID}.scope/container"),
            format!("12:cpu:/\n10:memory:/kubepods-podab.slice:cri-containerd:{ID}\n"),
            format!("0::/docker/{OTHER}/kubelet/kubepods/pod1/{ID}/init.scope"),
        ] {
            assert_eq!(container_id(&group), Some(ID), "{group}");
        }
        for group in [
            "0::/",
            "0::/user.slice/user-0.slice",
            "0::/app-9a7c72f1.scope",
        ] {
            assert_eq!(container_id(group), None);
        }
    }

    #[test]
    fn parses_only_executable_mappings() {
        let code = |line: &str| parse_mapping(line).map(|mapping| mapping.code);
        let file =
            "7f1000-7f3000 r-xp 00001000 08:01 1234                       /usr/lib/my lib.so";
        let expected = MemoryMapping {
            start: 0x7f1000,
            end: 0x7f3000,
            offset: 0x1000,
            code: MappingSource::File("/usr/lib/my lib.so".into()),
        };
        assert_eq!(parse_mapping(file), Some(expected));
        assert_eq!(code(&file.replace("r-xp", "r--p")), None);
        assert_eq!(
            code("1000-2000 rwxp 00000000 00:00 0 "),
            Some(MappingSource::Generated)
        );
        assert_eq!(
            code("1000-2000 rwxp 00000000 00:00 0"),
            Some(MappingSource::Generated)
        );
        assert_eq!(
            code("1-2 r-xp 0 00:00 0     [vdso]"),
            Some(MappingSource::Vdso)
        );
    }

    #[test]
    fn open_rejects_devices_and_magic_links() {
        let pid = std::process::id();
        assert!(open_in_root(pid, "/proc/self/status").is_ok_and(|file| file.metadata().is_ok()));
        assert!(
            open_in_root(pid, "/dev/null").is_err(),
            "devices must be rejected"
        );
        assert!(
            open_in_root(pid, "/proc/self/exe").is_err(),
            "magic links must be rejected"
        );
        assert_eq!(own_pid(pid), Some(pid));
    }
}
