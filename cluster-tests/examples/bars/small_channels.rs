//! The loads of a cluster with many small channels, beside Centrifugo.

use crate::rows::{CENTRIFUGE, P50};
use crate::turns::Limit::Times;
use crate::turns::Row;
use crate::variant::Program::{Centrifugo, Older};
use crate::variant::{CLUSTER, Variant};

pub(crate) const PER_PUBLICATION: &str = "/server_cpu_us_per_publication";
const PER_SUBSCRIPTION: &str = "/server_cpu_us_per_subscription";
const PER_SECOND: &str = "/server_cpu_ms_per_s";

/// Like Dunlin, it keeps two copies. It does not wait for the second.
pub(crate) const PEER: Variant = CLUSTER.by(Centrifugo).replicated();

pub(crate) const VARIANTS: [Variant; 3] = [CLUSTER, PEER, CLUSTER.by(Centrifugo)];

pub(crate) struct SmallLoad {
    pub(crate) name: &'static str,
    /// For the table of the manual.
    pub(crate) title: &'static str,
    /// Of `dunlin bench`. The last flag takes the seconds.
    arguments: &'static str,
    pub(crate) figure: &'static str,
    /// The figure is at most this factor of that of another variant.
    bar: (f64, Variant),
}

pub(crate) const LOADS: [SmallLoad; 9] = [
    SmallLoad {
        name: "in-flight",
        title: "256 requests in flight: µs per publication",
        arguments: "many --followers 1 --in-flight 256 --seconds",
        figure: PER_PUBLICATION,
        bar: (0.7, PEER),
    },
    SmallLoad {
        name: "broadcast",
        title: "broadcasts to 1,000 channels: µs per publication",
        arguments: "many --followers 1 --in-flight 1 --broadcast 1000 --seconds",
        figure: PER_PUBLICATION,
        bar: (0.4, PEER),
    },
    SmallLoad {
        name: "batch",
        title: "parallel batches of 100: µs per publication",
        arguments: "many --followers 1 --in-flight 1 --batch 100 --seconds",
        figure: PER_PUBLICATION,
        bar: (0.8, PEER),
    },
    SmallLoad {
        name: "ten",
        title: "1,000/s, ten subscribers each: µs per publication",
        arguments: "many --channels 400 --followers 10 --random --no-floor --seconds",
        figure: PER_PUBLICATION,
        bar: (0.9, PEER),
    },
    SmallLoad {
        name: "one",
        title: "1,000/s, one subscriber each: µs per publication",
        arguments: "many --followers 1 --random --no-floor --seconds",
        figure: PER_PUBLICATION,
        bar: (1.15, PEER),
    },
    SmallLoad {
        name: "rare",
        title: "20/s, one subscriber each: µs per publication",
        arguments: "many --followers 1 --rate 20 --random --no-floor --seconds",
        figure: PER_PUBLICATION,
        bar: (0.6, CLUSTER.by(Older)),
    },
    SmallLoad {
        name: "churn",
        title: "subscribing and leaving: µs for both",
        arguments: "churn --seconds",
        figure: PER_SUBSCRIPTION,
        bar: (0.65, PEER),
    },
    SmallLoad {
        name: "presence",
        title: "the same with presence",
        arguments: "churn --namespace members --seconds",
        figure: PER_SUBSCRIPTION,
        bar: (0.65, PEER),
    },
    SmallLoad {
        name: "quiet",
        title: "no traffic: ms per second",
        arguments: "idle --connections 1 --channels 1 --wait",
        figure: PER_SECOND,
        bar: (0.75, CLUSTER.by(Older)),
    },
];

impl SmallLoad {
    /// Whether publications arrive at 1,000 a second, so that their latency is not that of a queue.
    pub(crate) fn is_paced(&self) -> bool {
        matches!(self.name, "ten" | "one")
    }

    /// The row without bars.
    pub(crate) fn row(&self, seconds: usize) -> Row {
        // Only the second half of a wait is measured.
        let seconds = if self.figure == PER_SECOND {
            2 * seconds
        } else {
            seconds
        };
        let arguments = format!("{} {seconds} --protocol=centrifugo", self.arguments);
        Row::bench(self.name, arguments, &VARIANTS)
            .config(CENTRIFUGE)
            .shows(&[self.figure])
    }

    pub(crate) fn row_with_bars(&self, seconds: usize) -> Row {
        let (factor, other) = self.bar;
        let mut row = self
            .row(seconds)
            .bar(self.figure, CLUSTER, Times(factor, other));
        row.variants.extend((other != PEER).then_some(other));
        match self.is_paced() {
            true => row.bar(P50, CLUSTER, Times(1.2, PEER)),
            false => row,
        }
    }
}
