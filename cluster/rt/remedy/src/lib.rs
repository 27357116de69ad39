//! The next steps that error messages, logs and `seaworthy status` advise when a cluster needs repair.
//!
//! A message prints a [`Remedy`] instead of its own advice: its text, and then its name in brackets. Programs read
//! only the name, which survives every way that a message takes, such as a peer's refusal, a Node's condition or a log.
//! A remedy applies to the machine that printed it, unless `status` names others.

use std::collections::BTreeSet;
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

            /// Returns its identifier. Users' scripts rely on it, so it must not change.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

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
    /// Returns the remedy with this identifier.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }

    /// Returns the remedies that a message names, each once.
    pub fn find(message: &str) -> Vec<Self> {
        let names = message.split('[').skip(1).filter_map(|rest| Some(rest.split_once(']')?.0));
        BTreeSet::from_iter(names.filter_map(Self::named)).into_iter().collect()
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.text(), self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_is_found_by_its_name_and_not_by_its_words() {
        for remedy in Remedy::ALL {
            assert_eq!(Remedy::find(&format!("s1: it failed; {remedy}.")), [*remedy]);
        }
        let both = format!("{}, or {}", Remedy::RejoinOrRecover, Remedy::Rejoin);
        assert_eq!(Remedy::find(&both), [Remedy::Rejoin, Remedy::RejoinOrRecover]);
        assert_eq!(Remedy::find(&format!("[::1] failed; {}", Remedy::Rejoin.text())), []);
    }
}
