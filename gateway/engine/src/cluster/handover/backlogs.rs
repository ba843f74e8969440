//! Keeps the description of this node's backlogs current.

use std::{collections::VecDeque, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::cluster::epoch::{
    BacklogScan, BacklogScanner, DeliverySchedule, LogBacklogs, LogScanner,
};

/// How long the receivers of a handoff get to gossip the backlogs that they have inherited.
pub(crate) const HANDOFF_OVERLAP: Duration = Duration::from_secs(3);

/// How often a backlog is checked while it makes progress, and at the least.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Runs beside the handovers, which a stalled disk must not delay.
pub(super) struct BacklogReporter {
    pub(super) wal: wal::Wal,
    pub(super) open_epoch: watch::Receiver<Option<u64>>,
    /// Any update of this channel causes a scan.
    pub(super) is_handing_off: watch::Receiver<bool>,
    pub(super) schedule: watch::Sender<DeliverySchedule>,
    pub(super) reported: watch::Sender<BacklogScan>,
    pub(super) scanner: BacklogScanner,
    pub(super) log_scanner: LogScanner,
}

impl BacklogReporter {
    pub(super) async fn scan(&mut self) -> BacklogScan {
        self.is_handing_off.mark_unchanged();
        let mut scan = self.scan_metrics().await;
        scan.logs = self.scan_logs(scan.open_epoch).await;
        scan
    }

    async fn scan_metrics(&mut self) -> BacklogScan {
        let open_epoch = *self.open_epoch.borrow_and_update();
        let wal = self.wal.clone();
        let mut scanner = std::mem::take(&mut self.scanner);
        let task = tokio::task::spawn_blocking(move || (scanner.scan(&wal, open_epoch), scanner));
        let Ok((scan, scanner)) = task.await else {
            return self.reported.borrow().clone();
        };

        self.scanner = scanner;
        self.schedule
            .send_modify(|schedule| schedule.local_heads = scan.by_tenant());
        scan
    }

    async fn scan_logs(&mut self, open_epoch: Option<u64>) -> LogBacklogs {
        let queues = self.log_scanner.list(&self.wal, open_epoch);
        let logs = if queues.is_empty() {
            self.log_scanner.scan(&self.wal, queues)
        } else {
            let wal = self.wal.clone();
            let mut scanner = std::mem::take(&mut self.log_scanner);
            let task = tokio::task::spawn_blocking(move || (scanner.scan(&wal, queues), scanner));
            let Ok((logs, scanner)) = task.await else {
                return self.reported.borrow().logs.clone();
            };
            self.log_scanner = scanner;
            logs
        };
        self.schedule
            .send_modify(|schedule| schedule.local_log_heads = logs.by_tenant());
        logs
    }

    pub(super) async fn run(mut self) {
        let mut delayed = VecDeque::new();
        let mut interval = INTERVAL_MIN;
        let mut scan = self.scan().await;
        loop {
            let open_epoch = scan.open_epoch;
            // Without an overlap, a third node could see handed-off data on neither side.
            let delay = if *self.is_handing_off.borrow() {
                HANDOFF_OVERLAP
            } else {
                Duration::ZERO
            };
            delayed.push_back((Instant::now(), scan));

            interval = (interval + interval / 8).min(INTERVAL_MAX);
            while let Some((_, scan)) = delayed.pop_front_if(|(time, _)| time.elapsed() >= delay) {
                if *self.reported.borrow() != scan {
                    self.reported.send_replace(scan);
                    interval = INTERVAL_MIN;
                }
            }

            let has_backlog = !delayed.is_empty() || !self.reported.borrow().queues.is_empty();
            let may_have_metrics = tokio::select! {
                biased;
                Ok(()) = self.open_epoch.changed() => true,
                Ok(()) = self.is_handing_off.changed() => true,
                () = sleep(interval) => has_backlog,
            };
            // Metrics become a backlog only through these events, and logs also through their age.
            scan = if may_have_metrics {
                self.scan().await
            } else {
                BacklogScan {
                    open_epoch,
                    queues: Vec::new(),
                    logs: self.scan_logs(open_epoch).await,
                }
            };
        }
    }
}
