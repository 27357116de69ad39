//! Removal of everything that a log has written so far, including leftover data in recycled segments.

use super::segment::SPARE;
use super::{Wal, WalError};
use raft::Index;

impl Wal {
    /// Continues in a new file, and stops recycling the earlier ones. Returns the index that a snapshot must reach
    /// before they can be released. [`WalError::NoSpace`] leaves the log usable.
    pub(crate) async fn cut(&mut self) -> Result<Index, WalError> {
        self.check_open()?;
        self.has_spare = false;
        // The prepared segment may be a recycled one, so only the one after it is certainly clean.
        self.roll().await?;
        let dir = self.dir.clone();
        self.complete(dir.remove_if_exists(SPARE)).await?;
        self.roll().await?;
        self.flush().await?;
        self.clean_from = self.current.head.sequence;
        for older in &mut self.older {
            // Entries beyond the end of the log were truncated, and must not keep their segment.
            older.last_index = older.last_index.min(self.last_index);
        }
        Ok(self.last_index)
    }

    /// Durably removes the segments before the last cut that a snapshot covers. Returns whether all are gone.
    pub(crate) async fn release_cut(&mut self) -> Result<bool, WalError> {
        self.release(Index::MAX).await?;
        let dir = self.dir.clone();
        self.complete(dir.sync()).await?;
        Ok(self.older.front().is_none_or(|oldest| oldest.sequence >= self.clean_from))
    }
}
