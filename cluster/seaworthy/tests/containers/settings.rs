//! A node with custom settings, and a registry that requires a password.

use crate::cluster::Cluster;
use crate::registry::Registry;
use std::fs;
use std::os::unix::fs::symlink;

/// A second runtime handler.
const CONTAINERD: &str = r#"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.second]
runtime_type = "io.containerd.runc.v2"
"#;

/// Two credential providers. Both are shell scripts that save their requests in the cluster's directory.
const PROVIDERS: &str = r#"
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: node
  matchImages: ["REGISTRY/node"]
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  defaultCacheDuration: 1h
  args: &args [-c, 'cat >>requests; echo "$RESPONSE"']
  env: &env
  - name: RESPONSE
    value: >
      {"kind": "CredentialProviderResponse", "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
      "cacheKeyType": "Registry", "auth": {"REGISTRY": {"username": "ann", "password": "secret"}}}
- name: account
  matchImages: ["REGISTRY/account"]
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  defaultCacheDuration: 1h
  args: *args
  env: *env
  tokenAttributes:
    serviceAccountTokenAudience: registry
    cacheType: ServiceAccount
    requireServiceAccount: true
    requiredServiceAccountAnnotationKeys: [role]
"#;

const FLAGS: &str = "--containerd-config containerd.toml \
    --image-credential-provider-config providers.yaml --image-credential-provider-bin-dir . \
    --node-label disk=ssd --node-taint spot:PreferNoSchedule --provider-id test:///1 --node-external-ip 192.0.2.7 \
    --node-setting maxPods=30 --node-setting podPidsLimit=100 --node-setting allowedUnsafeSysctls=net.core.*";

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_node_takes_its_settings_and_pulls_private_images() {
    crate::machine::needs_containers(&Registry::PROGRAMS);
    let registry = rt::task::block_on(Registry::start("settings", true, false));
    for name in ["secret", "node", "account", "file"] {
        registry.push(name);
    }
    let cluster = Cluster::configured("settings", 205, FLAGS, |dir| {
        fs::write(dir.join("containerd.toml"), CONTAINERD).unwrap();
        fs::write(dir.join("providers.yaml"), PROVIDERS.replace("REGISTRY", &registry.address)).unwrap();
        for name in ["node", "account"] {
            symlink("/bin/sh", dir.join(name)).unwrap();
        }
    });
    let name = "a_node_takes_its_settings_and_pulls_private_images";
    let session = include_str!("sessions/a_node_takes_its_settings_and_pulls_private_images.txt");
    crate::session::play_on(&cluster, name, &session.replace("PRIVATE", &registry.address));
}
