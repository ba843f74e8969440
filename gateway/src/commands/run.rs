//! `corten run`: load, build, run, drain.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::{cluster::membership, fail, pages, sources::Sources};
use crate::{
    admin,
    app::App,
    batch::MemoryBudget,
    cli::RunOptions,
    cluster::ClusterNode,
    net::server::{Limits, Server, Versions},
    services::Services,
    telemetry::Logs,
};

/// How long an admin request may take to end when the process does.
const ADMIN_GRACE: Duration = Duration::from_secs(1);

/// How long threads that wait for the disk may take to end when the process does.
const THREADS_GRACE: Duration = Duration::from_secs(1);

/// How long the log may take to close when the gateway ends with an error. Everything that was
/// acknowledged is on the disk before; it only saves the next start some work.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// Runs until SIGTERM or SIGINT; SIGHUP reloads. Warnings are about the command line. A second SIGTERM or SIGINT does not wait until
/// components have stopped.
pub fn run(options: RunOptions, warnings: &[String]) -> ExitCode {
    let logs = Logs::start();
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    allow_open_files();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return fail(format!("cannot start threads: {error}")),
    };
    let code = match runtime.block_on(gateway(options, logs)) {
        Ok(()) => 0,
        Err(reason) => {
            fail(reason);
            1
        }
    };
    runtime.shutdown_timeout(THREADS_GRACE);
    // Without the exit handlers of C++: RocksDB's take away what a thread may still stand on that
    // waits for the disk, and the process would end by SIGSEGV instead of saying how it ended.
    signal_hook::low_level::exit(code)
}

/// Raises the number of files that may be open as far as the system allows it: each log that is followed is one, and shells
/// give 1024.
fn allow_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!("the limit of open files stays: {error}");
    }
}

async fn gateway(options: RunOptions, logs: Logs) -> Result<(), String> {
    // Before anything else: a SIGHUP that nobody listens for ends the process.
    let mut signals = Signals::install()?;
    let memory = MemoryBudget::new(options.memory_budget);
    tokio::spawn(pages::grow_with_load(memory.clone()));
    let services = Services::new(memory, logs);
    let log = tokio::select! {
        log = open_log(&options) => log?,
        // The log has taken nothing yet, and a restart opens it as a kill would have left it.
        () = signals.stop() => {
            tracing::info!("stopped before the WAL was open");
            return Ok(());
        }
    };
    services.open(log);
    services.keep_in(options.storage.clone());
    let ended = tokio::select! {
        joined = join(&options, &services) => joined,
        () = signals.stop() => Err("stopped before the cluster was joined".to_owned()),
    };
    let ended = match ended {
        Ok(()) => serve(options, services.clone(), &mut signals).await,
        Err(reason) => Err(reason),
    };
    if ended.is_err() {
        let log = services.log().clone();
        let closed = tokio::task::spawn_blocking(move || log.close());
        let _ = tokio::time::timeout(CLOSE_GRACE, closed).await;
    }
    ended
}

/// Runs the configuration, with the log open, until a signal says to stop. Without an error the
/// log is closed then.
async fn serve(
    options: RunOptions,
    services: Services,
    signals: &mut Signals,
) -> Result<(), String> {
    let sources = Sources::new(options.path)
        .in_language(&options.config)
        .awaited();
    let stability = options.config.stability.into();
    let app = App::new(services, stability, Box::new(move || sources.read()));
    let app = Arc::new(app.stopping_within(options.shutdown_deadline, options.drain_timeout));

    let listener = app
        .services()
        .listeners()
        .open(&options.listen)
        .await
        .map_err(|error| {
            format!("{error}; this is the admin server (--server.http.listen-addr)")
        })?;
    let address = listener
        .local_address()
        .ok_or("the admin server needs an address of TCP (--server.http.listen-addr)")?;
    let pages = admin::Options {
        listen: address,
        prefix: &options.prefix,
        has_support: !options.no_support,
        has_pprof: options.has_pprof,
    };
    let router = admin::router(app.clone(), pages);
    let stop_admin = CancellationToken::new();
    let server = Server {
        limits: Limits::default(),
        versions: Versions::All,
        tls: app.services().gate().encryption(),
    };
    let admin = tokio::spawn(server.serve(listener, router, stop_admin.clone()));
    tokio::select! {
        loaded = app.load() => {
            loaded.map_err(|error| error.to_string())?;
            admin::warn_if_unprotected(&app, address);
            begin(&app, address, &options.storage, &options.prefix).await;
            signals.serve(&app).await;
        }
        () = signals.stop() => {}
    }

    let drain = options.drain_timeout;
    match drain.is_zero() {
        true => tracing::info!("stopping: no new data is taken, what is queued stays in the WAL"),
        false => {
            tracing::info!("stopping: no new data is taken, what is queued is sent for {drain:?}")
        }
    }
    let deadline = options.shutdown_deadline.saturating_add(drain);
    tokio::select! {
        drained = tokio::time::timeout(deadline, app.drain()) => {
            drained.map_err(|_| {
                "components did not stop in time (--feature.component-shutdown-deadline)"
            })?;
        }
        () = signals.stop() => {
            let reason = "a second signal: components are not waited for; what was acknowledged is \
                          in the WAL";
            tracing::error!("{reason}");
            return Err(reason.to_owned());
        }
    }
    stop_admin.cancel();
    let _ = tokio::time::timeout(ADMIN_GRACE, admin).await;
    Ok(())
}

/// Starts what runs beside a configuration that is loaded, and says that it is.
async fn begin(
    app: &Arc<App>,
    address: std::net::SocketAddr,
    storage: &std::path::Path,
    prefix: &str,
) {
    tokio::spawn({
        let app = app.clone();
        async move { app.engine().follow().await }
    });
    tokio::spawn({
        let app = app.clone();
        async move { app.observe().await }
    });
    tokio::spawn({
        let app = app.clone();
        async move { app.measure().await }
    });
    if app.services().tier().is_clustered() {
        let app = app.clone();
        tokio::spawn(async move { app.report_load().await });
    }
    match app.readiness().await {
        Ok(()) => {
            let (storage, window) = (storage.display(), admin::window(app, address, prefix));
            tracing::info!(admin = %address, %storage, "corten is ready; look at {window}");
        }
        Err(missing) => tracing::error!(admin = %address, "corten is not ready: {missing}"),
    }
    if let Err(error) = tell_systemd("READY=1") {
        tracing::warn!("systemd does not hear that the configuration is loaded: {error}");
    }
}

/// Tells systemd how the service stands, if it has asked for that: it knows then whether a start has succeeded.
fn tell_systemd(state: &str) -> io::Result<()> {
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

/// Joins the cluster that the flags name, if they name one.
async fn join(options: &RunOptions, services: &Services) -> Result<(), String> {
    if let Some(membership) = membership(&options.cluster, &options.listen)? {
        let (metrics, listeners) = (services.metrics(), services.listeners());
        services.join(ClusterNode::join(membership, metrics, listeners, services.memory()).await?);
    }
    Ok(())
}

async fn open_log(options: &RunOptions) -> Result<wal::Log, String> {
    let mut storage = wal::Options::new(&options.storage)
        .within(options.memory_budget)
        .on_its_disk();
    storage.budget_bytes = options.storage_budget;
    storage.request_age = options.repeat_window;
    tokio::task::spawn_blocking(move || wal::Log::open(storage))
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// What an operator can tell the process. A signal that comes while nobody waits for it is kept.
struct Signals {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn install() -> Result<Self, String> {
        let listen =
            |kind| signal(kind).map_err(|error| format!("cannot listen for signals: {error}"));
        Ok(Self {
            hangup: listen(SignalKind::hangup())?,
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits until a signal says to stop.
    async fn stop(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    /// Reloads on SIGHUP until a signal says to stop.
    async fn serve(&mut self, app: &App) {
        loop {
            tokio::select! {
                _ = self.hangup.recv() => {}
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
            }
            tokio::select! {
                // What is wrong was logged; the old configuration goes on.
                _ = app.reload() => {}
                () = self.stop() => return,
            }
        }
    }
}
