//! The command line.

use anyhow::{Context, Result, bail, ensure};

#[derive(Debug, Default)]
pub(crate) struct Arguments {
    pub(crate) in_cluster: bool,
    pub(crate) wss: bool,
    pub(crate) centrifuge: bool,
    pub(crate) history: bool,
    pub(crate) performance: bool,
    pub(crate) redraw: bool,
    /// How often each of two versions runs.
    pub(crate) pairs: Option<usize>,
    /// How often each variant of a load runs.
    pub(crate) runs: Option<usize>,
    /// Number of clients of a load with variants.
    pub(crate) clients: Option<usize>,
    /// The time of publishing, in scenarios that have one.
    pub(crate) seconds: Option<usize>,
    /// The scenarios to run; all if empty.
    names: Vec<String>,
}

impl Arguments {
    pub(crate) fn read() -> Result<Self> {
        let (mut read, mut words) = (Self::default(), std::env::args().skip(1));
        while let Some(word) = words.next() {
            let mut number = || {
                let number = words.next().and_then(|number| number.parse().ok());
                let number = number.filter(|number| *number > 0);
                number.with_context(|| format!("{word} needs a number above 0"))
            };
            match word.as_str() {
                "--cluster" => read.in_cluster = true,
                "--wss" => read.wss = true,
                "--centrifuge" => read.centrifuge = true,
                "--history" => read.history = true,
                "--performance" => read.performance = true,
                "--redraw" => read.redraw = true,
                "--pairs" => read.pairs = Some(number()?),
                "--runs" => read.runs = Some(number()?),
                "--clients" => read.clients = Some(number()?),
                "--seconds" => read.seconds = Some(number()?),
                flag if flag.starts_with('-') => bail!("there is no option {flag}"),
                name => read.names.push(name.to_owned()),
            }
        }
        let modes = [
            read.in_cluster,
            read.wss,
            read.centrifuge,
            read.history,
            read.performance,
            read.redraw,
            read.pairs.is_some(),
        ];
        ensure!(
            modes.into_iter().filter(|is_chosen| *is_chosen).count() <= 1,
            "choose one of --cluster, --wss, --centrifuge, --history, --performance, --redraw and --pairs"
        );
        ensure!(
            read.wss
                || read.centrifuge
                || read.history
                || read.performance
                || read.runs.or(read.clients).is_none(),
            "--runs and --clients need --wss, --centrifuge, --history or --performance"
        );
        ensure!(
            read.pairs != Some(1),
            "--pairs must be at least 2, to see how much the runs of one binary differ"
        );
        Ok(read)
    }

    /// Fails if a scenario is named that is not one of these.
    pub(crate) fn check_names(&self, known: &[&str]) -> Result<()> {
        let is_known = |name: &String| known.contains(&name.as_str());
        let all_known = self.names.iter().all(is_known);
        ensure!(all_known, "scenarios are {}", known.join(", "));
        Ok(())
    }

    pub(crate) fn wants(&self, scenario: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| name == scenario)
    }
}
