//! The faults of calls, and the parts of `rt` that stand up to them: the log and connections to names.

use crate::common::{Scene, config, idle_host, kind, ms, s, with_two};
use rt::disk::Dir;
use rt::net::{Names, TcpStream};
use rt::time::timeout;
use simulator::{CallEffect, CallFault, Environment};
use std::io::ErrorKind;
use std::net::IpAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn fault(operation: &str, caller: &str, effect: CallEffect) -> Option<CallFault> {
    Some(CallFault { operation: operation.to_owned(), caller: caller.to_owned(), effect, once: false })
}

fn failure(operation: &str, caller: &str, error: &str) -> Option<CallFault> {
    let errno = simulator::operations().find(|it| it.name == operation).unwrap().error(error).unwrap();
    fault(operation, caller, CallEffect::Fail(errno))
}

async fn connect(scene: &Scene, address: &'static str) -> Option<ErrorKind> {
    let attempt = async { timeout(s(1), TcpStream::connect(address)).await.map_err(|_| ErrorKind::TimedOut)? };
    kind(scene.on(scene.a, attempt).await)
}

#[test]
fn a_fault_hits_only_its_operation_caller_and_host() {
    with_two(config(), async |scene| {
        let create = async |host, name: &'static str| {
            kind(scene.on(host, async { Dir::open("/d").await?.create(name).await }).await)
        };
        scene.world.set_call_fault(scene.a, 1, failure("dir.create", "*.log", "EMFILE"));
        scene.world.restart(scene.a);
        assert_eq!(create(scene.a, "a.log").await, Some(ErrorKind::StorageFull));
        assert_eq!([create(scene.a, "a.db").await, create(scene.b, "a.log").await], [None, None]);
        let once = failure("dir.create", "test", "EROFS").map(|fault| CallFault { once: true, ..fault });
        scene.world.set_call_fault(scene.b, 2, once);
        assert_eq!(
            [create(scene.b, "b").await, create(scene.b, "b").await],
            [Some(ErrorKind::ReadOnlyFilesystem), None]
        );
        assert_eq!(
            [(scene.a, 1), (scene.b, 2), (scene.a, 2)].map(|(host, id)| scene.world.calls_hit(host, id)),
            [1, 1, 0]
        );
    })
    .unwrap();
}

#[test]
fn an_open_file_is_selected_by_its_new_name() {
    with_two(config(), async |scene| {
        scene.world.set_call_fault(scene.a, 1, failure("file.sync_data", "*.log", "EROFS"));
        let syncs = async {
            let dir = Dir::open("/d").await.unwrap();
            let file = dir.create("next.tmp").await.unwrap();
            let before = kind(file.sync_data().await);
            dir.rename("next.tmp", "1.log").await.unwrap();
            [before, kind(file.sync_data().await)]
        };
        assert_eq!(scene.on(scene.a, syncs).await, [None, Some(ErrorKind::ReadOnlyFilesystem)]);
    })
    .unwrap();
}

#[test]
fn a_call_that_hangs_takes_place_when_its_fault_ends() {
    with_two(config(), async |scene| {
        let (client, mut server) = scene.pair().await;
        let (_reader, mut writer) = client.into_split();
        scene.world.set_call_fault(scene.a, 1, fault("stream.write", "*", CallEffect::Hang));
        scene.world.spawn_on(scene.a, "writer", async move { writer.write_u8(7).await });
        assert!(timeout(s(60), server.read_u8()).await.is_err());
        scene.world.set_call_fault(scene.a, 1, None);
        assert_eq!(timeout(s(1), server.read_u8()).await.unwrap().unwrap(), 7);
    })
    .unwrap();
}

#[test]
fn a_stalled_log_drops_lines_and_counts_them() {
    simulator::run(config(), async |world| {
        let host = world.add_host("h", [10, 0, 0, 1].into());
        world.set_call_fault(host, 1, fault("storage.write_log", "*", CallEffect::Hang));
        let program = async {
            (0..1_500).for_each(|_| rt::log::write("x".repeat(1_023) + "\n"));
            rt::log::flush().await;
            rt::time::sleep(s(1)).await;
            assert_eq!((rt::log::dropped(), rt::log::trouble().as_deref()), (476, Some("nothing reads it")));
            rt::time::sleep(s(10)).await;
            rt::log::write("last\n".to_owned());
            rt::log::flush().await;
            u8::from(rt::log::trouble().is_some())
        };
        let child = world.execute(host, Environment::default(), Box::pin(program));
        world.sleep(s(5)).await;
        world.set_call_fault(host, 1, None);
        assert_eq!(child.wait().await.code, Some(0));
        assert!(child.read(rt::process::Stream::Error).ends_with("x\nlast\n"));
    })
    .unwrap();
}

#[test]
fn a_slow_name_server_delays_only_the_first_attempts() {
    with_two(config(), async |scene| {
        let _listener = scene.listen().await;
        scene.world.set_call_fault(scene.a, 1, fault("net.lookup_host", "*", CallEffect::Slow(ms(5_500))));
        let mut failures = 0;
        while failures < 20 && connect(&scene, "b:80").await.is_some() {
            failures += 1;
        }
        assert_eq!((failures, scene.world.calls_hit(scene.a, 1)), (5, 1));
        assert_eq!(connect(&scene, "b:80").await, None);
        scene.world.set_call_fault(scene.a, 1, failure("net.lookup_host", "*", "EAI_AGAIN"));
        scene.sleep(s(10)).await;
        assert_eq!(connect(&scene, "b:80").await, None);
    })
    .unwrap();
}

#[test]
fn a_silent_address_of_a_name_is_skipped_and_a_removed_name_is_forgotten() {
    with_two(config(), async |scene| {
        let _listener = scene.listen().await;
        scene.world.power_off(idle_host(&scene.world, "silent", 3));
        let addresses = [3, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let names = Names {
            table: [("both".to_owned(), std::sync::Arc::<[IpAddr]>::from(addresses))].into_iter().collect(),
            dashed_under: None,
        };
        scene.on(scene.a, async { rt::net::set_names(names) }).await.unwrap();
        assert_eq!(connect(&scene, "both:80").await, None);
        assert_eq!(connect(&scene, "b:81").await, Some(ErrorKind::ConnectionRefused));
        scene.on(scene.a, async { rt::net::set_names(Names::default()) }).await.unwrap();
        assert_eq!(connect(&scene, "both:80").await, Some(ErrorKind::NotFound));
    })
    .unwrap();
}
