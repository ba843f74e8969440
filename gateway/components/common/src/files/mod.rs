//! Follows files for components, and keeps with their lines how far each was taken.
//!
//! What files there are, where they begin and what becomes of their lines is up to the component
//! ([`Source`]); when they are looked at and read is the same for all.

mod logs;
mod places;
mod reader;
mod search;

use std::{future::Future, time::Duration};

use tail::{Line, Place, Start};
use tokio::sync::Semaphore;

pub use logs::Logs;
pub use places::{Places, numbers};
pub use search::Search;

use engine::batch::Labels;

use crate::positions::Position;

/// Logs that hand lines on at the same time. Each has up to some megabytes in memory then.
const TURNS: usize = 128;

/// Files that are read at the same time: each has a thread then.
const READS: usize = 4;

/// A component that follows files.
pub trait Source: Send + Sync + 'static {
    /// What becomes of the lines of one log.
    type Lines: Lines;

    /// What all its logs have in common.
    fn work(&self) -> &Work;

    /// How a log is read.
    fn options(&self, path: &str) -> tail::Options;

    /// Where a log begins that was not read before.
    fn first(&self, path: &str, labels: &Labels) -> First;

    /// What becomes of the lines of a log, which was taken up to a position.
    fn lines(&self, path: &str, labels: &Labels, position: Position<5>) -> Self::Lines;

    /// So many logs are followed now.
    fn count(&self, _logs: usize) {}

    /// Nothing at this path is followed any more.
    fn forget(&self, _path: &str) {}
}

/// Where a log begins that was not read before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum First {
    /// Nowhere: it is not read.
    Never,
    /// At its first line.
    Beginning,
    /// Somewhere else.
    At(Start),
}

/// The lines of one log on their way.
pub trait Lines: Send + 'static {
    /// How far they were taken.
    fn position(&self) -> &Position<5>;

    /// Whether all were taken that came.
    fn is_empty(&self) -> bool;

    /// Finds out what it needs to know before the first line comes. May block.
    fn prepare(&mut self) {}

    /// Lines that were read.
    fn add(&mut self, lines: Vec<Line>);

    /// Whether something waits no longer, although nothing has come.
    fn is_late(&self) -> bool {
        false
    }

    /// Hands lines on where there are enough of them. Whether some were taken.
    fn forward_full(&mut self) -> impl Future<Output = bool> + Send;

    /// Hands on what there is, for nothing more comes at the moment, or ever.
    fn forward(&mut self, is_over: bool) -> impl Future<Output = ()> + Send;

    /// The file that is being read has so many bytes.
    fn grown(&mut self, _bytes: u64) {}

    /// All was taken that there is, up to a place.
    fn reached_end(&mut self, _place: &Place, _bytes: u64) {}
}

/// What all logs of a component have in common.
pub struct Work {
    pub places: Places,
    /// The shortest and the longest pause between two looks.
    pauses: [Duration; 2],
    turns: Semaphore,
    reads: Semaphore,
}

impl Work {
    pub fn new(places: Places, pauses: [Duration; 2]) -> Self {
        Self {
            places,
            pauses,
            turns: Semaphore::new(TURNS),
            reads: Semaphore::new(READS),
        }
    }
}
