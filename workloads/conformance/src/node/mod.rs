//! Pods and their containers, with one module per upstream file.

use crate::behaviour::Test;

mod configmap;
mod container_probe;
mod containers;
mod downwardapi;
mod dra;
mod ephemeral_containers;
mod expansion;
mod init_container;
mod kubelet;
mod kubelet_etc_hosts;
mod lease;
mod lifecycle_hook;
mod node_lifecycle;
mod pod_resize;
mod pods;
mod pods_extended;
mod podtemplates;
mod pre_stop;
mod runtime;
mod runtimeclass;
mod secrets;
mod security_context;
mod sysctl;
mod taints;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[
    configmap::TESTS,
    container_probe::TESTS,
    containers::TESTS,
    downwardapi::TESTS,
    dra::TESTS,
    ephemeral_containers::TESTS,
    expansion::TESTS,
    init_container::TESTS,
    kubelet::TESTS,
    kubelet_etc_hosts::TESTS,
    lease::TESTS,
    lifecycle_hook::TESTS,
    node_lifecycle::TESTS,
    pod_resize::TESTS,
    pods::TESTS,
    pods_extended::TESTS,
    podtemplates::TESTS,
    pre_stop::TESTS,
    runtime::TESTS,
    runtimeclass::TESTS,
    secrets::TESTS,
    security_context::TESTS,
    sysctl::TESTS,
    taints::TESTS,
];
