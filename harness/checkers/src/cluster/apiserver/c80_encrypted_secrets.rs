//! C80: Secrets are stored encrypted, but only if every server can decrypt them.

use crate::cluster::World;
use crate::findings::Findings;
use record::{Guarantee, StoredSecret, Verdict};

pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C80);
    for StoredSecret { at_ns, key, readable, upgraded } in &world.record.cluster.secrets {
        findings.tested(1);
        if readable == upgraded {
            let how = if *readable { "in plaintext" } else { "encrypted before all servers were upgraded" };
            findings.violated(*at_ns, format!("{key} was stored {how}"));
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    fn history(readable: bool, upgraded: bool) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.record.cluster.secrets.push(StoredSecret { at_ns: 0, key: "s".into(), readable, upgraded });
        history
    }

    #[test]
    fn a_secret_is_readable_only_before_the_upgrade() {
        history(true, false).passes(check, Guarantee::C80, 1);
        history(false, true).passes(check, Guarantee::C80, 1);
        history(true, true).flags(check, "s was stored in plaintext");
        history(false, false).flags(check, "before all servers were upgraded");
    }
}
