//! Snapshot files: the whole state at one index, with a checksum for each block.
//!
//! ```text
//! snap-<index>.db:  head (64) | meta | block | block | ... | foot (24)
//! block:            crc32c u32 | up to 64 KiB of data
//! ```
//!
//! All numbers are little-endian. A block's checksum starts from the head's checksum and the block's number. So a block
//! in the wrong place or file is detected like one with the wrong content. The foot contains the total length.
//!
//! A file gets its final name only when it is durable; files with temporary names are discarded.
//!
//! **Invariant:** loading returns exactly what was saved, or an error (`every_bit_flip_and_truncation_is_detected`).

use crate::bad_sector::{self, ReadError};
use crate::data_dir::{VERSION, version};
use crate::refusal::REMEDY;
use bytes::{BufMut, Bytes, BytesMut};
use raft::SnapshotMeta;
use rt::disk::{Dir, File};
use std::io;
use tokio::sync::Mutex;

/// Version of the file format.
const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"SEASNAP\n";
const FOOT_MAGIC: [u8; 8] = *b"SEAEND\r\n";
const HEAD_BYTES: usize = 64;
const FOOT_BYTES: usize = 24;
/// Size of a block: small enough to locate damage, large enough for checksums to take almost no space.
const BLOCK_BYTES: usize = 64 << 10;
/// Number of blocks written or read at once: a megabyte keeps a disk busy and takes little memory.
const BLOCKS_PER_IO: usize = 16;
/// Number of bytes between syncs. It limits how long the log's own syncs can be delayed.
const SYNC_BYTES: u64 = 4 << 20;
/// Size limit of the metadata, in bytes. It consists of a few numbers, so a larger one is damaged.
const MAX_META_BYTES: usize = 64 << 10;
/// Prefix of the names of unfinished files. Each save uses a new name, so that one whose caller was dropped, and which
/// may still be running, cannot collide with the next.
const TEMP_PREFIX: &str = "snap-next-";

/// The snapshots in a member's directory.
#[derive(Debug)]
pub struct SnapshotDir {
    dir: Dir,
    /// The directory's VERSION when it was opened. Another member's directory may take its place at any time.
    owner: Option<Vec<u8>>,
    /// Allows only one save at a time. Otherwise the member's own snapshots and those received from a leader could
    /// remove each other.
    saving: Mutex<Saves>,
}

#[derive(Debug, Default)]
struct Saves {
    count: u64,
    /// The index and the size of the file that was saved or loaded last.
    newest: (u64, u64),
}

/// Reason why a snapshot cannot be saved or loaded.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file's content is not what was saved. Nothing was changed.
    #[error("{file}: {what}. The snapshot is damaged. {REMEDY}")]
    Corrupt { file: String, what: String },
    /// The file was written in another format. Nothing was changed.
    #[error("{file}: its format is {found}, but this version only supports {FORMAT}. Run the version that wrote it")]
    Version { file: String, found: u32 },
    /// The disk returned an error. After `StorageFull`, the operation can be retried; after any other error, only by
    /// saving the whole snapshot again.
    #[error("{file}: {source}")]
    Io { file: String, source: io::Error },
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> io::Error {
        let kind = match &error {
            SnapshotError::Corrupt { .. } | SnapshotError::Version { .. } => io::ErrorKind::InvalidData,
            SnapshotError::Io { source, .. } => source.kind(),
        };
        io::Error::new(kind, error)
    }
}

impl SnapshotDir {
    /// Opens the snapshots in `dir`. Removes files that a crash left unfinished, and makes the names of the others
    /// durable.
    ///
    /// # Errors
    /// [`SnapshotError::Io`].
    pub async fn open(dir: Dir) -> Result<SnapshotDir, SnapshotError> {
        let cleaned = async {
            for name in dir.list().await?.iter().filter(|name| name.starts_with(TEMP_PREFIX)) {
                dir.remove_if_exists(name).await?;
            }
            dir.sync().await?;
            version(&dir).await
        };
        let owner = cleaned.await.map_err(io_error(&dir, "snap-*"))?;
        Ok(SnapshotDir { dir, owner, saving: Mutex::default() })
    }

    /// Saves `data` as the snapshot described by `meta`, and then removes older snapshots. `data` contains `data_bytes`
    /// in chunks of any size; each chunk is requested when it is written, and then dropped. On return, the snapshot is
    /// durable. Does nothing if there is a newer snapshot.
    ///
    /// # Errors
    /// [`SnapshotError::Io`]; the existing snapshots are kept.
    pub async fn save(
        &self,
        meta: &SnapshotMeta,
        data_bytes: usize,
        data: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), SnapshotError> {
        let mut saves = self.saving.lock().await;
        saves.count += 1;
        let name = name(meta.index);
        let unfinished = format!("{TEMP_PREFIX}{}.tmp", saves.count);
        self.prove_owner().await?;
        let there = self.indexes().await.map_err(io_error(&self.dir, &name))?;
        if there.last().is_some_and(|&newest| newest > meta.index) {
            return Ok(());
        }
        let pieces = ChunkReader { first: Bytes::new(), rest: data.into_iter() };
        let written = self.write(&unfinished, &name, meta, data_bytes, pieces).await;
        if written.is_err() {
            // Removing it may free the space that was missing. If that fails, the next start removes it.
            drop(self.dir.remove(&unfinished).await);
        }
        saves.newest = (meta.index, written.map_err(io_error(&self.dir, &name))?);
        self.prove_owner().await?;
        for older in there.into_iter().filter(|&index| index < meta.index) {
            if let Err(error) = self.dir.remove(&self::name(older)).await {
                tracing::warn!(index = older, %error, "cannot remove an old snapshot");
            }
        }
        Ok(())
    }

    /// Fails with `NotFound` unless the directory at the path is still that of the same member.
    async fn prove_owner(&self) -> Result<(), SnapshotError> {
        if version(&self.dir).await.map_err(io_error(&self.dir, VERSION))? == self.owner {
            return Ok(());
        }
        Err(io_error(&self.dir, VERSION)(io::Error::new(io::ErrorKind::NotFound, "it is no longer this member's")))
    }

    /// Loads and verifies the newest snapshot. Passes its data to `consume` as it is read, in chunks of 64 KiB; the
    /// last may be shorter.
    ///
    /// # Errors
    /// See [`SnapshotError`]. A damaged snapshot is not skipped in favour of an older one, which the log may not
    /// continue.
    pub async fn load_newest(
        &self,
        consume: &mut (dyn FnMut(&[u8]) + Send),
    ) -> Result<Option<SnapshotMeta>, SnapshotError> {
        // A newer snapshot must not replace the one that is being read.
        let mut saves = self.saving.lock().await;
        let newest = self.indexes().await.map_err(io_error(&self.dir, "snap-*"))?.pop();
        let Some(index) = newest else { return Ok(None) };
        let name = name(index);
        let file = self.dir.open_file(&name).await.map_err(io_error(&self.dir, &name))?;
        let loaded = load(&self.dir, &file, consume).await.map_err(|damage| damage.of_file(&self.dir, &name))?;
        if loaded.index != index {
            return Err(Damage::Corrupt("its name does not match the snapshot's index").of_file(&self.dir, &name));
        }
        saves.newest = (index, file.len().await.map_err(io_error(&self.dir, &name))?);
        Ok(Some(loaded))
    }

    /// Returns the name of the snapshot that the next start needs, if it is missing or has another size. `needed` is
    /// the lowest index that the log continues. Finds nothing while a newer snapshot is being saved.
    pub(crate) async fn lost_file(&self, needed: u64) -> Option<String> {
        let saves = self.saving.try_lock().ok()?;
        let (index, bytes) = saves.newest;
        let name = Some(needed.max(index)).filter(|index| *index > 0).map(name)?;
        let found = async { self.dir.open_file(&name).await?.len().await }.await;
        let is_lost = found.map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |found| found != bytes);
        is_lost.then_some(name)
    }

    /// Returns the indexes of all snapshots, in ascending order.
    async fn indexes(&self) -> io::Result<Vec<u64>> {
        Ok(self.dir.list().await?.iter().filter_map(|name| index(name)).collect())
    }

    /// Returns the size of the file.
    async fn write(
        &self,
        unfinished: &str,
        name: &str,
        meta: &SnapshotMeta,
        data_bytes: usize,
        mut pieces: ChunkReader<impl Iterator<Item = Bytes>>,
    ) -> io::Result<u64> {
        let file = self.dir.create(unfinished).await?;
        let (head, salt) = encode_head(meta, data_bytes);
        let mut offset = head.len() as u64;
        file.write_at(0, head).await?;
        let (mut number, mut left, mut synced) = (0, data_bytes, 0);
        while left > 0 {
            let whole = left.min(BLOCKS_PER_IO * BLOCK_BYTES);
            left -= whole;
            let blocks = whole.div_ceil(BLOCK_BYTES);
            let mut out = BytesMut::with_capacity(whole + blocks * 4);
            for block in 0..blocks {
                let at = out.len();
                out.put_u32_le(0);
                pieces.put(&mut out, BLOCK_BYTES.min(whole - block * BLOCK_BYTES));
                let crc = block_crc(salt, number, &out[at + 4..]);
                out[at..at + 4].copy_from_slice(&crc.to_le_bytes());
                number += 1;
            }
            let written = out.len() as u64;
            file.write_at(offset, out.freeze()).await?;
            offset += written;
            if offset - synced >= SYNC_BYTES {
                file.sync_data().await?;
                synced = offset;
            }
        }
        assert!(pieces.is_at_end(), "there is no more than was said");
        file.write_at(offset, encode_foot(salt, data_bytes)).await?;
        file.sync_data().await?;
        self.dir.rename(unfinished, name).await?;
        self.dir.sync().await.map(|()| offset + FOOT_BYTES as u64)
    }
}

/// A reader over a sequence of chunks. Each chunk is dropped once it is consumed.
struct ChunkReader<I> {
    first: Bytes,
    rest: I,
}

impl<I: Iterator<Item = Bytes>> ChunkReader<I> {
    fn is_at_end(&mut self) -> bool {
        self.first.is_empty() && self.rest.all(|piece| piece.is_empty())
    }

    /// Appends the next `len` bytes to `out`.
    fn put(&mut self, out: &mut BytesMut, mut len: usize) {
        while len > 0 {
            if self.first.is_empty() {
                self.first = self.rest.next().expect("there is as much as was said");
            }
            let piece = self.first.split_to(len.min(self.first.len()));
            out.put_slice(&piece);
            len -= piece.len();
        }
    }
}

/// Returns the file name for an index. Sorting by name sorts by index.
fn name(index: u64) -> String {
    format!("snap-{index:016x}.db")
}

fn index(name: &str) -> Option<u64> {
    let index = u64::from_str_radix(name.strip_prefix("snap-")?.strip_suffix(".db")?, 16).ok()?;
    (self::name(index) == name).then_some(index)
}

fn io_error(dir: &Dir, name: &str) -> impl FnOnce(io::Error) -> SnapshotError {
    let file = format!("{}/{name}", dir.path());
    |source| SnapshotError::Io { file, source }
}

/// Damage found in a file.
enum Damage {
    Corrupt(&'static str),
    BadSector(String),
    Version(u32),
    Io(io::Error),
}

impl Damage {
    fn of_file(self, dir: &Dir, name: &str) -> SnapshotError {
        let file = format!("{}/{name}", dir.path());
        match self {
            Damage::Corrupt(what) => SnapshotError::Corrupt { file, what: what.to_owned() },
            Damage::BadSector(what) => SnapshotError::Corrupt { file, what },
            Damage::Version(found) => SnapshotError::Version { file, found },
            Damage::Io(source) => SnapshotError::Io { file, source },
        }
    }
}

/// The decoded head of a file.
struct Head {
    meta_bytes: usize,
    data_bytes: u64,
    meta_crc: u32,
    salt: u32,
}

/// Encodes head and metadata. Also returns the checksum from which all others start.
fn encode_head(meta: &SnapshotMeta, data_bytes: usize) -> (Bytes, u32) {
    let meta = postcard::to_vec(meta).expect("plain data always has an encoding");
    let mut out = BytesMut::with_capacity(HEAD_BYTES + meta.len());
    out.put_slice(&MAGIC);
    out.put_u32_le(FORMAT);
    out.put_u32_le(meta.len() as u32);
    out.put_u64_le(data_bytes as u64);
    out.put_u32_le(crc32c::crc32c(&meta));
    out.put_bytes(0, HEAD_BYTES - 4 - out.len());
    let salt = crc32c::crc32c(&out);
    out.put_u32_le(salt);
    out.put_slice(&meta);
    (out.freeze(), salt)
}

fn decode_head(bytes: &[u8]) -> Result<Head, Damage> {
    let Some(head) = bytes.get(..HEAD_BYTES) else {
        return Err(Damage::Corrupt("it is shorter than its header"));
    };
    if head[..8] != MAGIC {
        return Err(Damage::Corrupt("it does not begin like a snapshot"));
    }
    let salt = crc32c::crc32c(&head[..HEAD_BYTES - 4]);
    match (u32_at(head, 8), u32_at(head, HEAD_BYTES - 4) == salt) {
        (FORMAT, true) => {}
        (FORMAT, false) => return Err(Damage::Corrupt("the checksum of its header does not match")),
        (other, _) => return Err(Damage::Version(other)),
    }
    let (low, high) = (u64::from(u32_at(head, 16)), u64::from(u32_at(head, 20)));
    let meta_bytes = u32_at(head, 12) as usize;
    if meta_bytes > MAX_META_BYTES {
        return Err(Damage::Corrupt("its header is invalid"));
    }
    Ok(Head { meta_bytes, data_bytes: high << 32 | low, meta_crc: u32_at(head, 24), salt })
}

fn block_crc(salt: u32, number: usize, block: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(salt, &(number as u64).to_le_bytes()), block)
}

fn encode_foot(salt: u32, data_bytes: usize) -> Bytes {
    let mut foot = BytesMut::with_capacity(FOOT_BYTES);
    foot.put_slice(&FOOT_MAGIC);
    foot.put_u64_le(data_bytes as u64);
    foot.put_u32_le(0);
    foot.put_u32_le(crc32c::crc32c_append(salt, &foot));
    foot.freeze()
}

/// Reads and verifies a whole file.
async fn load(dir: &Dir, file: &File, consume: &mut (dyn FnMut(&[u8]) + Send)) -> Result<SnapshotMeta, Damage> {
    let head = decode_head(&read(dir, file, 0, HEAD_BYTES).await?)?;
    let meta = read(dir, file, HEAD_BYTES as u64, head.meta_bytes).await?;
    if crc32c::crc32c(&meta) != head.meta_crc {
        return Err(Damage::Corrupt("the checksum of its metadata does not match"));
    }
    let meta = postcard::from_bytes(&meta).map_err(|_| Damage::Corrupt("its metadata is invalid"))?;
    let mut offset = (HEAD_BYTES + head.meta_bytes) as u64;
    let file_bytes = file.len().await.map_err(Damage::Io)?;
    let block_heads = head.data_bytes.div_ceil(BLOCK_BYTES as u64) * 4;
    let expected = offset + FOOT_BYTES as u64;
    if file_bytes.checked_sub(expected).is_none_or(|rest| rest != head.data_bytes + block_heads) {
        return Err(Damage::Corrupt("its size does not match its header"));
    }
    let mut number = 0;
    let mut left = head.data_bytes as usize;
    while left > 0 {
        let whole = left.min(BLOCKS_PER_IO * BLOCK_BYTES);
        let blocks = read(dir, file, offset, whole + whole.div_ceil(BLOCK_BYTES) * 4).await?;
        offset += blocks.len() as u64;
        for block in blocks.chunks(BLOCK_BYTES + 4) {
            if u32_at(block, 0) != block_crc(head.salt, number, &block[4..]) {
                return Err(Damage::Corrupt("the checksum of a block does not match"));
            }
            consume(&block[4..]);
            number += 1;
        }
        left -= whole;
    }
    if read(dir, file, offset, FOOT_BYTES).await? != encode_foot(head.salt, head.data_bytes as usize) {
        return Err(Damage::Corrupt("its footer does not match its header"));
    }
    Ok(meta)
}

async fn read(dir: &Dir, file: &File, offset: u64, len: usize) -> Result<Vec<u8>, Damage> {
    match bad_sector::read(dir, file, offset, len).await {
        Ok(bytes) if bytes.len() == len => Ok(bytes),
        Ok(_) => Err(Damage::Corrupt("it is truncated")),
        Err(ReadError::BadSector(what)) => Err(Damage::BadSector(what)),
        Err(ReadError::Io(error)) => Err(Damage::Io(error)),
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(word)
}
