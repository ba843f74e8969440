//! `corten run`: loads, builds and runs a configuration, then drains on shutdown.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use engine::graph::{ComponentError, restart_on_panic};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::{
    CommandError, admin_password, allocator, cluster::node_options, collector_storage,
    critical_tasks, ephemeral_storage::warn_if_ephemeral, fail, huge_pages, log_settings,
    memory_limit, sources::ConfigSources,
};
use crate::{
    admin,
    app::App,
    batch::MemoryBudget,
    cli::{ConfigFormat, RunOptions},
    cluster::ClusterNode,
    net::server::{HttpVersions, ServerConfig, ServerLimits},
    services::Services,
    telemetry::{LogHandle, build_info},
};

/// How long shutdown waits for in-flight admin requests.
const ADMIN_GRACE: Duration = Duration::from_secs(1);

/// The default drain timeout. With the time that requests in flight get afterwards, it fits the
/// default grace period of Kubernetes, 30 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// By default, the drain waits this long for a destination that delivers nothing, so that an outage
/// does not slow down every restart by the whole timeout.
const DRAIN_STALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The same in a cluster, where leaving adds three seconds to every shutdown.
const CLUSTER_DRAIN_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The most that the default handoff adds to a shutdown.
const DEFAULT_HANDOFF_MAX: Duration = Duration::from_secs(30);

/// How long shutdown waits for threads that are blocked on disk I/O.
const THREADS_GRACE: Duration = Duration::from_secs(1);

/// How long to wait for the WAL to close after a fatal error. Acknowledged data is already on disk;
/// a clean close only speeds up the next start.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// The default of `--storage.min-free` in Kubernetes. The kubelet evicts pods below 15% by default.
const KUBERNETES_MIN_FREE: wal::FreeSpace = wal::FreeSpace::Percent(16.0);

/// Runs until SIGTERM or SIGINT, and reloads on SIGHUP. A second SIGTERM or SIGINT exits without
/// waiting for components. `warnings` come from command-line parsing.
pub fn run(options: RunOptions, warnings: &[String]) -> ExitCode {
    let sources = ConfigSources::new(options.path.clone())
        .with_format(&options.config)
        .may_start_empty();
    // Peek before logging starts, so that the load does not repeat the warnings.
    let files = sources.peek();
    let settings = log_settings::initial(&files);
    let logs = LogHandle::start();
    logs.apply(settings);

    let config = options
        .path
        .as_ref()
        .or(options.config.collector_files.first())
        .map_or_else(|| "built-in default".into(), |path| path.to_string_lossy());
    let config = admin::hide_inline_settings("--config", &config);
    let commit = Some(build_info::commit()).filter(|commit| !commit.is_empty());
    tracing::info!(version = build_info::VERSION, commit, %config, "starting Corten");
    for warning in warnings {
        tracing::warn!("{warning}");
    }

    let is_collector = matches!(options.config.format, ConfigFormat::Otelcol);
    let may_use_file_storage = is_collector && options.is_storage_default;
    // A WAL that a failed start creates at the default path would hide the one in `file_storage`.
    if may_use_file_storage
        && files.is_empty()
        && let Some(error) = sources.peek_error()
    {
        return fail(error);
    }
    let file_storage = may_use_file_storage
        .then(|| collector_storage::list_directories(&files))
        .and_then(|found| collector_storage::choose_directory(&options.storage, &found));
    drop(files);

    raise_open_file_limit();
    wal::on_thread_park(allocator::purge_thread_after_burst);
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        // Blocking threads take turns, so with tokio's default of 10 s, periodic polls would keep
        // all threads of a burst alive, each with its freed memory.
        .thread_keep_alive(Duration::from_millis(500))
        .on_thread_park(allocator::purge_thread_after_burst)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return fail(format!("cannot start the async runtime: {error}")),
    };

    let code = match runtime.block_on(run_gateway(options, file_storage, sources, logs)) {
        Ok(()) => 0,
        Err(reason) => {
            fail(reason);
            1
        }
    };
    runtime.shutdown_timeout(THREADS_GRACE);
    // Skip the C++ exit handlers. RocksDB's handlers free state that a thread blocked on disk I/O
    // may still use, which would replace the exit code with SIGSEGV.
    signal_hook::low_level::exit(code)
}

/// Raises the open file limit to the hard limit. Each tailed file needs a descriptor, and shells
/// default to 1024.
fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!("cannot raise the open file limit: {error}");
    }
}

/// `file_storage` is the directory that the WAL prefers to `options.storage`.
async fn run_gateway(
    mut options: RunOptions,
    file_storage: Option<PathBuf>,
    sources: ConfigSources,
    logs: LogHandle,
) -> Result<(), CommandError> {
    // Install the handlers first, because an unhandled SIGHUP terminates the process.
    let mut signals = SignalStreams::install()?;
    let plan = memory_limit::plan_memory(&options);
    let memory = MemoryBudget::from_plan(&plan);
    engine::task::spawn(huge_pages::enable_under_load(memory.clone(), plan.limit));
    let services = Services::new(memory, logs);
    if let Some(credentials) = admin_password::read_credentials(&options)? {
        services.admin_auth().set_default(credentials);
    }
    services
        .api_memory()
        .set_limit(plan.api_responses.max(plan.inventories));
    let report = memory_limit::follow_resident(
        &options,
        services.memory().clone(),
        services.state_budget().clone(),
    );
    allocator::purge_under_pressure(plan.purge_budget, plan.limit, report);

    let (wal, file_storage) = tokio::select! {
        opened = open_preferred_wal(&options, file_storage, services.memory()) => opened?,
        // Nothing has been written yet, and the next start recovers the WAL as it would after a
        // crash.
        () = signals.stop() => {
            tracing::info!("received a stop signal before the WAL was open; exiting");
            return Ok(());
        }
    };
    if let Some(path) = &file_storage {
        options.storage.clone_from(path);
    }
    critical_tasks::watch_wal(&wal);
    services.open(wal);
    services.set_deduplication(match options.repeat_window {
        None => engine::services::DeduplicationScope::Counted,
        Some(window) if window.is_zero() => engine::services::DeduplicationScope::RequestIds,
        Some(_) => engine::services::DeduplicationScope::All,
    });
    warn_if_ephemeral(&options.storage);
    services.set_storage(options.storage.clone());
    engine::task::spawn(support::positions::expire_positions(services.clone()));

    let result = tokio::select! {
        joined = join_cluster(&options, &services) => joined,
        () = signals.stop() => Err("Corten was stopped before joining the cluster".into()),
    };
    let result = match result {
        Ok(()) => {
            let services = services.clone();
            serve_until_stopped(options, file_storage, sources, services, &mut signals).await
        }
        Err(reason) => Err(reason),
    };

    if result.is_err() {
        let wal = services.wal().clone();
        let closed = tokio::task::spawn_blocking(move || wal.close());
        let _ = tokio::time::timeout(CLOSE_GRACE, closed).await;
    }
    result
}

/// Runs the configuration until a shutdown signal arrives. On success, the WAL is closed on return.
async fn serve_until_stopped(
    options: RunOptions,
    file_storage: Option<PathBuf>,
    sources: ConfigSources,
    services: Services,
    signals: &mut SignalStreams,
) -> Result<(), CommandError> {
    let format_hint = sources.format_hint();
    let stability = options.config.stability.into();
    let format = options.config.format.converted();
    let storage = options.storage.clone();
    let read_sources = move || {
        let files = sources.read()?;
        if let Some(path) = &file_storage {
            collector_storage::warn_if_abandoned(path, &files);
        }
        super::label_history::keep_labels(format, &storage, files)
    };
    let app = App::new(services, stability, Box::new(read_sources))
        .with_queries(options.queries.clone())
        .in_stateful_set(options.cluster.stateful_set.clone());
    let drain = options.drain_timeout.unwrap_or(DRAIN_TIMEOUT);
    let stall = if app.services().cluster().is_clustered() {
        CLUSTER_DRAIN_STALL_TIMEOUT
    } else {
        DRAIN_STALL_TIMEOUT
    };
    let stall = options.drain_timeout.is_none().then_some(stall);
    let app = Arc::new(app.stopping_within(options.shutdown_deadline, drain, stall));
    app.publish_readiness();
    app.publish_problems();

    let listener = app
        .services()
        .listeners()
        .open(&options.listen)
        .await
        .map_err(|error| {
            format!("cannot start the admin server (--server.http.listen-addr): {error}")
        })?;
    let address = listener
        .local_address()
        .ok_or("the admin server requires a TCP address (--server.http.listen-addr)")?;
    let pages = admin::AdminOptions {
        listen: address,
        prefix: &options.prefix,
        has_support: !options.no_support,
        has_pprof: options.has_pprof,
    };
    let router = admin::router(app.clone(), pages);
    let stop_admin = CancellationToken::new();
    let server = ServerConfig {
        limits: ServerLimits::default(),
        versions: HttpVersions::All,
        tls: app.services().admin_auth().encryption(),
    };
    let admin = engine::task::spawn(server.serve(listener, router, stop_admin.clone()));
    tokio::select! {
        loaded = app.load() => {
            loaded.map_err(|error| format_hint.unwrap_or_else(|| error.to_string()))?;
            admin::warn_if_unprotected(&app, address);
            start_background_tasks(&app, address, &options.storage, &options.prefix).await;
            signals.serve(&app).await;
        }
        () = signals.stop() => {}
    }

    if drain.is_zero() {
        tracing::info!("stopping: refusing new data; queued data stays in the WAL")
    } else {
        tracing::info!("stopping: refusing new data; delivering queued data for up to {drain:?}")
    }
    // A drain timeout of zero requests an immediate shutdown.
    let skips_handoff = drain.is_zero() || !app.services().cluster().is_clustered();
    let handoff = options
        .cluster
        .handoff_timeout
        .or(skips_handoff.then_some(Duration::ZERO));
    let deadline = options
        .shutdown_deadline
        .saturating_add(drain)
        .saturating_add(handoff.unwrap_or(DEFAULT_HANDOFF_MAX));
    let stop = Box::pin(async {
        match handoff {
            None => app.stop_and_hand_off(options.drain_timeout).await,
            Some(Duration::ZERO) => {}
            Some(timeout) => {
                if let Err(error) = app.decommission_unless_restarting(timeout).await {
                    tracing::warn!("skipping the handoff (--cluster.handoff-timeout): {error}");
                }
            }
        }
        app.drain().await;
    });
    tokio::select! {
        drained = tokio::time::timeout(deadline, stop) => {
            drained.map_err(|_| {
                "components did not stop in time (--feature.component-shutdown-deadline)"
            })?;
        }
        () = signals.stop() => {
            let reason = "received a second signal; exiting without waiting for components; \
                 acknowledged data is in the WAL";
            tracing::error!("{reason}");
            return Err(reason.into());
        }
    }
    stop_admin.cancel();
    let _ = tokio::time::timeout(ADMIN_GRACE, admin).await;
    app.log_remaining_data();
    Ok(())
}

/// Starts the background tasks after the first load and reports readiness.
async fn start_background_tasks(
    app: &Arc<App>,
    address: std::net::SocketAddr,
    storage: &Path,
    prefix: &str,
) {
    engine::task::spawn(restart_on_panic(
        "graph updates",
        app.clone(),
        |app| async move { app.engine().follow().await },
    ));
    engine::task::spawn(restart_on_panic(
        "ledger history",
        app.clone(),
        |app| async move { app.observe().await },
    ));
    engine::task::spawn(restart_on_panic(
        "cost sampling",
        app.clone(),
        |app| async move { app.measure().await },
    ));
    engine::task::spawn(restart_on_panic(
        "utilization",
        app.clone(),
        |app| async move { app.measure_utilization().await },
    ));
    engine::task::spawn(restart_on_panic(
        "tenant maintenance",
        (app.clone(), storage.to_owned()),
        |(app, directory)| async move { app.services().maintain_tenants(&directory).await },
    ));
    engine::task::spawn(restart_on_panic(
        "release of removed components",
        app.clone(),
        |app| async move { app.release_removed_components().await },
    ));
    if app.services().cluster().is_clustered() {
        engine::task::spawn(restart_on_panic(
            "shared tenant limits",
            app.clone(),
            |app| async move {
                app.services()
                    .tenants()
                    .share_limits(app.services().cluster())
                    .await
            },
        ));
        engine::task::spawn(restart_on_panic(
            "peak series",
            app.clone(),
            |app| async move { admin::track_peak_series(&app).await },
        ));
        engine::task::spawn(restart_on_panic(
            "load reports",
            app.clone(),
            |app| async move { app.report_load().await },
        ));
    }

    match app.readiness().await {
        Ok(()) => {
            let storage = storage.display();
            let window = admin::ui_url(app, address, prefix);
            tracing::info!(admin = %address, %storage, "corten is ready; web UI at {window}");
        }
        // A node that starts is withdrawn until its first discovery has completed.
        Err(reason @ crate::app::NotReadyError::Withdrawn(_)) => {
            tracing::info!(admin = %address, "corten is not ready yet: {reason}")
        }
        Err(missing) => tracing::error!(admin = %address, "corten is not ready: {missing}"),
    }
    if let Err(error) = notify_systemd("READY=1") {
        tracing::warn!("failed to notify systemd of readiness: {error}");
    }
}

/// Sends a state notification to systemd if `NOTIFY_SOCKET` is set, so that it knows whether
/// startup succeeded.
fn notify_systemd(state: &str) -> io::Result<()> {
    let Some(name) = env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

/// Joins the cluster if clustering is enabled.
async fn join_cluster(options: &RunOptions, services: &Services) -> Result<(), CommandError> {
    if let Some(membership) = node_options(&options.cluster, &options.listen)? {
        ring::set_timeout_scale(options.cluster.timeout_scale);
        let metrics = services.metrics();
        let listeners = services.listeners();
        let memory = services.memory();
        let wal = services.wal();
        let storage = &options.storage;
        let node = ClusterNode::join(membership, metrics, listeners, memory, wal, storage);
        services.join(node.await.map_err(ComponentError::into_boxed)?);
        critical_tasks::watch_cluster(services.cluster().clone());
    }
    Ok(())
}

/// Opens the WAL in `file_storage` if possible, and then also returns that directory.
async fn open_preferred_wal(
    options: &RunOptions,
    file_storage: Option<PathBuf>,
    memory: &MemoryBudget,
) -> Result<(wal::Wal, Option<PathBuf>), CommandError> {
    if let Some(path) = file_storage {
        let has_wal = wal::offline::exists(&path);
        match open_wal(options, &path, memory).await? {
            Ok(wal) => return Ok((wal, Some(path))),
            Err(error @ wal::OpenError::NewerFormat { .. }) => return Err(error.into()),
            // A WAL at the default path would win at every later start, also after a brief I/O error.
            Err(error @ wal::OpenError::Failed { .. })
                if has_wal && wal::offline::is_writable(&path) =>
            {
                return Err(error.into());
            }
            Err(error @ wal::OpenError::Failed { .. }) if has_wal => tracing::warn!(
                path = %options.storage.display(),
                unused = %path.display(),
                "cannot use the file_storage directory, so the WAL is at the default path; make the \
                 directory writable and move its queued data with `corten wal adopt`: {error}"
            ),
            Err(error) => tracing::warn!(
                path = %options.storage.display(),
                "cannot use the file_storage directory, so the WAL is at the default path: {error}"
            ),
        }
    }
    Ok((open_wal(options, &options.storage, memory).await??, None))
}

async fn open_wal(
    options: &RunOptions,
    path: &Path,
    memory: &MemoryBudget,
) -> Result<Result<wal::Wal, wal::OpenError>, CommandError> {
    let mut storage = wal::Options::new(path).within(memory.limit()).on_its_disk();
    storage.budget_bytes = options.storage_budget;
    storage.needs_newest_format = engine::batch::needs_newest_wal_format;
    let window = options.repeat_window.filter(|window| !window.is_zero());
    storage.request_age = window.unwrap_or(engine::ingest::DEFAULT_DEDUPLICATION_WINDOW);
    let mut limits = wal::SharedDiskLimits::default();
    let is_pod = env::var_os("KUBERNETES_SERVICE_HOST").is_some_and(|host| !host.is_empty());
    limits.min_free = options
        .storage_min_free
        .or(is_pod.then_some(KUBERNETES_MIN_FREE));
    limits.default_budget_bytes = options.storage_default_budget;
    let open = move || wal::Wal::open_with_limits(storage, limits);
    let opened = engine::task::run_blocking(open).await?;
    if let Ok(wal) = &opened
        && !options.dead_letter_max_age.is_zero()
    {
        wal.expire_expendable_after(options.dead_letter_max_age);
    }
    Ok(opened)
}

/// The process's signal streams. A signal that arrives between polls is not lost.
struct SignalStreams {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
}

impl SignalStreams {
    fn install() -> Result<Self, CommandError> {
        let listen =
            |kind| signal(kind).map_err(|error| format!("cannot install signal handlers: {error}"));
        Ok(Self {
            hangup: listen(SignalKind::hangup())?,
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits for SIGTERM or SIGINT.
    async fn stop(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    /// Reloads on SIGHUP until SIGTERM or SIGINT arrives.
    async fn serve(&mut self, app: &App) {
        loop {
            tokio::select! {
                _ = self.hangup.recv() => {}
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
            }
            tokio::select! {
                // A failed reload logs its errors and keeps the previous configuration.
                _ = app.reload() => {}
                () = self.stop() => return,
            }
        }
    }
}
