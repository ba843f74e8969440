//! `corten demo`: runs a cluster of this binary between clients and stand-in backends, then prints
//! the delivery totals.

use std::{io::IsTerminal, process::ExitCode};

use super::fail;
use crate::cli::DemoOptions;

/// Runs the demo. Exits 0 only if all acknowledged data was delivered.
pub fn demo(options: DemoOptions) -> ExitCode {
    let gateway = match std::env::current_exe() {
        Ok(gateway) => gateway,
        Err(error) => return fail(format!("cannot find the path of this binary: {error}")),
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return fail(format!("cannot start the async runtime: {error}")),
    };

    let mut demo = loadtest::demo::DemoOptions::new(gateway);
    demo.duration = options.duration;
    demo.keep = options.keep;
    demo.verbose = options.verbose;
    demo.is_terminal = std::io::stdout().is_terminal();
    if let Some(rate) = options.rate {
        demo.rate = rate;
    }
    if let Some(seed) = options.seed {
        demo.seed = seed;
    }

    match runtime.block_on(loadtest::demo::run(&demo, &mut std::io::stdout())) {
        Ok(report) if report.passed() => ExitCode::SUCCESS,
        Ok(report) => fail(report.failures().join("\n")),
        Err(error) => fail(error),
    }
}
