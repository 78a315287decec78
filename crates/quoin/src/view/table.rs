//! Tables without borders, which `awk` can read, too.

use super::fold::{fold, longest_word, narrow, visible};
use rustix::termios::tcgetwinsize;
use std::fmt::Write as _;
use std::io::stdout;

/// The gap between two columns.
const GAP: usize = 2;

/// A table with a heading, or only the text in `empty` if there are no rows. It is folded to the width of the terminal;
/// in a pipe or a file, each row is one line.
pub(crate) fn table(heading: &[&str], rows: Vec<Vec<String>>, indent: usize, empty: &str) -> String {
    // Tests must not depend on the terminal in which they run.
    let terminal = if cfg!(test) { None } else { tcgetwinsize(stdout()).ok() };
    let columns = terminal.map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0);
    table_within(columns.unwrap_or(usize::MAX), heading, rows, indent, empty)
}

fn table_within(
    columns: usize,
    heading: &[&str],
    rows: Vec<Vec<String>>,
    indent: usize,
    empty: &str,
) -> String {
    let margin = " ".repeat(indent);
    if rows.is_empty() {
        return format!("{margin}{empty}\n");
    }
    let heading = heading.iter().map(|title| (*title).to_owned()).collect();
    let lines: Vec<Vec<String>> = std::iter::once(heading).chain(rows).collect();
    let most = |of: fn(&str) -> usize| -> Vec<usize> {
        (0..lines[0].len())
            .map(|column| lines.iter().map(|line| of(&line[column])).max().unwrap_or(0))
            .collect()
    };
    let mut widths = most(visible);
    let total = indent + widths.iter().map(|width| width + GAP).sum::<usize>() - GAP;
    if total > columns {
        narrow(&mut widths, &most(longest_word), total - columns);
    }
    let mut text = String::new();
    for line in &lines {
        let cells: Vec<_> = line.iter().zip(&widths).map(|(cell, width)| fold(cell, *width)).collect();
        for part in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
            let mut row = margin.clone();
            for (cell, width) in cells.iter().zip(&widths) {
                let cell = cell.get(part).map_or("", String::as_str);
                row.push_str(cell);
                row.push_str(&" ".repeat(width - visible(cell) + GAP));
            }
            text.push_str(row.trim_end());
            text.push('\n');
        }
    }
    text
}

/// `KEY  value` lines.
pub(crate) fn fields(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    pairs.iter().fold(String::new(), |mut text, (key, value)| {
        writeln!(text, "{key:<width$}  {value}").expect("writing to a String cannot fail");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_folded_into_its_terminal() {
        let address = "host-1.example.net:7410".to_owned();
        let used = "512.3 MiB of 893.7 GiB".to_owned();
        let rows = vec![vec!["1".to_owned(), "host-1-sdb".to_owned(), used, address]];
        let text = table_within(56, &["ID", "NAME", "USED", "ADDRESS"], rows.clone(), 2, "");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[1..],
            ["  1   host-1-sdb  512.3 MiB of   host-1.example.net:7410", "                  893.7 GiB"]
        );
        assert_eq!(table_within(80, &["ID", "NAME", "USED", "ADDRESS"], rows, 2, "").lines().count(), 2);
    }

    #[test]
    fn colours_take_no_room() {
        let rows = vec![vec!["\u{1b}[32mok\u{1b}[39m".to_owned(), "x".to_owned()]];
        let text = table(&["STATE", "B"], rows, 0, "");
        assert_eq!(text, "STATE  B\n\u{1b}[32mok\u{1b}[39m     x\n");
    }
}
