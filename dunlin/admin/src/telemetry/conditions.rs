//! The metric of the [conditions](runtime::conditions) of this process.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use runtime::conditions;

pub(super) struct Conditions(IntGaugeVec);

impl Conditions {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let opts = Opts::new(
            "dunlin_conditions",
            "Subjects, such as apps or files, for which a [condition](conditions.md) is raised at this process. `alert` is empty if the general alerts cover it.",
        );
        IntGaugeVec::new(opts, &["condition", "impact", "alert"]).map(Self)
    }
}

impl Collector for Conditions {
    fn desc(&self) -> Vec<&Desc> {
        self.0.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let current = conditions::current();
        for kind in conditions::kinds() {
            let raised = current.iter().find(|condition| condition.name == kind.name);
            let labels = [
                kind.name,
                kind.impact.as_str(),
                kind.alert.unwrap_or_default(),
            ];
            let count = raised.map_or(0, |condition| condition.count);
            self.0.with_label_values(&labels).set(count as i64);
        }
        self.0.collect()
    }
}
