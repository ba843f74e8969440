//! A shortcut that locates capture groups in ASCII text.
//!
//! The `regex` crate resolves groups one byte at a time, which costs more than the rest of a log
//! pipeline. Log patterns mostly consist of runs such as `[^ ]+` and `.*`, and the scanner skips
//! each run in one step. It tries alternatives in the crate's order, so a match that it finds is
//! the crate's match. It stops after an amount of work that is linear in the text, and only the
//! crate decides that a text does not match.

use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};

const STEPS_MAX: usize = 1024;

/// Bounds the stack of a scan.
const DEPTH_MAX: usize = 200;

/// The length of a run that takes about as long to skip as one step.
const BYTES_PER_STEP: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct GroupScanner {
    steps: Vec<ScanStep>,
}

#[derive(Clone, Debug)]
enum ScanStep {
    Literal(Box<[u8]>),
    Run(Box<ClassRun>),
    Assert(Look),
    /// Stores the position as the offset with this index.
    Save(usize),
    /// Continues at the first step, and at the second if that fails.
    Branch(usize, usize),
    Jump(usize),
}

/// A repeated character class.
#[derive(Clone, Debug)]
struct ClassRun {
    is_member: [bool; 128],
    excluded: Vec<u8>,
    min: usize,
    max: usize,
    is_greedy: bool,
}

impl ClassRun {
    fn new(class: &Class, min: u32, max: Option<u32>, is_greedy: bool) -> Self {
        let contains = |byte: u8| match class {
            Class::Unicode(class) => class
                .iter()
                .any(|range| (range.start()..=range.end()).contains(&char::from(byte))),
            Class::Bytes(class) => class
                .iter()
                .any(|range| (range.start()..=range.end()).contains(&byte)),
        };
        Self {
            is_member: std::array::from_fn(|byte| contains(byte as u8)),
            excluded: (0..128).filter(|byte| !contains(*byte)).collect(),
            min: min as usize,
            max: max.map_or(usize::MAX, |max| max as usize),
            is_greedy,
        }
    }

    /// Returns the length of the longest run at the start of `text`.
    fn measure(&self, text: &[u8]) -> usize {
        let text = &text[..text.len().min(self.max)];
        let end = match self.excluded[..] {
            [] => None,
            [byte] => memchr::memchr(byte, text),
            _ => text
                .iter()
                .position(|byte| !self.is_member[usize::from(*byte & 0x7f)]),
        };
        end.unwrap_or(text.len())
    }
}

impl GroupScanner {
    /// Returns `None` for a pattern that the scanner does not support.
    pub(super) fn compile(pattern: &str) -> Option<Self> {
        let mut scanner = Self { steps: Vec::new() };
        scanner.add_node(&regex_syntax::parse(pattern).ok()?)?;
        Some(scanner)
    }

    fn add_node(&mut self, node: &Hir) -> Option<()> {
        match node.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => self.steps.push(ScanStep::Literal(literal.0.clone())),
            HirKind::Class(class) => {
                let run = ClassRun::new(class, 1, Some(1), true);
                self.steps.push(ScanStep::Run(run.into()));
            }
            HirKind::Look(look) => {
                test_assertion(*look, &[], 0)?;
                self.steps.push(ScanStep::Assert(*look));
            }
            HirKind::Capture(group) => {
                let index = 2 * group.index as usize;
                self.steps.push(ScanStep::Save(index));
                self.add_node(&group.sub)?;
                self.steps.push(ScanStep::Save(index + 1));
            }
            HirKind::Concat(nodes) => nodes.iter().try_for_each(|node| self.add_node(node))?,
            HirKind::Alternation(nodes) => self.add_alternation(nodes)?,
            HirKind::Repetition(repetition) => self.add_repetition(repetition)?,
        }
        (self.steps.len() <= STEPS_MAX).then_some(())
    }

    /// Adds a step whose target is not known yet, and returns its index.
    fn reserve_step(&mut self) -> usize {
        self.steps.push(ScanStep::Jump(0));
        self.steps.len() - 1
    }

    fn add_alternation(&mut self, nodes: &[Hir]) -> Option<()> {
        let (last, others) = nodes.split_last()?;
        let mut exits = Vec::new();
        for node in others {
            let branch = self.reserve_step();
            self.add_node(node)?;
            exits.push(self.reserve_step());
            self.steps[branch] = ScanStep::Branch(branch + 1, self.steps.len());
        }
        self.add_node(last)?;

        for exit in exits {
            self.steps[exit] = ScanStep::Jump(self.steps.len());
        }
        Some(())
    }

    fn add_repetition(&mut self, repetition: &Repetition) -> Option<()> {
        let Repetition {
            min,
            max,
            greedy,
            ref sub,
        } = *repetition;
        if let HirKind::Class(class) = sub.kind() {
            let run = ClassRun::new(class, min, max, greedy);
            self.steps.push(ScanStep::Run(run.into()));
            return Some(());
        }
        // Engines differ in how often they repeat an empty match.
        if max != Some(1) && sub.properties().minimum_len()? == 0 {
            return None;
        }

        for _ in 0..min {
            self.add_node(sub)?;
        }
        let mut branches = Vec::new();
        for _ in 0..max.map_or(1, |max| max - min) {
            branches.push(self.reserve_step());
            self.add_node(sub)?;
        }
        if max.is_none() {
            self.steps.push(ScanStep::Jump(branches[0]));
        }

        let end = self.steps.len();
        for branch in branches {
            self.steps[branch] = if greedy {
                ScanStep::Branch(branch + 1, end)
            } else {
                ScanStep::Branch(end, branch + 1)
            };
        }
        Some(())
    }

    /// Returns whether a match was found at `start`. Only then does it change `offsets`.
    pub(super) fn scan(&self, text: &str, start: usize, offsets: &mut [Option<usize>]) -> bool {
        let mut scan = TextScan {
            steps: &self.steps,
            text: text.as_bytes(),
            offsets,
            remaining_steps: 2 * text.len() + 4 * self.steps.len(),
        };
        scan.match_from(0, start, 0)
    }
}

struct TextScan<'a> {
    steps: &'a [ScanStep],
    text: &'a [u8],
    offsets: &'a mut [Option<usize>],
    /// At zero every alternative fails, so that a later one cannot replace one that was abandoned.
    remaining_steps: usize,
}

impl TextScan<'_> {
    /// Matches the steps from `index` to the text from `at`.
    fn match_from(&mut self, mut index: usize, mut at: usize, depth: usize) -> bool {
        if depth > DEPTH_MAX {
            self.remaining_steps = 0;
        }

        let steps = self.steps;
        while self.remaining_steps > 0 {
            self.remaining_steps -= 1;
            let Some(step) = steps.get(index) else {
                return true;
            };
            index += 1;

            match step {
                ScanStep::Literal(bytes) if self.text[at..].starts_with(bytes) => at += bytes.len(),
                ScanStep::Assert(look) if test_assertion(*look, self.text, at) == Some(true) => {}
                ScanStep::Literal(_) | ScanStep::Assert(_) => return false,
                ScanStep::Run(run) => return self.match_run(run, index, at, depth + 1),
                ScanStep::Save(offset) => {
                    let previous = self.offsets[*offset].replace(at);
                    let is_match = self.match_from(index, at, depth + 1);
                    if !is_match {
                        self.offsets[*offset] = previous;
                    }
                    return is_match;
                }
                ScanStep::Branch(first, second) => {
                    if self.match_from(*first, at, depth + 1) {
                        return true;
                    }
                    index = *second;
                }
                ScanStep::Jump(target) => index = *target,
            }
        }
        false
    }

    /// Matches a run at `at`, followed by the steps from `next`.
    fn match_run(&mut self, run: &ClassRun, next: usize, at: usize, depth: usize) -> bool {
        let text = self.text;
        let length = run.measure(&text[at..]);
        self.remaining_steps = self.remaining_steps.saturating_sub(length / BYTES_PER_STEP);

        let mut following = self.steps[next..].iter();
        let next_byte = match following.find(|step| !matches!(step, ScanStep::Save(_))) {
            Some(ScanStep::Literal(bytes)) => bytes.first().copied(),
            _ => None,
        };

        let mut ends = (at + run.min..at + length + 1)
            .filter(|end| next_byte.is_none_or(|byte| text.get(*end) == Some(&byte)));
        let matches_rest = |end: usize| self.match_from(next, end, depth);
        if run.is_greedy {
            ends.rev().any(matches_rest)
        } else {
            ends.any(matches_rest)
        }
    }
}

/// Returns `None` for the assertions that Go's syntax lacks.
fn test_assertion(look: Look, text: &[u8], at: usize) -> Option<bool> {
    let before = text[..at].last().copied();
    let after = text.get(at).copied();
    let is_word = |byte: Option<u8>| byte.is_some_and(regex_syntax::is_word_byte);

    Some(match look {
        Look::Start => before.is_none(),
        Look::End => after.is_none(),
        Look::StartLF => matches!(before, None | Some(b'\n')),
        Look::EndLF => matches!(after, None | Some(b'\n')),
        Look::WordAscii | Look::WordUnicode => is_word(before) != is_word(after),
        Look::WordAsciiNegate | Look::WordUnicodeNegate => is_word(before) == is_word(after),
        _ => return None,
    })
}
