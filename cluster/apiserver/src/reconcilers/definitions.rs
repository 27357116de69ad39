//! The life cycle of definitions: accepts their names, establishes them, and deletes their objects before removing
//! them.
//!
//! Every server does this, as upstream's do. Each step is one transaction that depends on all definitions, so servers
//! can duplicate work but never give one name to two kinds.

use crate::admission::caller::Caller;
use crate::catalog::{Catalog, Defined};
use crate::core::{Core, Decision};
use crate::request::route::Target;
use crate::storage::keys;
use crate::storage::lookup::objects;
use crate::storage::store::status;
use crate::storage::stored::{meta, meta_text};
use crate::txn::pending::PendingTxn;
use crate::write::delete::{DeleteOptions, is_released};
use api::Status;
use api::resource::Kinds;
use crd::lifecycle::{self, Cleanup};
use rt::time::timeout;
use serde_json::Value;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// Delay before rechecking definitions that wait for their objects to be deleted, or whose last step failed. It also
/// gives the garbage collector time to observe the deletions while it still knows the kind.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The fields of a definition on which the names of others depend.
const NAMES: [&str; 4] = ["metadata.name", "spec.group", "spec.names", "status"];

/// The state of a definition after a step.
enum Progress {
    /// Nothing is left to do until the definition changes.
    Settled,
    /// Nothing is left to do until any definition changes.
    Contested,
    /// The definition must be checked again soon.
    Pending,
}

/// Reconciles all definitions, forever.
pub async fn run(core: &Core) {
    let mut catalogs = core.catalogs.subscribe();
    let attempts = core.config.failures.attempts("update the CustomResourceDefinition");
    // Definitions can have megabytes, so those that are settled are not parsed again.
    let mut settled: BTreeMap<String, i64> = BTreeMap::new();
    loop {
        let catalog = Arc::clone(&catalogs.borrow_and_update());
        settled.retain(|name, at| catalog.definitions.get(name).is_some_and(|it| it.stored.revision == *at));
        let mut is_pending = false;
        let mut errors = BTreeMap::new();
        for (name, defined) in &catalog.definitions {
            if settled.contains_key(name) {
                continue;
            }
            match step(core, defined).await {
                Ok(Progress::Settled) => drop(settled.insert(name.clone(), defined.stored.revision)),
                Ok(Progress::Contested) => {}
                Ok(Progress::Pending) => is_pending = true,
                Err(status) => drop(errors.insert(name.clone(), status.message)),
            }
        }
        attempts.record_all(&errors);
        if is_pending || !errors.is_empty() {
            let _ = timeout(RETRY_DELAY, catalogs.changed()).await;
        } else if catalogs.changed().await.is_err() {
            return;
        }
    }
}

async fn step(core: &Core, defined: &Defined) -> Result<Progress, Status> {
    let definition = defined.stored.decode()?;
    if lifecycle::needs_cleanup(&definition) {
        return clean_up(core, defined).await;
    }
    rewrite(core, defined, |catalog, mut definition| {
        let group = &defined.kind.definition.group;
        let others = catalog.definitions.values().filter(|other| other.kind.definition.group == *group);
        let others: Vec<Value> = others.filter_map(|other| other.stored.pick(&NAMES).ok()).collect();
        definition["status"] = lifecycle::next_status(&definition, &others.iter().collect::<Vec<_>>(), core.now())?;
        Some(definition)
    })
    .await?;
    let is_accepted = definition["spec"]["names"] == definition["status"]["acceptedNames"];
    Ok(if is_accepted { Progress::Settled } else { Progress::Contested })
}

/// Deletes the objects of a definition that is being deleted, or releases it if there are none.
async fn clean_up(core: &Core, defined: &Defined) -> Result<Progress, Status> {
    let tree = core.store.tree().await.map_err(status)?;
    // Another server may have finished the deletion, and the objects may belong to a new definition of the same name.
    let key = keys::object(&defined.stored.resource, "", &defined.kind.definition.name);
    if tree.get(&key).is_none_or(|kv| kv.mod_revision != defined.stored.revision) {
        mark::sometimes!("a definition has changed before its objects were deleted");
        return Ok(Progress::Pending);
    }
    let report = |cleanup| rewrite(core, defined, move |_, it| lifecycle::after_cleanup(&it, cleanup, core.now()));
    let target = collection(defined);
    let left = target.as_ref().map(|target| objects(&tree, &target.resource, "")).unwrap_or_default();
    let Some(target) = target.filter(|_| !left.is_empty()) else {
        mark::sometimes!("definition released after its objects were deleted");
        report(Cleanup::Done).await?;
        return Ok(Progress::Settled);
    };
    report(Cleanup::InProgress).await?;
    for stored in left {
        let object = stored.pick(&["metadata"])?;
        if meta(&object, "deletionTimestamp").is_some() {
            continue;
        }
        let [namespace, name, uid] = ["namespace", "name", "uid"].map(|field| meta_text(&object, field).to_owned());
        let options = DeleteOptions { uid: Some(uid), ..DeleteOptions::default() };
        match core.delete(&Target { namespace, name, ..target.clone() }, &options, &Caller::server()).await {
            Err(status) if status.code != 404 => return Err(status),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(Progress::Pending)
}

/// Returns the objects of a definition, or `None` if its name is that of built-in objects.
fn collection(defined: &Defined) -> Option<Target> {
    let version = &defined.kind.definition.storage_version;
    let resource = Arc::new(defined.kind.resource(version));
    let is_built_in = Kinds::built_in().stored().any(|it| keys::collection(it, "") == keys::collection(&resource, ""));
    (!is_built_in).then(|| Target { custom: defined.kind.version(version), ..Target::collection(&resource, "") })
}

/// Replaces a definition by the result of `change`, unless it has changed since it was read.
async fn rewrite(
    core: &Core,
    defined: &Defined,
    change: impl Fn(&Catalog, Value) -> Option<Value>,
) -> Result<(), Status> {
    let (stored, name) = (&defined.stored, &defined.kind.definition.name);
    let key = keys::object(&stored.resource, "", name);
    let decide = |tree: store::mvcc::Tree| {
        if tree.get(&key).is_none_or(|kv| kv.mod_revision != stored.revision) {
            return Ok(Decision::Keep(()));
        }
        let Some(changed) = change(&core.catalogs.at(&tree), stored.decode()?) else { return Ok(Decision::Keep(())) };
        let mut txn = PendingTxn::new();
        txn.expect(key.clone(), stored.revision);
        txn.expect_nothing_newer(keys::collection(&stored.resource, ""), tree.revision());
        if is_released(&stored.resource, &changed) {
            txn.remove(key.clone());
        } else {
            txn.put(key.clone(), stored.replaced(&changed));
        }
        txn.from_reserve = true;
        Ok(Decision::Write(txn, ()))
    };
    core.transact(Caller::server().writer(), (&stored.resource, name), |tree| ready(decide(tree))).await.map(drop)
}
