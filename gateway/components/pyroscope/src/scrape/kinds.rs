//! The `profiling_config` block: the profile types to scrape and their paths.

/// The profile types to scrape. Each type has a block; unset arguments keep their defaults.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ProfilingConfig {
    /// Prefix for all profile paths.
    #[attr(default)]
    pub path_prefix: String,
    /// Time blocked on channels and locks. By default on, at `/debug/pprof/block`.
    #[block(name = "profile.block")]
    pub block: Option<ProfileBlock>,
    /// A custom profile type, named by the block's label.
    #[block(name = "profile.custom")]
    pub custom: Vec<CustomProfile>,
    /// On-CPU and off-CPU time from fgprof. By default off, at `/debug/fgprof` with `delta`.
    #[block(name = "profile.fgprof")]
    pub fgprof: Option<ProfileBlock>,
    /// Delta version of `profile.block` from godeltaprof. By default off, at
    /// `/debug/pprof/delta_block`.
    #[block(name = "profile.godeltaprof_block")]
    pub godeltaprof_block: Option<ProfileBlock>,
    /// Delta version of `profile.memory` from godeltaprof. By default off, at
    /// `/debug/pprof/delta_heap`.
    #[block(name = "profile.godeltaprof_memory")]
    pub godeltaprof_memory: Option<ProfileBlock>,
    /// Delta version of `profile.mutex` from godeltaprof. By default off, at
    /// `/debug/pprof/delta_mutex`.
    #[block(name = "profile.godeltaprof_mutex")]
    pub godeltaprof_mutex: Option<ProfileBlock>,
    /// Current goroutines. By default on, at `/debug/pprof/goroutine`.
    #[block(name = "profile.goroutine")]
    pub goroutine: Option<ProfileBlock>,
    /// Allocations. By default on, at `/debug/pprof/allocs`.
    #[block(name = "profile.memory")]
    pub memory: Option<ProfileBlock>,
    /// Mutex contention. By default on, at `/debug/pprof/mutex`.
    #[block(name = "profile.mutex")]
    pub mutex: Option<ProfileBlock>,
    /// CPU time. By default on, at `/debug/pprof/profile` with `delta`.
    #[block(name = "profile.process_cpu")]
    pub process_cpu: Option<ProfileBlock>,
}

/// A profile type. Unset arguments use the type's defaults.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct ProfileBlock {
    /// Requests a profile over a duration, using the `seconds` parameter.
    #[attr]
    pub delta: Option<bool>,
    /// Enables scraping of this profile type.
    #[attr]
    pub enabled: Option<bool>,
    /// The URL path of the profile on the target.
    #[attr]
    pub path: Option<String>,
}

/// A custom profile type.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CustomProfile {
    #[label]
    pub name: String,
    /// Enables scraping of this profile type.
    #[attr]
    pub enabled: bool,
    /// The URL path of the profile on the target.
    #[attr]
    pub path: String,
    /// Requests a profile over a duration, using the `seconds` parameter.
    #[attr(default = false)]
    pub delta: bool,
}

/// Names and units of cumulative sample types.
pub(super) type Counted = &'static [(&'static str, &'static str)];

const ALLOCATIONS: Counted = &[("alloc_objects", "count"), ("alloc_space", "bytes")];
const WAITING: Counted = &[("contentions", "count"), ("delay", "nanoseconds")];

/// An enabled profile type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProfileKind {
    /// The profile type, which becomes the `__name__` label.
    pub(super) name: String,
    pub(super) path: String,
    /// Whether the request asks the target to profile for a duration.
    pub(super) lasts: bool,
    /// Whether the target computes deltas itself, with godeltaprof.
    pub(super) is_new: bool,
}

/// Returns the cumulative sample types of a profile type, if any.
pub(super) fn cumulative_types(name: &str) -> Option<Counted> {
    match name {
        "memory" => Some(ALLOCATIONS),
        "block" | "mutex" => Some(WAITING),
        _ => None,
    }
}

impl ProfilingConfig {
    /// Returns the enabled profile types.
    pub(super) fn kinds(&self) -> Vec<ProfileKind> {
        const ON: bool = true;
        const OFF: bool = false;
        let memory = (
            "memory",
            &self.godeltaprof_memory,
            "/debug/pprof/delta_heap",
        );
        let mutex = ("mutex", &self.godeltaprof_mutex, "/debug/pprof/delta_mutex");
        let block = ("block", &self.godeltaprof_block, "/debug/pprof/delta_block");
        let own = [
            ("memory", &self.memory, "/debug/pprof/allocs", ON, false),
            ("block", &self.block, "/debug/pprof/block", ON, false),
            (
                "goroutine",
                &self.goroutine,
                "/debug/pprof/goroutine",
                ON,
                false,
            ),
            ("mutex", &self.mutex, "/debug/pprof/mutex", ON, false),
            (
                "process_cpu",
                &self.process_cpu,
                "/debug/pprof/profile",
                ON,
                true,
            ),
            ("fgprof", &self.fgprof, "/debug/fgprof", OFF, true),
        ];

        let own = own.into_iter().map(|(name, block, path, is_on, lasts)| {
            enabled_kind(name, block, path, is_on, lasts, false)
        });
        let new = [memory, mutex, block]
            .into_iter()
            .map(|(name, block, path)| enabled_kind(name, block, path, OFF, false, true));

        // A custom profile type replaces a built-in one of the same name.
        let is_free =
            |kind: &ProfileKind| self.custom.iter().all(|custom| custom.name != kind.name);
        let custom = self.custom.iter().filter(|custom| custom.enabled);
        let custom = custom.map(|custom| ProfileKind {
            name: custom.name.clone(),
            path: custom.path.clone(),
            lasts: custom.delta,
            is_new: false,
        });
        own.chain(new)
            .flatten()
            .filter(is_free)
            .chain(custom)
            .collect()
    }
}

fn enabled_kind(
    name: &str,
    block: &Option<ProfileBlock>,
    path: &str,
    is_on: bool,
    lasts: bool,
    is_new: bool,
) -> Option<ProfileKind> {
    let ProfileBlock {
        delta,
        enabled,
        path: other,
    } = block.clone().unwrap_or_default();
    enabled.unwrap_or(is_on).then(|| ProfileKind {
        name: name.to_owned(),
        path: other.unwrap_or_else(|| path.to_owned()),
        lasts: delta.unwrap_or(lasts),
        is_new,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile_paths(text: &str) -> Vec<(String, String, bool)> {
        let config: ProfilingConfig = support::testing::decode(text).unwrap();
        let kinds = config.kinds().into_iter();
        kinds
            .map(|kind| (kind.name, kind.path, kind.lasts))
            .collect()
    }

    #[test]
    fn the_defaults_are_those_of_alloy() {
        let expected = [
            ("memory", "/debug/pprof/allocs", false),
            ("block", "/debug/pprof/block", false),
            ("goroutine", "/debug/pprof/goroutine", false),
            ("mutex", "/debug/pprof/mutex", false),
            ("process_cpu", "/debug/pprof/profile", true),
        ];
        let expected = expected.map(|(a, b, c)| (a.to_owned(), b.to_owned(), c));
        assert_eq!(profile_paths(""), expected);
    }

    #[test]
    fn block_overrides_only_its_arguments() {
        let found = profile_paths(
            "profile.memory { enabled = false }
            profile.block { enabled = false }
            profile.goroutine { path = \"/g\" }
            profile.process_cpu { delta = false }
            profile.fgprof { enabled = true }
            profile.godeltaprof_memory { enabled = true }
            profile.custom \"mutex\" {
                enabled = true
                path    = \"/m\"
                delta   = true
            }",
        );
        let expected = [
            ("goroutine", "/g", false),
            ("process_cpu", "/debug/pprof/profile", false),
            ("fgprof", "/debug/fgprof", true),
            ("memory", "/debug/pprof/delta_heap", false),
            ("mutex", "/m", true),
        ];
        assert_eq!(
            found,
            expected.map(|(a, b, c)| (a.to_owned(), b.to_owned(), c))
        );
    }
}
