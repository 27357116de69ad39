//! A registry on loopback, and an image for it.

use cri::archive::{Content, ImageArchive, ImageFile};
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Returns an image with busybox as its shell. The variable `IMAGE` holds the image's name.
pub fn busybox(name: &str) -> ImageArchive {
    let file = |path: &str, mode, content| ImageFile { path: path.to_owned(), mode, content };
    let program = fs::read("/bin/busybox").unwrap();
    let mut files = vec![
        file("bin/", 0o755, Content::Folder),
        file("bin/busybox", 0o755, Content::Bytes(program)),
        file("etc/", 0o755, Content::Folder),
        file("etc/passwd", 0o644, Content::Bytes(b"root:x:0:0:root:/:/bin/sh\nweb:x:33:33:web:/:/bin/sh\n".to_vec())),
        file("etc/group", 0o644, Content::Bytes(b"root:x:0:\nweb:x:33:\n".to_vec())),
        file("tmp/", 0o1777, Content::Folder),
    ];
    for applet in
        ["sh", "cat", "echo", "sleep", "id", "ls", "httpd", "wget", "nc", "ip", "env", "hostname", "dd", "tail"]
    {
        files.push(file(&format!("bin/{applet}"), 0o777, Content::Link("busybox".to_owned())));
    }
    ImageArchive {
        name: name.to_owned(),
        architecture: if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }.to_owned(),
        entrypoint: vec!["/bin/sh".to_owned()],
        // The name makes images differ that have the same files.
        environment: vec!["PATH=/bin".to_owned(), format!("IMAGE={name}")],
        files,
        ..ImageArchive::default()
    }
}

/// A registry on loopback: Debian's `docker-registry`. Dropping it stops it.
pub struct Registry {
    /// Address as `127.0.0.1:PORT`.
    pub address: String,
    /// Directory with its files, among them the certificate `tls.pem`.
    pub dir: PathBuf,
    process: Child,
}

impl Registry {
    /// Programs that it needs.
    pub const PROGRAMS: [&str; 2] = ["/usr/bin/docker-registry", "/usr/bin/skopeo"];
    /// User name and password of a private registry.
    pub const USER: [&str; 2] = ["ann", "secret"];

    /// Starts a registry, which is public or, if `private`, serves only [`USER`](Self::USER).
    pub async fn start(name: &str, private: bool, tls: bool) -> Registry {
        let dir = std::env::temp_dir().join(format!("seaworthy-registry-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let path = dir.display();
        // The second part is the password's bcrypt hash.
        let user = "ann:$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n";
        fs::write(dir.join("users"), user).unwrap();
        let auth = format!("auth: {{htpasswd: {{realm: test, path: {path}/users}}}}\n");
        let mut certificate = String::new();
        if tls {
            let request = "req -x509 -newkey ed25519 -nodes -keyout tls.key -out tls.pem -subj /CN=test \
                           -addext subjectAltName=IP:127.0.0.1";
            assert!(
                Command::new("openssl").args(request.split(' ')).current_dir(&dir).output().unwrap().status.success()
            );
            certificate = format!(", tls: {{certificate: {path}/tls.pem, key: {path}/tls.key}}");
        }
        let config = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {path}/data}}}}\n\
             http: {{addr: \"{address}\"{certificate}}}\n{}",
            if private { &auth } else { "" }
        );
        fs::write(dir.join("config.yml"), config).unwrap();
        let mut command = Command::new("/usr/bin/docker-registry");
        command.arg("serve").arg(dir.join("config.yml")).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().unwrap();
        while rt::net::TcpStream::connect(&address).await.is_err() {
            rt::time::sleep(Duration::from_millis(10)).await;
        }
        Registry { address, dir, process }
    }

    /// Pushes an image and returns its name.
    pub fn push(&self, name: &str) -> String {
        let archive = self.dir.join("image.tar");
        fs::write(&archive, busybox(&format!("{name}:1")).to_bytes()).unwrap();
        let target = format!("{}/{name}:1", self.address);
        let output = Command::new("/usr/bin/skopeo")
            .args(["copy", "--insecure-policy", "--dest-tls-verify=false", "--dest-creds", &Self::USER.join(":")])
            .args([format!("docker-archive:{}", archive.display()), format!("docker://{target}")])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        target
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have exited by itself, which the test has already reported.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
