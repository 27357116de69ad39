//! Callers: clients that send HTTP requests to Services, by name through the host's cluster DNS or by cluster IP
//! through its proxy.

use crate::cluster::plan::{app_name, namespace_of};
use crate::cluster::{QUIET_NS, Setting};
use crate::random::stream;
use api::core::v1::Service;
use bytes::Bytes;
use client::Client;
use http_body_util::{BodyExt, Full};
use record::{Call, Callee};
use rt::net::TcpStream;
use std::time::Duration;

/// Timeout of a call, including the DNS lookup.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Factor by which callers slow down after the faults end, so that most calls happen during faults.
const CALM_SLOWDOWN: u64 = 5;

/// Time for which a caller caches a cluster IP.
const IP_CACHE_TTL_NS: u64 = 30_000_000_000;

/// Number of callers per host: enough to keep up the rate when some of them wait for a timeout.
const CALLERS: u32 = 4;

/// Runs the callers of one host.
pub(crate) async fn callers(setting: Setting, host: u32, api: Client) {
    let number = |caller| host * CALLERS + caller;
    let tasks: Vec<_> = (0..CALLERS)
        .map(|caller| {
            rt::task::spawn("caller", one(setting.clone(), host, number(caller), api.clone())).abort_on_drop()
        })
        .collect();
    for task in tasks {
        // Join errors are ignored, because the trial records panics.
        let _ = task.await;
    }
}

async fn one(setting: Setting, host: u32, number: u32, api: Client) {
    let callers = u64::from(setting.config.client_hosts.max(1) * CALLERS);
    let interval_ms = (1000 * callers / u64::from(setting.cluster.calls_per_s.max(1))).max(2);
    let mut random = stream(setting.seed, "caller", number);
    let until_ns = (setting.config.faults_ns + setting.config.calm_ns).saturating_sub(QUIET_NS);
    let mut known: Option<(u32, String, u64)> = None;
    loop {
        let calm = setting.recorder.now_ns() >= setting.config.faults_ns;
        let pause_ms = interval_ms * if calm { CALM_SLOWDOWN } else { 1 };
        rt::time::sleep(Duration::from_millis(pause_ms / 2 + random.below(pause_ms))).await;
        if setting.recorder.now_ns() >= until_ns || setting.cluster.apps == 0 {
            return;
        }
        let app = random.below(u64::from(setting.cluster.apps)) as u32;
        let by_name = random.chance(700);
        let (name, namespace) = (app_name(app), namespace_of(app));
        let address = if by_name {
            format!("{name}.{namespace}.svc.{}:80", setting.domain)
        } else {
            let now_ns = setting.recorder.now_ns();
            let told = known.take().filter(|(of, _, until_ns)| *of == app && now_ns < *until_ns);
            let ip = match told {
                Some((_, ip, _)) => Some(ip),
                None => api.get::<Service>(namespace, &name).await.ok().and_then(|service| service.spec?.cluster_ip),
            };
            let Some(ip) = ip else { continue };
            known = Some((app, ip.clone(), now_ns + IP_CACHE_TTL_NS));
            format!("{ip}:80")
        };
        let invoked_ns = setting.recorder.now_ns();
        let answer = call(&address, CALL_TIMEOUT).await;
        setting.recorder.called(Call {
            invoked_ns,
            completed_ns: setting.recorder.now_ns(),
            client: host,
            to: Callee::Service { name: format!("{namespace}/{name}"), by_name },
            answer,
        });
    }
}

/// Sends a request to `address`. Returns the UID of the pod that responds.
pub async fn call(address: &str, limit: Duration) -> Result<String, String> {
    get(address, address, "/", limit).await
}

/// Like [`call`], with another host name and path.
pub async fn get(address: &str, host: &str, path: &str, limit: Duration) -> Result<String, String> {
    let request = hyper::Request::get(path).header("host", host).body(Full::default());
    let (status, body) = exchange(address, request.map_err(|error| error.to_string())?, limit).await?;
    if !(200..300).contains(&status) {
        return Err(format!("HTTP status {status}"));
    }
    let value: serde_json::Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    value["uid"].as_str().map(str::to_owned).ok_or_else(|| "the response names no pod".to_owned())
}

/// Sends a request on a new connection. Returns the status and the body of the response.
pub(crate) async fn exchange(
    address: &str,
    request: hyper::Request<Full<Bytes>>,
    limit: Duration,
) -> Result<(u16, Bytes), String> {
    let failed = |error: &dyn std::fmt::Display| error.to_string();
    let exchanging = async {
        let stream = TcpStream::connect(address).await.map_err(|error| failed(&error))?;
        let (mut sender, _connection) = rt::http::handshake("call", stream).await.map_err(|error| failed(&error))?;
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let status = response.status().as_u16();
        Ok((status, response.into_body().collect().await.map_err(|error| failed(&error))?.to_bytes()))
    };
    rt::time::timeout(limit, exchanging).await.unwrap_or_else(|_| Err("no response in time".to_owned()))
}
