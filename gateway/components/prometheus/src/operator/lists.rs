//! Lists of targets that resources name, looked at again and again.

use std::sync::{Arc, Mutex, PoisonError};

use common::{
    discovery::{Taker, TargetSource, consul, dns, ec2, file, http, kubernetes, lightsail},
    kubernetes::watch::{Events, WatchStatus},
};
use engine::discovery::Target;
use prometheus_client::metrics::counter::Counter;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Where targets are listed.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum List {
    /// At a web server.
    Http(http::Arguments),
    /// In files.
    Files(file::Arguments),
    /// In a cluster, which may be another one.
    Cluster(kubernetes::Arguments),
    /// In a Consul.
    Consul(consul::Arguments),
    /// In DNS.
    Names(dns::Arguments),
    /// Among the machines of EC2.
    Ec2(ec2::Arguments),
    /// Among those of Lightsail.
    Lightsail(lightsail::Arguments),
}

/// The lists that somebody wants.
pub(super) struct Lists {
    board: Arc<WatchStatus>,
    followed: Vec<Followed>,
}

struct Followed {
    list: List,
    last: Arc<Mutex<Last>>,
    /// Ends with it.
    _task: JoinSet<()>,
}

/// What a list said last. The last good targets stay while nothing is heard.
#[derive(Clone, Debug, Default)]
pub(super) struct Last {
    pub(super) targets: Option<Vec<Target>>,
    pub(super) problem: Option<String>,
}

impl Lists {
    pub(super) fn new(board: Arc<WatchStatus>) -> Self {
        let followed = Vec::new();
        Self { board, followed }
    }

    /// Follows these lists from now on.
    pub(super) fn want(&mut self, wanted: &[&List]) {
        self.followed
            .retain(|followed| wanted.contains(&&followed.list));
        for list in wanted {
            if self.find(list).is_none() {
                let last: Arc<Mutex<Last>> = Arc::default();
                let mut task = JoinSet::new();
                let list = (*list).clone();
                let said = Said {
                    last: last.clone(),
                    board: self.board.clone(),
                };
                task.spawn(follow(list.clone(), said));
                self.followed.push(Followed {
                    list,
                    last,
                    _task: task,
                });
            }
        }
    }

    /// Whether each has said something.
    pub(super) fn is_settled(&self) -> bool {
        self.followed.iter().all(|followed| {
            let last = followed.last();
            last.targets.is_some() || last.problem.is_some()
        })
    }

    /// What a list said last.
    pub(super) fn last(&self, list: &List) -> Last {
        self.find(list).map(Followed::last).unwrap_or_default()
    }

    fn find(&self, list: &List) -> Option<&Followed> {
        let mut followed = self.followed.iter();
        followed.find(|followed| followed.list == *list)
    }
}

impl Followed {
    fn last(&self) -> Last {
        let last = self.last.lock();
        last.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Notes what a list says.
struct Said {
    last: Arc<Mutex<Last>>,
    board: Arc<WatchStatus>,
}

impl Said {
    fn set(&self, targets: Option<Vec<Target>>, problem: Option<String>) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let targets = targets.or_else(|| last.targets.clone());
        if last.targets != targets || last.problem != problem {
            *last = Last { targets, problem };
            self.board.notice();
        }
    }
}

impl Taker for Said {
    fn take(&self, mut targets: Vec<Target>, problem: Option<String>) {
        targets.sort();
        self.set(Some(targets), problem);
    }

    fn failed(&self, message: String) {
        self.set(None, Some(message));
    }
}

async fn follow(list: List, said: Said) {
    let ended = match list {
        List::Http(arguments) => ask::<http::Http>(arguments, &said).await,
        List::Consul(arguments) => ask::<consul::Consul>(arguments, &said).await,
        List::Ec2(arguments) => ask::<ec2::Ec2>(arguments, &said).await,
        List::Lightsail(arguments) => ask::<lightsail::Lightsail>(arguments, &said).await,
        List::Names(arguments) => {
            let search = dns::Search::new(arguments, dns::Meters::default());
            search.follow(&said, CancellationToken::new()).await;
            return;
        }
        List::Files(arguments) => {
            let search = file::Search::new(arguments, "".into(), Counter::default());
            match search.map(Arc::new) {
                Ok(search) => match search.follow(&said).await {},
                Err(why) => why,
            }
        }
        List::Cluster(arguments) => match kubernetes::Search::new(arguments) {
            Ok(search) => {
                let meters = kubernetes::Meters {
                    failures: Counter::default(),
                    events: &|_| Events::default(),
                };
                search.follow(&said, meters).await
            }
            Err(why) => why,
        },
    };
    said.failed(ended);
}

/// Asks somebody again and again. Why that is not possible.
async fn ask<S: TargetSource>(arguments: S::Arguments, said: &Said) -> String {
    let source = match S::new(arguments) {
        Ok(source) => source,
        Err(why) => return why,
    };
    let mut timer = tokio::time::interval(source.refresh_interval());
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        timer.tick().await;
        match source.ask().await {
            Ok(targets) => said.take(targets, None),
            Err(why) => said.set(None, Some(why)),
        }
    }
}
