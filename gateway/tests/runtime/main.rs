//! Tests of the graph, the configuration blocks, storage, clustering and the process.

#![cfg(test)]

mod blocks;
mod cluster;
mod graph;
mod program;
mod secrets;
mod secured_cli;
mod simulation;
mod storage;
