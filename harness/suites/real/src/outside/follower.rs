//! Lists and watches one resource at one API server.

use super::Seen;
use super::history::{Change, Versions};
use crate::clock::Clock;
use api::codec::Decode;
use api::resource::Resource;
use client::{Client, JSON, Lines, Method};
use record::{
    ApiChange, ApiEvent, ApiRead, ApiWatch, Exchange, Exchanged, Freshness, ListPage, ObjectFilter, Selection,
};
use serde::Deserialize;
use serde_json::Value;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Delay before the next attempt. Meanwhile, the changes are observed on the other servers.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Silence after which a watch counts as dead. Kubernetes sends a bookmark every minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// Status code for a revision that a server no longer has.
const GONE: u16 = 410;

/// The status code of a failed request, or 0 without a valid response.
type Failure = u16;

#[derive(Clone)]
pub(super) struct Follower {
    pub(super) member: u32,
    pub(super) client: Client,
    /// Held while a watch of this server is opened. A burst of TLS handshakes can keep a server from starting.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) resource: Arc<Resource>,
    pub(super) clock: Clock,
    pub(super) seen: Arc<Mutex<Seen>>,
}

/// The objects of a resource at one revision.
#[derive(Clone)]
pub(super) struct Listing {
    pub(super) revision: i64,
    items: Vec<Value>,
}

impl Listing {
    fn versions(&self) -> Versions {
        self.items.iter().map(identify).collect()
    }
}

impl Follower {
    /// Records the changes after a revision, forever.
    pub(super) async fn follow(self, mut after: i64) {
        loop {
            if self.watch(&mut after).await == Err(GONE)
                && let Ok(revision) = self.catch_up().await
            {
                after = revision;
            }
            rt::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn watch(&self, after: &mut i64) -> Result<(), Failure> {
        let path =
            format!("{}?watch=true&allowWatchBookmarks=true&resourceVersion={after}", self.resource.path("", ""));
        let mut lines = self.open(&path).await?;
        let mut slot = None;
        while let Some(Ok(line)) = lines.next_line().await
            && let Ok(mut event) = Value::from_json(&line)
            && let Some(object) = event.get_mut("object").map(Value::take).filter(Value::is_object)
        {
            let change =
                ApiChange::deserialize(&event["type"]).map_err(|_| u16::deserialize(&object["code"]).unwrap_or(0))?;
            let (name, revision) = identify(&object);
            match change {
                ApiChange::Added | ApiChange::Modified => self.add(&name, revision, Some(object)),
                ApiChange::Deleted => self.add(&name, revision, None),
                ApiChange::Bookmark => {}
            }
            self.reach(revision);
            let watches = &mut self.seen().watches;
            let slot = *slot.get_or_insert_with(|| {
                let (events, bookmarks) = (Vec::new(), Vec::new());
                watches.push((0, ApiWatch { selection: self.selection(), after: *after, events, bookmarks }));
                watches.len() - 1
            });
            if let Some((at_ns, watch)) = watches.get_mut(slot) {
                *at_ns = self.clock.now_ns();
                watch.events.push(ApiEvent { change, name, revision });
            }
            *after = revision;
        }
        Ok(())
    }

    async fn open(&self, path: &str) -> Result<Lines, Failure> {
        let _turn = self.turn.lock().await;
        let opened = self.client.lines(path, IDLE_TIMEOUT).await.map_err(|error| error.code());
        if opened.as_ref().is_err_and(|code| *code != GONE) {
            rt::time::sleep(RETRY_INTERVAL).await;
        }
        opened
    }

    /// Finds the changes that no server's watch has reported, and returns the revision from which to watch.
    ///
    /// A restarted kube-apiserver refuses to watch from before its start, but still lists at earlier revisions. So a
    /// bisection finds each change, except those of an object that was both created and deleted meanwhile.
    async fn catch_up(&self) -> Result<i64, Failure> {
        let current = self.read().await?;
        while self.reached() < current.revision && !self.knows(&current) {
            let (mut known, mut unknown) = (self.reached(), current.clone());
            while known + 1 < unknown.revision {
                let middle = i64::midpoint(known, unknown.revision);
                match self.list(&format!("?resourceVersion={middle}&resourceVersionMatch=Exact")).await {
                    Ok(listing) if !self.knows(&listing) => unknown = Listing { revision: middle, ..listing },
                    Ok(_) | Err(GONE) => known = middle,
                    Err(failure) => return Err(failure),
                }
            }
            self.adopt(unknown);
        }
        self.reach(current.revision);
        Ok(current.revision)
    }

    /// Makes a consistent list, and records it for the checkers.
    pub(super) async fn read(&self) -> Result<Listing, Failure> {
        let freshness = Freshness::Current(self.clock.now_ns());
        let listing = self.list("").await?;
        let found = ListPage { revision: listing.revision, items: listing.versions().into_iter().collect() };
        let content = Exchanged::Read(ApiRead { selection: self.selection(), freshness, found });
        self.seen().reads.push(Exchange { at_ns: self.clock.now_ns(), content });
        Ok(listing)
    }

    pub(super) async fn list(&self, query: &str) -> Result<Listing, Failure> {
        let path = self.resource.path("", "") + query;
        let answer = self.client.request(Method::GET, &path, JSON, Vec::new().into()).await.map_err(|it| it.code())?;
        if answer.code != 200 {
            return Err(answer.code);
        }
        let list = Value::from_json(&answer.body).map_err(|_| 0_u16)?;
        let items = list["items"].as_array().into_iter().flatten().filter(|it| it.is_object()).cloned().collect();
        Ok(Listing { revision: identify(&list).1, items })
    }

    /// Returns whether the history agrees with a listing.
    pub(super) fn knows(&self, listing: &Listing) -> bool {
        self.seen().history.versions(&self.prefix(), listing.revision) == listing.versions()
    }

    /// Adds the changes that make the history agree with a listing.
    pub(super) fn adopt(&self, listing: Listing) {
        let mut known = self.seen().history.versions(&self.prefix(), listing.revision);
        for object in listing.items {
            let (name, revision) = identify(&object);
            known.remove(&name);
            self.add(&name, revision, Some(object));
        }
        known.keys().for_each(|name| self.add(name, listing.revision, None));
        self.reach(listing.revision);
    }

    fn add(&self, name: &str, revision: i64, object: Option<Value>) {
        let object = object.map(|mut object| {
            // Events have these fields, and the items of a list may not.
            object["apiVersion"] = self.resource.api_version().into();
            object["kind"] = (*self.resource.kind).into();
            object.sort_all_objects();
            object.to_string()
        });
        let (mut seen, now_ns) = (self.seen(), self.clock.now_ns());
        seen.history.add(now_ns, self.member, revision, Change { key: self.prefix() + name, object });
        seen.heard_ns.insert(self.member, now_ns);
    }

    fn reached(&self) -> i64 {
        self.seen().reached.get(&self.prefix()).copied().unwrap_or(0)
    }

    fn reach(&self, revision: i64) {
        self.seen().reached.entry(self.prefix()).and_modify(|it| *it = revision.max(*it)).or_insert(revision);
    }

    /// Returns the resource's key prefix in Seaworthy's store, which is the form that checkers expect.
    fn prefix(&self) -> String {
        let group = if self.resource.group.is_empty() { "core" } else { &self.resource.group };
        format!("/registry/{group}/{}/", self.resource.plural)
    }

    fn selection(&self) -> Selection {
        Selection { prefix: self.prefix(), filter: ObjectFilter::All }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        rt::lock(&self.seen)
    }
}

/// Returns an object's name, after its namespace if it has one, and its revision.
fn identify(object: &Value) -> (String, i64) {
    let field = |name: &str| object["metadata"][name].as_str().filter(|text| !text.is_empty());
    let names: Vec<&str> = ["namespace", "name"].into_iter().filter_map(field).collect();
    (names.join("/"), field("resourceVersion").and_then(|text| text.parse().ok()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::Node;
    use client::ClientConfig;
    use serde_json::json;
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};

    /// Returns the nodes at a revision: `a` changes at 12 and 15, and `b` is deleted at 13.
    fn nodes(revision: i64) -> Versions {
        let a = [15, 12, 2].into_iter().find(|it| *it <= revision).map(|it| ("a".to_owned(), it));
        a.into_iter().chain((revision < 13).then(|| ("b".to_owned(), 3))).collect()
    }

    /// Serves lists of these nodes. The current revision is 20.
    fn serve(mut stream: &TcpStream) {
        for line in BufReader::new(stream).lines().map_while(Result::ok).filter(|line| line.starts_with("GET")) {
            let revision = line.split(['=', '&']).nth(1).map_or(20, |text| text.parse().unwrap());
            let object = |(name, revision): (String, i64)| {
                let version = revision.to_string();
                json!({"metadata": {"name": name, "resourceVersion": version}})
            };
            let mut list = object((String::new(), revision));
            list["items"] = nodes(revision).into_iter().map(object).collect();
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{list}", list.to_string().len());
            stream.write_all(response.as_bytes()).unwrap();
        }
    }

    #[test]
    fn lists_recover_each_change_that_all_watches_missed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = ClientConfig::new(vec![listener.local_addr().unwrap().to_string()], "test");
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| drop(std::thread::spawn(move || serve(&it))))
        });
        rt::task::block_on(async {
            let follower = Follower {
                member: 0,
                client: Client::new(config),
                turn: Arc::default(),
                resource: api::resource::of::<Node>().clone(),
                clock: Clock::begin(),
                seen: Arc::default(),
            };
            follower.adopt(follower.list("?resourceVersion=10&resourceVersionMatch=Exact").await.unwrap());
            assert_eq!(follower.catch_up().await, Ok(20));
            for revision in 10..=20 {
                assert_eq!(follower.seen().history.versions(&follower.prefix(), revision), nodes(revision));
            }
        });
    }
}
