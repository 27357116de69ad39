//! The sockets of the name server, and the way of a question from its bytes to those of the answer.
//!
//! ```text
//! datagram, stream ──▶ Query::receive ──▶ Zone::answer ──▶ Query::answer
//!                                              └─ Elsewhere ──▶ Forwarder::ask ──┘
//! ```
//!
//! Questions about the cluster are answered in order, in the loop that reads them. Those that wait for other servers
//! are futures beside that loop.

use crate::cache::Key;
use crate::clients::Clients;
use crate::exchange::{read_message, write_message};
use crate::forward::Forwarder;
use crate::message::{Code, Record, Response};
use crate::name::Name;
use crate::query::{Query, Received, Transport};
use crate::view::DnsView;
use crate::zone::{Answer, Zone};
use futures::future::abortable;
use futures::stream::{FuturesUnordered, StreamExt};
use rt::lock;
use rt::net::{TcpListener, TcpStream, UdpSocket};
use rt::random::Random;
use rt::time::{sleep, timeout};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longest query over UDP. Real ones have a name and a few options.
const QUERY_BYTES: usize = 4096;
/// Most TCP connections to one address at a time. The 110 pods of a full node cannot use them up, since each has a limit.
const CONNECTIONS: usize = 8192;
/// Time between two looks whether the zone is complete, while another process answers.
const TAKE_OVER_EVERY: Duration = Duration::from_millis(20);
/// Time that a TCP client has for its next query, and to take an answer.
const IDLE: Duration = Duration::from_secs(10);
/// Pause after a failure of a socket, such as a lack of open files.
const PAUSE: Duration = Duration::from_millis(100);
/// Attempts to find a port that is free for both UDP and TCP, if any port will do.
const PORTS_TRIED: usize = 10;

/// What all sockets share.
pub(crate) struct Server {
    pub zone: Mutex<Zone>,
    pub forwarder: Arc<Forwarder>,
    pub random: Mutex<Random>,
    pub view: Arc<DnsView>,
}

/// What becomes of a message.
enum Begun {
    Ignored,
    Answered(Vec<u8>),
    /// Others have to be asked for `name`, to which `aliases` lead.
    Elsewhere {
        query: Query,
        aliases: Vec<Record>,
        name: Name,
    },
}

impl Server {
    /// Answers a message, as far as that takes no time.
    fn begin(&self, message: &[u8], transport: Transport) -> Begun {
        let query = match Query::receive(message, transport) {
            Received::Ignored => return Begun::Ignored,
            Received::Refused(code, answer) => {
                self.count(code);
                return Begun::Answered(answer);
            }
            Received::Query(query) => query,
        };
        let turn = lock(&self.random).next_u64();
        let answer = lock(&self.zone).answer(query.question(), turn);
        match answer {
            Answer::Here(response) => Begun::Answered(self.finish(&query, response)),
            Answer::Elsewhere { aliases, name } => Begun::Elsewhere { query, aliases, name },
        }
    }

    /// Answers a query for which others have to be asked.
    async fn forward(&self, client: IpAddr, query: Query, aliases: Vec<Record>, name: Name) -> Vec<u8> {
        let key = Key {
            name,
            kind: query.question().kind,
            dnssec: query.wants_dnssec(),
            checking_disabled: query.checks_itself(),
        };
        let mut response = self.forwarder.ask(client, key).await;
        if !aliases.is_empty() {
            // The aliases are not signed.
            response.authenticated = false;
            response.answers.splice(0..0, aliases);
        }
        self.finish(&query, response)
    }

    fn finish(&self, query: &Query, response: Response) -> Vec<u8> {
        self.count(response.code);
        query.answer(response)
    }

    fn count(&self, code: Code) {
        self.view.count(|status| status.answers.entry(code).or_default());
    }

    /// Answers datagrams for ever.
    pub async fn serve_udp(self: Arc<Self>, socket: UdpSocket) -> Infallible {
        let (server, mut buffer) = (&*self, vec![0; QUERY_BYTES]);
        // Bounded by the forwarder: beyond its limit it answers at once.
        let mut waiting = FuturesUnordered::new();
        loop {
            let (answer, to) = tokio::select! {
                biased;
                Some(answered) = waiting.next() => answered,
                received = socket.recv_from(&mut buffer) => match received {
                    Ok((length, from)) => match server.begin(&buffer[..length], Transport::Udp) {
                        Begun::Ignored => continue,
                        Begun::Answered(answer) => (answer, from),
                        Begun::Elsewhere { query, aliases, name } => {
                            waiting.push(async move { (server.forward(from.ip(), query, aliases, name).await, from) });
                            continue;
                        }
                    },
                    // That a client is gone is told here, too.
                    Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => continue,
                    Err(error) => {
                        tracing::warn!(%error, "cannot receive DNS queries");
                        sleep(PAUSE).await;
                        continue;
                    }
                },
            };
            if let Err(error) = socket.send_to(&answer, to).await {
                tracing::debug!(%error, %to, "cannot send a DNS answer");
            }
        }
    }

    /// Answers TCP connections for ever.
    pub async fn serve_tcp(self: Arc<Self>, listener: TcpListener) -> Infallible {
        let (mut connections, mut clients) = (FuturesUnordered::new(), Clients::new());
        loop {
            tokio::select! {
                biased;
                Some((client, number)) = connections.next() => clients.remove(client, number),
                accepted = listener.accept(), if connections.len() < CONNECTIONS => match accepted {
                    Ok((stream, from)) => {
                        let (conversation, handle) = abortable(self.converse(stream, from.ip()));
                        let (number, displaced) = clients.add(from.ip(), handle);
                        if let Some(oldest) = displaced {
                            oldest.abort();
                        }
                        connections.push(async move {
                            // How it ends is the client's business.
                            let _ = conversation.await;
                            (from.ip(), number)
                        });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept DNS connections");
                        sleep(PAUSE).await;
                    }
                },
            }
        }
    }

    /// Answers the queries of a connection one after the other, until the client is idle, gone or talks nonsense.
    async fn converse(&self, stream: TcpStream, client: IpAddr) -> io::Result<()> {
        let (mut reader, mut writer) = stream.into_split();
        loop {
            let message = timeout(IDLE, read_message(&mut reader)).await.map_err(|_| io::ErrorKind::TimedOut)??;
            let answer = match self.begin(&message, Transport::Tcp) {
                Begun::Ignored => return Err(io::ErrorKind::InvalidData.into()),
                Begun::Answered(answer) => answer,
                Begun::Elsewhere { query, aliases, name } => self.forward(client, query, aliases, name).await,
            };
            timeout(IDLE, write_message(&mut writer, &answer)).await.map_err(|_| io::ErrorKind::TimedOut)??;
        }
    }
}

/// Listens on an address by UDP and TCP. Port 0 selects a port that is free for both. If one of `predecessors` has the
/// address, it answers alone until this server knows the cluster's names too.
pub(crate) async fn listen(
    address: SocketAddr,
    predecessors: &[u32],
    view: &DnsView,
) -> io::Result<(UdpSocket, TcpListener, SocketAddr)> {
    while !predecessors.is_empty() && !view.status().synced {
        match listen_once(address, &[]).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => sleep(TAKE_OVER_EVERY).await,
            other => return other,
        }
    }
    for _ in 1..PORTS_TRIED {
        match listen_once(address, predecessors).await {
            Err(error) if address.port() == 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            other => return other,
        }
    }
    listen_once(address, predecessors).await
}

async fn listen_once(address: SocketAddr, owners: &[u32]) -> io::Result<(UdpSocket, TcpListener, SocketAddr)> {
    let socket = UdpSocket::bind_or_share(address, owners).await?;
    let address = socket.local_addr()?;
    let listener = TcpListener::bind_or_share(address, owners).await?;
    Ok((socket, listener, address))
}
