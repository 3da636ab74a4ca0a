//! The simulation: the promises hold for all seeds, and every planted mistake is found.
//! `SEEDS=n` runs more seeds; `make sim SEEDS=n` runs them faster.
//! `PLAIN=1` leaves out all optional features.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: the environment sets the number of seeds"
)]

mod costs;
mod power_cuts;

use simulation::Options;
use simulation::coverage::Case;
use simulation::features::FIRST_EXTENDED;
use simulation::mistakes::Mistake;
use simulation::sweep::sweep;
use simulation::world::World;

/// Default number of seeds, without `SEEDS`.
const SEEDS: u64 = 500;
/// Number of seeds with histories, tokens and Centrifuge clients.
const EXTENDED_SEEDS: u64 = 30;
/// Number of seeds within which each kind of client must receive something.
const COVERING_SEEDS: u64 = 50;
/// Number of seeds within which each planted mistake must be found.
const MISTAKE_SEEDS: u64 = 200;
/// Number of seeds for a rare mistake: a node must request a lease in the moment in which
/// a shard is given away.
const RARE_MISTAKE_SEEDS: u64 = 2_000;

/// Seeds that reveal the mistakes that take long to find. They are tried first, to save time.
/// If a change makes one useless, the search starts at 0 and prints the new seed.
const REVEALING: [(Mistake, u64); 22] = [
    (Mistake::NoWait, 9),
    (Mistake::Unconfirmed, 9),
    (Mistake::FeedGapDropped, 3),
    (Mistake::PairByMap, 4),
    (Mistake::DroppedAlone, 44),
    (Mistake::DeafJudges, 9),
    (Mistake::NewLeaderInHaste, 28),
    (Mistake::LapseNotWaited, 12),
    (Mistake::RestatedOutOfOrder, 20),
    (Mistake::NoSkip, 13),
    (Mistake::OneJudges, 13),
    (Mistake::ReplicasNotSaved, 15),
    (Mistake::ReplicaNotKept, 9),
    (Mistake::ConfirmedUnsynced, 23),
    (Mistake::FillingPromoted, 28),
    (Mistake::AloneGoesOn, 44),
    (Mistake::LeaseFromReceipt, 44),
    (Mistake::DeafLeaderJudges, 58),
    (Mistake::EarlierNotWaited, 54),
    (Mistake::NoRound, 72),
    (Mistake::OutageIsSilence, 117),
    (Mistake::GrantedMeanwhile, 121),
];

/// What a publication that is lost on a shared link can break.
const LOST: [&str; 4] = [
    "no_silent_gap",
    "acked_is_recoverable",
    "rosters_converge",
    "one_leave_per_lost_member",
];

#[test]
fn no_seed_breaks_a_promise() {
    let seeds = std::env::var("SEEDS").ok();
    let seeds = seeds.map_or(SEEDS, |seeds| seeds.parse().expect("SEEDS is a number"));
    let options = Options {
        plain: std::env::var("PLAIN").is_ok(),
        ..Options::default()
    };
    let swept = sweep(0, seeds, &options, false);
    println!("{} seeds, {:.1} per second", swept.seeds, swept.rate());
    if let Some((_, report)) = swept.failures.first() {
        panic!("{report}");
    }
    if seeds >= COVERING_SEEDS && !options.plain {
        for case in Case::BASIC {
            assert!(swept.coverage.count(case) > 0, "no seed has {case:?}");
        }
    }
}

#[test]
fn histories_tokens_and_centrifuge_clients_keep_the_promises() {
    let swept = sweep(FIRST_EXTENDED, EXTENDED_SEEDS, &Options::default(), false);
    if let Some((_, report)) = swept.failures.first() {
        panic!("{report}");
    }
    for case in Case::EXTENDED {
        assert!(swept.coverage.count(case) > 0, "no seed has {case:?}");
    }
}

#[test]
fn a_seed_is_the_same_world_again() {
    for seed in (0..6).chain([FIRST_EXTENDED + 2]) {
        let lived = || {
            let mut world = World::new(seed, &Options::default());
            world.run(u64::MAX);
            world.trace.entries
        };
        let (first, second) = (lived(), lived());
        let differs = first.iter().zip(&second).find(|(a, b)| a != b);
        assert_eq!(differs, None, "seed {seed}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}

#[test]
fn other_sizes_of_cluster_keep_the_promises_too() {
    let sizes = [(1, 1, 8), (1, 3, 8), (3, 5, 50), (5, 2, 70)];
    let with_learners = [(4, 2, 20), (6, 2, 8), (7, 2, 8)];
    for (nodes, gateways, seeds) in sizes.into_iter().chain(with_learners) {
        let options = Options {
            nodes,
            gateways,
            ..Options::default()
        };
        let swept = sweep(0, seeds, &options, false);
        if let Some((_, report)) = swept.failures.first() {
            panic!("{nodes} nodes, {gateways} gateways: {report}");
        }
    }
}

#[test]
fn a_leader_that_ignores_zones_when_it_chooses_voters_is_found() {
    let options = Options {
        nodes: 4,
        mistake: Some(Mistake::VotesIgnoreZones),
        ..Options::default()
    };
    let failures = sweep(0, MISTAKE_SEEDS, &options, false).failures;
    let (_, report) = failures.first().expect("the mistake is found");
    assert!(report.contains("breaks survives_a_zone "), "{report}");
}

fn breaks(mistake: Mistake, promises: &[&str]) {
    breaks_within(MISTAKE_SEEDS, mistake, promises);
}

/// The first seed that reveals the mistake must break one of these promises.
fn breaks_within(seeds: u64, mistake: Mistake, promises: &[&str]) {
    let options = Options {
        mistake: Some(mistake),
        ..Options::default()
    };
    let search = |first, count| {
        let failures = sweep(first, count, &options, false).failures;
        failures.into_iter().next()
    };
    let known = REVEALING.iter().find(|(known, _)| *known == mistake);
    let (seed, report) = known
        .and_then(|(_, seed)| search(*seed, 1))
        .or_else(|| search(0, seeds))
        .unwrap_or_else(|| panic!("{mistake:?} is not found"));
    println!("{mistake:?}: seed {seed}");
    let is_named = |promise: &&str| report.contains(&format!("breaks {promise} "));
    assert!(
        promises.iter().any(is_named),
        "{mistake:?} breaks something else: {report}"
    );
}

#[test]
fn a_node_that_forgets_the_tail_beat_is_found() {
    // In a presence channel, an unnoticed loss hides a member that joined or left.
    breaks(
        Mistake::NoTailBeat,
        &["acked_is_recoverable", "rosters_converge"],
    );
}

#[test]
fn a_node_that_assumes_that_gateways_read_its_shared_link_is_found() {
    breaks(Mistake::SharedAssumed, &LOST);
}

#[test]
fn an_owner_that_ignores_versions_of_interest_is_found() {
    // Interest that was removed by mistake is missing until it heals. Interest that was
    // kept by mistake causes no failure.
    breaks(
        Mistake::UnversionedInterest,
        &["interest_heals", "acked_is_recoverable"],
    );
}

#[test]
fn a_node_that_writes_format_2_too_early_is_found() {
    breaks(Mistake::FormatAssumed, &["format_1_until_finished"]);
}

#[test]
fn a_standby_that_does_not_claim_its_copy_is_found() {
    breaks(Mistake::StandbyNotClaimed, &["acked_survives_one_crash"]);
}

#[test]
fn a_lost_end_of_the_log_that_is_ignored_is_found() {
    breaks(
        Mistake::LostEndIgnored,
        &["contiguous_offsets", "no_stale_answer"],
    );
}

#[test]
fn a_standby_that_confirms_before_its_sync_is_found() {
    breaks(
        Mistake::ConfirmedUnsynced,
        &["contiguous_offsets", "no_stale_answer"],
    );
}

#[test]
fn a_node_that_evicts_nothing_is_found() {
    breaks(Mistake::NeverEvicts, &["within_budget"]);
}

#[test]
fn an_owner_that_ignores_the_memory_of_its_standby_is_found() {
    breaks(Mistake::StandbyRefusalIgnored, &["within_budget"]);
}

#[test]
fn a_node_that_does_not_count_its_replicas_is_found() {
    breaks(Mistake::ReplicasNotCounted, &["usage_is_exact"]);
}

#[test]
fn a_node_that_refuses_all_apps_for_one_is_found() {
    breaks(Mistake::AllAppsRefused, &["small_app_is_spared"]);
}

#[test]
fn a_leader_that_does_not_wait_for_a_stopped_node_is_found() {
    breaks(Mistake::StopNotAwaited, &["acked_survives_one_crash"]);
}

#[test]
fn a_stopping_standby_that_saves_nothing_is_found() {
    breaks(Mistake::ReplicasNotSaved, &["acked_survives_one_crash"]);
}

#[test]
fn a_leader_that_ignores_a_hung_disk_is_found() {
    breaks(Mistake::StalledDiskIgnored, &["hung_disk_is_replaced"]);
}

#[test]
fn a_gateway_that_does_not_state_its_interest_is_found() {
    breaks(Mistake::NoDigests, &["interest_heals"]);
}

#[test]
fn a_publish_that_expires_without_a_skip_is_found() {
    breaks(Mistake::NoSkip, &["liveness"]);
}

#[test]
fn an_owner_that_forgets_results_is_found() {
    breaks(Mistake::ForgottenResults, &["exactly_once"]);
}

#[test]
fn an_owner_that_forgets_idempotency_keys_is_found() {
    breaks(Mistake::ForgottenKeys, &["exactly_once"]);
}

#[test]
fn a_gateway_that_trusts_the_order_of_links_is_found() {
    breaks(
        Mistake::LinkOrder,
        &["no_silent_gap", "acked_is_recoverable"],
    );
}

#[test]
fn an_epoch_that_outlives_its_channel_is_found() {
    breaks(Mistake::KeptEpoch, &["contiguous_offsets"]);
}

#[test]
fn a_gateway_that_delivers_repairs_as_they_come_is_found() {
    // A repair is delivered too early, and once more at its place.
    let promises = ["no_duplicate_delivery", "no_silent_gap"];
    breaks(Mistake::RepairUnordered, &promises);
}

#[test]
fn a_window_that_answers_while_unattached_is_found() {
    // In a cache channel, such a window also lacks the retained publication.
    let promises = ["no_silent_gap", "retained_is_latest"];
    breaks(Mistake::WindowUnattached, &promises);
}

#[test]
fn a_join_without_earlier_publications_is_found() {
    // A client waits forever, or never receives what was published meanwhile.
    let promises = ["liveness", "acked_is_recoverable"];
    breaks(Mistake::JoinFromNow, &promises);
}

#[test]
fn an_owner_that_does_not_wait_for_its_standby_is_found() {
    breaks(
        Mistake::Unconfirmed,
        &[
            "contiguous_offsets",
            "acked_survives_one_crash",
            "same_order_everywhere",
        ],
    );
}

#[test]
fn a_pair_lease_that_is_counted_from_receipt_is_found() {
    breaks(Mistake::LeaseFromReceipt, &["one_owner"]);
}

#[test]
fn a_standby_that_does_not_refuse_is_found() {
    breaks(Mistake::NoRefusal, &["one_owner"]);
}

#[test]
fn a_promoted_standby_that_does_not_wait_is_found() {
    breaks(Mistake::NoWait, &["one_owner"]);
}

#[test]
fn a_publish_table_that_is_not_carried_is_found() {
    breaks(Mistake::TablesNotCarried, &["exactly_once"]);
}

#[test]
fn a_state_that_is_not_sent_is_found() {
    breaks(Mistake::ChannelsNotSent, &["acked_survives_one_crash"]);
}

#[test]
fn an_owner_that_drops_its_standby_without_agreement_is_found() {
    breaks(
        Mistake::DroppedAlone,
        &[
            "one_owner",
            "contiguous_offsets",
            "acked_survives_one_crash",
        ],
    );
}

#[test]
fn a_leader_that_does_not_wait_for_leases_is_found() {
    breaks(Mistake::LapseNotWaited, &["one_owner"]);
}

#[test]
fn a_new_leader_that_forgets_the_leases_of_its_predecessor_is_found() {
    breaks(Mistake::NewLeaderInHaste, &["one_owner"]);
}

#[test]
fn a_leader_that_grants_without_a_quorum_round_is_found() {
    breaks(Mistake::NoRound, &["one_owner"]);
}

#[test]
fn a_standby_that_refuses_an_echo_too_late_is_found() {
    breaks(Mistake::RefusedLate, &["one_owner"]);
}

#[test]
fn an_outdated_checkpoint_that_is_used_is_found() {
    breaks(Mistake::StaleCheckpoint, &["contiguous_offsets"]);
}

#[test]
fn a_standby_that_drops_a_moving_shard_is_found() {
    breaks(Mistake::ReplicaNotKept, &["acked_survives_one_crash"]);
}

#[test]
fn a_leader_without_the_bus_that_judges_by_silence_is_found() {
    breaks(Mistake::DeafLeaderJudges, &["acked_survives_one_crash"]);
}

#[test]
fn a_leader_that_gives_up_the_shards_of_an_unreachable_node_is_found() {
    breaks(Mistake::UnreachableForsaken, &["acked_survives_one_crash"]);
}

#[test]
fn a_leader_that_declares_a_node_dead_without_other_reports_is_found() {
    breaks(Mistake::OneJudges, &["acked_survives_one_crash"]);
}

#[test]
fn a_node_without_the_bus_that_judges_gateways_is_found() {
    breaks(Mistake::DeafJudges, &["no_needless_death"]);
}

#[test]
fn a_node_that_trusts_its_own_beats_on_a_split_bus_is_found() {
    breaks(Mistake::OwnEchoTrusted, &["split_heals"]);
}

#[test]
fn counting_silence_during_an_outage_of_the_bus_is_found() {
    breaks(Mistake::OutageIsSilence, &["no_needless_death"]);
}

#[test]
fn publishes_repeated_in_a_new_incarnation_are_found() {
    // The repeated publishes use sequence numbers of the new incarnation, so replies
    // belong to the wrong publish.
    let promises = ["exactly_once", "same_order_everywhere"];
    breaks(Mistake::ResentInNextLife, &promises);
}

#[test]
fn a_gateway_that_restates_interest_without_its_position_is_found() {
    let promises = ["liveness", "acked_is_recoverable"];
    breaks(Mistake::RestatedFromNow, &promises);
}

#[test]
fn a_standby_that_is_promoted_before_it_is_in_sync_is_found() {
    // The owner needs no lease from this standby, because it is not in sync.
    let promises = [
        "contiguous_offsets",
        "acked_survives_one_crash",
        "one_owner",
    ];
    breaks(Mistake::FillingPromoted, &promises);
}

#[test]
fn a_restarted_node_that_continues_as_the_owner_is_found() {
    // The node has lost its memory. It continues with nothing, in old or new epochs.
    let promises = ["contiguous_offsets", "acked_survives_one_crash"];
    breaks(Mistake::OwnershipKept, &promises);
}

#[test]
fn an_owner_that_needs_no_lease_until_its_standby_is_agreed_is_found() {
    breaks(Mistake::PairByMap, &["one_owner"]);
}

#[test]
fn an_owner_that_fans_out_before_its_standby_confirms_is_found() {
    // An owner that does not wait for confirmations does not wait for leases either. The
    // next owner lacks publications that clients have already received.
    let promises = [
        "contiguous_offsets",
        "same_order_everywhere",
        "one_owner",
        "no_stale_answer",
    ];
    breaks(Mistake::FannedOutEarly, &promises);
}

#[test]
fn a_lost_channel_that_keeps_its_epoch_is_found() {
    // New publications reuse the offsets of lost ones, or an owner reports a position
    // before them.
    breaks(
        Mistake::AloneGoesOn,
        &["contiguous_offsets", "no_stale_answer"],
    );
}

#[test]
fn a_leader_that_grants_a_lease_while_it_moves_shards_is_found() {
    breaks_within(
        RARE_MISTAKE_SEEDS,
        Mistake::GrantedMeanwhile,
        &["one_owner"],
    );
}

#[test]
fn a_leader_that_waits_only_for_the_latest_owner_is_found() {
    breaks(Mistake::EarlierNotWaited, &["one_owner"]);
}

#[test]
fn a_lost_exit_of_a_member_is_found() {
    breaks(Mistake::ExitLost, &["no_ghost"]);
}

#[test]
fn a_restatement_after_a_newer_change_is_found() {
    breaks(Mistake::RestatedOutOfOrder, &["no_ghost"]);
}

#[test]
fn a_restatement_that_ends_too_early_is_found() {
    breaks(Mistake::StatedInPart, &["one_leave_per_lost_member"]);
}

#[test]
fn a_node_that_trusts_its_leases_after_a_pause_of_its_machine_is_found() {
    breaks(Mistake::PauseUnnoticed, &["one_owner"]);
}

#[test]
fn a_misread_cursor_of_an_event_stream_is_found() {
    breaks(Mistake::CursorMisread, &["no_silent_gap"]);
}

#[test]
fn a_standby_that_drops_tags_is_found() {
    breaks(Mistake::TagsNotReplicated, &["messages_are_intact"]);
}

#[test]
fn a_gateway_that_sends_bytes_in_format_1_is_found() {
    breaks(
        Mistake::FormatAssumedByGateway,
        &["format_1_until_finished"],
    );
}

#[test]
fn a_stream_that_begins_before_its_lookup_is_found() {
    breaks(Mistake::LookupNotAwaited, &["no_event_before_lookup"]);
}

#[test]
fn a_filter_that_allows_all_after_a_failed_query_is_found() {
    breaks(Mistake::FailedQueryAllows, &["no_forbidden_event"]);
}

#[test]
fn a_delete_that_overtakes_statuses_is_found() {
    breaks(Mistake::DeleteOvertakes, &["events_in_order"]);
}

#[test]
fn a_message_of_redis_that_is_published_twice_is_found() {
    breaks(Mistake::FedTwice, &["no_event_twice"]);
}

#[test]
fn an_unannounced_loss_at_redis_is_found() {
    breaks(Mistake::FeedGapDropped, &["loss_ends_connection"]);
}

#[test]
fn a_page_with_a_wrong_next_is_found() {
    breaks(Mistake::NextOffByOne, &["pages_are_the_sequence"]);
}

#[test]
fn a_standby_that_keeps_a_cleared_history_is_found() {
    breaks(Mistake::ClearNotReplicated, &["cleared_stays_cleared"]);
}

#[test]
fn a_log_that_keeps_a_cleared_history_is_found() {
    breaks(Mistake::ClearNotWritten, &["cleared_stays_cleared"]);
}

#[test]
fn a_worker_that_resumes_in_a_closed_history_is_found() {
    breaks(Mistake::ClientHistoryIgnored, &["no_history_for_clients"]);
}

#[test]
fn a_token_that_outlasts_its_expiry_is_found() {
    breaks(Mistake::ExpiryWithLeeway, &["nothing_after_expiry"]);
}

#[test]
fn a_lost_exit_of_a_centrifuge_client_is_found() {
    breaks(Mistake::ConnectionExitLost, &["connections_converge"]);
}
