//! Container images for the pods of a trial: busybox with a script that behaves like the hollow containers of the same
//! names.
//!
//! | image | behaviour |
//! |---|---|
//! | `hollow/web:VERSION` | answers HTTP requests and gRPC health checks on port 8080; exits with 0 on SIGTERM |
//! | `hollow/job:1` | exits with `HOLLOW_EXIT_CODE` after `HOLLOW_RUN_MS`; with 143 on SIGTERM |
//! | `hollow/sleep:1` | serves nothing; runs until SIGTERM |
//! | `hollow/crash:1`, `hollow/fail:1` | serves nothing; exits with 1 after 1 s or 5 s |
//! | `hollow/hang:1` | the same as `hollow/sleep:1`, so its probes fail |
//! | `busybox:1` | exits immediately |
//! | `hollow/missing:VERSION` | does not exist |
//!
//! All of them log when they start to handle SIGTERM and when they receive it: see [`crate::witness`].

use crate::process::Error;
use crate::runtime::BUSYBOX;
use hmac_sha256::Hash;
use serde_json::json;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

/// Line that a program logs once it handles SIGTERM.
pub(crate) const HANDLES_SIGTERM: &str = "listening for SIGTERM";
/// Line that a program logs when it receives SIGTERM.
pub(crate) const RECEIVED_SIGTERM: &str = "asked to end";

/// Busybox applets that the scripts use.
const APPLETS: [&str; 6] = ["sh", "cat", "dd", "hexdump", "nc", "sleep"];

/// The script that runs as PID 1 of every container. The kernel delivers only signals that PID 1 has a handler for, so
/// the script installs its handler first.
const PROGRAM: &str = r#"#!/bin/sh
code=0
[ -z "$HOLLOW_RUN_MS" ] || code=143
trap 'echo "ASKED"; exit $code' TERM
echo "LISTENS"
if [ -n "$HOLLOW_RUN_MS" ]; then
  sleep $((HOLLOW_RUN_MS / 1000)) &
  wait $!
  exit ${HOLLOW_EXIT_CODE:-0}
fi
while [ -n "$HOLLOW_SERVES_NOTHING" ]; do
  sleep 3600 &
  wait $!
done
nc -ll -p 8080 -e /answer &
wait $!
exit 1
"#;

/// Serves one connection: any HTTP/1.1 request, or one gRPC health check as soon as the HEADERS frame of its call has
/// arrived. The SETTINGS frame goes out at once, because Go's client waits for it.
const RESPONDER: &str = r#"#!/bin/sh
read -r method rest
if [ "$method" != PRI ]; then
  while read -r line && [ ${#line} -gt 1 ]; do :; done
  printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s\n' $((${#VERSION} + 1)) "$VERSION"
  exit
fi
bytes() { dd bs=1 count="$1" 2>/dev/null; }
exec 3<"${0%/*}/healthy"
bytes 9 <&3
bytes 8 >/dev/null
while :; do
  set -- $(bytes 9 | hexdump -v -e '1/1 "%d "')
  [ $# = 9 ] || exit
  bytes $(($1 * 65536 + $2 * 256 + $3)) >/dev/null
  [ "$4" != 1 ] || break
done
cat <&3
exec cat >/dev/null
"#;

/// Returns the HTTP/2 response to a gRPC health check on the first stream of a connection (RFC 9113, 4.1; gRPC over
/// HTTP2). Each frame starts with its length, type, flags and stream.
fn healthy() -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap_or(u8::MAX);
        [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // Entry 8 of the static table is `:status: 200`, entry 31 is `content-type`.
    let head = [&[0x88, 0x0f, 16, 16], &b"application/grpc"[..]].concat();
    let status = [&[0, 11], &b"grpc-status"[..], &[1], b"0"].concat();
    [
        // SETTINGS: none of its own, and an acknowledgement of the client's.
        frame(4, 0, 0, &[]),
        frame(4, 1, 0, &[]),
        frame(1, 4, 1, &head),
        // A message of two bytes: `status` is SERVING.
        frame(0, 0, 1, &[0, 0, 0, 0, 2, 8, 1]),
        frame(1, 5, 1, &status),
    ]
    .concat()
}

/// Writes an archive in the format of `docker save`. One image is tagged with all versions up to `versions`; the others
/// differ from it only in an environment variable. The source files are left in a directory next to the archive.
///
/// # Errors
/// Fails if a file cannot be written or `tar` fails.
pub(crate) fn make(archive: &Path, versions: u32) -> Result<(), Error> {
    let made = write(&archive.with_extension(""), versions, archive);
    made.map_err(Error::machine(format!("cannot create {}", archive.display())))
}

fn write(directory: &Path, versions: u32, archive: &Path) -> io::Result<()> {
    let root = directory.join("root");
    fs::create_dir_all(root.join("bin"))?;
    fs::copy(BUSYBOX, root.join("bin/busybox"))?;
    for applet in APPLETS {
        symlink("busybox", root.join("bin").join(applet))?;
    }
    fs::write(root.join("healthy"), healthy())?;
    let program = PROGRAM.replace("ASKED", RECEIVED_SIGTERM).replace("LISTENS", HANDLES_SIGTERM);
    for (name, script) in [("program", program.as_str()), ("answer", RESPONDER)] {
        fs::write(root.join(name), script)?;
        fs::set_permissions(root.join(name), fs::Permissions::from_mode(0o755))?;
    }
    let layer = directory.join("layer.tar");
    tar(&root, &layer, &["."])?;
    let diff_id = format!("sha256:{}", digest(&fs::read(&layer)?));
    let web = (1..=versions).map(|version| format!("docker.io/hollow/web:{version}"));
    let hollow = |name: &str| format!("docker.io/hollow/{name}:1");
    let images = [
        ("config.json", "", web.chain([hollow("job")]).collect()),
        ("sleep.json", "HOLLOW_SERVES_NOTHING=1", vec![hollow("sleep"), hollow("hang")]),
        ("crash.json", "HOLLOW_RUN_MS=1000 HOLLOW_EXIT_CODE=1", vec![hollow("crash")]),
        ("fail.json", "HOLLOW_RUN_MS=5000 HOLLOW_EXIT_CODE=1", vec![hollow("fail")]),
        ("busybox.json", "HOLLOW_RUN_MS=0", vec!["docker.io/library/busybox:1".to_owned()]),
    ];
    let mut manifest = Vec::new();
    for (file, variables, names) in &images {
        let environment: Vec<&str> = ["PATH=/bin"].into_iter().chain(variables.split_whitespace()).collect();
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "config": {"Entrypoint": ["/program"], "Env": environment, "WorkingDir": "/"},
            "rootfs": {"type": "layers", "diff_ids": [diff_id]},
        });
        fs::write(directory.join(file), config.to_string())?;
        manifest.push(json!({"Config": file, "RepoTags": names, "Layers": ["layer.tar"]}));
    }
    fs::write(directory.join("manifest.json"), json!(manifest).to_string())?;
    let configs = images.iter().map(|(file, ..)| *file);
    tar(directory, archive, &["manifest.json", "layer.tar"].into_iter().chain(configs).collect::<Vec<_>>())
}

fn tar(directory: &Path, archive: &Path, files: &[&str]) -> io::Result<()> {
    let mut command = Command::new("tar");
    command.args(["--owner=0", "--group=0", "--create", "--file"]).arg(archive).arg("--directory").arg(directory);
    let output = command.args(files).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(Hash::hash(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Pid, Signal, kill_process};
    use std::io::{BufRead, BufReader, Read, Write};
    use std::process::{Child, Stdio};

    /// The files of the image, in a directory that is removed on drop.
    struct Image(tempfile::TempDir);

    impl Image {
        fn new() -> Self {
            needs::programs(&[BUSYBOX, "tar"]);
            let image = Self(tempfile::tempdir().unwrap());
            make(&image.0.path().join("images.tar"), 2).unwrap();
            image
        }

        fn run(&self, script: &str) -> Child {
            let root = self.0.path().join("images/root");
            let mut command = Command::new(root.join("bin/sh"));
            command.arg(root.join(script)).env_clear().env("PATH", root.join("bin"));
            command.env("VERSION", "7").env("HOLLOW_RUN_MS", "20000");
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
        }

        fn respond(&self, request: &[u8]) -> Vec<u8> {
            let mut child = self.run("answer");
            child.stdin.take().unwrap().write_all(request).unwrap();
            let mut respond = Vec::new();
            child.stdout.take().unwrap().read_to_end(&mut respond).unwrap();
            child.wait().unwrap();
            respond
        }
    }

    #[test]
    #[ignore = "needs busybox"]
    fn a_server_responds_to_http_and_grpc() {
        let image = Image::new();
        let respond = image.respond(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n");
        let expected = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n7\n";
        assert_eq!(String::from_utf8(respond).unwrap(), expected);
        // A SETTINGS frame of six bytes comes first, and the call's message last.
        let frames = [&[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0], &[0, 0, 1, 1, 4, 0, 0, 0, 1, 0x83][..], &[0; 14]];
        let call = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frames.concat()[..]].concat();
        assert_eq!(image.respond(&call), healthy());
        assert_eq!(image.respond(&call[..40]), healthy()[..9]);
    }

    #[test]
    #[ignore = "needs busybox"]
    fn a_program_logs_sigterm() {
        let image = Image::new();
        let mut child = image.run("program");
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(lines.next().as_deref(), Some(HANDLES_SIGTERM));
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert_eq!(lines.next().as_deref(), Some(RECEIVED_SIGTERM));
        assert_eq!(child.wait().unwrap().code(), Some(143));
    }

    #[test]
    fn a_health_check_is_answered_in_five_frames() {
        let mut rest = &healthy()[..];
        let mut frames = Vec::new();
        while let [0, 0, length, kind, flags, 0, 0, 0, stream, after @ ..] = rest {
            frames.push((*kind, *flags, *stream, *length));
            rest = &after[usize::from(*length)..];
        }
        assert_eq!(rest, [0; 0]);
        assert_eq!(frames, [(4, 0, 0, 0), (4, 1, 0, 0), (1, 4, 1, 20), (0, 0, 1, 7), (1, 5, 1, 15)]);
    }
}
