//! Formats tables as plain text. Tables that fit the width have aligned columns. In wider tables, the widest columns
//! are wrapped. If the columns would become too narrow to read, each row becomes a list entry.

use super::text::{NO_BREAK_SPACE, WIDTH, strip_markup, wrap_text};

/// Number of spaces between columns.
const GAP: usize = 2;
/// Minimum width of a wrapped column. Sentences in narrower columns are hard to read.
const MIN_COLUMN_WIDTH: usize = 18;
/// Indentation of the remaining cells below the first cell, when a table is formatted as a list.
const INDENT: usize = 4;

/// Formats a table. The first row contains the headings.
pub(super) fn render_table(rows: &[Vec<String>]) -> Vec<String> {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let rows: Vec<Vec<String>> = rows
        .iter()
        .map(|row| {
            (0..count).map(|i| row.get(i).map_or(String::new(), |cell| strip_markup(cell, false))).collect()
        })
        .collect();
    match column_widths(&rows, count) {
        Some(widths) => render_as_columns(&rows, &widths),
        None => render_as_list(&rows),
    }
}

/// Returns the widths of the columns, or `None` if the table is too wide for columns.
fn column_widths(rows: &[Vec<String>], count: usize) -> Option<Vec<usize>> {
    let natural: Vec<usize> =
        (0..count).map(|i| max_char_count(rows.iter().map(|row| row[i].as_str()))).collect();
    let room = WIDTH.checked_sub(GAP * count.saturating_sub(1))?;
    let with = |cap: usize| natural.iter().map(|width| *width.min(&cap)).collect::<Vec<usize>>();
    // Find the largest column width at which the table fits. Only columns that are wider than this are wrapped.
    let cap = (0..=room).rev().find(|cap| with(*cap).iter().sum::<usize>() <= room)?;
    let fits = |i: usize| {
        let word = max_char_count(rows.iter().flat_map(|row| row[i].split_whitespace()));
        natural[i] <= cap || (cap >= MIN_COLUMN_WIDTH && word <= cap)
    };
    (0..count).all(fits).then(|| with(cap))
}

fn max_char_count<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(|text| text.chars().count()).max().unwrap_or(0)
}

fn render_as_columns(rows: &[Vec<String>], widths: &[usize]) -> Vec<String> {
    let wrapped: Vec<Vec<String>> = rows.iter().map(|row| render_row(row, widths)).collect();
    let Some((head, body)) = wrapped.split_first() else { return Vec::new() };
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    let rule = rule.join(&" ".repeat(GAP)).trim_end().to_string();
    // In a table with wrapped cells, text in the first column marks where a new row begins. That does not work if a
    // first cell is empty or is itself wrapped. In that case, separate the rows with blank lines.
    let first_lines = |row: &Vec<String>| row.first().map_or(0, |cell| wrap_text(cell, widths[0]).len());
    let several = body.iter().any(|lines| lines.len() > 1);
    let apart = several && rows.iter().skip(1).any(|row| first_lines(row) != 1);
    let blank_line = String::new();
    let body = if apart { body.join(&blank_line) } else { body.concat() };
    [head.clone(), vec![rule], body].concat()
}

/// Formats a row, with each cell wrapped within its column.
fn render_row(row: &[String], widths: &[usize]) -> Vec<String> {
    let cells: Vec<Vec<String>> =
        row.iter().zip(widths).map(|(cell, width)| wrap_text(cell, *width)).collect();
    let height = cells.iter().map(Vec::len).max().unwrap_or(0);
    let line = |at: usize| {
        let mut line = String::new();
        for (cell, width) in cells.iter().zip(widths) {
            let text = cell.get(at).map_or("", String::as_str);
            line.push_str(&format!("{text:width$}{:GAP$}", ""));
        }
        line.trim_end().to_string()
    };
    (0..height).map(line).collect()
}

/// Formats a table that is too wide for columns as a list. Each row becomes an entry: the first cell, followed by the
/// other cells with their headings. If the last cell is a sentence, it has no heading.
fn render_as_list(rows: &[Vec<String>]) -> Vec<String> {
    let Some((head, body)) = rows.split_first() else { return Vec::new() };
    let mut out = wrap_text(&head.join("; "), WIDTH);
    out.push("-".repeat(out.iter().map(|line| line.chars().count()).max().unwrap_or(0)));
    for row in body {
        out.push(String::new());
        let mut cells = row.iter().enumerate().filter(|(_, cell)| !cell.is_empty());
        out.extend(cells.next().into_iter().flat_map(|(_, cell)| wrap_text(cell, WIDTH)));
        let (last, between): (Vec<_>, Vec<_>) =
            cells.partition(|(i, cell)| i + 1 == row.len() && cell.ends_with('.'));
        let between: Vec<String> =
            between.iter().map(|(i, cell)| format!("{}:{NO_BREAK_SPACE}{cell}", head[*i])).collect();
        let texts = [between.join("; "), last.into_iter().map(|(_, cell)| cell.as_str()).collect()];
        let indented = texts.iter().flat_map(|text| wrap_text(text, WIDTH - INDENT));
        out.extend(indented.map(|line| format!("{:INDENT$}{line}", "")));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn table(rows: &[&[&str]]) -> Vec<Vec<String>> {
        rows.iter().map(|row| row.iter().map(|cell| cell.to_string()).collect()).collect()
    }

    #[test]
    fn small_table_has_aligned_columns() {
        let rows = table(&[&["what", "limit"], &["a `name`", "255"], &["", "1"], &["ü"]]);
        assert_eq!(render_table(&rows), ["what    limit", "------  -----", "a name  255", "        1", "ü"]);
    }

    #[test]
    fn widest_columns_of_a_wide_table_are_wrapped() {
        let long = "streams that others have open here and that wait for more than one thing";
        let rows = table(&[&["what", "limit", "beyond it"], &[long, "128", long], &["b", "1", "c"]]);
        let expected = [
            "what                                 limit  beyond it",
            "-----------------------------------  -----  -----------------------------------",
            "streams that others have open here   128    streams that others have open here",
            "and that wait for more than one             and that wait for more than one",
            "thing                                       thing",
            "",
            "b                                    1      c",
        ];
        assert_eq!(render_table(&rows), expected);
    }

    #[test]
    fn too_wide_table_becomes_a_list_of_entries() {
        let name = "a-name-that-cannot-be-broken-anywhere-because-it-is-a-name";
        let rows = table(&[
            &["flag", "key", "value", "meaning"],
            &["`-x`", name, "`a number`", "What it does."],
            &["", name, "", "What it does, and why, and when, and for whom, and for how long, and what not."],
            &["-y", "", "", "1"],
        ]);
        let expected = [
            "flag; key; value; meaning".to_string(),
            "-------------------------".to_string(),
            String::new(),
            "-x".to_string(),
            format!("    key: {name};"),
            "    value: a number".to_string(),
            "    What it does.".to_string(),
            String::new(),
            name.to_string(),
            "    What it does, and why, and when, and for whom, and for how long, and what".to_string(),
            "    not.".to_string(),
            String::new(),
            "-y".to_string(),
            "    meaning: 1".to_string(),
        ];
        assert_eq!(render_table(&rows), expected);
    }

    #[test]
    fn table_without_rows_is_formatted() {
        assert_eq!(render_table(&table(&[&["a", "b"]])), ["a  b", "-  -"]);
        assert_eq!(render_table(&[]), Vec::<String>::new());
    }

    proptest! {
        #[test]
        fn all_tables_fit_the_width_and_keep_their_letters(
            rows in proptest::collection::vec(proptest::collection::vec("([a-z]{0,9} ){0,6}", 1..6), 2..5),
        ) {
            let lines = render_table(&rows);
            prop_assert!(lines.iter().all(|line| line.chars().count() <= WIDTH && !line.ends_with(' ')));
            let count = |texts: &[String]| texts.concat().bytes().filter(u8::is_ascii_lowercase).count();
            prop_assert!(count(&lines) >= count(&rows[1..].concat()));
        }
    }
}
