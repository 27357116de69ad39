//! Builds container images as archives in the format of `docker save`, which every tool can import. Each has one layer
//! with a few files.

use hmac_sha256::Hash;

/// Block size of tar files.
const BLOCK_BYTES: usize = 512;

/// An image with a few files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageArchive {
    /// Name with a tag, such as `example.com/pause:1`.
    pub name: String,
    /// Architecture in the notation of registries, such as `amd64`.
    pub architecture: String,
    pub entrypoint: Vec<String>,
    /// Numeric user, or empty for root.
    pub user: String,
    /// Environment variables, as `NAME=VALUE`.
    pub environment: Vec<String>,
    /// Files in order. A directory comes before its content.
    pub files: Vec<ImageFile>,
}

/// A file of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageFile {
    /// Path without a leading slash. A directory's path ends with a slash.
    pub path: String,
    /// Permission bits.
    pub mode: u32,
    pub content: Content,
}

/// The type and content of a file in an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A program or any other regular file.
    Bytes(Vec<u8>),
    /// A symbolic link to this path.
    Link(String),
    Folder,
}

impl ImageArchive {
    /// Returns the archive. Equal images give equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut layer = Vec::new();
        for file in &self.files {
            put(&mut layer, file);
        }
        end(&mut layer);
        let config = serde_json::json!({
            "architecture": self.architecture,
            "os": "linux",
            "config": {"Entrypoint": self.entrypoint, "User": self.user, "Env": self.environment, "WorkingDir": "/"},
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", digest(&layer))]},
            "history": [{"created_by": "seaworthy"}],
        });
        let config = config.to_string().into_bytes();
        let config_name = format!("{}.json", digest(&config));
        let manifest = serde_json::json!([{"Config": config_name, "RepoTags": [self.name], "Layers": ["layer.tar"]}]);
        let mut archive = Vec::new();
        let parts = [
            (config_name, config),
            ("layer.tar".to_owned(), layer),
            ("manifest.json".to_owned(), manifest.to_string().into()),
        ];
        for (path, bytes) in parts {
            put(&mut archive, &ImageFile { path, mode: 0o644, content: Content::Bytes(bytes) });
        }
        end(&mut archive);
        archive
    }
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(Hash::hash(bytes))
}

/// Appends a file in POSIX ustar format.
fn put(tar: &mut Vec<u8>, file: &ImageFile) {
    let (kind, bytes, link) = match &file.content {
        Content::Bytes(bytes) => (b'0', bytes.as_slice(), ""),
        Content::Link(target) => (b'2', &[][..], target.as_str()),
        Content::Folder => (b'5', &[][..], ""),
    };
    let mut head = [0; BLOCK_BYTES];
    let mut field = |at: usize, text: &str| head[at..at + text.len()].copy_from_slice(text.as_bytes());
    assert!(file.path.len() <= 100 && link.len() <= 100, "a path of an image made here is short");
    field(0, &file.path);
    field(100, &format!("{:07o}", file.mode));
    // Owner and group.
    field(108, "0000000");
    field(116, "0000000");
    field(124, &format!("{:011o}", bytes.len()));
    // Modification time, and the checksum of the header, which counts its own field as spaces.
    field(136, "00000000000");
    field(148, "        ");
    field(157, link);
    field(257, "ustar\x0000");
    head[156] = kind;
    let sum: u32 = head.iter().map(|byte| u32::from(*byte)).sum();
    head[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    tar.extend_from_slice(&head);
    tar.extend_from_slice(bytes);
    tar.resize(tar.len().next_multiple_of(BLOCK_BYTES), 0);
}

fn end(tar: &mut Vec<u8>) {
    tar.resize(tar.len() + 2 * BLOCK_BYTES, 0);
}
