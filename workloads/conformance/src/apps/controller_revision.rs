//! The ControllerRevisions of a DaemonSet.

use crate::apps::daemon_set::{SET, latest_of, launch, selector, sets};
use crate::apps::replicas::{REVISION, is_controlled_by, name_of};
use crate::behaviour::table;
use crate::checks::{count, is_labelled};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use serde_json::json;

table! {
    "ControllerRevision should manage the lifecycle of a ControllerRevision [Serial]" => revisions_can_be_managed,
}

async fn revisions_can_be_managed(context: &Context) -> Outcome {
    const COPY: &str = "daemon-set-copy";
    let revisions = context.objects("apps/v1", "controllerrevisions");
    launch(context).await?;
    for plural in ["daemonsets", "controllerrevisions"] {
        let listed = context.cluster("apps/v1", plural).list(&format!("?labelSelector={}", selector(context))).await?;
        count("objects are listed", &listed, 1)?;
    }
    let first = revisions.get(name_of(&latest_of(context, 1).await?)?).await?;
    ensure(is_controlled_by(&first, &sets(context).get(SET).await?), "the set does not own its revision")?;
    is_labelled(&revisions, &first, Patch::Strategic).await?;

    let (mut copy, of) = (first.clone(), &first["metadata"]);
    copy["metadata"] = json!({"name": COPY, "labels": of["labels"], "ownerReferences": of["ownerReferences"]});
    copy["metadata"]["labels"][REVISION] = "copy".into();
    copy["revision"] = 2.into();
    revisions.create(&copy).await?;
    latest_of(context, 2).await?;
    revisions.delete(name_of(&first)?).await?;
    latest_of(context, 1).await?;
    let updated = revisions.change(COPY, |copy| copy["metadata"]["labels"][COPY] = "updated".into()).await?;
    equal("the updated label", &updated["metadata"]["labels"][COPY], "updated")?;

    let patch = json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 1}}}});
    sets(context).patch(SET, Patch::Strategic, &patch).await?;
    latest_of(context, 2).await?;
    revisions.delete_all(&format!("?labelSelector={COPY}=updated")).await?;
    equal("the number of the last revision", &latest_of(context, 1).await?["revision"], 3)
}
