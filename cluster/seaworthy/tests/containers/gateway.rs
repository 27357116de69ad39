//! Follows docs/guides/gateway-api.md. etcd and etcdctl stand for a server and a client of gRPC.

use crate::cluster::Cluster;
use std::process::Command;

#[test]
#[ignore = "nightly: needs root, containerd, kubectl, Traefik, etcd and the definitions in GATEWAY_API"]
fn traefik_routes_http_https_and_grpc() {
    needs::programs(&["curl", "etcd", "etcdctl", "openssl", "traefik"]);
    let cluster = Cluster::configured("gateway", 207, "--disable ingress --image-archive images", |dir| {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../workloads/examples/images.sh");
        let images = "docker.io/library/traefik:v3.7=$(command -v traefik) example.com/etcd:3=$(command -v etcd)";
        let line = format!("'{script}' images {images}");
        assert!(Command::new("sh").args(["-c", &line]).current_dir(dir).status().unwrap().success());
    });
    let session = include_str!("sessions/traefik_routes_http_https_and_grpc.txt");
    crate::session::play_on(&cluster, "traefik_routes_http_https_and_grpc", session);
}
