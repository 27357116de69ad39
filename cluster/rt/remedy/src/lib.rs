//! The next steps that error messages, logs and `seaworthy status` advise when a cluster needs repair.
//!
//! A message prints a [`Remedy`] instead of its own advice. The simulated administrator finds remedies in the output
//! and follows them, so trials test the sentences that people read. A remedy applies to the machine that printed it, or
//! in `status` to the machines whose names begin the line.

use std::fmt;

macro_rules! remedies {
    ($($name:ident $text:literal)*) => {
        /// A step that an administrator can take.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Remedy {
            $(#[doc = $text] $name,)*
        }

        impl Remedy {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the advice, as a clause without a full stop.
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

remedies! {
    // Servers and their data.
    StartServer "start it, replace it, or remove it with `seaworthy member remove`"
    StartAllServers "start every server or remove it with `seaworthy member remove`, then repeat the command"
    StartOrRecover "start the other servers, or run `seaworthy recover` if they are lost for good"
    StartAsUsual "start this server as usual"
    Rejoin "move this data directory away and start with an empty one"
    RejoinOrRecover "If a majority of the members still runs, move this data directory away and start with an empty \
        one. Otherwise run `seaworthy recover` on a surviving server, or `seaworthy snapshot restore`"
    RecoverOnLeader "stop the others and run `seaworthy recover` on the last leader"
    RestoreSnapshot "run `seaworthy snapshot restore` into a new directory"
    RepeatCommand "repeat that command"
    KeepOneCluster "choose the cluster to keep, stop the servers of the other, and let them join with empty data \
        directories"
    MoveFileAway "move it away, and the server writes it again"
    CheckPeerPort "check that the other servers reach its peer port"
    ReturnFiles "put the directory back. Otherwise run `seaworthy snapshot save` before you stop this server, and \
        replace the server, or restore the snapshot if there is no other"
    ScheduleSnapshots "run `seaworthy snapshot save`, or restart the servers with --snapshot-dir"

    // Settings.
    GiveToken "give the cluster's token with --token-file or SEAWORTHY_TOKEN"
    CopyToken "copy the token from a server of this cluster again"
    GiveJoin "set --join to the URL of another server that runs"
    ChooseAnotherName "choose another name, or stop that member to replace it"
    RunNewestVersion "run the newest version here, without --store-format"
    FinishUpgrade "restart the servers one by one with the newest version, without --store-format"
    UseClusterSettings "restart it with the same flags as the other servers"
    AddMemory "give that server more memory, or a higher --quota-bytes if its memory allows"

    // Clocks and keys.
    CorrectClock "correct the clock that is wrong"
    RotateAuthority "run `seaworthy rotate authority trust`"
    ContinueRotation "take the next step that `seaworthy rotate status` shows"

    // Agents.
    RepairNode "repair the machine or its agent, or else cordon or delete the Node"
    GiveServer "restart this agent with --server"
    GiveAgentToken "restart this agent with the current agent-token"
    RejoinAgent "stop this agent, remove agent.json from its data directory, and start it with the current agent-token"
    ReplaceNode "delete the Node or choose another name, and start with an empty data directory"
    UninstallNode "drain and delete the Node, and remove it from this machine with `seaworthy agent --uninstall`"
    SeparateClones "stop the copy, and start it under another name with an empty data directory"
}

impl Remedy {
    /// Returns the remedies in a message, except those that occur only as part of another remedy.
    pub fn find(message: &str) -> Vec<Self> {
        let count = |text: &str, remedy: Self| text.matches(remedy.text()).count();
        let stands_alone = |remedy: &Self| {
            let others = Self::ALL.iter().filter(|other| *other != remedy);
            let inside: usize = others.map(|other| count(other.text(), *remedy) * count(message, *other)).sum();
            count(message, *remedy) > inside
        };
        Self::ALL.iter().copied().filter(stands_alone).collect()
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_remedy_text_matches_only_that_remedy() {
        for remedy in Remedy::ALL {
            assert_eq!(Remedy::find(&format!("s1: it failed; {remedy}.")), [*remedy]);
        }
        let both = format!("{}, or {}", Remedy::RejoinOrRecover, Remedy::Rejoin);
        assert_eq!(Remedy::find(&both), [Remedy::Rejoin, Remedy::RejoinOrRecover]);
        assert_eq!(Remedy::find("it failed"), []);
    }
}
