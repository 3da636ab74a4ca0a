//! `dunlin bench --compare`: compares the results in two files.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use dunlin_config::exit::{Exit, Failure};
use serde_json::Value;

use crate::terminal;

/// For each scenario, the values of each figure in all runs.
type Runs = BTreeMap<String, BTreeMap<String, Vec<f64>>>;

pub(super) fn run(files: &[PathBuf]) -> Result<(), Failure> {
    let [a, b] = files else {
        return Err(Exit::Usage.because("--compare needs two files"));
    };
    let (a, b) = (read(a)?, read(b)?);
    let table = table(&a, &b);
    if table.is_empty() {
        return Err(Exit::Data.because("no scenario is in both files"));
    }
    print!("{table}");
    Ok(())
}

fn read(path: &Path) -> Result<Runs, Failure> {
    let shown = path.display();
    let text = dunlin_config::file::read_text(path)
        .map_err(|error| Exit::Io.because(format!("could not read {shown}: {error}")))?;
    let runs = parse(&text).map_err(|problem| Exit::Data.because(format!("{shown}: {problem}")))?;
    let mut values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    if values.any(|run| run.is_ok_and(|run| run[super::OPTIMISED] == false)) {
        terminal::note(format!(
            "{shown} has runs of a build that is not fully optimised"
        ));
    }
    Ok(runs)
}

/// Reads a sequence of JSON values, usually one run per line.
fn parse(text: &str) -> Result<Runs, String> {
    let mut runs = Runs::new();
    for run in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        let run = run.map_err(|error| format!("not the JSON output of `dunlin bench`: {error}"))?;
        let bench = run["bench"].as_str();
        let bench = bench.ok_or("not the JSON output of `dunlin bench`: no \"bench\" member")?;
        let figures = runs.entry(bench.to_owned()).or_default();
        collect(&run, "", figures);
    }
    Ok(runs)
}

fn collect(value: &Value, path: &str, figures: &mut BTreeMap<String, Vec<f64>>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                let dot = if path.is_empty() { "" } else { "." };
                collect(member, &format!("{path}{dot}{name}"), figures);
            }
        }
        Value::Number(number) => {
            let values = figures.entry(path.to_owned()).or_default();
            values.extend(number.as_f64());
        }
        _ => {}
    }
}

fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    if values.len().is_multiple_of(2) {
        (values[middle - 1] + values[middle]) / 2.0
    } else {
        values[middle]
    }
}

fn table(a: &Runs, b: &Runs) -> String {
    let mut table = String::new();
    for (bench, figures) in a {
        let Some(others) = b.get(bench) else {
            continue;
        };
        let runs = |figures: &BTreeMap<String, Vec<f64>>| {
            figures.values().map(Vec::len).max().unwrap_or_default()
        };
        let (first, second) = (
            format!("A ({})", runs(figures)),
            format!("B ({})", runs(others)),
        );
        let _ = writeln!(table, "{bench:36} {first:>14} {second:>14} {:>8}", "B / A");
        for (name, values) in figures {
            let Some(theirs) = others.get(name) else {
                continue;
            };
            let (a, b) = (median(values), median(theirs));
            let ratio = if a == b {
                "1.00".to_owned()
            } else if a == 0.0 {
                "-".to_owned()
            } else {
                format!("{:.2}", b / a)
            };
            let _ = writeln!(table, "  {name:34} {a:>14.2} {b:>14.2} {ratio:>8}");
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_of_the_same_figures_stand_side_by_side() {
        let a = "{\"bench\":\"x\",\"n\":1,\"t\":{\"p\":10},\"only\":1}\n{\"bench\":\"x\",\"n\":3,\"t\":{\"p\":30}}\n{\"bench\":\"y\"}";
        let b = "{\"bench\":\"x\",\"n\":4,\"t\":{\"p\":10},\"text\":\"t\"}";
        let table = table(&parse(a).unwrap(), &parse(b).unwrap());
        let lines: Vec<Vec<&str>> = table
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(lines[0], ["x", "A", "(2)", "B", "(1)", "B", "/", "A"]);
        assert_eq!(lines[1], ["n", "2.00", "4.00", "2.00"]);
        assert_eq!(lines[2], ["t.p", "20.00", "10.00", "0.50"]);
        assert_eq!(lines.len(), 3);
    }

    #[test]
    fn input_without_a_run_is_refused() {
        assert!(parse("{\"a\":1}").unwrap_err().contains("no \"bench\""));
        assert!(parse("{").unwrap_err().contains("not the JSON output"));
        assert!(parse("").unwrap().is_empty());
    }
}
