//! `dunlin status`: whether everything is served, whether a node can be restarted, whether
//! anyone missed messages, and whether anything is slow. The dashboard shows the same answers.

use std::time::Duration;

use admin_core::routes;
use admin_core::status::findings::{Findings, Question, State};
use admin_core::text::words::length;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};

use super::inspect::{AdminTarget, print};
use crate::terminal::{json, one_line, printable};

/// How often to ask while waiting.
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct Options {
    /// Fail unless any one node can be restarted now. Without this flag, fail only if not
    /// everything is served.
    #[arg(long)]
    can_restart: bool,
    /// Only ask whether this one process is ready, as a health check of a container.
    #[arg(long, conflicts_with_all = ["can_restart", "json"])]
    ready: bool,
    /// Wait this long for the answer to become yes.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait_s: u64,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let deadline = super::now() + Duration::from_secs(options.wait_s);
    let runtime = super::runtime()?;
    loop {
        let asked = options.ask();
        let is_yes = asked.as_ref().is_ok_and(|(_, is_yes)| *is_yes);
        if !is_yes && super::now() < deadline {
            runtime.block_on(super::wait(POLL));
            continue;
        }
        let (text, _) = asked?;
        print(&text)?;
        return if is_yes {
            Ok(())
        } else {
            Err(Exit::Broken.because(options.expected()))
        };
    }
}

impl Options {
    /// The text to print, and whether the expected answer is yes.
    fn ask(&self) -> Result<(String, bool), Failure> {
        if self.ready {
            let answer = super::runtime()?.block_on(self.at.get(routes::READY.path()));
            let (status, text) = answer.map_err(|error| Exit::Unavailable.with(error))?;
            return Ok((printable(&text), status.is_success()));
        }
        let text = self.at.read(routes::FINDINGS.path())?;
        let findings: Findings = self.at.parse_answer(&text)?;
        let question = if self.can_restart {
            Question::Restart
        } else {
            Question::Served
        };
        let answer = findings.answer(question);
        let is_yes = answer.is_some_and(|answer| answer.state == State::Good);
        let text = if self.at.json {
            format!("{}\n", json(text.trim_end()))
        } else {
            table(&findings)
        };
        Ok((text, is_yes))
    }

    fn expected(&self) -> &'static str {
        if self.ready {
            "the process is not ready"
        } else if self.can_restart {
            "no node should be restarted now"
        } else {
            "not everything is served"
        }
    }
}

/// The reasons are sentences, so they have lines of their own.
fn table(findings: &Findings) -> String {
    let width = findings.answers.iter().map(|answer| answer.ask.len()).max();
    let width = width.unwrap_or_default();
    let mut text = format!("{}\n\n", one_line(&findings.headline));
    for answer in &findings.answers {
        let (ask, say, why) = (&answer.ask, &answer.say, one_line(&answer.why));
        text += &printable(&format!("{ask:<width$}  {say}\n{:<width$}  {why}\n", ""));
    }
    for problem in &findings.conditions {
        let (summary, length, step) = (&problem.summary, length(problem.lasted_s), &problem.step);
        text += &format!(
            "\n{}\n",
            one_line(&format!("{summary}, for {length}. {step}"))
        );
        for line in &problem.lines {
            text += &format!("  {}\n", one_line(line));
        }
    }
    if let Some(upgrade) = &findings.upgrade {
        text += &format!("\n{}\n", printable(upgrade));
    }
    text
}
