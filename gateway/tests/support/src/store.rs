//! The stored data and response mode of a mock backend.

use std::{collections::BTreeMap, sync::Arc};

use axum::Router;
use parking_lot::{Mutex, MutexGuard};

use crate::wait_until;

/// How the backend responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResponseMode {
    /// Stores everything.
    #[default]
    Well,
    /// Is unavailable.
    Down,
    /// Returns a rate-limit error.
    Busy,
    /// Rejects invalid items as the real backend does.
    Strict,
}

/// A mock backend that stores items of type `T`.
#[derive(Debug)]
pub struct MockStore<T>(Arc<Mutex<StoreState<T>>>);

#[derive(Debug)]
pub struct StoreState<T> {
    pub mood: ResponseMode,
    /// A tenant for which the mock Loki is down.
    pub blocked_tenant: Option<String>,
    /// Items by tenant and labels, in arrival order.
    pub taken: BTreeMap<(String, String), Vec<T>>,
    /// The status of each response, with the uncompressed size of its request.
    pub responses: Vec<(u16, usize)>,
}

impl<T> Clone for MockStore<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Clone + Send + 'static> MockStore<T> {
    /// Starts the server and returns its address.
    pub async fn serve(routes: Router<Self>) -> (Self, String) {
        let store = Self(Arc::new(Mutex::new(StoreState {
            mood: ResponseMode::Well,
            blocked_tenant: None,
            taken: BTreeMap::new(),
            responses: Vec::new(),
        })));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let router = routes.with_state(store.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        (store, address)
    }

    pub fn lock(&self) -> MutexGuard<'_, StoreState<T>> {
        self.0.lock()
    }

    pub fn set(&self, mood: ResponseMode) {
        self.lock().mood = mood;
    }

    /// A tenant's items with these labels.
    pub fn stream(&self, tenant: &str, labels: &str) -> Vec<T> {
        let key = (tenant.to_owned(), labels.to_owned());
        self.lock().taken.get(&key).cloned().unwrap_or_default()
    }

    /// The tenant and labels of each stream.
    pub fn names(&self) -> Vec<(String, String)> {
        self.lock().taken.keys().cloned().collect()
    }

    /// The number of responses with this status.
    pub fn answered(&self, status: u16) -> usize {
        let inner = self.lock();
        let responses = inner.responses.iter();
        responses.filter(|(found, _)| *found == status).count()
    }

    /// Waits until the condition holds.
    pub async fn until(&self, is_so: impl Fn(&Self) -> bool) {
        if wait_until(async || is_so(self)).await {
            return;
        }
        let inner = self.lock();
        let taken = inner.taken.iter();
        let taken: Vec<_> = taken.map(|(name, all)| (name, all.len())).collect();
        panic!("timed out; received: {taken:?}");
    }
}
