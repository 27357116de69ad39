//! Refreshes the volume limits of drivers, at the interval `nodeAllocatableUpdatePeriodSeconds` (KEP-4876).

use super::driver::Drivers;
use api::ObjectExt;
use api::storage::v1::CSIDriver;
use client::{Client, Informers};
use rt::time::{Instant, timeout};
use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum period that the API allows.
const MIN_PERIOD: Duration = Duration::from_secs(10);
/// Maximum wait. A change of a CSIDriver interrupts it.
const MAX_WAIT: Duration = Duration::from_secs(3600);

/// Runs forever.
pub(crate) async fn refresh_limits(drivers: Drivers, client: Client) {
    // Most nodes have no driver, and need no watch.
    drop(drivers.all.subscribe().wait_for(|all| !all.is_empty()).await);
    let mut informers = Informers::new(client);
    informers.follow::<CSIDriver>();
    let following = informers.start();
    let mut changes = following.subscribe();
    let mut asked: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        let periods: BTreeMap<_, _> = following.caches().all::<CSIDriver>().filter_map(|it| period(it)).collect();
        asked.retain(|name, _| periods.contains_key(name));
        let mut wait = rt::knobs::timer("volume limit refresh", MAX_WAIT);
        for (name, period) in periods {
            if asked.get(&name).is_none_or(|last| last.elapsed() >= period) {
                refresh(&drivers, &name).await;
                asked.insert(name.clone(), Instant::now());
            }
            wait = wait.min(period.saturating_sub(asked[&name].elapsed()));
        }
        drop(timeout(wait, changes.next()).await);
    }
}

fn period(driver: &CSIDriver) -> Option<(String, Duration)> {
    let seconds = u64::try_from(driver.spec.node_allocatable_update_period_seconds?).ok()?;
    Some((driver.name().to_owned(), Duration::from_secs(seconds).max(MIN_PERIOD)))
}

async fn refresh(drivers: &Drivers, name: &str) {
    let Ok(driver) = drivers.get(name) else { return };
    match driver.service.max_volumes().await {
        Ok(Some(limit)) if limit != driver.info.max_volumes => drivers.all.send_modify(|all| {
            if let Some(Some(registered)) = all.get_mut(name) {
                registered.info.max_volumes = limit;
            }
        }),
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, driver = name, "cannot ask a CSI driver for its limit of volumes"),
    }
}
