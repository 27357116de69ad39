//! Tests against the real kernel, as root. Each runs in its own namespaces, so it leaves nothing behind.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::io::{self, ErrorKind};
use std::process::{Command, id};

use crate::namespaces::isolated;
use linux::Linux;
use linux::cgroups::{Bound, Limits, Quota};
use linux::mounts::{Bind, Propagation, Tmpfs};
use linux::network::Setting;
use linux::processes::{Program, Signal};
use rt::folder::{Folder, Sharing};
use rt::ownership::Ownership;
use rt::task::block_on;

const TMPFS: Tmpfs = Tmpfs { size_bytes: Some(1 << 20), mode: 0o2770, gid: 7 };

fn kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs root"]
fn mount_options_apply_and_trees_with_mounts_are_not_removed() {
    isolated(|| {
        let mounts = Linux::real().mounts;
        sh("mount -t tmpfs test /mnt; mkdir -p '/mnt/a b' /mnt/data/sub /mnt/pod/volume; echo 1 >/mnt/data/f");
        block_on(async {
            mounts.mount_tmpfs("/mnt/a b", TMPFS).await.unwrap();
            assert_eq!(
                sh("stat -c '%a %g' '/mnt/a b'; df -k --output=size '/mnt/a b' | tail -1")
                    .split_whitespace()
                    .collect::<Vec<_>>(),
                ["2770", "7", "1024"]
            );
            assert!(
                mounts.list().await.unwrap().iter().any(|it| it.target.as_os_str() == "/mnt/a b" && it.kind == "tmpfs")
            );
            assert!(mounts.is_mounted("/mnt/a b").await.unwrap() && !mounts.is_mounted("/mnt/data").await.unwrap());
            assert_eq!(kind(mounts.is_mounted("/mnt/no").await), Some(ErrorKind::NotFound));
            let held = std::fs::File::create("/mnt/a b/open").unwrap();
            assert_eq!(kind(mounts.unmount("/mnt/a b".as_ref(), false).await), Some(ErrorKind::ResourceBusy));
            mounts.unmount("/mnt/a b".as_ref(), true).await.unwrap();
            drop(held);
            assert_eq!(kind(mounts.unmount("/mnt/a b".as_ref(), false).await), Some(ErrorKind::InvalidInput));

            let read_only = Bind { read_only: true, propagation: Propagation::Slave, ..Bind::default() };
            mounts.bind("/mnt/data", "/mnt/pod/volume", &read_only).await.unwrap();
            assert_eq!(kind(std::fs::write("/mnt/pod/volume/f", "2")), Some(ErrorKind::ReadOnlyFilesystem));
            std::fs::write("/mnt/data/f", "2").unwrap();
            // The data of a volume that is still mounted must survive.
            std::fs::write("/mnt/owner", "test").unwrap();
            let (top, own) = (Folder::open("/mnt").await.unwrap(), Ownership::new("/mnt/owner", "test", &["/mnt"]));
            assert_eq!(kind(top.remove_tree("pod", &own).await), Some(ErrorKind::ResourceBusy));
            assert_eq!(kind(top.remove_tree("pod/volume", &own).await), Some(ErrorKind::ResourceBusy));
            assert_eq!(std::fs::read("/mnt/data/f").unwrap(), b"2");
            let pod = Folder::open("/mnt/pod").await.unwrap();
            pod.share(Sharing { gid: 7, dir_bits: 0o2770, file_bits: 0o660 }).await.unwrap();
            assert_eq!(sh("stat -c %g /mnt/pod /mnt/data /mnt/data/f"), "7\n0\n0\n");
            assert_eq!(pod.usage("").await.unwrap().inodes, 2);
            mounts.unmount("/mnt/pod/volume".as_ref(), false).await.unwrap();
            top.remove_tree("pod", &own).await.unwrap();
        });
    });
}

#[test]
#[ignore = "needs root"]
fn a_subpath_never_leaves_its_volume() {
    isolated(|| {
        let mounts = Linux::real().mounts;
        sh("mount -t tmpfs test /mnt; mkdir -p /mnt/volume/in /mnt/target /mnt/secret; cd /mnt/volume; ln -s \
            ../secret out; ln -s in link");
        block_on(async {
            let bind = |subpath: &str| Bind { subpath: subpath.into(), create: Some(0o2750), ..Bind::default() };
            for outside in ["out", "out/new", "../secret", "/mnt/secret"] {
                let bound = mounts.bind("/mnt/volume", "/mnt/target", &bind(outside)).await;
                assert_eq!(kind(bound), Some(ErrorKind::CrossesDevices), "{outside}");
            }
            assert_eq!(sh("ls /mnt/secret"), "");
            mounts.bind("/mnt/volume", "/mnt/target", &bind("link/x/y")).await.unwrap();
            std::fs::write("/mnt/target/f", "").unwrap();
            assert_eq!(sh("ls /mnt/volume/in/x/y; stat -c %a /mnt/volume/in/x /mnt/target"), "f\n2750\n2750\n");
        });
    });
}

#[test]
#[ignore = "needs root"]
fn mounts_with_names_that_are_not_text_are_listed_and_removed() {
    isolated(|| {
        let Linux { mounts, cgroups, .. } = Linux::real();
        sh("mount -t tmpfs test /mnt; mkdir -p /mnt/volume/up /mnt/target");
        block_on(async {
            mounts.bind("/mnt/volume", "/mnt/target", &Bind { subpath: "up".into(), ..Bind::default() }).await.unwrap();
            sh(r"cd /mnt/volume; mv up $(printf 'caf\351'); mount -t tmpfs test caf*");
            cgroups.layout().await.unwrap();
            let listed = mounts.list().await.unwrap();
            let ours =
                listed.iter().filter(|it| it.target.starts_with("/mnt/volume") || it.target.starts_with("/mnt/target"));
            for mount in ours.rev() {
                mounts.unmount(&mount.target, false).await.unwrap();
            }
            assert_eq!(sh("grep -ac -e ' /mnt/volume' -e ' /mnt/target' /proc/self/mountinfo || true"), "0\n");
        });
    });
}

#[test]
#[ignore = "needs root"]
fn a_group_is_removed_with_those_below_it_whatever_their_names() {
    isolated(|| {
        let cgroups = Linux::real().cgroups;
        let group = Group(format!("/seaworthy-names-{:016x}", rt::random::stream("test").next_u64()));
        block_on(async {
            cgroups.create(&group.0).await.unwrap();
            let layout = cgroups.layout().await.unwrap();
            let root = layout.separate.get("memory").or(layout.unified.as_ref()).unwrap();
            sh(&format!(r"mkdir {root}{}/$(printf 'caf\351')", group.0));
            assert_eq!(cgroups.processes(&group.0).await.unwrap(), [0_u32; 0]);
            cgroups.remove(&group.0).await.unwrap();
            assert_eq!(kind(cgroups.usage(&group.0).await), Some(ErrorKind::NotFound));
        });
    });
}

/// A control group that is removed even if the test fails.
struct Group(String);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = block_on(Linux::real().cgroups.remove(&self.0));
    }
}

#[test]
#[ignore = "needs root"]
fn groups_limit_and_measure_their_processes() {
    isolated(|| {
        let Linux { cgroups, processes, .. } = Linux::real();
        let top = Group(format!("/seaworthy-test-{}", id()));
        let pod = format!("{}/pod", top.0);
        block_on(async {
            let layout = cgroups.layout().await.expect("this test needs cgroups");
            cgroups.create(&pod).await.unwrap();
            cgroups.create(&pod).await.unwrap();
            let quota = Quota { time_us: Bound::Max(50_000), period_us: 100_000 };
            let (memory_bytes, pids) = (Some(Bound::Max(64 << 20)), Some(Bound::Max(100)));
            cgroups
                .limit(&pod, Limits { cpu_shares: Some(512), cpu_quota: Some(quota), memory_bytes, pids })
                .await
                .unwrap();
            let shell = Program { name: "sleep".into(), arguments: vec!["1000".into()], ..Program::default() };
            let process = processes.start(&shell).await.unwrap();
            let folders = layout.separate.values().chain(&layout.unified);
            for folder in folders.filter(|folder| std::path::Path::new(&format!("{folder}{pod}")).exists()) {
                std::fs::write(format!("{folder}{pod}/cgroup.procs"), process.pid.to_string()).unwrap();
            }
            assert_eq!(cgroups.processes(&top.0).await.unwrap(), [process.pid]);
            assert_eq!(cgroups.usage(&pod).await.unwrap().pids, 1);
            assert_eq!(kind(cgroups.remove(&top.0).await), Some(ErrorKind::ResourceBusy));
            processes.signal(process, Signal::Kill).await.unwrap();
            while processes.exit(process).await.unwrap().is_none() || cgroups.remove(&top.0).await.is_err() {
                rt::task::yield_now().await;
            }
            assert_eq!(kind(cgroups.usage(&pod).await), Some(ErrorKind::NotFound));
            assert_eq!(kind(cgroups.remove("/").await), Some(ErrorKind::InvalidInput));
        });
    });
}

#[test]
#[ignore = "needs root, iptables, nftables and iproute2"]
fn packets_of_pods_pass_firewalls_that_drop_what_they_forward() {
    needs::programs(&["iptables", "nft", "ip"]);
    isolated(|| {
        let network = Linux::real().network;
        // Two pods on either side of this namespace, which forwards between them.
        sh("mount -t tmpfs test /run; mkdir /run/netns; ip link set lo up
        for pod in 1 2; do
            ip netns add pod$pod
            ip link add veth$pod type veth peer name eth0 netns pod$pod
            ip addr add 10.42.$pod.1/24 dev veth$pod
            ip link set veth$pod up
            ip -n pod$pod addr add 10.42.$pod.2/24 dev eth0
            ip -n pod$pod link set eth0 up
            ip -n pod$pod route add default via 10.42.$pod.1
        done
        ip route add default via 10.42.2.2
        iptables -P FORWARD DROP
        nft 'add table inet own; add chain inet own forward { type filter hook forward priority 5; policy drop; }'");
        // Nothing listens there: a connection that gets through is refused immediately, others time out.
        let reaches = || {
            let connect = ["netns", "exec", "pod1", "timeout", "1", "bash", "-c", "exec 3<>/dev/tcp/10.42.2.2/9"];
            Command::new("ip").args(connect).output().unwrap().status.code() == Some(1)
        };
        let rules = || sh("iptables -S; nft list chain inet own forward");
        block_on(async {
            assert_eq!(network.addresses().await.unwrap().of_node(), Some("10.42.2.1".parse().unwrap()));
            network.set(Setting::ForwardIpv4, 1).await.unwrap();
            let before = rules();
            assert!(!reaches());
            let range = "10.42.0.0/16".parse().unwrap();
            network.allow_forwarding(range).await.unwrap();
            assert!(reaches());
            let allowed = rules();
            network.allow_forwarding(range).await.unwrap();
            assert_eq!(rules(), allowed);
            network.disallow_forwarding(range).await.unwrap();
            network.disallow_forwarding(range).await.unwrap();
            assert_eq!(rules(), before);
        });
    });
}

#[test]
#[ignore = "needs root and nftables"]
fn a_table_is_replaced_as_a_whole_or_not_at_all() {
    needs::programs(&["nft"]);
    isolated(|| {
        let network = Linux::real().network;
        block_on(async {
            network.set_table("seaworthy", "chain a { }\nset s { type ipv4_addr; }").await.unwrap();
            network.set_table("seaworthy", "chain b { }").await.unwrap();
            let listing = || sh("nft list ruleset").split_whitespace().collect::<Vec<_>>().join(" ");
            assert_eq!(listing(), "table inet seaworthy { chain b { } }");
            assert!(network.set_table("seaworthy", "chain c { }\nchain d { nonsense }").await.is_err());
            assert_eq!(listing(), "table inet seaworthy { chain b { } }");
            assert_eq!(kind(network.set_table("a b", "").await), Some(ErrorKind::InvalidInput));
            network.remove_table("seaworthy").await.unwrap();
            network.remove_table("seaworthy").await.unwrap();
            assert_eq!(listing(), "");
        });
    });
}

#[test]
#[ignore = "needs root and iproute2"]
fn adding_and_removing_an_address_is_idempotent() {
    needs::programs(&["ip"]);
    isolated(|| {
        sh("ip link set lo up");
        let network = Linux::real().network;
        let has = || sh("ip address show lo").contains("10.96.0.10/32");
        for wanted in [true, true, false, false] {
            block_on(network.answer_for([10, 96, 0, 10].into(), wanted)).unwrap();
            assert_eq!(has(), wanted);
        }
    });
}
