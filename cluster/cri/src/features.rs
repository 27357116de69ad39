//! Detects the optional features of the runtime and the kernel. A runtime silently skips fields that it does not know.

use crate::client::CriState;
use crate::proto::StatusResponse;
use rt::fs;

impl CriState {
    pub(crate) async fn detect_apparmor(&self) {
        let is_mounted = fs::metadata("/sys/kernel/security/apparmor").await.is_ok();
        let enabled = fs::read_at("/sys/module/apparmor/parameters/enabled", 0, 1).await;
        self.known().features.apparmor = is_mounted && enabled.is_ok_and(|text| text.starts_with(b"Y"));
    }

    pub(crate) fn update_features(&self, status: &StatusResponse) {
        let features = &mut self.known().features;
        features.strict_groups = status.supplemental_groups_policy == Some(true);
        features.recursive_read_only = has_recursive_read_only(status);
    }
}

fn has_recursive_read_only(status: &StatusResponse) -> bool {
    let handlers = &status.runtime_handlers;
    !handlers.is_empty() && handlers.iter().all(|handler| handler.recursive_read_only_mounts == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn only_reported_features_count() {
        // The handler `runc` with both of its features, then the runtime's first feature.
        let status =
            StatusResponse::decode(&b"\x1a\x0c\x0a\x04runc\x12\x04\x08\x01\x10\x01\x22\x02\x08\x01"[..]).unwrap();
        assert!(has_recursive_read_only(&status) && status.supplemental_groups_policy == Some(true));
        assert!(!has_recursive_read_only(&StatusResponse::default()));
    }
}
