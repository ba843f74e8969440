//! Aggregates a profile into a flame graph.

use hashbrown::HashMap;

use super::{
    ProfileError,
    delta::{ProfileTables, STACK, VALUES, signed},
    malformed,
};
use crate::field;

/// Field number of `default_sample_type`.
const DEFAULT_SAMPLE_TYPE: u32 = 14;

/// Maximum depth. Deeper frames are attributed to their ancestor at this depth.
const DEPTH_MAX: usize = 128;

/// Maximum size of the call tree, because a sample of a few bytes can add [`DEPTH_MAX`] nodes.
/// Further frames are attributed to their deepest ancestor in the tree.
const NODES_MAX: usize = 1 << 20;

/// Nodes smaller than this fraction of the total are omitted.
const PARTS: u64 = 1000;

/// A node of a flame graph.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlameNode<'a> {
    /// The function name, or empty if it is not symbolised.
    pub name: &'a str,
    /// Total value, including callees.
    pub value: u64,
    /// The callees.
    pub calls: Vec<Self>,
}

/// The flame graph of one sample type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlameGraph<'a> {
    /// The sample type, such as `cpu` or `inuse_space`.
    pub kind: &'a str,
    /// The unit, such as `nanoseconds` or `bytes`.
    pub unit: &'a str,
    /// The unnamed root node.
    pub whole: FlameNode<'a>,
}

/// Builds the flame graph of the default sample type, or else the last one. Nodes below 0.1% of the
/// total are omitted.
///
/// # Errors
/// Fails if the profile has a dangling reference.
pub fn flame_graph(profile: &[u8]) -> Result<FlameGraph<'_>, ProfileError> {
    let tables = ProfileTables::read(profile)?;
    let text = |number: u64| tables.text(number).map(field::utf8);
    let first = field::varint(profile, DEFAULT_SAMPLE_TYPE);
    let mut types = tables.types.iter();
    let found = types.rposition(|kind| first != 0 && field::varint(kind, 1) == first);
    let Some(type_index) = found.or_else(|| tables.types.len().checked_sub(1)) else {
        return malformed("has no sample type");
    };

    let frames = location_frames(&tables);
    let mut sums = CallTree::default();
    let mut stack: Vec<&[u64]> = Vec::new();
    for sample in &tables.samples {
        let value = field::varints(sample, VALUES).nth(type_index).map(signed);
        let Some(value) = value.and_then(|value| u64::try_from(value).ok()) else {
            continue;
        };

        stack.clear();
        for location in field::varints(sample, STACK) {
            let Some(names) = frames.get(&location) else {
                return malformed("refers to a missing location");
            };
            stack.push(names.as_slice());
        }
        let names = stack.iter().rev().flat_map(|names| names.iter().rev());
        sums.add(names.take(DEPTH_MAX).copied(), value);
    }

    let kind = tables.types[type_index];
    Ok(FlameGraph {
        kind: text(field::varint(kind, 1))?,
        unit: text(field::varint(kind, 2))?,
        whole: sums.tree(0, &text)?,
    })
}

/// Returns the function names of each location as string indexes, leaf first. Samples borrow them,
/// because expanding each reference to a location would take quadratic time and memory.
fn location_frames(tables: &ProfileTables<'_>) -> HashMap<u64, Vec<u64>> {
    let function_names = tables.function_names();
    let mut frames = HashMap::with_capacity(tables.locations.len());
    for (id, location) in &tables.locations {
        let functions = field::all(location, 4).map(|line| field::varint(line, 1));
        let mut names: Vec<u64> = functions
            .map(|function| function_names.get(&function).copied().unwrap_or(0))
            .collect();
        if names.is_empty() {
            names.push(0);
        }
        frames.insert(*id, names);
    }
    frames
}

/// A call tree whose names are string indexes.
struct CallTree {
    /// The root is at index 0.
    calls: Vec<CallNode>,
    /// Node index by parent index and name.
    indexes: HashMap<(usize, u64), usize>,
}

#[derive(Default)]
struct CallNode {
    name: u64,
    value: u64,
    calls: Vec<usize>,
}

impl Default for CallTree {
    fn default() -> Self {
        Self {
            calls: vec![CallNode::default()],
            indexes: HashMap::new(),
        }
    }
}

impl CallTree {
    /// Adds a stack, root first.
    fn add(&mut self, stack: impl Iterator<Item = u64>, value: u64) {
        let mut node = 0;
        self.calls[node].value = self.calls[node].value.saturating_add(value);
        for name in stack {
            let next = self.calls.len();
            if next == NODES_MAX && !self.indexes.contains_key(&(node, name)) {
                break;
            }
            let child = *self.indexes.entry((node, name)).or_insert(next);
            if child == next {
                self.calls.push(CallNode {
                    name,
                    ..CallNode::default()
                });
                self.calls[node].calls.push(child);
            }
            node = child;
            self.calls[node].value = self.calls[node].value.saturating_add(value);
        }
    }

    fn tree<'a>(
        &self,
        at: usize,
        text: &impl Fn(u64) -> Result<&'a str, ProfileError>,
    ) -> Result<FlameNode<'a>, ProfileError> {
        let call = &self.calls[at];
        let is_seen = |at: &&usize| self.calls[**at].value > self.calls[0].value / PARTS;
        let calls = call.calls.iter().filter(is_seen);
        Ok(FlameNode {
            name: text(call.name)?,
            value: call.value,
            calls: calls
                .map(|at| self.tree(*at, text))
                .collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::delta::tests::{inlined_profile, profile},
        *,
    };

    #[test]
    fn stacks_are_summed_from_the_root() {
        let bytes = profile(
            1,
            &[
                (&["parse", "main"], [0, 0, 0, 3]),
                (&["main"], [0, 0, 0, 1]),
                (&["read", "main"], [0, 0, 0, 4]),
            ],
        );
        let found = flame_graph(&bytes).unwrap();
        assert_eq!((found.kind, found.unit), ("inuse_space", "bytes"));
        let call = |name, value| FlameNode {
            name,
            value,
            calls: Vec::new(),
        };
        let main = FlameNode {
            calls: vec![call("parse", 3), call("read", 4)],
            ..call("main", 8)
        };
        assert_eq!(found.whole.value, 8);
        assert_eq!(found.whole.calls, [main]);
    }

    #[test]
    fn depth_is_limited() {
        let stack = vec!["again"; 10_000];
        let bytes = profile(1, &[(stack.as_slice(), [1; 4])]);
        let found = flame_graph(&bytes).unwrap();
        let mut at = &found.whole;
        let mut depth = 0;
        while let Some(call) = at.calls.first() {
            at = call;
            depth += 1;
        }
        assert_eq!(depth, DEPTH_MAX);
    }

    #[test]
    fn inlined_frames_are_not_expanded_beyond_the_depth_limit() {
        // The whole stack would take 320 GB.
        let bytes = inlined_profile("again", 200_000, 200_000);
        let found = flame_graph(&bytes).unwrap();
        let path = std::iter::successors(found.whole.calls.first(), |node| node.calls.first());
        let frames: Vec<_> = path.map(|node| (node.name, node.value)).collect();
        assert_eq!(frames, [("again", 1); DEPTH_MAX]);
    }

    #[test]
    fn call_tree_size_is_limited() {
        let mut sums = CallTree::default();
        let stacks = (NODES_MAX / DEPTH_MAX + 10) as u64;
        for name in 0..stacks {
            sums.add(std::iter::repeat_n(name, DEPTH_MAX), 1);
        }
        assert_eq!((sums.calls.len(), sums.calls[0].value), (NODES_MAX, stacks));

        sums.add(std::iter::repeat_n(0, DEPTH_MAX), 1);
        assert_eq!(sums.calls[DEPTH_MAX].value, 2, "existing nodes still grow");
    }
}
