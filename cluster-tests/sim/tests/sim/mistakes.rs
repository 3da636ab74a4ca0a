//! Each planted mistake is found in ordinary worlds, by the promise that it breaks.

use proto::format::Format;
use simulation::clock::Moment;
use simulation::faults::{Fault, Window};
use simulation::features::Feature;
use simulation::mistakes::Mistake;
use simulation::scenario::kinds::Kind;
use simulation::scenario::{Constraints, Scenario};
use simulation::sweep::sweep;
use simulation::trace::Process;

/// Number of seeds within which each planted mistake must be found.
const SEEDS: u64 = 200;
/// Lines with a mistake and a seed that reveals it. That seed is tried first, to save time. If a change
/// makes it useless, the search starts at 0. `make revealing` saves the seeds that are printed.
const REVEALING: &str = include_str!("revealing.txt");
/// What a publication that is lost on a shared link can break.
const LOST: [&str; 4] = [
    "no_silent_gap",
    "acked_is_recoverable",
    "rosters_converge",
    "one_leave_per_lost_member",
];

/// A world with a mistake. It has the features and the kinds of faults that the mistake needs, if too few
/// worlds have them by chance.
fn world(mistake: Mistake, seed: u64) -> Scenario {
    use Feature::*;
    use Kind::*;
    use Mistake::*;
    let (features, kinds): (&[Feature], &[Kind]) = match mistake {
        NoTailBeat => (&[], &[LastLoss]),
        NoDigests => (&[], &[LeavesLost]),
        SharedAssumed => (&[SharedLinks], &[SharedLost]),
        StandbyNotClaimed | LostEndIgnored | ConfirmedUnsynced => (&[], &[PowerCut, SlowDisk]),
        NeverEvicts | StandbyRefusalIgnored | AllAppsRefused => (&[], &[Flood]),
        StopNotAwaited | ReplicasNotSaved | StaleCheckpoint => (&[], &[StarvedStops]),
        OneJudges | UnreachableForsaken => (&[BareShards], &[PeerCut, Deaf]),
        EarlierNotWaited => (&[], &[Muffled, RestartsPromoted]),
        FormatAssumed => (&[], &[Flood, StarvedStops]),
        GrantedMeanwhile => (&[BareShards], &[]),
        OutageIsSilence => (&[], &[BusAway]),
        ResentInNextLife => (&[], &[BusCut]),
        DeafLeaderJudges => (&[], &[Deaf]),
        OwnEchoTrusted => (&[], &[BusSplit]),
        NewLeaderInHaste | NoRound | LapseNotWaited => (
            &[BareShards],
            &[SecondLeader, Muffled, Pause, KillsNextOwners],
        ),
        FedTwice | FeedGapDropped | LookupNotAwaited | FailedQueryAllows | DeleteOvertakes => {
            (&[Mastodon], &[RedisCut])
        }
        ClearNotReplicated => (&[History], &[NodeCrash]),
        ClearNotWritten => (&[History], &[PowerCut]),
        ConnectionExitLost => (&[Centrifuge, Members], &[]),
        RevokedAtOnce | AppliedNotReported => (&[Revocation], &[]),
        RevocationsNotReplicated => (&[Revocation], &[NodeCrash]),
        RevocationsNotWritten => (&[Revocation], &[PowerCut]),
        _ => (&[], &[]),
    };
    let mut scenario = Scenario::draw(
        seed,
        &Constraints {
            mistake: Some(mistake),
            nodes: (mistake == VotesIgnoreZones).then_some(5),
            features: features.into(),
            kinds: kinds.into(),
            ..Constraints::default()
        },
    );
    let alone = |fault| {
        let (from, to) = (Moment::ms(20_000), Moment::ms(40_000));
        Vec::from_iter(
            [Window { from, to, fault }]
                .into_iter()
                .filter(|_| fault.lacks(&scenario).is_none()),
        )
    };
    match mistake {
        VotesIgnoreZones => scenario.faults = alone(Fault::ZoneDeath(0)),
        StalledDiskIgnored => scenario.faults = alone(Fault::HungDisk(0)),
        SlowStandbyKept => {
            let lasting = alone(Fault::Far(0, 170)).into_iter();
            let to = scenario.faults_end;
            scenario.faults = lasting.map(|window| Window { to, ..window }).collect();
        }
        GrantedMeanwhile => {
            let process = Process::Node(0);
            scenario.faults = alone(Fault::Pause {
                process,
                decided: false,
                machine: false,
                wakes: true,
            });
        }
        SizeNotAsked | ReadRepeated => {
            let (gateway, channels) = (0, 40);
            scenario.faults = alone(Fault::Crowd { gateway, channels });
            scenario.bus_kb_per_s = Some(1_000);
        }
        FormatAssumed => scenario.format = Format::One,
        _ => {}
    }
    scenario
}

/// Some seed must break one of these promises.
fn breaks(mistake: Mistake, promises: &[&str]) {
    let name = format!("{mistake:?} ");
    let search = |seeds: std::ops::Range<u64>| {
        let found = std::sync::OnceLock::new();
        sweep(
            seeds.map(|seed| world(mistake, seed)),
            |scenario, judgement| {
                let is_found = judgement
                    .broken
                    .iter()
                    .any(|broken| promises.contains(&broken.promise));
                is_found && found.set(scenario.seed).is_ok()
            },
        );
        found.into_inner()
    };
    let known = REVEALING
        .lines()
        .find_map(|line| line.strip_prefix(&name)?.parse().ok());
    let seed = known
        .and_then(|seed| search(seed..seed + 1))
        .or_else(|| search(0..SEEDS));
    println!(
        "{name}{}",
        seed.unwrap_or_else(|| panic!("{mistake:?} is not found"))
    );
}

#[test]
fn a_node_that_forgets_the_tail_beat_is_found() {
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
fn an_owner_that_keeps_a_slow_standby_is_found() {
    breaks(Mistake::SlowStandbyKept, &["served_during_fault"]);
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
    let promises = ["no_duplicate_delivery", "no_silent_gap"];
    breaks(Mistake::RepairUnordered, &promises);
}

#[test]
fn a_window_that_answers_while_unattached_is_found() {
    let promises = ["no_silent_gap", "retained_is_latest"];
    breaks(Mistake::WindowUnattached, &promises);
}

#[test]
fn a_join_without_earlier_publications_is_found() {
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
fn a_standby_that_refuses_an_ack_too_late_is_found() {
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
    let promises = [
        "contiguous_offsets",
        "acked_survives_one_crash",
        "one_owner",
    ];
    breaks(Mistake::FillingPromoted, &promises);
}

#[test]
fn a_restarted_node_that_continues_as_the_owner_is_found() {
    let promises = ["contiguous_offsets", "acked_survives_one_crash"];
    breaks(Mistake::OwnershipKept, &promises);
}

#[test]
fn an_owner_that_needs_no_lease_until_its_standby_is_agreed_is_found() {
    breaks(Mistake::PairByMap, &["one_owner"]);
}

#[test]
fn an_owner_that_fans_out_before_its_standby_confirms_is_found() {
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
    breaks(
        Mistake::AloneGoesOn,
        &["contiguous_offsets", "no_stale_answer"],
    );
}

#[test]
fn a_leader_that_grants_a_lease_while_it_moves_shards_is_found() {
    breaks(Mistake::GrantedMeanwhile, &["one_owner"]);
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
fn a_gateway_that_ignores_the_namespaces_of_the_nodes_is_found() {
    breaks(Mistake::NodesTablesIgnored, &["no_history_for_clients"]);
}

#[test]
fn a_token_that_outlasts_its_expiry_is_found() {
    breaks(Mistake::ExpiryWithLeeway, &["nothing_after_expiry"]);
}

#[test]
fn a_lost_exit_of_a_centrifuge_client_is_found() {
    breaks(Mistake::ConnectionExitLost, &["connections_converge"]);
}

#[test]
fn a_leader_that_ignores_zones_when_it_chooses_voters_is_found() {
    breaks(Mistake::VotesIgnoreZones, &["survives_a_zone"]);
}

#[test]
fn a_log_that_wins_over_a_living_standby_is_found() {
    breaks(Mistake::LogBeatsStandby, &["acked_survives_one_crash"]);
}

#[test]
fn a_leader_that_ignores_a_missing_majority_is_found() {
    breaks(Mistake::MajorityIgnored, &["acked_survives_one_crash"]);
}

#[test]
fn a_status_that_ignores_failing_requests_is_found() {
    breaks(Mistake::FailuresHidden, &["status_sees_failures"]);
}

#[test]
fn a_status_that_ignores_lost_shards_is_found() {
    breaks(Mistake::LossHidden, &["status_sees_losses"]);
}

#[test]
fn a_console_that_forgets_closed_connections_is_found() {
    breaks(Mistake::ClosesNotRecorded, &["verdicts_are_true"]);
}

#[test]
fn a_revocation_that_does_not_wait_for_gateways_is_found() {
    breaks(Mistake::RevokedAtOnce, &["nothing_after_revocation"]);
}

#[test]
fn a_standby_without_revocations_is_found() {
    breaks(
        Mistake::RevocationsNotReplicated,
        &["nothing_after_revocation"],
    );
}

#[test]
fn a_log_without_revocations_is_found() {
    breaks(
        Mistake::RevocationsNotWritten,
        &["nothing_after_revocation"],
    );
}

#[test]
fn a_worker_that_confirms_no_revocations_is_found() {
    breaks(Mistake::AppliedNotReported, &["revocation_is_answered"]);
}

#[test]
fn a_gateway_that_asks_for_large_answers_again_is_found() {
    breaks(Mistake::SizeNotAsked, &["small_app_is_served"]);
}

#[test]
fn a_gateway_that_goes_on_reading_for_a_crowd_that_has_left_is_found() {
    breaks(Mistake::ReadRepeated, &["calm_returns"]);
}
