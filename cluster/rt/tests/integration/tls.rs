//! TLS streams over real sockets: which peers are accepted or rejected, and which identities are verified.

use rt::net::{TcpListener, TcpStream};
use rt::time::{Timestamp, timeout};
use rt::tls::{
    CertificateRequest, ClientTls, Pair, ServerCertificate, ServerTls, Subject, TlsError, Usage, Validity, authority,
    issue, read,
};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Returns a validity that began an hour ago and lasts `hours`.
fn validity(hours: i64) -> Validity {
    const HOUR_NS: i64 = 3_600_000_000_000;
    let from = Timestamp::now().unix_ns / 1_000_000_000 * 1_000_000_000 - HOUR_NS;
    Validity { from: Timestamp { unix_ns: from }, until: Timestamp { unix_ns: from + hours * HOUR_NS } }
}

fn wanted(common_name: &str, organization: Option<&str>, names: &[&str], usage: Usage) -> CertificateRequest {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    CertificateRequest {
        common_name: common_name.to_owned(),
        organization: organization.map(str::to_owned),
        names,
        usage,
    }
}

struct Cluster {
    authority: Pair,
    server: Pair,
}

impl Cluster {
    fn new(server_hours: i64) -> Self {
        let authority = authority("test-ca", validity(48)).unwrap();
        let server = wanted("server", None, &["localhost", "127.0.0.1", "::1"], Usage::Server);
        Self { server: issue(&authority, &server, validity(server_hours)).unwrap(), authority }
    }

    fn client(&self, name: &str, group: &str) -> Pair {
        issue(&self.authority, &wanted(name, Some(group), &[], Usage::Client), validity(24)).unwrap()
    }
}

/// Exchanges a message in each direction. Returns the client's subject and message as the server received them, and the
/// server's message as the client received it.
async fn exchange(
    server: ServerTls,
    client: ClientTls,
    host: &str,
) -> (io::Result<(Option<Subject>, String)>, io::Result<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("{host}:{}", listener.local_addr().unwrap().port());
    let serve = async {
        let mut stream = listener.accept().await?.0.secure(&server).await?;
        let mut heard = [0; 4];
        stream.read_exact(&mut heard).await?;
        stream.write_all(b"pong").await?;
        stream.shutdown().await?;
        let refused = if stream.is_certificate_refused() { " (refused)" } else { "" };
        Ok((stream.peer_subject().cloned(), format!("{}{refused}", String::from_utf8_lossy(&heard))))
    };
    let ask = async {
        let mut stream = TcpStream::connect_secured(&address, &client).await?;
        stream.write_all(b"ping").await?;
        stream.flush().await?;
        let mut heard = String::new();
        stream.read_to_string(&mut heard).await?;
        Ok(heard)
    };
    tokio::join!(serve, ask)
}

fn run(
    server: ServerTls,
    client: ClientTls,
    host: &str,
) -> (io::Result<(Option<Subject>, String)>, io::Result<String>) {
    rt::task::block_on(exchange(server, client, host))
}

#[test]
fn server_identifies_a_client_by_its_certificate() {
    let cluster = Cluster::new(24);
    let server = ServerTls::new(&cluster.server, &cluster.authority.certificate).unwrap();
    let pair = cluster.client("system:node:n1", "system:nodes");
    let client = ClientTls::new(&cluster.authority.certificate, Some(&pair)).unwrap();
    let (served, heard) = run(server, client, "127.0.0.1");
    let (subject, said) = served.unwrap();
    let subject = subject.expect("the client shows a certificate");
    assert_eq!((subject.common_name.as_str(), said.as_str()), ("system:node:n1", "ping"));
    assert_eq!(subject.organizations, ["system:nodes"]);
    assert_eq!(heard.unwrap(), "pong");
}

#[test]
fn client_without_a_certificate_is_served_anonymously() {
    let cluster = Cluster::new(24);
    let server = ServerTls::new(&cluster.server, &cluster.authority.certificate).unwrap();
    let client = ClientTls::new(&cluster.authority.certificate, None).unwrap();
    let (served, heard) = run(server, client, "localhost");
    assert_eq!(served.unwrap().0, None);
    assert_eq!(heard.unwrap(), "pong");
}

#[test]
fn client_certificate_of_another_authority_is_anonymous() {
    let (cluster, other) = (Cluster::new(24), Cluster::new(24));
    let admin = wanted("admin", Some("system:masters"), &[], Usage::Client);
    let expired = issue(&cluster.authority, &admin, validity(0)).unwrap();
    for pair in [other.client("admin", "system:masters"), expired] {
        let server = ServerTls::new(&cluster.server, &cluster.authority.certificate).unwrap();
        let client = ClientTls::new(&cluster.authority.certificate, Some(&pair)).unwrap();
        let (served, heard) = run(server, client, "127.0.0.1");
        assert_eq!(served.unwrap(), (None, "ping (refused)".to_owned()));
        // It may still prove its identity by a token.
        assert_eq!(heard.unwrap(), "pong");
    }
}

#[test]
fn renewal_applies_to_all_clones() {
    let (expired, fresh) = (Cluster::new(0), Cluster::new(24));
    let server = ServerTls::new(&expired.server, &expired.authority.certificate).unwrap();
    let client = ClientTls::new(&expired.authority.certificate, None).unwrap();
    let (servers, clients) = (server.clone(), client.clone());
    assert!(run(servers.clone(), clients.clone(), "127.0.0.1").1.is_err());
    server.renew(&ServerTls::new(&fresh.server, &fresh.authority.certificate).unwrap());
    client.renew(&ClientTls::new(&fresh.authority.certificate, None).unwrap());
    assert_eq!(run(servers, clients, "127.0.0.1").1.unwrap(), "pong");
}

#[test]
fn server_is_trusted_only_with_a_valid_certificate_for_its_name_and_authority() {
    let (cluster, other, expired) = (Cluster::new(24), Cluster::new(24), Cluster::new(0));
    let ask = |cluster: &Cluster, trusted: &Cluster, host: &str| {
        let server = ServerTls::new(&cluster.server, &cluster.authority.certificate).unwrap();
        run(server, ClientTls::new(&trusted.authority.certificate, None).unwrap(), host).1.map_err(|error| error.kind())
    };
    assert_eq!(ask(&cluster, &cluster, "127.0.0.1").unwrap(), "pong");
    assert_eq!(ask(&cluster, &other, "127.0.0.1"), Err(io::ErrorKind::InvalidData));
    assert_eq!(ask(&expired, &expired, "127.0.0.1"), Err(io::ErrorKind::InvalidData));
    let elsewhere = issue(&cluster.authority, &wanted("server", None, &["127.0.0.9"], Usage::Server), validity(24));
    let elsewhere = Cluster { authority: cluster.authority.clone(), server: elsewhere.unwrap() };
    assert_eq!(ask(&elsewhere, &cluster, "127.0.0.1"), Err(io::ErrorKind::InvalidData));
}

#[test]
fn server_selects_its_certificate_by_sni() {
    // A client that trusts only one certificate's authority succeeds only if the server presented that certificate.
    let (whole, wildcard, otherwise) = (Cluster::new(24), Cluster::new(24), Cluster::new(24));
    let certificate = |cluster: &Cluster| ServerCertificate::new(&cluster.server).unwrap();
    let shows = |names: &[(&str, &Cluster)], shown: &Cluster| {
        let names = names.iter().map(|(name, cluster)| ((*name).to_owned(), certificate(cluster))).collect();
        let server = ServerTls::by_name(names, certificate(&otherwise)).unwrap();
        run(server, ClientTls::new(&shown.authority.certificate, None).unwrap(), "localhost").1.is_ok()
    };
    assert!(shows(&[("localhost", &whole), ("other", &wildcard)], &whole));
    assert!(shows(&[("other", &whole), ("*.localhost", &wildcard)], &otherwise));
    assert!(!shows(&[("localhost", &whole)], &otherwise));
}

#[test]
fn server_certificate_reports_the_hosts_it_covers() {
    let cluster = Cluster::new(24);
    let names = wanted("a.example.com", None, &["b.example.com", "*.c.example.com"], Usage::Server);
    let pair = issue(&cluster.authority, &names, validity(24)).unwrap();
    let certificate = ServerCertificate::new(&pair).unwrap();
    let hosts = ["a.example.com", "b.example.com", "*.example.com", "x.c.example.com", "*.c.example.com", "", "*"];
    let named: Vec<_> = hosts.into_iter().filter(|host| certificate.names(host)).collect();
    assert_eq!(named, ["b.example.com", "x.c.example.com", "*.c.example.com"]);
    let foreign_key = Pair { key: cluster.server.key, ..pair };
    assert!(matches!(ServerCertificate::new(&foreign_key), Err(TlsError::Malformed(_))));
}

#[test]
fn issued_certificate_has_the_requested_fields() {
    let authority = authority("test-ca", validity(48)).unwrap();
    let names = ["localhost", "kubernetes.default.svc", "127.0.0.1", "fd00::1"];
    let validity = validity(24);
    let pair = issue(&authority, &wanted("kube-apiserver", Some("group"), &names, Usage::Peer), validity).unwrap();
    let certificate = read(&pair.certificate).unwrap();
    assert_eq!(certificate.subject.common_name, "kube-apiserver");
    assert_eq!(certificate.subject.organizations, ["group"]);
    assert_eq!(certificate.names, names);
    assert_eq!(certificate.validity, validity);
    assert_eq!(read(&authority.certificate).unwrap().subject.common_name, "test-ca");
}

#[test]
fn an_authoritys_hash_is_that_of_its_public_key() {
    // Created with openssl, like the hash: `openssl pkey -pubin -outform der | sha256sum`.
    let pem = include_str!("../data/ca.pem");
    assert_eq!(rt::tls::public_key_hash(pem).unwrap(), include_str!("../data/ca.hash").trim());
    assert_eq!(read(pem).unwrap().subject.organizations, ["one", "two"]);
}

#[test]
fn malformed_certificate_is_rejected_with_a_message() {
    let pair = Pair { certificate: "none".into(), key: "none".into() };
    assert!(matches!(ServerTls::new(&pair, "none"), Err(TlsError::Malformed(_))));
    assert!(matches!(ClientTls::new("none", None), Err(TlsError::Malformed(_))));
    assert!(matches!(read("none"), Err(TlsError::Malformed(_))));
    assert!(!format!("{pair:?}").contains("key"), "a key must not be shown");
}

#[test]
fn written_data_is_sent_without_a_flush() {
    const SHORT_WAIT: Duration = Duration::from_millis(200);
    let cluster = Cluster::new(24);
    let server = ServerTls::new(&cluster.server, &cluster.authority.certificate).unwrap();
    let client = ClientTls::new(&cluster.authority.certificate, None).unwrap();
    rt::task::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accept = async { listener.accept().await.unwrap().0.secure(&server).await.unwrap() };
        let (accepted, connected) = tokio::join!(accept, TcpStream::connect_secured(&address, &client));
        let (mut theirs, _their_writer) = accepted.into_split();
        let (mut reader, mut writer) = connected.unwrap().into_split();
        // The peer does not read until the socket is full. Some data is then in rustls' buffer, from which only this
        // process can send it.
        let mut written = 0;
        while let Ok(n) = timeout(SHORT_WAIT, writer.write(&[7; 4096])).await {
            written += n.unwrap();
        }
        // Like a cluster member, the task then waits for a response and never flushes.
        let wait = async { drop(reader.read(&mut [0; 8]).await) };
        let read = async {
            let mut bytes = vec![0; written];
            timeout(needs::TIMEOUT, theirs.read_exact(&mut bytes)).await.expect("all of it comes").unwrap();
            bytes
        };
        let bytes = tokio::select! {
            biased;
            bytes = read => bytes,
            () = wait => panic!("there is no answer"),
        };
        assert!(bytes.iter().all(|byte| *byte == 7));
    });
}

#[test]
fn tunnelled_connection_is_secured() {
    let cluster = Cluster::new(24);
    let server = ServerTls::new(&cluster.server, &cluster.authority.certificate).unwrap();
    rt::task::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serve = async {
            let mut stream = listener.accept().await.unwrap().0.secure(&server).await.unwrap();
            stream.write_all(b"pong").await.unwrap();
            stream.shutdown().await.unwrap();
        };
        let ask = async {
            let stream = TcpStream::connect(&address).await.unwrap();
            let mut stream = ClientTls::without_verification().unwrap().secure(&address, stream).await.unwrap();
            let mut heard = String::new();
            stream.read_to_string(&mut heard).await.unwrap();
            heard
        };
        assert_eq!(tokio::join!(serve, ask).1, "pong");
    });
}

#[test]
fn only_the_pinned_authority_is_trusted() {
    let (cluster, other) = (Cluster::new(24), Cluster::new(24));
    let hash = rt::tls::public_key_hash(&cluster.authority.certificate).unwrap();
    let ask = |shown: String| {
        let pair = Pair { certificate: shown, key: cluster.server.key.clone() };
        let server = ServerTls::new(&pair, &cluster.authority.certificate).unwrap();
        run(server, ClientTls::pinned(&hash).unwrap(), "127.0.0.1").1.map_err(|error| error.kind())
    };
    let own = &cluster.server.certificate;
    assert_eq!(ask(format!("{own}{}", cluster.authority.certificate)).unwrap(), "pong");
    assert_eq!(ask(own.clone()), Err(io::ErrorKind::InvalidData));
    assert_eq!(ask(format!("{own}{}", other.authority.certificate)), Err(io::ErrorKind::InvalidData));
    // The server's chain has the pinned authority, but another one signed the server's certificate.
    let foreign =
        issue(&other.authority, &wanted("server", None, &["127.0.0.1"], Usage::Server), validity(24)).unwrap();
    let pair = Pair {
        certificate: format!("{}{}", foreign.certificate, cluster.authority.certificate),
        key: foreign.key.clone(),
    };
    let server = ServerTls::new(&pair, &cluster.authority.certificate).unwrap();
    assert!(run(server, ClientTls::pinned(&hash).unwrap(), "127.0.0.1").1.is_err());
}

#[test]
fn connection_closes_when_the_client_authority_is_no_longer_trusted() {
    let (old, new) = (Cluster::new(24), Cluster::new(24));
    let both = format!("{}{}", old.authority.certificate, new.authority.certificate);
    let server = ServerTls::new(&new.server, &both).unwrap();
    rt::task::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connect = async |pair: Option<Pair>| {
            let client = ClientTls::new(&both, pair.as_ref()).unwrap();
            let accept = async { listener.accept().await.unwrap().0.secure(&server).await.unwrap() };
            let (accepted, connected) = tokio::join!(accept, TcpStream::connect_secured(&address, &client));
            (accepted, connected.unwrap())
        };
        let (mut idle, _client) = connect(Some(old.client("ann", "dev"))).await;
        let others = [connect(Some(new.client("bob", "dev"))).await, connect(None).await];
        let retire = async { server.renew(&ServerTls::new(&new.server, &new.authority.certificate).unwrap()) };
        let (read, ()) = tokio::join!(timeout(needs::TIMEOUT, idle.read_u8()), retire);
        assert_eq!(read.unwrap().unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert!(idle.write_u8(1).await.is_err());
        for (mut accepted, mut client) in others {
            client.write_u8(7).await.unwrap();
            assert_eq!(accepted.read_u8().await.unwrap(), 7);
        }
    });
}

/// Runs openssl in a new directory. Returns the authority `ca.crt`, and the pair `tls.crt` and `tls.key`.
fn openssl(authority_curve: &str, key: &str, signing: &str, extensions: &str) -> (String, Pair) {
    needs::programs(&["openssl"]);
    let script = format!(
        "set -e; dir=$(mktemp -d); trap 'rm -r $dir' EXIT; cd $dir
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{authority_curve} -nodes -subj /CN=ca -keyout ca.key \
         -out ca.crt
         openssl {key} -out tls.key
         printf '{extensions}' >extensions
         openssl req -new -key tls.key -subj /CN=localhost | openssl x509 -req -CA ca.crt -CAkey ca.key {signing} -out \
         tls.crt
         cat ca.crt; echo @; cat tls.crt; echo @; cat tls.key"
    );
    let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let [authority, certificate, key] = text.split('@').collect::<Vec<_>>()[..] else {
        panic!("{}", String::from_utf8_lossy(&output.stderr))
    };
    (authority.to_owned(), Pair { certificate: certificate.to_owned(), key: key.to_owned() })
}

fn connects(pair: &Pair, client: ClientTls, host: &str) -> bool {
    let server = ServerTls::by_name([].into(), ServerCertificate::new(pair).unwrap()).unwrap();
    rt::task::block_on(exchange(server, client, host)).1.is_ok()
}

const P256_KEY: &str = "ecparam -genkey -name prime256v1";

#[test]
#[ignore = "needs openssl"]
fn outside_servers_may_have_the_certificates_that_go_accepts() {
    for (curve, key, hash, extension, is_valid) in [
        ("P-256", "ecparam -genkey -name secp521r1", "sha256", "", true),
        ("P-521", "genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-521", "sha512", "", true),
        ("P-521", P256_KEY, "sha256", "", true),
        ("P-521", P256_KEY, "sha384", "", true),
        ("P-256", P256_KEY, "sha512", "", true),
        ("P-384", P256_KEY, "sha512", "", true),
        ("P-256", P256_KEY, "sha256", "basicConstraints=critical,CA:TRUE", true),
        ("P-256", P256_KEY, "sha256", "basicConstraints=CA:TRUE\nextendedKeyUsage=clientAuth", false),
    ] {
        let extensions = format!("subjectAltName=IP:127.0.0.1\n{extension}");
        let make = || openssl(curve, key, &format!("-{hash} -extfile extensions"), &extensions);
        let ((authority, pair), (namesake, _)) = (make(), make());
        let attempts = [(&authority, "127.0.0.1"), (&authority, "localhost"), (&namesake, "127.0.0.1")];
        let results = attempts.map(|(trusted, host)| connects(&pair, ClientTls::for_others(trusted).unwrap(), host));
        assert_eq!(results, [is_valid, false, false], "{curve} {key} {hash} {extension}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_certificate_without_extensions_is_served_with_its_own_key_only() {
    // OpenSSL before 3.2 makes these of version 1.
    let [(_, pair), (_, other)] = [(); 2].map(|()| openssl("P-256", P256_KEY, "", ""));
    assert_eq!(read(&pair.certificate).unwrap().subject.common_name, "localhost");
    assert!(connects(&pair, ClientTls::without_verification().unwrap(), "127.0.0.1"));
    assert!(ServerCertificate::new(&Pair { key: other.key, ..pair }).is_err());
}
