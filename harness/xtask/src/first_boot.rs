//! Tests the first boot of a cluster on emulated machines: `cargo run -p xtask -- first-boot`.
//!
//! ```text
//! archive ─▶ seaworthy user-data ─▶ seed of each machine ─▶ cloud-init ─▶ server and node
//! s1, s2, s3 ◀── Ethernet frames, as datagrams ──▶ switch, in this process
//! ```
//!
//! Three machines like that of [`guest`](crate::guest) get the same user data, and can reach only each other. The first
//! one tests the cluster.

use crate::{dist, guest};
use anyhow::{Context, bail};
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

/// Script that runs on each machine.
const SCRIPT: &str = "first-boot.sh";
const MACHINES: u8 = 3;
/// Size of each machine. Server, agent, containerd and cloud-init take about half of the memory.
const SIZE: guest::Size = guest::Size { processors: 1, memory_mib: 1024, limit_s: 2400 };
/// Largest Ethernet frame, with room for tags.
const FRAME_BYTES: usize = 2048;
/// Maximum number of frames queued for a machine; further ones are dropped. A busy machine reads none for a while.
const MAX_QUEUED_FRAMES: usize = 1024;

/// Boots the machines, and returns whether they formed a cluster. With `quickly`, the archive is built faster.
///
/// # Errors
/// Fails if a prerequisite is missing, or if a file cannot be created.
pub fn test(root: &Path, archive: Option<PathBuf>, quickly: bool) -> anyhow::Result<bool> {
    let parts = guest::prepare(root, archive, quickly)?;
    let files = guest::pack(root, &parts, SCRIPT)?;
    let seeds = parts.folder.join("seeds");
    if seeds.exists() {
        fs::remove_dir_all(&seeds)?;
    }
    fs::create_dir_all(&seeds)?;
    let user_data = user_data(&parts, &seeds)?;
    for number in 1..=MACHINES {
        seed(&seeds.join(format!("s{number}")), number, &user_data)?;
    }
    let passed = guest::timed("machines", || boot(&parts.folder, &files, &seeds));
    fs::remove_file(&files)?;
    passed
}

/// Returns the user data that the archive's program generates for the three machines.
fn user_data(parts: &guest::Parts, folder: &Path) -> anyhow::Result<Vec<u8>> {
    dist::run(
        Command::new("tar")
            .arg("-xzf")
            .arg(&parts.archive)
            .args(["--strip-components=2", "--directory"])
            .arg(folder)
            .args(["--wildcards", "*/bin/seaworthy"]),
    )?;
    let sum = Command::new("sha256sum").arg(&parts.archive).output()?.stdout;
    let sum = String::from_utf8(sum)?;
    let sum = sum.split(' ').next().context("sha256sum has printed nothing")?;
    let name = parts.archive.file_name().context("the archive has no name")?.to_string_lossy();
    let mut command = Command::new(folder.join("seaworthy"));
    command.arg("user-data").args((1..=MACHINES).map(|number| format!("--server=s{number}={}", address(number))));
    // Each machine downloads the archive from its own HTTP server, which serves its second disk.
    command.args(["--archive", &format!("http://127.0.0.1:8000/{name}"), "--sha256", sum]);
    command.args(["--node-label", "disk=ssd", "--image-archive", "/mnt/busybox.tar"]);
    let output = command.output().context("cannot run the archive's program")?;
    if !output.status.success() {
        bail!("`seaworthy user-data` failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(output.stdout)
}

fn address(number: u8) -> String {
    format!("10.0.0.{}", 10 + number)
}

/// Writes the files that cloud-init finds on a machine's third disk.
fn seed(folder: &Path, number: u8, user_data: &[u8]) -> anyhow::Result<()> {
    fs::create_dir(folder)?;
    let network = format!("version: 2\nethernets: {{eth0: {{addresses: [{}/24]}}}}\n", address(number));
    let meta = format!("instance-id: i{number}\nlocal-hostname: machine-{number}\navailability-zone: zone-{number}\n");
    fs::write(folder.join("user-data"), user_data)?;
    fs::write(folder.join("network-config"), network)?;
    fs::write(folder.join("meta-data"), meta)?;
    // Vendor data from the machine's provider: here, the machine's zone.
    let vendor = "#cloud-config
bootcmd:
- mkdir -p /etc/seaworthy
- echo \"topology.kubernetes.io/zone=$(cloud-init query availability_zone)\" >/etc/seaworthy/node-labels
";
    fs::write(folder.join("vendor-data"), vendor)?;
    Ok(())
}

/// Boots all machines and prints their output until the first one has tested the cluster.
fn boot(folder: &Path, files: &Path, seeds: &Path) -> anyhow::Result<bool> {
    let switch = seeds.join("switch");
    let ports: Vec<PathBuf> = (1..=MACHINES).map(|number| seeds.join(format!("s{number}.port"))).collect();
    let socket = UnixDatagram::bind(&switch)?;
    let all = ports.clone();
    thread::spawn(move || forward(&socket, &all));

    let (said, lines) = mpsc::channel();
    let begun = Instant::now();
    let mut machines = Vec::new();
    for (number, port) in (1..=MACHINES).zip(&ports) {
        let console = folder.join(format!("console-{number}.log"));
        let mut command = guest::emulator(folder, Some(files), &console, "", SIZE);
        let seed = seeds.join(format!("s{number}"));
        command
            .arg("-blockdev")
            .arg(format!("driver=vvfat,node-name=seed,read-only=on,label=cidata,dir={}", seed.display()));
        // The kernel numbers disks by their PCI slots, so a high slot makes this disk the last.
        command.args(["-device", "virtio-blk-pci,drive=seed,addr=0x1e", "-netdev"]).arg(format!(
            "dgram,id=net,local.type=unix,local.path={},remote.type=unix,remote.path={}",
            port.display(),
            switch.display()
        ));
        command.args(["-device", &format!("virtio-net-pci,netdev=net,mac=52:54:00:00:00:{number:02x}")]);
        let mut machine = command.spawn().context("cannot run setpriv")?;
        let output = machine.stdout.take().context("the machine's output is not piped")?;
        let said = said.clone();
        thread::spawn(move || {
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                let _ = said.send((number, Some(String::from_utf8_lossy(&line).trim_end().to_owned())));
            }
            let _ = said.send((number, None));
        });
        machines.push(machine);
    }
    let mut passed = None;
    for (number, line) in lines {
        let Some(line) = line else {
            println!("machine {number} stopped before the test ended");
            guest::print_end(&folder.join(format!("console-{number}.log")))?;
            break;
        };
        println!("{:>4} s  {number}  {line}", begun.elapsed().as_secs());
        passed = [("passed", true), ("failed", false)].into_iter().find(|(word, _)| *word == line).map(|(_, it)| it);
        if passed.is_some() {
            break;
        }
    }
    machines.iter_mut().try_for_each(guest::stop)?;
    Ok(passed == Some(true))
}

/// Forwards each frame to all other machines, as a hub does. Each machine has a queue, so that none blocks another.
fn forward(socket: &UnixDatagram, ports: &[PathBuf]) -> io::Result<()> {
    let mut queues = Vec::new();
    for port in ports {
        let (queue, frames) = mpsc::sync_channel::<Vec<u8>>(MAX_QUEUED_FRAMES);
        let (socket, port) = (socket.try_clone()?, port.clone());
        // Frames for a machine that is not running are dropped.
        thread::spawn(move || frames.iter().for_each(|frame| drop(socket.send_to(&frame, &port))));
        queues.push(queue);
    }
    let mut frame = [0; FRAME_BYTES];
    loop {
        let (bytes, from) = socket.recv_from(&mut frame)?;
        for (port, queue) in ports.iter().zip(&queues) {
            if from.as_pathname() != Some(port) {
                let _ = queue.try_send(frame[..bytes].to_vec());
            }
        }
    }
}
