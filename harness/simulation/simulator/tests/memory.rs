//! Memory of simulations: thousands of trials run in one process, so a simulation must not leak.
//!
//! This test needs its own process, because it measures the memory of the process.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

#[expect(dead_code, reason = "the other test program uses the rest")]
#[path = "integration/common.rs"]
mod common;

use std::future::pending;

use common::{B, config, ms, s, with_two};
use rt::net::{TcpListener, TcpStream};
use rt::task::spawn;
use rt::time::sleep;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Runs a simulation that ends while connections, sleeps and tasks that hold each other are still active.
fn simulate(seed: u64) {
    let config = simulator::Config { seed, ..config() };
    with_two(config, |scene| async move {
        scene.world.start(scene.b, || {
            Box::pin(async {
                let listener = TcpListener::bind("0.0.0.0:80").await.unwrap();
                loop {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    let waiting = spawn("wait", pending::<()>());
                    spawn("serve", async move {
                        let mut buffer = vec![0; 64 * 1024];
                        while stream.read(&mut buffer).await.is_ok_and(|n| n > 0) {}
                        let _ = waiting.await;
                    });
                }
            })
        });
        scene.world.start(scene.a, || {
            Box::pin(async {
                let mut streams = Vec::new();
                for n in 0..10 {
                    let mut stream = TcpStream::connect(B).await.unwrap();
                    stream.write_all(&[n; 10_000]).await.unwrap();
                    streams.push(stream);
                    spawn("sleep", sleep(s(1000)));
                }
                pending::<()>().await;
            })
        });
        scene.sleep(s(1)).await;
        scene.world.power_off(scene.b);
        scene.sleep(ms(500)).await;
        scene.world.pause(scene.a);
        scene.sleep(ms(500)).await;
    })
    .unwrap();
}

/// Runs a simulation that ends because no event is left.
fn get_stuck() {
    let stuck = with_two(config(), |scene| async move {
        let (client, server) = scene.pair().await;
        pending::<()>().await;
        drop((client, server));
    });
    assert!(stuck.is_err());
}

/// Returns the resident memory of this process.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

#[test]
fn a_thousand_simulations_leave_nothing_behind() {
    // Discards the panic message of each stuck simulation, which the test runner would otherwise keep with its
    // backtrace.
    std::panic::set_hook(Box::new(|_| {}));
    for seed in 0..200 {
        simulate(seed);
        get_stuck();
    }
    let before = resident_bytes();
    for seed in 0..1000 {
        simulate(seed);
        get_stuck();
    }
    let grown = resident_bytes().saturating_sub(before);
    drop(std::panic::take_hook());
    // These would leave 160 MB if a simulation did not release everything at its end.
    assert!(grown < 4_000_000, "{grown} bytes");
    println!("{grown} bytes in 1000 simulations");
}
