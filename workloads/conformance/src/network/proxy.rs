//! Pods and Services that are reached through the API.

use crate::behaviour::table;
use crate::containers::name_of;
use crate::context::{Context, POD_START, SOON};
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::{is_ready, one_shot, shell};
use crate::servers::{self, Page, SOCAT};
use bytes::Bytes;
use client::{ClientConfig, Method};
use rt::time::{Instant, Timestamp};
use rt::tls::Validity;
use serde_json::{Value, json};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

table! {
    "Proxy version v1 should proxy through a service and a pod" => pages_are_reached_at_all_ports,
    "Proxy version v1 A set of valid responses are returned for both pod and service ProxyWithPath"
        => each_method_reaches_a_path,
    "Proxy version v1 A set of valid responses are returned for both pod and service Proxy"
        => each_method_reaches_the_root,
}

/// Number of rounds of requests, and the timeout of each request.
const ROUNDS: usize = 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const LINK: &str = r#"<a href="/rewriteme">test</a>"#;
const TLS_LINK: &str = r#"<a href="/tlsrewriteme">test</a>"#;

const PAGES: [Page; 7] = [
    Page { port: 80, tls: false, text: LINK },
    Page { port: 1080, tls: false, text: LINK },
    Page { port: 160, tls: false, text: "foo" },
    Page { port: 162, tls: false, text: "bar" },
    Page { port: 443, tls: true, text: TLS_LINK },
    Page { port: 460, tls: true, text: "tls baz" },
    Page { port: 462, tls: true, text: "tls qux" },
];

/// Creates a certificate for the pages. It is never verified.
async fn create_certificate(context: &Context) -> Outcome {
    const DAY_NS: i64 = 86_400 * 1_000_000_000;
    let now = Timestamp::now().unix_ns;
    let validity = Validity { from: Timestamp { unix_ns: now - DAY_NS }, until: Timestamp { unix_ns: now + DAY_NS } };
    let pair = rt::tls::authority("proxied", validity).map_err(|error| Failure::from(error.to_string()))?;
    let both = json!({"both.pem": format!("{}{}", pair.certificate, pair.key)});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "certificate"}, "stringData": both});
    context.objects("v1", "secrets").create(&secret).await?;
    Ok(())
}

async fn pages_are_reached_at_all_ports(context: &Context) -> Outcome {
    create_certificate(context).await?;
    let labels = json!({"proxy-service-target": "true"});
    let port = |name: &str, port: u16, target: Value| json!({"name": name, "port": port, "targetPort": target});
    let ports = [
        port("portname1", 80, json!("dest1")),
        port("portname2", 81, json!(162)),
        port("tlsportname1", 443, json!("tlsdest1")),
        port("tlsportname2", 444, json!(462)),
    ];
    let spec = json!({"selector": labels, "ports": ports});
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"generateName": "proxy-service-"}, "spec": spec});
    let service = context.objects("v1", "services").create(&service).await?;

    let mut container = shell("pages", &servers::pages(&PAGES));
    container["image"] = json!(SOCAT);
    container["volumeMounts"] = json!([{"name": "certificate", "mountPath": "/certificate"}]);
    container["readinessProbe"] =
        json!({"httpGet": {"port": 80}, "initialDelaySeconds": 1, "timeoutSeconds": 5, "periodSeconds": 10});
    container["ports"] = json!([
        {"containerPort": 80},
        {"name": "dest1", "containerPort": 160},
        {"name": "dest2", "containerPort": 162},
        {"name": "tlsdest1", "containerPort": 460},
        {"name": "tlsdest2", "containerPort": 462},
    ]);
    let volume = json!({"name": "certificate", "secret": {"secretName": "certificate"}});
    let spec = json!({"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 0});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "pages"},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}});
    context.objects("apps/v1", "deployments").create(&deployment).await?;
    let is_one = |pods: &[Value]| pods.len() == 1 && is_ready(&pods[0]);
    let pods = context.objects("v1", "pods").wait_for_list("", "the pod is ready", POD_START, is_one).await?;

    let below = |kind: &str, name: &str, scheme: &str, port: &str| {
        let name = match (scheme, port) {
            ("", "") => name.to_owned(),
            ("", port) => format!("{name}:{port}"),
            (scheme, port) => format!("{scheme}:{name}:{port}"),
        };
        format!("/api/v1/namespaces/{}/{kind}/{name}/proxy", context.namespace())
    };
    let of_service = |scheme: &str, port: &str| below("services", name_of(&service), scheme, port);
    let of_pod = |scheme: &str, port: &str| below("pods", name_of(&pods[0]), scheme, port);
    // Links in pages are rewritten to go through the API as well.
    let link = |path: &str, link: &str| format!("<a href=\"{path}/{link}\">test</a>");
    let mut expected: Vec<(String, String)> = [
        (of_service("", "portname1"), "foo"),
        (of_service("http", "portname1"), "foo"),
        (of_service("", "portname2"), "bar"),
        (of_service("http", "portname2"), "bar"),
        (of_service("https", "tlsportname1"), "tls baz"),
        (of_service("https", "tlsportname2"), "tls qux"),
        (of_pod("", "160"), "foo"),
        (of_pod("http", "160"), "foo"),
        (of_pod("", "162"), "bar"),
        (of_pod("http", "162"), "bar"),
        (of_pod("https", "460"), "tls baz"),
        (of_pod("https", "462"), "tls qux"),
    ]
    .map(|(path, text)| (path, text.to_owned()))
    .into();
    for (path, name) in [
        (of_pod("", ""), "rewriteme"),
        (of_pod("", "1080"), "rewriteme"),
        (of_pod("http", "1080"), "rewriteme"),
        (of_pod("https", "443"), "tlsrewriteme"),
    ] {
        expected.push((path.clone(), link(&path, name)));
    }

    let patient = context.client(|api| ClientConfig { request_timeout: REQUEST_TIMEOUT, ..api });
    let get = async |path: &str| patient.request(Method::GET, &format!("{path}/"), "", Bytes::new()).await;
    let mut wait = context.wait("the Service is known", SOON);
    while get(&expected[0].0).await?.body != "foo" {
        wait.again().await?;
    }
    for _ in 0..ROUNDS {
        let requests = expected.iter().map(|(path, text)| {
            let request = async move {
                let begun = Instant::now();
                let answer = get(path).await?;
                equal(&format!("the status of {path}"), &json!(answer.code), 200)?;
                equal(&format!("the page at {path}"), &json!(String::from_utf8_lossy(&answer.body)), text.as_str())?;
                ensure(begun.elapsed() <= REQUEST_TIMEOUT, format!("{path} takes {} s", begun.elapsed().as_secs()))
            };
            Box::pin(request) as Pin<Box<dyn Future<Output = Outcome> + Send>>
        });
        all(requests.collect()).await?;
    }
    Ok(())
}

/// Runs futures at the same time, until one fails or all are done.
async fn all(mut futures: Vec<Pin<Box<dyn Future<Output = Outcome> + Send + '_>>>) -> Outcome {
    poll_fn(|cx| {
        let mut failed = None;
        futures.retain_mut(|future| match future.as_mut().poll(cx) {
            Poll::Ready(outcome) => {
                failed = failed.take().or(outcome.err());
                false
            }
            Poll::Pending => true,
        });
        match failed {
            Some(failure) => Poll::Ready(Err(failure)),
            None if futures.is_empty() => Poll::Ready(Ok(())),
            None => Poll::Pending,
        }
    })
    .await
}

/// Runs a pod that responds with the method of each request, behind a Service.
async fn serve_methods(context: &Context) -> Outcome {
    let script = servers::http_with_body(80, r#""{\"Method\":\"$method\",\"Body\":\"foo\"}""#);
    let mut pod = one_shot("methods", &[shell("methods", &script)], &[]);
    pod["metadata"]["labels"] = json!({"test": "response"});
    context.run_pod(&pod).await?;
    let spec = json!({"ports": [{"port": 80, "targetPort": 80, "protocol": "TCP"}], "selector": {"test": "response"}});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "test-service"}, "spec": spec});
    context.objects("v1", "services").create(&service).await?;
    Ok(())
}

/// Waits until the response to a request echoes its method.
async fn expect_echo(context: &Context, method: &Method, path: &str) -> Outcome {
    const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
    let mut wait = context.wait(&format!("{path} answers {method}"), RESPONSE_TIMEOUT);
    loop {
        let answer = match context.request(method.clone(), path, &[], Bytes::new()).await {
            Ok(answer) => answer,
            Err(error) => {
                wait.again_after(&json!(error.to_string())).await?;
                continue;
            }
        };
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let is_right = *method == Method::HEAD || body == json!({"Method": method.as_str(), "Body": "foo"});
        if answer.code == 200 && is_right {
            return Ok(());
        }
        wait.again_after(&json!([answer.code, String::from_utf8_lossy(&answer.body)])).await?;
    }
}

/// The proxied paths, relative to a namespace.
const TARGETS: [&str; 2] = ["pods/methods", "services/test-service"];

async fn each_method_reaches_a_path(context: &Context) -> Outcome {
    serve_methods(context).await?;
    for target in TARGETS {
        for method in
            [Method::DELETE, Method::GET, Method::HEAD, Method::OPTIONS, Method::PATCH, Method::POST, Method::PUT]
        {
            let path = format!("/api/v1/namespaces/{}/{target}/proxy/some/path/with/{method}", context.namespace());
            expect_echo(context, &method, &path).await?;
        }
    }
    Ok(())
}

async fn each_method_reaches_the_root(context: &Context) -> Outcome {
    serve_methods(context).await?;
    for target in TARGETS {
        let path =
            |method: &Method| format!("/api/v1/namespaces/{}/{target}/proxy?method={method}", context.namespace());
        for method in [Method::DELETE, Method::OPTIONS, Method::PATCH, Method::POST, Method::PUT] {
            expect_echo(context, &method, &path(&method)).await?;
        }
        for method in [Method::GET, Method::HEAD] {
            let answer = context.request(method.clone(), &path(&method), &[], Bytes::new()).await?;
            equal(&format!("the status of {method} without a path"), &json!(answer.code), 301)?;
        }
    }
    Ok(())
}
