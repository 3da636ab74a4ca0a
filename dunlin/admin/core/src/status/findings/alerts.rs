//! The alerts of `charts/monitoring` that correspond to answers. An operator who is woken
//! by an alert finds the same sentence on the dashboard.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Alert {
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
}

const fn alert(name: &'static str, summary: &'static str) -> Alert {
    Alert { name, summary }
}

pub(super) const NO_LEADER: Alert = alert("DunlinNoLeader", "The nodes have no leader");
pub(super) const UNASSIGNED: Alert = alert("DunlinShardsUnassigned", "Shards have no owner");
pub(super) const BUS_DISCONNECTED: Alert =
    alert("DunlinBusDisconnected", "A process has lost NATS");
pub(super) const NO_STANDBY: Alert =
    alert("DunlinNoStandby", "Some shards are in one process only");
pub(super) const QUORUM_AT_RISK: Alert = alert(
    "DunlinQuorumAtRisk",
    "The next node that fails stops the cluster",
);
pub(super) const HISTORY_LOST: Alert =
    alert("DunlinHistoryLost", "Channels have lost their history");
pub(super) const REPLICATION_SLOW: Alert =
    alert("DunlinReplicationSlow", "Standbys confirm slowly");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_for_prometheus_have_the_same_sentences() {
        let rules = include_str!("../../../../../../charts/monitoring/generated/rules.yaml");
        for Alert { name, summary } in [
            NO_LEADER,
            UNASSIGNED,
            BUS_DISCONNECTED,
            NO_STANDBY,
            QUORUM_AT_RISK,
            HISTORY_LOST,
            REPLICATION_SLOW,
        ] {
            let rule = rules
                .split("- alert: ")
                .find(|rule| rule.lines().next() == Some(name));
            let mut lines = rule.expect(name).lines().map(str::trim);
            lines.find(|line| line.starts_with("summary:"));
            assert_eq!(lines.next(), Some(summary));
        }
    }
}
