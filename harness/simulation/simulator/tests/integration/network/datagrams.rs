//! Datagrams on links with delay, loss, cuts and holds.

use std::net::SocketAddr;

use rt::net::UdpSocket;
use rt::time::timeout;
use simulator::LinkConfig;

use crate::common::{Scene, config, kind, lan, ms, with_two};

/// Binds a socket on each host, that of `b` at port 53, and returns them with `b`'s address.
async fn pair(scene: &Scene) -> (UdpSocket, UdpSocket, SocketAddr) {
    let one = scene.on(scene.a, UdpSocket::bind("0.0.0.0:0")).await.unwrap();
    let other = scene.on(scene.b, UdpSocket::bind("0.0.0.0:53")).await.unwrap();
    (one, other, "10.0.0.2:53".parse().unwrap())
}

/// Returns the numbers that arrive until none does for a second.
async fn received(socket: &UdpSocket) -> Vec<u8> {
    let mut numbers = Vec::new();
    let mut buffer = [0; 1];
    while let Ok(received) = timeout(ms(1000), socket.recv_from(&mut buffer)).await {
        received.unwrap();
        numbers.push(buffer[0]);
    }
    numbers
}

#[test]
fn datagrams_take_the_links_time_and_are_lost_across_a_partition() {
    let seen = with_two(config(), |scene| async move {
        let (one, other, to) = pair(&scene).await;
        one.send_to(&[1], to).await.unwrap();
        let mut buffer = [0; 9];
        let (first, took) = scene.time(other.recv_from(&mut buffer)).await;
        assert_eq!(first.unwrap(), (1, one.local_addr().unwrap()));
        scene.part();
        one.send_to(&[2], to).await.unwrap();
        scene.join();
        one.send_to(&[3], to).await.unwrap();
        scene.world.hold(scene.a, scene.b);
        one.send_to(&[4], to).await.unwrap();
        let held = received(&other).await;
        scene.world.release(scene.a, scene.b);
        let mut released = received(&other).await;
        released.sort_unstable();
        (took >= ms(10), held, released)
    });
    assert_eq!(seen.unwrap(), (true, vec![], vec![3, 4]));
}

#[test]
fn a_full_buffer_and_a_lossy_link_drop_datagrams() {
    let seen = with_two(config(), |scene| async move {
        let (one, other, to) = pair(&scene).await;
        for number in 0..10 {
            one.send_to(&[number; 50_000], to).await.unwrap();
        }
        let full = received(&other).await;
        scene.world.set_link(scene.a, scene.b, LinkConfig { loss_permille: 500, ..lan() });
        for number in 0..100 {
            one.send_to(&[number], to).await.unwrap();
        }
        (full, received(&other).await.len())
    });
    let (full, lossy) = seen.unwrap();
    assert_eq!(full, [0, 1, 2, 3]);
    assert!((20..80).contains(&lossy), "{lossy}");
}

#[test]
fn an_address_has_one_socket_which_receives_only_from_its_peer() {
    let seen = with_two(config(), |scene| async move {
        let (one, other, to) = pair(&scene).await;
        let twice = kind(scene.on(scene.b, UdpSocket::bind("10.0.0.2:53")).await);
        scene.world.restart(scene.b);
        let successor = scene.on(scene.b, UdpSocket::bind("0.0.0.0:53")).await.unwrap();
        one.send_to(&[1], to).await.unwrap();
        let heard = (received(&other).await, received(&successor).await);
        successor.connect("10.0.0.1:9").await.unwrap();
        one.send_to(&[2], to).await.unwrap();
        (twice, heard, received(&successor).await)
    });
    assert_eq!(seen.unwrap(), (Some(std::io::ErrorKind::AddrInUse), (vec![], vec![1]), vec![]));
}
