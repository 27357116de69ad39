//! The kernel that applies a node's filter: that of a simulated host, or nftables.

use crate::table::{FIRST_CHAIN, Table};
use linux::network::Network;
use rt::lock;
use rt::net::Filter;
use rt::task::BoxFuture;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between checks of a table that isolates pods, which are open while it is gone. A check takes microseconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A kernel that filters the connections of a host's pods. The filter outlives the process that set it.
pub trait HostFilter: Send + Sync {
    /// Replaces the filter. The new one applies to every later packet.
    ///
    /// # Errors
    /// Returns kernel errors. The old filter then stays; a retry may help.
    fn set<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>>;

    /// Sets the filter again if another program, such as a restarting firewall, removed it.
    ///
    /// # Errors
    /// Same as [`set`](Self::set).
    fn restore<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>>;

    /// Completes soon after another program has removed the filter, if the kernel can tell.
    fn removed(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Removes the filter and all related kernel state. Succeeds if there is none.
    ///
    /// # Errors
    /// Same as [`set`](Self::set).
    fn remove(&self) -> BoxFuture<'_, io::Result<()>>;
}

/// The network of a simulated host.
pub struct SimulatedHost;

impl HostFilter for SimulatedHost {
    fn set<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { rt::net::set_filter(filter.clone()) })
    }

    fn restore<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>> {
        self.set(filter)
    }

    fn remove(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { rt::net::set_filter(Filter::default()) })
    }
}

/// A filter in an nftables table.
pub struct Nftables {
    network: Arc<dyn Network>,
    name: String,
    /// The table's content; `None` if it is unknown.
    loaded: Mutex<Option<Table>>,
    /// True if the last filter isolates a pod.
    isolates: AtomicBool,
}

impl Nftables {
    /// Creates a filter in the table `name` of family inet, which nothing else may use.
    pub fn new(network: Arc<dyn Network>, name: &str) -> Nftables {
        Nftables { network, name: name.to_owned(), loaded: Mutex::new(None), isolates: AtomicBool::new(false) }
    }

    async fn is_intact(&self) -> io::Result<bool> {
        let (chain, rules) = FIRST_CHAIN;
        Ok(self.network.count_rules(&self.name, chain).await? == Some(rules))
    }

    /// Loads the whole table.
    async fn load(&self, table: Table) -> io::Result<()> {
        self.network.set_table(&self.name, &table.text()).await?;
        *lock(&self.loaded) = Some(table);
        Ok(())
    }
}

impl HostFilter for Nftables {
    fn set<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.isolates.store(!filter.0.is_empty(), Ordering::Relaxed);
            // The content is unknown until the script finishes, even if this future is dropped.
            let Some(before) = lock(&self.loaded).take() else { return self.load(Table::default().next(filter)).await };
            let table = before.next(filter);
            let changes = before.change(&table, &self.name);
            if !changes.is_empty()
                && let Err(error) = self.network.change_table(&self.name, &changes).await
            {
                tracing::debug!(%error, "loading all rules of network policies again");
                return self.load(table).await;
            }
            *lock(&self.loaded) = Some(table);
            Ok(())
        })
    }

    fn restore<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if !self.is_intact().await? {
                lock(&self.loaded).take();
            }
            self.set(filter).await
        })
    }

    fn removed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                rt::time::sleep(CHECK_INTERVAL).await;
                let is_expected = self.isolates.load(Ordering::Relaxed) && lock(&self.loaded).is_some();
                if is_expected && self.is_intact().await.is_ok_and(|is_intact| !is_intact) {
                    return tracing::warn!(
                        table = self.name,
                        "another program removed the rules of NetworkPolicies: restoring them. Let it keep tables \
                         that are not its own"
                    );
                }
            }
        })
    }

    fn remove(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            lock(&self.loaded).take();
            self.network.remove_table(&self.name).await
        })
    }
}
