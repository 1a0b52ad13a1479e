//! The origins of the cluster's other nodes, to which the web UI moves when its own node fails.

use crate::cors::normalize;
use axum::http::{HeaderMap, HeaderValue};
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// The response header of `whoami` that lists them, separated by spaces.
pub const NODES_HEADER: &str = "x-atelier-nodes";

/// Where browsers reach the other members, as each has reported it. Clones share the list.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NodeOrigins(Arc<RwLock<BTreeMap<u64, String>>>);

impl NodeOrigins {
    /// Records what nodes have reported, and keeps only the nodes that `is_listed` accepts.
    pub fn update(
        &self,
        reports: impl IntoIterator<Item = (u64, String)>,
        is_listed: impl Fn(u64) -> bool,
    ) {
        let mut origins = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for (node, origin) in reports {
            match normalize(&origin).filter(|it| it.starts_with("http") && !it.contains('*')) {
                Some(origin) => origins.insert(node, origin),
                None => origins.remove(&node),
            };
        }
        origins.retain(|node, _| is_listed(*node));
    }

    /// Returns the value of [`NODES_HEADER`].
    #[must_use]
    pub fn header(&self) -> String {
        Vec::from_iter(self.read().values().map(String::as_str)).join(" ")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.read().is_empty()
    }

    pub(crate) fn contains(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else { return false };
        let by_number = origin.replacen("://localhost:", "://127.0.0.1:", 1);
        self.read().values().any(|it| it == origin || *it == by_number)
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<u64, String>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a request came through a proxy, which then chooses the node instead of the page.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    let names = ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];
    names.iter().any(|name| headers.contains_key(*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_origins_of_current_members_are_listed() {
        let origins = NodeOrigins::default();
        let reports = ["https://A:443", "http://127.0.0.1:7870", "https://*", "", "http://gone:1"];
        origins.update((1..).zip(reports.map(str::to_owned)), |node| node != 5);
        assert_eq!(origins.header(), "https://a http://127.0.0.1:7870");

        let contains = |origin| origins.contains(&HeaderValue::from_static(origin));
        assert!(contains("https://a") && contains("http://localhost:7870"));
        assert!(!contains("http://a") && !contains("http://127.0.0.1:7871"));

        origins.update([], |node| node == 1);
        assert_eq!(origins.header(), "https://a");
    }
}
