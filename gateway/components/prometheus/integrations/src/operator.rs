//! Components that scrape targets defined by Prometheus Operator resources, one per resource kind.
//!
//! Each kind defines only how a resource becomes scrape jobs (`job`). The shared component watches
//! the resources and the objects they select (`cluster`), builds jobs (`job_cache`), and resolves
//! their targets (`plan`).

mod arguments;
mod classes;
mod cluster;
mod component;
mod http;
mod job;
mod job_cache;
mod lists;
mod monitor;
mod plan;
pub mod podmonitors;
pub mod probes;
mod rules;
pub mod scrapeconfigs;
mod searches;
mod selection;
pub mod servicemonitors;
mod services;
pub mod target_allocator;
#[cfg(test)]
mod tests;
