//! The real backend, as programs use it on a real machine, in either build.

use std::io::ErrorKind;
use std::sync::mpsc;
use std::time::Duration;

use rt::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use rt::task::{block_on, spawn, supervise, unblock, yield_now};
use rt::time::{Elapsed, Instant, Timestamp, sleep, sleep_until, timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn streams_carry_bytes_both_ways() {
    block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let echo = spawn("echo", async move {
            let (stream, _) = listener.accept().await.unwrap();
            let (mut read, mut write) = stream.into_split();
            tokio::io::copy(&mut read, &mut write).await.unwrap()
        });
        let mut stream = TcpStream::connect(&format!("localhost:{}", address.port())).await.unwrap();
        stream.set_nodelay(true).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
        stream.write_all(b"there and back").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        assert_eq!((bytes.as_slice(), echo.await), (&b"there and back"[..], Ok(14)));
    });
}

#[test]
fn datagrams_are_received_as_they_were_sent() {
    block_on(async {
        let (one, other) =
            (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        one.send_to(b"question", other.local_addr().unwrap()).await.unwrap();
        let mut buffer = [0; 4];
        let (length, from) = other.recv_from(&mut buffer).await.unwrap();
        assert_eq!((&buffer[..length], from), (&b"ques"[..], one.local_addr().unwrap()));
        other.connect(&from.to_string()).await.unwrap();
        other.send(b"yes").await.unwrap();
        assert_eq!(one.recv_from(&mut buffer).await.unwrap(), (3, other.local_addr().unwrap()));
    });
}

#[test]
fn refusals_and_unknown_names_are_errors() {
    block_on(async {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
        let refused = TcpStream::connect(&format!("127.0.0.1:{port}")).await;
        assert_eq!(refused.err().unwrap().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(lookup_host("127.0.0.1:1").await.unwrap(), ["127.0.0.1:1".parse().unwrap()]);
        assert!(TcpStream::connect("not an address").await.is_err());
    });
}

#[test]
fn port_is_in_use_until_its_listener_is_dropped() {
    block_on(async {
        let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = first.local_addr().unwrap().to_string();
        let second = TcpListener::bind(&address).await;
        assert_eq!(second.err().unwrap().kind(), ErrorKind::AddrInUse);
        drop(first);
        TcpListener::bind(&address).await.unwrap();
    });
}

#[test]
fn sleeps_and_timeouts_last_the_requested_duration() {
    block_on(async {
        let start = Instant::now();
        sleep(Duration::from_millis(20)).await;
        sleep_until(start + Duration::from_millis(30)).await;
        assert!(start.elapsed() >= Duration::from_millis(30));
        let never = timeout(Duration::from_millis(5), std::future::pending::<()>()).await;
        assert_eq!(never, Err(Elapsed));
        assert_eq!(timeout(Duration::ZERO, async { 7 }).await, Ok(7));
    });
}

#[test]
fn wall_clock_matches_system_time() {
    let system = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let ours = Timestamp::now().unix_ns;
    assert!(ours.abs_diff(system.as_nanos() as i64) < 1_000_000_000);
    assert_eq!(Instant::now() - (Instant::now() + Duration::from_secs(9)), Duration::ZERO);
}

#[test]
fn tasks_can_be_joined_and_aborted_and_report_panics() {
    block_on(async {
        assert_eq!(spawn("one", async { 1 }).await, Ok(1));
        let sleeping = spawn("sleeping", sleep(Duration::from_secs(1000)));
        yield_now().await;
        assert!(!sleeping.is_finished());
        sleeping.abort();
        assert!(sleeping.await.unwrap_err().is_cancelled());
        let panicking = spawn("panicking", async { panic!("as expected") });
        assert!(panicking.await.unwrap_err().is_panic());
        let (told, dropped) = tokio::sync::oneshot::channel::<()>();
        let held = spawn("held", async move {
            std::future::pending::<()>().await;
            drop(told);
        });
        drop(held.abort_on_drop());
        assert!(dropped.await.is_err(), "aborted when the handle was dropped");
        assert_eq!(unblock("work", || 6 * 7).await, 42);
    });
}

#[test]
fn a_supervised_task_that_panics_is_started_again_until_it_completes() {
    block_on(async {
        let mut starts = 0;
        let (told, mut seen) = tokio::sync::mpsc::unbounded_channel();
        let began = Instant::now();
        let task = supervise("component", move || {
            starts += 1;
            let (start, told) = (starts, told.clone());
            async move {
                told.send(start).unwrap();
                assert!(start > 1, "as expected");
            }
        });
        assert_eq!(task.await, Ok(()));
        assert_eq!((seen.recv().await, seen.recv().await, seen.recv().await), (Some(1), Some(2), None));
        assert!(began.elapsed() >= Duration::from_secs(1));
    });
}

/// Reports when it is dropped, and whether a panic dropped it.
struct DropReporter(mpsc::Sender<bool>);

impl Drop for DropReporter {
    fn drop(&mut self) {
        // The receiver is gone if the test has failed.
        let _ = self.0.send(std::thread::panicking());
    }
}

#[test]
fn task_with_blocking_work_is_dropped_without_a_panic_at_shutdown() {
    let (told, fates) = mpsc::channel();
    // Each shutdown interrupts the task at a different point; sometimes the runtime rejects its blocking work.
    for _ in 0..200 {
        let fate = DropReporter(told.clone());
        block_on(async {
            let (begin, begun) = tokio::sync::oneshot::channel();
            spawn("busy", async move {
                let _fate = fate;
                let _ = begin.send(());
                loop {
                    unblock("work", || ()).await;
                }
            });
            begun.await.unwrap();
        });
        assert!(!fates.recv().unwrap());
    }
}

#[test]
fn a_busy_pool_delays_no_other() {
    use rt::cpu::{Pool, cores};
    rt::task::block_on(async {
        let barrier = std::sync::Arc::new(std::sync::Barrier::new(Pool::Main.threads(cores()) + 1));
        let block = |_| {
            let barrier = barrier.clone();
            rt::task::spawn("blocked", async move { barrier.wait() })
        };
        let _blocked: Vec<_> = (0..Pool::Main.threads(cores())).map(block).collect();
        let name = async { std::thread::current().name().map(String::from) };
        let child = Pool::Consensus.enter(|| rt::task::spawn("parent", async { rt::task::spawn("child", name).await }));
        let name = child.await;
        barrier.wait();
        assert_eq!(name, Ok(Ok(Some("consensus".to_owned()))));
    });
}
