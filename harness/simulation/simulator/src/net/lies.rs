//! Deliberate misbehavior of the simulated network. Each switch must make at least one check fail
//! (`each_lie_is_noticed` in tests/integration/network). The disk's switches are in
//! [`DiskConfig::lies`](crate::DiskConfig::lies).

use crate::lies::lies;

lies! {
    /// Switches that each break one property of the network model on purpose, to show that a check detects it.
    pub struct Lies {
        /// Connecting to a host that is dead or cut off is refused, instead of getting no response.
        dead_host_refuses,
        /// Connecting to a live host without a listener gets no response, instead of a refusal.
        missing_listener_is_silent,
        /// A refusal comes at once, instead of after a round trip.
        refusal_is_instant,
        /// Bytes may overtake earlier bytes in the same direction.
        bytes_overtake,
        /// Links have no delay.
        links_have_no_delay,
        /// Links have no jitter.
        links_have_no_jitter,
        /// Links have unlimited bandwidth.
        links_have_no_rate,
        /// Both directions of a link behave like the one that was configured first.
        links_are_not_directed,
        /// A writer may have any number of unread bytes in flight.
        window_is_unbounded,
        /// Lost packets still arrive, without delay.
        loss_is_harmless,
        /// Retransmissions repeat at a constant interval for ever.
        retransmission_never_backs_off,
        /// A partition resets streams, instead of leaving them without a response.
        partition_resets,
        /// Packets lost in a partition are sent again at the moment it heals, instead of at the next retransmission.
        healing_is_noticed_at_once,
        /// Streams never fail, however long no acknowledgement arrives.
        retries_have_no_limit,
        /// The end of a stream crosses a partition.
        close_crosses_partition,
        /// The sockets of a killed process stay open.
        killed_process_says_nothing,
        /// The resets of a killed process reach every peer at once.
        kill_news_is_instant,
        /// A host that loses power closes its connections first.
        power_loss_closes,
        /// After a reboot a host ignores packets of old connections, instead of responding with a reset.
        reboot_is_silent,
        /// The kernel of a paused process neither buffers nor acknowledges arriving data.
        paused_kernel_stops,
        /// Packets that enter a held link still arrive.
        hold_leaks,
        /// Looking up a name takes no time.
        resolver_is_instant,
        /// Names resolve to the host that was added after the right one.
        resolver_is_wrong,
        /// Connections go to the requested address, whatever redirects a service proxy has set.
        redirects_are_ignored,
        /// A host's filter lets every connection pass.
        filters_are_ignored,
        /// Added addresses, redirects and names survive a reboot.
        what_a_kernel_was_told_outlives_a_reboot,
        /// A listener on all of a host's addresses also accepts connections to its added ones.
        added_addresses_are_the_hosts_own,
        /// Connections with a fuse are never reset.
        fuses_never_blow,
        /// Data written beyond a fuse's limit still arrives before the reset.
        what_blows_a_fuse_arrives,
        /// Withheld data still arrives.
        what_is_withheld_arrives,
        /// Withholding data on one connection withholds it on all candidate connections.
        all_is_withheld,
    }
}
