//! Volumes, with one module per upstream file.

use crate::behaviour::Test;
use std::time::Duration;

mod configmap_volume;
mod csi_inline;
mod csi_node;
mod csistoragecapacity;
mod downwardapi_volume;
mod empty_dir;
mod empty_dir_wrapper;
mod files;
mod persistent_volumes;
mod pod_info;
mod projected_combined;
mod projected_configmap;
mod projected_downwardapi;
mod projected_secret;
mod secrets_volume;
mod storageclass;
mod subpath;
mod volume_attachment;
mod volumeattributesclass;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[
    configmap_volume::TESTS,
    csi_inline::TESTS,
    csi_node::TESTS,
    csistoragecapacity::TESTS,
    downwardapi_volume::TESTS,
    empty_dir::TESTS,
    empty_dir_wrapper::TESTS,
    persistent_volumes::TESTS,
    projected_combined::TESTS,
    projected_configmap::TESTS,
    projected_downwardapi::TESTS,
    projected_secret::TESTS,
    secrets_volume::TESTS,
    storageclass::TESTS,
    subpath::TESTS,
    volume_attachment::TESTS,
    volumeattributesclass::TESTS,
];

/// Timeout for a deleted object without finalizers to disappear.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
