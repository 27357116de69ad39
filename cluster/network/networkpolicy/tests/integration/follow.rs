//! The policies of a node against an API server over HTTP, and a kernel that records its filters.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

// The same small API server as in the client's own tests.

use api::core::v1::Pod;
use mockapi::{Api, until};
use networkpolicy::{HostFilter, ListRunning, Policies, PolicyConfig, RunningPod};
use rt::net::Filter;
use rt::task::BoxFuture;
use rt::time::timeout;
use serde_json::{Value, json};
use simulator::block_on;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// A kernel that records its filters, or refuses them.
#[derive(Default)]
struct Kernel {
    filters: Mutex<Vec<Filter>>,
    refuses: Mutex<bool>,
}

impl HostFilter for Kernel {
    fn set<'a>(&'a self, filter: &'a Filter) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async {
            if *rt::lock(&self.refuses) {
                return Err(ErrorKind::PermissionDenied.into());
            }
            rt::lock(&self.filters).push(filter.clone());
            Ok(())
        })
    }

    fn restore<'a>(&'a self, _: &'a Filter) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn remove(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

impl Kernel {
    /// Returns the pods that the current filter restricts, and the number of filters so far.
    fn state(&self) -> (Vec<String>, usize) {
        let filters = rt::lock(&self.filters);
        let pods = filters.last().map(|filter| filter.0.keys().map(IpAddr::to_string).collect());
        (pods.unwrap_or_default(), filters.len())
    }
}

async fn start(api: &Api) -> (Policies, Arc<Kernel>) {
    start_with(api, Vec::new()).await
}

async fn start_with(api: &Api, running: Vec<RunningPod>) -> (Policies, Arc<Kernel>) {
    let kernel = Arc::new(Kernel::default());
    let running: ListRunning = Arc::new(move || Box::pin(std::future::ready(running.clone())));
    let config = PolicyConfig { node: "n".to_owned(), dns: Vec::new(), host: kernel.clone(), running };
    let policies = networkpolicy::start(config, api.client());
    until("the first filter", || kernel.state().1 == 1).await;
    (policies, kernel)
}

fn create_policy(api: &Api, name: &str, app: &str) {
    let spec = json!({"podSelector": {"matchLabels": {"app": app}}, "policyTypes": ["Ingress"]});
    api.write("POST", POLICIES, &json!({"metadata": {"namespace": "default", "name": name}, "spec": spec}));
}

fn create_pod(api: &Api, name: &str) -> Pod {
    let metadata = json!({"namespace": "default", "name": name, "labels": {"app": name}});
    let pod = json!({"metadata": metadata, "spec": {"nodeName": "n", "containers": []}});
    serde_json::from_value(api.write("POST", PODS, &pod)).unwrap()
}

fn ip(last: u8) -> [IpAddr; 1] {
    [IpAddr::from([10, 1, 0, last])]
}

#[test]
fn a_policy_that_is_older_than_a_pod_counts_even_if_it_arrives_later() {
    block_on(async {
        let api = Api::start().await;
        let (policies, kernel) = start(&api).await;
        api.state().held_back = Some("networkpolicies".to_owned());
        create_policy(&api, "a", "web");
        let web = create_pod(&api, "web");
        let address = ip(2);
        let mut protected = Box::pin(policies.protect(&web, &address));
        assert!(timeout(Duration::from_millis(700), &mut protected).await.is_err());
        assert_eq!(kernel.state(), (Vec::new(), 1));
        api.release();
        assert_eq!(protected.await, Ok(()));
        assert_eq!(kernel.state(), (vec!["10.1.0.2".to_owned()], 2));
    });
}

#[test]
fn a_new_process_protects_pods_whose_addresses_were_never_reported() {
    block_on(async {
        let api = Api::start().await;
        create_policy(&api, "a", "web");
        let uid = create_pod(&api, "web").metadata.uid.unwrap();
        let running = |uid: &str, last| RunningPod {
            namespace: "default".to_owned(),
            name: "web".to_owned(),
            uid: uid.to_owned(),
            addresses: ip(last).to_vec(),
        };
        let (_policies, kernel) = start_with(&api, vec![running(&uid, 2), running("of-a-namesake", 3)]).await;
        assert_eq!(kernel.state(), (vec!["10.1.0.2".to_owned(), "10.1.0.3".to_owned()], 1));
        let filter = rt::lock(&kernel.filters)[0].clone();
        let egress = [2, 3].map(|last| filter.0[&ip(last)[0]].egress.clone());
        assert_eq!(egress, [None, Some(Vec::new())], "only the pod that the API lacks is cut off");
    });
}

#[test]
fn a_pod_without_policies_costs_the_kernel_nothing() {
    block_on(async {
        let api = Api::start().await;
        let (policies, kernel) = start(&api).await;
        let first = create_pod(&api, "first");
        assert_eq!(policies.protect(&first, &ip(2)).await, Ok(()));
        assert_eq!(api.count("pods?"), 0, "without policies, pods do not matter");
        create_policy(&api, "a", "web");
        let (db, web) = (create_pod(&api, "db"), create_pod(&api, "web"));
        assert_eq!(policies.protect(&db, &ip(3)).await, Ok(()));
        let asked = api.count("networkpolicies?");
        assert_eq!(policies.protect(&db, &ip(3)).await, Ok(()));
        assert_eq!((kernel.state(), api.count("networkpolicies?")), ((Vec::new(), 1), asked));
        assert_eq!(policies.protect(&web, &ip(4)).await, Ok(()));
        assert_eq!(kernel.state(), (vec!["10.1.0.4".to_owned()], 2));
        // The pods report their addresses, and one of them terminates.
        let status = |last: u8| json!({"status": {"podIPs": [{"ip": ip(last)[0]}]}});
        api.write("PATCH", &format!("{PODS}/web"), &status(4));
        api.write("DELETE", &format!("{PODS}/web"), &Value::Null);
        until("the rules of a deleted pod are gone", || kernel.state().0.is_empty()).await;
    });
}

#[test]
fn a_pod_waits_while_the_kernel_refuses_its_rules() {
    block_on(async {
        let api = Api::start().await;
        let (policies, kernel) = start(&api).await;
        create_policy(&api, "a", "web");
        let web = create_pod(&api, "web");
        *rt::lock(&kernel.refuses) = true;
        let refused = policies.protect(&web, &ip(2)).await.unwrap_err();
        assert_eq!(refused, "cannot set the rules of network policies: permission denied");
        *rt::lock(&kernel.refuses) = false;
        assert_eq!(policies.protect(&web, &ip(2)).await, Ok(()));
        assert_eq!(kernel.state(), (vec!["10.1.0.2".to_owned()], 2));
    });
}

/// No later event need correct the labels, because the API server omits those that change nothing for policies.
#[test]
fn an_outdated_copy_of_a_starting_pod_does_not_undo_its_labels() {
    block_on(async {
        let api = Api::start().await;
        create_policy(&api, "a", "web");
        let (policies, kernel) = start(&api).await;
        let outdated = create_pod(&api, "db");
        let patch = json!({"metadata": {"labels": {"app": "web"}}, "status": {"podIPs": [{"ip": ip(2)[0]}]}});
        api.write("PATCH", &format!("{PODS}/db"), &patch);
        until("the pod has rules", || !kernel.state().0.is_empty()).await;
        assert_eq!(policies.protect(&outdated, &ip(2)).await, Ok(()));
        assert_eq!(kernel.state().0, ["10.1.0.2"]);
    });
}
