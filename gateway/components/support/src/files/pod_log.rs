//! Recognises the kubelet's log paths: `NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`.

use std::path::{Path, PathBuf};

/// Returns the path of the log that a container writes after its next restart.
pub(super) fn next_instance_path(path: &str) -> Option<PathBuf> {
    let mut segments = path.rsplit('/');
    let restarts: u32 = segments.next()?.strip_suffix(".log")?.parse().ok()?;
    let is_pod = segments.nth(1)?.split('_').count() == 3;
    let next = restarts.checked_add(1).filter(|_| is_pod)?;
    Some(Path::new(path).with_file_name(format!("{next}.log")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pod_logs_have_a_next_instance() {
        let next = next_instance_path("/pods/shop_web_u/app/9.log");
        assert_eq!(next, Some(PathBuf::from("/pods/shop_web_u/app/10.log")));
        assert_eq!(next_instance_path("/var/log/workers/9.log"), None);
        assert_eq!(next_instance_path("/pods/shop_web_u/app/app.log"), None);
    }
}
