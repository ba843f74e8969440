//! Runs each stateful component through seeded reloads, stops, kills, outages and handoffs.
//!
//! The nodes are real processes, so a seed fixes the plan but not the timing. The oracle holds for
//! any timing. `CORTEN_SIMULATION_SEEDS` selects the seeds, as a count (`120`) or a range (`17..18`).

mod backend;
mod nodes;
mod oracle;
mod pipeline;
mod plan;
mod traffic;

use std::{ops::Range, thread};

use test_support::{until, wait_until};
use tokio::time::sleep;

use self::{
    backend::MockBackend,
    nodes::Deployment,
    oracle::{Oracle, Violation},
    pipeline::{Component, Pipeline},
    plan::{Event, Plan, Step},
    traffic::{ItemBatch, Part},
};

/// Every component, on a single node and in a cluster.
const DEFAULT_SEEDS: u64 = 2 * Component::ALL.len() as u64;

const TENANTS: [&str; 2] = ["red", "blue"];

struct Simulation {
    backend: MockBackend,
    nodes: Deployment,
    oracle: Oracle,
    pipeline: Pipeline,
    next_item: u64,
}

impl Simulation {
    async fn run(plan: &Plan) {
        let backend = MockBackend::start().await;
        let nodes = Deployment::start(&plan.pipeline, plan.is_clustered, backend.address).await;
        let mut simulation = Self {
            backend,
            nodes,
            oracle: Oracle::default(),
            pipeline: plan.pipeline.clone(),
            next_item: 1,
        };
        for step in &plan.steps {
            simulation.step(step).await;
        }
        simulation.finish().await;
    }

    async fn step(&mut self, step: &Step) {
        self.backend.set_down(step.has_outage);
        let mut incomplete = Vec::new();
        for tenant in TENANTS {
            let batch = self.new_batch(tenant, step.items);
            self.send(step, &batch, Part::Whole).await;
            if step.splits_items {
                let batch = self.new_batch(tenant, step.items);
                self.send(step, &batch, Part::First).await;
                incomplete.push(batch);
            }
        }
        sleep(step.pause).await;

        self.pipeline = step.pipeline.clone();
        match step.event {
            Event::Reload => self.nodes.reload(&self.pipeline).await,
            Event::Stop => {
                let index = self.nodes.stop(step.node).await;
                self.nodes.reload(&self.pipeline).await;
                self.nodes.launch(index).await;
            }
            Event::Kill => {
                self.oracle.record_crash();
                let index = self.nodes.kill(step.node).await;
                self.nodes.reload(&self.pipeline).await;
                self.nodes.launch(index).await;
            }
            Event::Join => self.nodes.launch(Deployment::INITIAL_MEMBERS).await,
            Event::Leave => _ = self.nodes.stop(step.node).await,
            Event::Decommission => self.nodes.decommission(step.node).await,
        }

        for batch in &incomplete {
            self.send(step, batch, Part::Second).await;
        }
    }

    fn new_batch(&mut self, tenant: &'static str, items: u64) -> ItemBatch {
        let first = self.next_item;
        self.next_item += items;
        ItemBatch {
            component: self.pipeline.component,
            tenant,
            numbers: first..self.next_item,
        }
    }

    async fn send(&mut self, step: &Step, batch: &ItemBatch, part: Part) {
        let address = self.nodes.input(step.entry_node);
        let request = batch.request(part);
        let mut attempts = 0;
        until("the request is acknowledged", async || {
            attempts += 1;
            request.post(address).await
        })
        .await;
        for item in batch.items(part) {
            self.oracle
                .accept(batch.tenant, item, self.pipeline.marks(), attempts > 1);
        }
    }

    async fn finish(&mut self) {
        self.backend.set_down(false);
        if self.pipeline.component == Component::TailSampling {
            self.pipeline.decides_traces = true;
            self.nodes.reload(&self.pipeline).await;
        }

        // A duplicate can still be queued when every item has arrived.
        let violations = || self.oracle.check(&self.backend.arrivals());
        let has_ended = wait_until(async || match violations().as_slice() {
            [] => self.nodes.are_queues_empty().await,
            found => !found.iter().all(Violation::is_loss),
        })
        .await;
        let violations: Vec<String> = violations().iter().map(ToString::to_string).collect();
        assert!(violations.is_empty(), "{}", violations.join("\n"));
        assert!(has_ended, "the queues did not drain");
    }
}

fn configured_seeds() -> Range<u64> {
    let Ok(text) = std::env::var("CORTEN_SIMULATION_SEEDS") else {
        return 0..DEFAULT_SEEDS;
    };
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    let parse = |text: &str| {
        text.parse()
            .expect("CORTEN_SIMULATION_SEEDS is COUNT or START..END")
    };
    parse(start)..parse(end)
}

#[test]
fn stateful_components_process_each_item_once_under_random_events() {
    let start = |seed: u64| {
        let run = move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build().unwrap();
            runtime.block_on(Box::pin(Simulation::run(&Plan::new(seed))));
        };
        let thread = thread::Builder::new().name(format!("seed {seed}"));
        (seed, thread.spawn(run).unwrap())
    };

    // A run mostly waits for the nodes' timers, so several share a CPU.
    let seeds: Vec<u64> = configured_seeds().collect();
    let mut failures = Vec::new();
    for seeds in seeds.chunks(DEFAULT_SEEDS as usize) {
        let runs: Vec<_> = seeds.iter().copied().map(start).collect();
        for (seed, run) in runs {
            if run.join().is_err() {
                failures.push(format!("seed {seed} failed: {}", Plan::new(seed)));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
