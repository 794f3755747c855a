//! Aligns the columns of tables.

use std::io::Write as _;

use tabwriter::TabWriter;

/// A line for each row, with two spaces between columns. A cell is as wide as a terminal shows it, so colours take no place.
/// Cells must not have tabs or line breaks.
pub fn aligned<Row: AsRef<[String]>>(rows: impl IntoIterator<Item = Row>) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(2).ansi(true);
    for row in rows {
        writeln!(writer, "{}", row.as_ref().join("\t")).expect("a vector takes all bytes");
    }
    let bytes = writer.into_inner().expect("a vector takes all bytes");
    String::from_utf8_lossy(&bytes).lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_as_wide_as_it_is_shown() {
        let rows = [["注文", "a"], ["e\u{301}", "b"], ["\u{1b}[32mok\u{1b}[0m", "c"], ["", "d"], ["x", ""]];
        let text = aligned(rows.map(|row| row.map(str::to_owned)));
        assert_eq!(text, "注文  a\ne\u{301}     b\n\u{1b}[32mok\u{1b}[0m    c\n      d\nx\n");
    }
}
