//! Shell scripts that act as network servers, for containers with the image of [`BUSYBOX`].
//!
//! [`BUSYBOX`]: crate::manifests::BUSYBOX

/// Handles one request. The request line is written to the container's log.
const ANSWER: &str = r#"#!/bin/sh
read -r method path version
echo "$method $path" >&2
length=0
while read -r name value && [ ${#name} -gt 1 ]; do
  case $name in [Cc]ontent-[Ll]ength:) length=${value%?} ;; esac
done
[ "$length" -eq 0 ] || head -c "$length" >>/tmp/received
status='200 OK'
body=DEFAULT
case $path in
  /read) body=$(cat /tmp/received) ;;
  /healthz)
    body=ok
    if [ $(($(date +%s) - $(cat /tmp/started))) -gt 10 ]; then status='500 Internal Server Error'; fi ;;
esac
printf 'HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n' "$status" ${#body}
[ "$method" = HEAD ] || printf %s "$body"
"#;

/// Returns a script that serves HTTP at a port and logs each request.
///
/// | path | response |
/// |---|---|
/// | `/read` | all that was sent to any path with `POST` |
/// | `/healthz` | `ok` for ten seconds, and then the status 500 |
/// | any other | the name of the host |
pub fn http(port: u16) -> String {
    http_with_body(port, "$(hostname)")
}

/// Like [`http`], but any other path returns `body`, a shell word that may use `$method` and `$path`.
pub fn http_with_body(port: u16, body: &str) -> String {
    let answer = ANSWER.replace("DEFAULT", body);
    format!(
        "date +%s >/tmp/started; >/tmp/received; cat >/tmp/answer <<'END'\n{answer}END\nchmod +x /tmp/answer; \
         exec nc -ll -p {port} -e /tmp/answer"
    )
}

/// Handles one gRPC health check: HTTP/2 frames of settings, headers, a `SERVING` message, and the status 0.
const HEALTHY: &str = r#"#!/bin/sh
bytes() { dd bs=1 count="$1" 2>/dev/null; }
bytes 24 >/dev/null
while :; do
  set -- $(bytes 9 | hexdump -v -e '1/1 "%d "')
  [ $# = 9 ] || exit
  bytes $(($1 * 65536 + $2 * 256 + $3)) >/dev/null
  [ "$4" != 1 ] || break
done
printf '\000\000\000\004\000\000\000\000\000\000\000\000\004\001\000\000\000\000'
printf '\000\000\024\001\004\000\000\000\001\210\017\020\020application/grpc'
printf '\000\000\007\000\000\000\000\000\001\000\000\000\000\002\010\001'
printf '\000\000\017\001\005\000\000\000\001\000\013grpc-status\0010'
exec cat >/dev/null
"#;

/// Returns a script that serves gRPC health checks at a port.
pub fn healthy_grpc(port: u16) -> String {
    format!("cat >/tmp/healthy <<'END'\n{HEALTHY}END\nchmod +x /tmp/healthy; exec nc -ll -p {port} -e /tmp/healthy")
}

/// Returns a script that serves the name of the host at a port, to many clients at the same time.
pub fn hostname(port: u16) -> String {
    format!("mkdir -p /tmp/www; hostname >/tmp/www/index.html; exec httpd -f -p {port} -h /tmp/www")
}

/// Returns a script that serves an HTML page at each of these ports, for containers with the image of [`SOCAT`]. Pages
/// with `tls` use the certificate and key in `/certificate/both.pem`.
pub fn pages(pages: &[Page]) -> String {
    let mut script = String::new();
    for &Page { port, tls, text } in pages {
        let listen = if tls { "OPENSSL-LISTEN" } else { "TCP-LISTEN" };
        let options = if tls { ",cert=/certificate/both.pem,verify=0" } else { "" };
        let length = text.len();
        script += &format!(
            "cat >/tmp/page-{port} <<'END'\n#!/bin/sh\n\
             while read -r line && [ ${{#line}} -gt 1 ]; do :; done\n\
             printf 'HTTP/1.1 200 OK\\r\\nConnection: close\\r\\nContent-Type: text/html\\r\\n'\n\
             printf 'Content-Length: {length}\\r\\n\\r\\n%s' '{text}'\nEND\n\
             chmod +x /tmp/page-{port}; socat {listen}:{port},fork,reuseaddr{options} EXEC:/tmp/page-{port} &\n"
        );
    }
    script + "wait"
}

/// The page that is served at a port.
#[derive(Clone, Copy, Debug)]
pub struct Page {
    pub port: u16,
    pub tls: bool,
    pub text: &'static str,
}

/// Image of containers that support UDP and TLS. It has busybox, too.
pub const SOCAT: &str = "alpine/socat:1";

/// Returns a script that replies to each datagram at a port with the host name, for containers with the image of
/// [`SOCAT`].
pub fn hostname_by_udp(port: u16) -> String {
    format!("exec socat UDP-RECVFROM:{port},fork EXEC:hostname")
}
