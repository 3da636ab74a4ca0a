//! Tables for people, with aligned columns and numbers on the right. Cells come from
//! other machines, so control characters are escaped.

use std::fmt;

use crate::terminal::printable;

/// A table with a heading for each column.
pub(super) struct Table {
    headings: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn new(headings: &[&'static str]) -> Self {
        Self {
            headings: headings.to_vec(),
            rows: Vec::new(),
        }
    }

    /// The table, or this line if it has no rows.
    pub(super) fn or(&self, none: &str) -> String {
        match self.rows.is_empty() {
            true => format!("{none}\n"),
            false => self.to_string(),
        }
    }

    /// Adds a row, with a cell for each heading. An empty cell becomes `-`.
    pub(super) fn row<const N: usize>(&mut self, cells: [&dyn fmt::Display; N]) {
        let cell = |cell: &dyn fmt::Display| match printable(&cell.to_string()) {
            text if text.is_empty() => "-".to_owned(),
            text => text.replace(['\n', '\t'], " "),
        };
        self.rows.push(cells.into_iter().map(cell).collect());
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = |i: usize| self.rows.iter().map(move |row| row[i].as_str());
        let is_digit = |byte: u8| byte.is_ascii_digit() || byte == b'.';
        let is_number =
            |text: &str| text == "-" || text.bytes().all(is_digit) && text.parse::<f64>().is_ok();
        let columns: Vec<(usize, bool)> = self
            .headings
            .iter()
            .enumerate()
            .map(|(i, heading)| {
                let widths = column(i).chain([*heading]).map(|text| text.chars().count());
                let numbers = column(i).all(is_number) && column(i).any(|text| text != "-");
                (widths.max().unwrap_or_default(), numbers)
            })
            .collect();
        let headings: Vec<String> = self.headings.iter().map(ToString::to_string).collect();
        for row in std::iter::once(&headings).chain(&self.rows) {
            let cells: Vec<String> = row
                .iter()
                .zip(&columns)
                .map(|(cell, (width, right))| {
                    if *right {
                        format!("{cell:>width$}")
                    } else {
                        format!("{cell:<width$}")
                    }
                })
                .collect();
            writeln!(f, "{}", cells.join("  ").trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Table;

    #[test]
    fn columns_are_aligned_with_numbers_to_the_right() {
        let mut table = Table::new(&["node", "shards", "load", "zone"]);
        table.row([&"a", &512, &"10.5", &""]);
        table.row([&"long-\u{1b}[31m", &7, &"0.1", &"ü"]);
        table.row([&"c", &"", &"", &"x\ny"]);
        assert_eq!(
            table.to_string(),
            "node             shards  load  zone\n\
             a                   512  10.5  -\n\
             long-\\u{1b}[31m       7   0.1  ü\n\
             c                     -     -  x y\n"
        );
    }
}
