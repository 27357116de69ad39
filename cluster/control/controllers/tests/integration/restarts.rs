//! Informers with large caches whose API server restarts.

use api::ObjectExt;
use api::core::v1::ConfigMap;
use apiserver::{AllowAll, ApiServer, Config, MemoryStore};
use client::{Client, ClientConfig, Informers, JSON, Method};
use rt::time::sleep;
use serde_json::json;
use simulator::block_on;
use std::sync::Arc;
use std::time::Duration;

const ADDRESS: &str = "127.0.0.1:6443";
const MAPS: &str = "/api/v1/namespaces/a/configmaps";

async fn start(store: &Arc<MemoryStore>) -> ApiServer {
    let config = Config { bootstrap: false, ..Config::new(ADDRESS) };
    ApiServer::start(config, store.clone(), Arc::new(AllowAll), Arc::new(AllowAll)).await.expect("it starts")
}

fn client() -> Client {
    Client::new(ClientConfig::new(vec![ADDRESS.to_owned()], "test"))
}

async fn create(path: &str, name: &str) {
    let body = json!({"metadata": {"name": name}}).to_string();
    assert_eq!(client().request(Method::POST, path, JSON, body.into()).await.expect("an answer").code, 201);
}

/// Returns a store with 500 ConfigMaps, followed by those named in `last`.
async fn store_with(last: &str) -> Arc<MemoryStore> {
    let store = Arc::new(MemoryStore::new());
    let server = start(&store).await;
    create("/api/v1/namespaces", "a").await;
    for name in (0..500).map(|number| format!("m{number}")).chain(last.split(' ').map(str::to_owned)) {
        create(MAPS, &name).await;
    }
    server.shutdown().await;
    store
}

#[test]
fn a_large_cache_is_listed_again_only_if_the_restarted_server_has_another_history() {
    // The history after the restart, and then the lists and the last names of a cache that had `x y`.
    for (history, lists, names) in
        [("x y", 1, "x y z"), ("x y w", 1, "w x y z"), ("x w", 2, "w x z"), ("y x", 2, "x y z")]
    {
        block_on(async {
            let (before, after) = (store_with("x y").await, store_with(history).await);
            let server = start(&before).await;
            let mut informers = Informers::new(client());
            informers.follow::<ConfigMap>();
            let following = informers.start();
            following.synced().await;
            sleep(Duration::from_secs(1)).await;
            server.shutdown().await;
            sleep(Duration::from_secs(1)).await;

            let _server = start(&after).await;
            create(MAPS, "z").await;
            sleep(Duration::from_secs(15)).await;
            let caches = following.caches();
            let last: Vec<&str> = caches.all::<ConfigMap>().skip(500).map(|map| map.name()).collect();
            assert_eq!((following.view().kinds[0].lists, &*last.join(" ")), (lists, names), "{history}");
        });
    }
}
