//! A client that reads paginated lists, each page from another server, so slowly that some continue tokens expire.

use crate::cluster::actor::{Actor, page, text};
use crate::cluster::tasks::Tasks;
use record::{Exchanged, ListEnd, ListPage, PagedList};
use std::ops::Range;

/// Collections that change all the time: the API path, the registry prefix, and a label to select by.
const COLLECTIONS: [(&str, &str, Option<&str>); 3] = [
    ("/api/v1/pods", "/registry/core/pods/", None),
    ("/api/v1/pods", "/registry/core/pods/", Some("app")),
    ("/apis/coordination.k8s.io/v1/leases", "/registry/coordination.k8s.io/leases/", None),
];

/// Pause before each request.
const PAUSE_MS: Range<u64> = 1..2_500;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.actor(read);
}

/// Reads lists until the faults end.
async fn read(mut actor: Actor) {
    while actor.pause_during_faults(PAUSE_MS).await {
        let (path, prefix, label) = COLLECTIONS[actor.random.below(COLLECTIONS.len() as u64) as usize];
        // Scales the page size with the cluster, so that a list always has a handful of pages.
        let limit = 1 + actor.random.range(1..3) * u64::from(actor.setting.cluster.nodes) / 2;
        let query = format!("{path}?limit={limit}&labelSelector={}", label.unwrap_or_default());
        let mut pages = Vec::new();
        let end = follow(&mut actor, &query, &mut pages).await;
        let list = PagedList { prefix: prefix.to_owned(), label: label.map(str::to_owned), pages, end };
        actor.setting.recorder.exchanged(Exchanged::Paged(list));
    }
}

/// Adds the pages of a list to `pages`, up to the last one.
async fn follow(actor: &mut Actor, query: &str, pages: &mut Vec<ListPage>) -> ListEnd {
    let mut token = String::new();
    loop {
        match actor.get(&format!("{query}&continue={token}")).await {
            Some((200, list)) => {
                pages.push(page(&list));
                text(&list["metadata"]["continue"]).clone_into(&mut token);
                if token.is_empty() {
                    return ListEnd::Complete;
                }
            }
            // Faults can cause these: expired credentials, a server that has not seen the role binding yet, or
            // overload.
            None | Some((401 | 403 | 429 | 500.., _)) => {}
            Some((code, _)) => return ListEnd::Refused(code),
        }
        if !actor.pause_during_faults(PAUSE_MS).await {
            return ListEnd::Abandoned;
        }
    }
}
