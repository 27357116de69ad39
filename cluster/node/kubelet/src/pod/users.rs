//! The ranges of the node's user and group IDs that pods with `hostUsers: false` are mapped to.

use super::record::Record;
use crate::runtime::USER_NAMESPACE_IDS;
use api::core::v1::Pod;

/// The first ID. useradd and systemd allocate only lower ones, and some programs fail with IDs from 2^31 on.
const FIRST_ID: u32 = 0x7000_0000;
/// Number of ranges. systemd has reserved the last two below 2^31.
const RANGES: u32 = 4094;

/// Returns whether a pod asks for a user namespace of its own.
pub(crate) fn is_isolated(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_users == Some(false))
}

/// Returns the first ID of a range that no record has. The search begins at a hash of the UID, so that a pod whose
/// record is lost is likely to get the range of its sandbox again.
pub(crate) fn free_range(uid: &str, records: &[Record]) -> Option<u32> {
    let start = u32::try_from(rt::hash::fnv64(uid.as_bytes()) % u64::from(RANGES)).ok()?;
    let mut ranges = (start..start + RANGES).map(|index| FIRST_ID + index % RANGES * USER_NAMESPACE_IDS);
    ranges.find(|first| records.iter().all(|record| record.first_host_id != Some(*first)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Listing;

    #[test]
    fn pods_with_the_same_hash_get_separate_ranges() {
        let first = free_range("u", &[]).unwrap();
        let record = Record::new(&Pod::default(), &Listing::default(), api::Timestamp::UNIX_EPOCH);
        let second = free_range("u", &[Record { first_host_id: Some(first), ..record }]).unwrap();
        assert!(first.abs_diff(second) >= USER_NAMESPACE_IDS && first.min(second) >= FIRST_ID);
    }
}
