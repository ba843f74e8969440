//! Scrapes targets on loopback and checks the forwarded samples.

mod conversions;
mod exporters;
mod graph;
mod memory;
mod operator;
mod servers;
mod stories;
