//! Child processes, and TLS with keys from the seed.

use crate::common::{config, ms, s, same_in_other_processes};
use rt::disk::Dir;
use rt::net::{TcpListener, TcpStream};
use rt::process::{self, Stream};
use rt::time::{Timestamp, sleep};
use rt::tls::{self, CertificateRequest, ClientTls, ServerTls, TokenKey, Usage, Validity};
use simulator::{Child, Config, Environment, ExitReason, HostId, World};
use std::future::pending;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn host(world: &World, last: u8) -> HostId {
    world.add_host(&format!("h{last}"), [10, 0, 0, last].into())
}

fn execute(world: &World, host: HostId, program: impl Future<Output = u8> + Send + 'static) -> Child {
    let environment = Environment { variables: [("A".into(), "a".into())].into(), directory: "/home".into() };
    world.execute(host, environment, Box::pin(program))
}

#[test]
fn the_harness_writes_to_a_full_disk() {
    simulator::run(config(), async |world| {
        let host = host(&world, 1);
        world.set_disk(host, simulator::DiskFaults { full: true, ..<_>::default() });
        world.write_file(host, "/new/file", b"text".to_vec());
        assert_eq!(world.read_file(host, "/new/file").unwrap(), b"text");
    })
    .unwrap();
}

#[test]
fn a_process_has_variables_streams_a_directory_and_an_exit_code() {
    simulator::run(config(), async |world| {
        let host = host(&world, 1);
        world.write_file(host, "/home/input", b"text".to_vec());
        let child = execute(&world, host, async {
            Dir::open("out").await.unwrap().replace("file", "tmp", "written").await.unwrap();
            let file = String::from_utf8(rt::fs::read("/home/out/file", 100).await.unwrap()).unwrap();
            let seen = [
                process::variable("A").unwrap(),
                process::read_input("input").unwrap(),
                process::host_name().unwrap(),
                file,
            ];
            process::write(Stream::Output, &seen.join(" ")).unwrap();
            process::write(Stream::Error, &format!("{:?}", process::variable("PATH"))).unwrap();
            7
        });
        assert_eq!(child.wait().await.code, Some(7));
        assert_eq!([Stream::Output, Stream::Error].map(|it| child.read(it)), ["a text h1 written", "None"]);
    })
    .unwrap();
}

#[test]
fn an_exit_frees_only_the_ports_and_locks_of_that_process() {
    async fn hold(port: u16) -> u8 {
        let Ok(_listener) = TcpListener::bind(&format!("0.0.0.0:{port}")).await else { return 1 };
        let _lock = Dir::open("/d").await.unwrap().lock(&port.to_string()).await.unwrap();
        rt::task::shutdown_signal().await;
        0
    }
    simulator::run(config(), async |world| {
        let host = host(&world, 1);
        let [first, second] = [1, 2].map(|port| execute(&world, host, hold(port)));
        let deaf = execute(&world, host, pending());
        sleep(ms(10)).await;
        first.kill();
        deaf.terminate();
        sleep(ms(10)).await;
        let [third, fourth] = [1, 2].map(|port| execute(&world, host, hold(port)));
        sleep(ms(10)).await;
        second.terminate();
        assert_eq!([fourth.wait().await.code, second.wait().await.code], [Some(1), Some(0)]);
        world.power_off(host);
        let reasons = [first, deaf, third].map(|child| child.status().unwrap().reason);
        assert_eq!(reasons, [ExitReason::Killed, ExitReason::Killed, ExitReason::PoweredOff]);
    })
    .unwrap();
}

/// Returns a new certificate, a signature, the outcomes of handshakes of clients whose clocks are right, behind and
/// ahead, and the digest of the network.
fn handshakes(seed: u64) -> String {
    let run = simulator::run(Config { seed, tls: true, ..config() }, async |world| {
        let (server, client, now) = (host(&world, 1), host(&world, 2), Timestamp::now());
        let hours = |n: i64| n * 3_600_000_000_000;
        let validity = Validity {
            from: Timestamp { unix_ns: now.unix_ns - hours(1) },
            until: Timestamp { unix_ns: now.unix_ns + hours(1) },
        };
        let authority = tls::authority("ca", validity).unwrap();
        let wanted = CertificateRequest {
            common_name: "h1".into(),
            organization: None,
            names: vec!["h1".into()],
            usage: Usage::Server,
        };
        let pair = tls::issue(&authority, &wanted, validity).unwrap();
        let shown = ServerTls::new(&pair, &authority.certificate).unwrap();
        execute(&world, server, async move {
            let listener = TcpListener::bind("0.0.0.0:443").await.unwrap();
            loop {
                if let Ok(mut stream) = listener.accept().await.unwrap().0.secure(&shown).await {
                    stream.write_u8(42).await.unwrap();
                    sleep(s(1)).await;
                }
            }
        });
        let mut outcomes = Vec::new();
        for offset in [0, -2, 2] {
            world.set_wall_offset(client, hours(offset));
            let tls = ClientTls::new(&authority.certificate, None).unwrap();
            let child = execute(&world, client, async move {
                let Ok(mut stream) = TcpStream::connect_secured("h1:443", &tls).await else { return 1 };
                stream.read_u8().await.unwrap()
            });
            outcomes.push(child.wait().await.code.unwrap());
        }
        assert_eq!(outcomes, [42, 1, 1]);
        let signature = TokenKey::from_pem(&pair.key).unwrap().sign(b"message").unwrap();
        format!("{} {signature:?} {}", pair.certificate, world.net_digest())
    });
    run.unwrap()
}

#[test]
fn tls_follows_the_seed_and_the_clock_of_each_host() {
    same_in_other_processes("children::tls_follows_the_seed_and_the_clock_of_each_host", || handshakes(1));
    assert_ne!(handshakes(1)[..200], handshakes(2)[..200]);
}
