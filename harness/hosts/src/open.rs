//! Setup and teardown of a run.
//!
//! ```text
//! testbed: 10.231.B.1 ── bridge, in a namespace of its own ── local hosts: 10.231.B.11, 10.231.B.12, ...
//! ```

use crate::check::{boot_id, not_disposable};
use crate::connection::{AGENT_TIMEOUT, Connection, Route};
use crate::file::DIRECTORY;
use crate::host::text;
use crate::session::Session;
use crate::{Capability, Checked, Error, Host, HostsFile, Inventory, in_parallel};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// The hosts of a run. Dropping them closes them.
#[derive(Debug, Default)]
pub struct Hosts {
    hosts: Vec<Host>,
    sessions: Vec<JoinHandle<Result<(), String>>>,
    switch: Option<Connection>,
}

/// The bridge between local hosts.
#[derive(Default, Deserialize)]
struct Switch {
    block: u8,
    pid: Option<u32>,
}

/// The location of a host.
struct Site {
    name: String,
    route: Route,
    address: Ipv4Addr,
    mac: Option<String>,
    dir: PathBuf,
    hidden: &'static [&'static str],
}

impl Checked {
    /// Starts the agents. `folder` gets the logs of all processes, and keeps the disks of local hosts as `NAME/disk`.
    ///
    /// # Errors
    /// Fails if a host cannot be set up, and closes the others.
    pub fn open(&self, folder: &Path) -> Result<Hosts, Error> {
        let failed = |error| Error::file(folder, error);
        let folder = fs::create_dir_all(folder).and_then(|()| folder.canonicalize()).map_err(failed)?;
        let handle = Arc::new(File::open(&folder).map_err(failed)?);
        let (mut hosts, mut switch) = (Hosts::default(), Switch::default());
        if let Inventory::Local(_) = self.inventory {
            let started =
                Route::Local.connect(json!({"op": "switch"})).map_err(|cause| Error::host("switch", cause))?;
            (hosts.switch, switch) = (Some(started.0), started.1);
        }
        let sites = self.sites(&folder, switch.block);
        let peers: BTreeMap<String, Value> =
            sites.iter().map(|it| (it.name.clone(), json!({"address": it.address, "mac": it.mac}))).collect();
        let ssh_ports: BTreeSet<u16> = self.facts.iter().filter_map(|facts| facts.ssh_port).collect();
        let opened = in_parallel(sites.into_iter().zip(self.capabilities().to_vec()), |(site, capabilities)| {
            let Site { name, route, address, dir, hidden, .. } = site;
            let has = |capability| capabilities.lacks(capability).is_none();
            let setup = json!({
                "op": "serve", "name": name, "directory": text(&dir), "folder": text(&folder), "peers": peers,
                "switch": switch.pid, "remote": matches!(route, Route::Ssh(_)), "ssh_ports": ssh_ports,
                "disk": has(Capability::FullDisk), "own_kernel": has(Capability::Clock),
                "testbed_boot_id": boot_id(), "rebooted_from": null,
            });
            let (forwards, state) = (Arc::default(), Arc::default());
            let host = Host { name, address, dir, capabilities, hidden, folder: handle.clone(), forwards, state };
            let mut session = Session::new(route, setup, folder.clone(), host.state.clone());
            let connection = session.connect().map_err(|cause| Error::host(&host.name, cause))?;
            Ok::<_, Error>((host, thread::spawn(move || session.run(connection))))
        });
        let mut failure = None;
        for result in opened {
            match result {
                Ok((host, session)) => {
                    hosts.hosts.push(host);
                    hosts.sessions.push(session);
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(hosts), Err)
    }

    fn sites(&self, folder: &Path, block: u8) -> Vec<Site> {
        let loopback = |name: &String| Site {
            name: name.clone(),
            route: Route::Local,
            address: Ipv4Addr::LOCALHOST,
            mac: None,
            dir: folder.join(name),
            hidden: &[],
        };
        let namespace = |(name, number): (&String, u8)| Site {
            address: Ipv4Addr::new(10, 231, block, number),
            mac: Some(format!("02:00:0a:e7:{block:02x}:{number:02x}")),
            dir: DIRECTORY.into(),
            hidden: &["/run", "/var/lib", "/var/log"],
            ..loopback(name)
        };
        match &self.inventory {
            Inventory::Loopback(names) => names.iter().map(loopback).collect(),
            Inventory::Local(names) => names.iter().zip(11..).map(namespace).collect(),
            Inventory::Remote(file) => {
                let sites = file.hosts.iter().zip(&self.facts).map(|(entry, facts)| Site {
                    name: entry.name.clone(),
                    route: Route::Ssh(file.ssh_arguments(entry)),
                    address: entry.address,
                    mac: facts.mac.clone(),
                    dir: entry.directory.clone(),
                    hidden: &["/"],
                });
                sites.collect()
            }
        }
    }
}

impl Hosts {
    /// Returns the hosts in the order of the inventory.
    pub fn all(&self) -> &[Host] {
        &self.hosts
    }

    /// Waits until each host has healed its faults, stopped its processes and cleaned up.
    ///
    /// # Errors
    /// Fails with the first host that may have leftovers, which [`clean`] removes.
    pub fn close(mut self) -> Result<(), Error> {
        self.finish()
    }

    fn finish(&mut self) -> Result<(), Error> {
        self.hosts.iter().for_each(Host::begin_close);
        let mut result = Ok(());
        for (host, session) in self.hosts.drain(..).zip(self.sessions.drain(..)) {
            let closed = session.join().unwrap_or_else(|_| Err("its session has panicked".to_owned()));
            result = result.and(closed.map_err(|cause| Error::host(&host.name, cause)));
        }
        let closed = self.switch.take().map_or(Ok(()), |switch| switch.finish(AGENT_TIMEOUT));
        result.and(closed.map_err(|cause| Error::host("switch", cause)))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        // The check before the next run reports any leftovers.
        let _ = self.finish();
    }
}

/// Removes the leftovers of runs that could not clean up, such as one whose testbed died during a reboot.
///
/// # Errors
/// Fails if a host is not disposable, is unreachable, or is in use.
pub fn clean(file: &HostsFile) -> Result<(), Error> {
    let problems: Vec<_> = file.hosts.iter().filter_map(|entry| not_disposable(file, entry)).collect();
    if !problems.is_empty() {
        return Err(Error::Unfit(problems));
    }
    let cleaned = in_parallel(&file.hosts, |entry| {
        let request = json!({"op": "clean", "directory": text(&entry.directory)});
        Route::Ssh(file.ssh_arguments(entry)).ask::<()>(request).map_err(|cause| Error::host(&entry.name, cause))
    });
    cleaned.into_iter().collect()
}
