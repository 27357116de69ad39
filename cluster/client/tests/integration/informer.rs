//! Informers over HTTP: pages, watches that end, and expired versions.

use api::core::v1::{ConfigMap, Node, Pod, Secret, Service};
use client::{Change, Client, ClientConfig, Informers, Journals, Servers, Subscription};
use mockapi::{Api, Fault};
use rt::time::{sleep, timeout};
use serde_json::{Value, json};
use simulator::block_on;
use std::time::Duration;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn map(name: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "default"}})
}

fn create(api: &Api, name: &str) -> i64 {
    version(&api.write("POST", MAPS, &map(name)))
}

fn delete(api: &Api, name: &str) -> i64 {
    version(&api.write("DELETE", &format!("{MAPS}/{name}"), &Value::Null))
}

fn version(object: &Value) -> i64 {
    let version = object["metadata"]["resourceVersion"].as_str().and_then(|version| version.parse().ok());
    version.expect("an object that was written has a version")
}

/// Returns the changes up to the version `until`.
async fn changes_until(subscription: &mut Subscription, until: i64) -> Vec<String> {
    let seen = async { subscription.following().seen(api::resource::of::<ConfigMap>(), until).await };
    timeout(Duration::from_secs(15), seen).await.expect("the informer gets there");
    let text = |change: &Change| match (change.old::<ConfigMap>().is_some(), change.new::<ConfigMap>().is_some()) {
        (false, true) => format!("+{}", change.name),
        (true, true) => format!("~{}", change.name),
        (true, false) => format!("-{}", change.name),
        (false, false) => unreachable!("something changed"),
    };
    subscription.next().await.iter().map(text).collect()
}

#[test]
fn lists_by_pages_and_then_watches() {
    block_on(async {
        let api = Api::start().await;
        for n in 0..1001 {
            create(&api, &format!("m{n:04}"));
        }
        let mut informers = Informers::new(api.client());
        informers.follow::<ConfigMap>();
        informers.follow::<ConfigMap>();
        let following = informers.start();
        following.synced().await;
        assert_eq!(following.caches().all::<ConfigMap>().count(), 1001);
        assert_eq!(api.count("limit=500"), 3);
        let mut subscription = following.subscribe();
        assert_eq!(subscription.next().await.len(), 1001);
        create(&api, "z");
        let last = delete(&api, "m0000");
        assert_eq!(changes_until(&mut subscription, last).await, ["+z", "-m0000"]);
        assert_eq!(following.caches().all::<ConfigMap>().count(), 1001);
    });
}

#[test]
fn callers_that_wait_for_a_slow_watch_do_not_keep_restarting_it() {
    block_on(async {
        let api = Api::start().await;
        let mut informers = Informers::new(api.client());
        informers.follow::<ConfigMap>();
        let following = informers.start();
        following.synced().await;
        api.state().held_back = Some("configmaps".to_owned());
        let revision = create(&api, "a");
        let mut callers = Vec::new();
        for _ in 0..50 {
            let following = following.clone();
            let wait = async move { following.seen(api::resource::of::<ConfigMap>(), revision).await };
            callers.push(rt::task::spawn("caller", wait).abort_on_drop());
            rt::time::sleep(Duration::from_secs(1)).await;
        }
        // Each watch gets 20 s.
        assert!(api.count("watch=") <= 3, "{:#?}", api.state().requests);
    });
}

#[test]
fn resumes_where_a_watch_ended() {
    block_on(async {
        let api = Api::start().await;
        let mut informers = Informers::new(api.client());
        informers.follow::<ConfigMap>();
        let following = informers.start();
        following.synced().await;
        let mut subscription = following.subscribe();
        let last = create(&api, "a");
        assert_eq!(changes_until(&mut subscription, last).await, ["+a"]);
        api.fault("watch=true", Fault::CutBefore);
        api.fault("watch=true", Fault::Answer(500, -1));
        api.cut_watches(false);
        create(&api, "b");
        let last = delete(&api, "a");
        assert_eq!(changes_until(&mut subscription, last).await, ["+b", "-a"]);
        assert_eq!(following.view().kinds[0].lists, 1);
    });
}

#[test]
fn relists_when_its_version_expires_and_reports_the_difference() {
    block_on(async {
        let api = Api::start().await;
        create(&api, "a");
        create(&api, "b");
        let mut informers = Informers::new(api.client());
        informers.follow::<ConfigMap>();
        let following = informers.start();
        following.synced().await;
        let mut subscription = following.subscribe();
        assert_eq!(subscription.next().await.len(), 2);
        {
            // Under a single lock of the server, so that no watch receives any of it.
            api.state().held_back = Some("configmaps".to_owned());
            delete(&api, "a");
            delete(&api, "b");
            create(&api, "b");
        }
        api.cut_watches(true);
        api.state().held_back = None;
        let last = create(&api, "c");
        let mut all = changes_until(&mut subscription, last).await;
        while !all.contains(&"+c".to_owned()) {
            all.extend(changes_until(&mut subscription, last).await);
        }
        assert_eq!(all, ["-a", "-b", "+b", "+c"]);
        assert_eq!(following.view().kinds[0].lists, 2);
    });
}

/// Starts a server whose history is the creation of these ConfigMaps.
async fn with_history(names: &str) -> Api {
    let api = Api::start().await;
    for name in names.split(' ') {
        create(&api, name);
    }
    api
}

/// Follows `first`, which has the history `a b c`, until `leave` makes the informer list from `second`.
async fn check_rewind(second: &Api, leave: impl AsyncFnOnce(&mut Option<Api>, &Servers), expected: &[&str]) {
    let first = with_history("a b c").await;
    let servers = Servers::new(vec![first.address.clone(), second.address.clone()]);
    let mut informers = Informers::new(Client::with_servers(ClientConfig::new(Vec::new(), "test"), &servers));
    informers.follow::<ConfigMap>();
    let mut subscription = informers.start().subscribe();
    assert_eq!(changes_until(&mut subscription, 1).await, ["+a", "+b", "+c"]);
    let (rewound, mut first) = (servers.rewound(), Some(first));
    leave(&mut first, &servers).await;
    let changes = timeout(Duration::from_secs(30), async { tokio::join!(rewound, subscription.next()) });
    changes.await.expect("the informer lists again");
    let caches = subscription.following().caches();
    assert_eq!(caches.all::<ConfigMap>().map(|map| api::ObjectExt::name(&**map)).collect::<Vec<_>>(), expected);
    create(second, "z");
    assert_eq!(changes_until(&mut subscription, 1).await, ["+z"]);
}

#[test]
fn follows_an_older_copy_of_the_cluster() {
    block_on(async { check_rewind(&with_history("a").await, async |first, _| *first = None, &["a"]).await });
}

#[test]
fn follows_an_older_copy_that_has_overtaken_its_version() {
    block_on(async {
        let copy = with_history("b d e f").await;
        copy.state().headers.insert("seaworthy-uptime", 0);
        check_rewind(&copy, async |first, _| *first = None, &["b", "d", "e", "f"]).await;
    });
}

#[test]
fn leaves_a_working_server_for_a_later_generation() {
    block_on(async {
        let restored = with_history("a d e f").await;
        restored.state().headers.insert("seaworthy-generation", 7);
        let look_around = async |_: &mut Option<Api>, servers: &Servers| {
            tokio::select! {
                biased;
                () = servers.rewound() => {}
                () = servers.follow(ClientConfig::new(Vec::new(), "test")) => {}
            }
        };
        check_rewind(&restored, look_around, &["a", "d", "e", "f"]).await;
    });
}

#[test]
fn informers_take_turns_while_their_server_sheds_load() {
    block_on(async {
        let api = Api::start().await;
        api.state().faults = vec![("GET".to_owned(), Fault::Answer(429, 1)); 1000];
        let mut informers = Informers::new(api.client());
        informers.follow::<ConfigMap>();
        informers.follow::<Node>();
        informers.follow::<Pod>();
        informers.follow::<Secret>();
        informers.follow::<Service>();
        let following = informers.start();
        sleep(Duration::from_secs(30)).await;
        // On its own, each of the five would ask about once a second at first.
        assert!((20..50).contains(&api.count("GET")), "{} requests", api.count("GET"));
        api.state().faults.clear();
        timeout(Duration::from_secs(15), following.synced()).await.expect("all get their turn");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(api.count("watch="), 5, "an open watch holds no turn");
    });
}

#[test]
fn shared_informers_list_a_kind_once_and_report_only_the_kinds_asked_for() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", "/api/v1/namespaces/default/secrets", &map("other"));
        let last = create(&api, "a");
        let client = api.client().with_informers(&client::SharedInformers::default());
        let mut both = Informers::new(client.clone());
        both.follow::<ConfigMap>();
        both.follow::<api::core::v1::Secret>();
        both.start().synced().await;
        let mut maps = Informers::new(client.clone());
        maps.follow::<ConfigMap>();
        let following = maps.start();
        assert!(following.caches().get::<ConfigMap>("default", "a").is_some());
        assert_eq!(changes_until(&mut following.subscribe(), last).await, ["+a"]);
    });
}

#[test]
fn a_restart_without_servers_knows_all_that_was_seen() {
    block_on(async {
        let temp = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let dir = temp.path().to_str().unwrap();
        let follow = |client: Client| {
            let journals = Journals { prefix: format!("{dir}/test"), patience: Duration::from_secs(1) };
            let mut informers = Informers::new(client.with_journals(Some(journals)));
            informers.follow::<ConfigMap>();
            informers.start()
        };
        let restart = async || {
            let following = follow(Client::new(ClientConfig::new(vec!["127.0.0.1:1".to_owned()], "test")));
            timeout(Duration::from_secs(5), following.synced()).await.ok()?;
            Some(following.caches().all::<ConfigMap>().filter_map(|it| it.metadata.name.clone()).collect::<String>())
        };
        assert_eq!(restart().await, None);

        let (api, path) = (Api::start().await, format!("{dir}/test-configmaps"));
        create(&api, "a");
        let following = follow(api.client());
        let seen = async |version| {
            timeout(Duration::from_secs(15), following.seen(api::resource::of::<ConfigMap>(), version)).await.unwrap();
        };
        following.synced().await;
        assert_eq!(restart().await.unwrap(), "a");
        create(&api, "b");
        seen(delete(&api, "a")).await;
        assert_eq!(restart().await.unwrap(), "b");

        for _ in 0..20 {
            api.write("POST", MAPS, &json!({"metadata": {"name": "large"}, "data": {"a": "\n".repeat(50_000)}}));
            delete(&api, "large");
        }
        seen(create(&api, "c")).await;
        assert!(rt::fs::read(&path, 600_000).await.is_ok(), "the journal is compacted");
        rt::fs::append(&path, "+{\"meta", 0o600).await.unwrap();
        assert_eq!(restart().await.unwrap(), "bc");
        rt::fs::append(&path, "\n", 0o600).await.unwrap();
        assert_eq!(restart().await, None, "a damaged journal may lack a policy");
    });
}

fn definition(version: &str) -> Value {
    let names = json!({"kind": "Boat", "plural": "boats"});
    json!({
        "metadata": {"name": "boats.sea.example"},
        "spec": {"group": "sea.example", "scope": "Namespaced", "versions": [{"name": version, "served": true}]},
        "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
    })
}

/// Changes a definition, and replaces the informer of its kind when an event arrives, or after `limit` steps. Returns
/// the number of steps, and the revision of the new cache, whose list hangs.
async fn replace_informer(limit: usize) -> (usize, i64) {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let api = Api::start().await;
    api.write("POST", DEFINITIONS, &definition("v1"));
    let mut informers = Informers::new(api.client());
    informers.follow_every(|resource| resource.kind == "Boat");
    let following = informers.start();
    following.synced().await;
    following.follow_custom_kinds();
    api.write("PATCH", &format!("{DEFINITIONS}/boats.sea.example"), &definition("v2"));
    sleep(Duration::from_secs(1)).await;
    api.fault("GET /apis/sea.example/v2", Fault::Hang);
    api.write("POST", "/apis/sea.example/v1/namespaces/default/boats", &map("a"));
    let boats = || following.view().kinds.into_iter().find(|kind| kind.resource.kind == "Boat").expect("a kind");
    let mut steps = 0;
    while steps < limit && boats().objects == 0 {
        rt::task::yield_now().await;
        steps += 1;
    }
    following.follow_custom_kinds();
    sleep(Duration::from_millis(100)).await;
    assert_eq!(&*boats().resource.version, "v2");
    (steps, boats().revision)
}

#[test]
fn a_replaced_informer_does_not_fill_the_new_cache() {
    const MAX_STEPS: usize = 1_000_000;
    let (arrival, _) = block_on(replace_informer(MAX_STEPS));
    assert!(arrival < MAX_STEPS);
    for limit in arrival.saturating_sub(5)..=arrival {
        assert_eq!(block_on(replace_informer(limit)), (limit, 0));
    }
}
