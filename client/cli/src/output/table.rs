//! Tables for people: aligned columns without lines, as kubectl prints them. Such tables are easy
//! to process with `cut` and `grep`.

use quorus_text::aligned;

use super::escape::{continued, first_line};

/// A table with a header. Empty if there are no rows. Cells may have colours.
pub(crate) fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    table_with(header, &[], rows)
}

/// Like [`table`]. The columns with the names `optional` are left out if they are empty in all rows. Otherwise their
/// empty cells have a dash.
pub(crate) fn table_with<const N: usize>(header: [&str; N], optional: &[&str], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut rows: Vec<_> = rows.into_iter().map(|row| row.map(|cell| first_line(&cell))).collect();
    if rows.is_empty() {
        return String::new();
    }
    let is_optional = header.map(|name| optional.contains(&name));
    let columns: Vec<usize> = (0..N).filter(|column| !is_optional[*column] || rows.iter().any(|row| !row[*column].is_empty())).collect();
    for row in &mut rows {
        for (cell, _) in row.iter_mut().zip(is_optional).filter(|(cell, is_optional)| *is_optional && cell.is_empty()) {
            "-".clone_into(cell);
        }
    }
    let all = std::iter::once(header.map(str::to_owned)).chain(rows);
    aligned(all.map(|row| columns.iter().map(|column| row[*column].clone()).collect::<Vec<_>>()))
}

/// Puts one more column in front of a table.
pub(crate) fn with_first_column<'a>(table: &str, header: &'a str, cells: impl IntoIterator<Item = &'a String>) -> String {
    let cells = std::iter::once(header).chain(cells.into_iter().map(String::as_str));
    aligned(cells.zip(table.lines()).map(|(cell, line)| [first_line(cell), line.to_owned()]))
}

/// A list of names and values, one pair in each line. Empty values are left out.
pub(crate) fn facts<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let rows: Vec<_> = rows.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default() + 2;
    let below = format!("{:width$}| ", "");
    rows.iter().map(|(name, value)| format!("{:width$}{}\n", format!("{name}:"), continued(value, &below))).collect()
}

#[cfg(test)]
mod tests {
    use anstream::adapter::strip_str;

    use super::*;

    #[test]
    fn columns_are_aligned_and_lines_end_without_spaces() {
        let text = table(["ID", "STATUS"], [["a".to_owned(), "running".to_owned()], ["long-id".to_owned(), "x\ny".to_owned()]]);
        assert_eq!(text, "ID       STATUS\na        running\nlong-id  x …\n");
    }

    #[test]
    fn optional_columns_are_there_if_a_row_has_them() {
        let rows = |zone: &str| [["1", "eu", zone], ["2", "", ""]].map(|row| row.map(str::to_owned));
        let text = |zone| table_with(["NODE", "REGION", "ZONE"], &["REGION", "ZONE"], rows(zone));
        assert_eq!(text(""), "NODE  REGION\n1     eu\n2     -\n");
        assert_eq!(text("b"), "NODE  REGION  ZONE\n1     eu      b\n2     -       -\n");
    }

    #[test]
    fn colours_take_no_place() {
        let text = table(["A", "B"], [["\u{1b}[32mok\u{1b}[0m".to_owned(), "x".to_owned()]]);
        assert_eq!(strip_str(&text).to_string(), "A   B\nok  x\n");
    }

    #[test]
    fn facts_leave_out_what_is_empty() {
        assert_eq!(facts([("Run", "r1".to_owned()), ("Reason", String::new()), ("Status", "ok".to_owned())]), "Run:    r1\nStatus: ok\n");
    }

    #[test]
    fn a_value_with_several_lines_is_not_taken_for_several_facts() {
        assert_eq!(facts([("Failure", "no\nStatus: ok".to_owned())]), "Failure: no\n         | Status: ok\n");
    }
}
