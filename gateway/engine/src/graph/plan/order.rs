//! Topological sorting with cycle detection.

/// The result of a topological sort.
#[derive(Debug, Default)]
pub(super) struct TopologicalOrder {
    /// Node indices, each after its dependencies unless they form a cycle.
    pub(super) order: Vec<usize>,
    /// Each cycle once.
    pub(super) cycles: Vec<Vec<usize>>,
}

impl TopologicalOrder {
    /// Sorts nodes, given the dependencies of each.
    pub(super) fn new(targets: &[Vec<usize>]) -> Self {
        let mut search = DepthFirstSearch {
            targets,
            state: vec![VisitState::New; targets.len()],
            result: Self::default(),
        };
        for start in 0..targets.len() {
            search.visit(start);
        }
        search.result
    }
}

#[derive(Clone, Copy, PartialEq)]
enum VisitState {
    New,
    Open,
    Done,
}

/// An iterative depth-first search, because a long dependency chain could overflow the stack.
struct DepthFirstSearch<'a> {
    targets: &'a [Vec<usize>],
    state: Vec<VisitState>,
    result: TopologicalOrder,
}

impl DepthFirstSearch<'_> {
    fn visit(&mut self, start: usize) {
        if self.state[start] != VisitState::New {
            return;
        }

        let mut path = vec![(start, 0)];
        self.state[start] = VisitState::Open;
        while let Some((current, next)) = path.last_mut() {
            let Some(&target) = self.targets[*current].get(*next) else {
                self.state[*current] = VisitState::Done;
                self.result.order.push(*current);
                path.pop();
                continue;
            };
            *next += 1;

            match self.state[target] {
                VisitState::Done => {}
                VisitState::New => {
                    self.state[target] = VisitState::Open;
                    path.push((target, 0));
                }
                VisitState::Open => {
                    let from = path
                        .iter()
                        .position(|(node, _)| *node == target)
                        .unwrap_or(0);
                    let cycle = path[from..].iter().map(|(node, _)| *node).collect();
                    self.result.cycles.push(cycle);
                }
            }
        }
    }
}
