//! Tables with aligned columns, and how they fit a terminal.
//!
//! A table that is too wide first loses its optional columns. Then its widest columns shrink. A cell that no longer
//! fits is *wrapped* onto more lines, or, in columns that are marked for it, *shortened*: `…` replaces its middle.
//!
//! For example, a table has a shortened column of width 60, a normal one of 20, and an optional one of 10:
//!
//! | terminal | widths | why |
//! | --- | --- | --- |
//! | 94 | 60, 20, 10 | Everything fits, with two spaces between columns. |
//! | 80 | 46, 20, 10 | The optional column stays while the first one can keep [`SHORT_NAME_WIDTH`]. |
//! | 70 | 48, 20 | It could not, so the optional column is left out. |
//! | 50 | 28, 20 | The widest column shrinks further. |

use std::fmt::{self, Display};
use std::io::Write;

use lockgate_common::display::is_unprintable;
use tabwriter::TabWriter;
use unicode_width::UnicodeWidthChar;

const GAP: usize = 2;
/// Columns do not shrink below this many characters: narrower text is harder to read than a line that is too long.
const MIN_WIDTH: usize = 12;
/// Names are shortened to this length before a column is left out. It is enough for the application's name at the start
/// of a generated id, and for the thread's number at its end.
const SHORT_NAME_WIDTH: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// For scripts. Its columns and their order never change.
    Plain,
    /// For people, with all columns in full.
    Wide,
    /// For people, on a terminal of this width.
    Fit(usize),
}

/// Some characters have a width of two on a terminal, such as Chinese ones.
fn width_of(text: &str) -> usize {
    text.chars().map(character_width).sum()
}

fn character_width(character: char) -> usize {
    character.width().unwrap_or(0)
}

/// The length in bytes of as many leading characters as fit into `width` on a terminal.
fn fitting_bytes(characters: impl Iterator<Item = char>, width: usize) -> usize {
    let mut used_width = 0;
    let mut bytes = 0;
    for character in characters {
        used_width += character_width(character);
        if used_width > width {
            break;
        }
        bytes += character.len_utf8();
    }
    bytes
}

/// A table with a heading. [`Display`] shows all of it.
pub(super) struct Table {
    /// The first row is the heading.
    rows: Vec<Vec<String>>,
    /// The most useful one first.
    optional_columns: Vec<usize>,
    shortened_columns: Vec<usize>,
}

struct Column {
    /// The position of the column's cell in each row.
    index: usize,
    /// At first the width of the widest cell. Fitting the table reduces it, down to `min_width`.
    width: usize,
    min_width: usize,
    /// Whether cells that are too wide are shortened. Otherwise they are wrapped.
    is_shortened: bool,
}

impl Column {
    /// The width that this column should keep, even if optional columns have to go for it.
    fn wanted_width(&self) -> usize {
        if self.is_shortened { self.width.min(SHORT_NAME_WIDTH) } else { self.width }
    }

    fn can_shrink(&self) -> bool {
        self.width > self.min_width
    }

    fn has_spare_width(&self) -> bool {
        self.width > self.wanted_width()
    }
}

impl Table {
    pub(super) fn new(heading: &[&str]) -> Self {
        let heading = heading.iter().map(|&cell| cell.to_owned()).collect();
        Self { rows: vec![heading], optional_columns: Vec::new(), shortened_columns: Vec::new() }
    }

    /// Names the columns that a narrow terminal can do without, the most useful one first.
    pub(super) fn optional(self, headings: &[&str]) -> Self {
        Self { optional_columns: self.indexes(headings), ..self }
    }

    /// Names the columns whose cells may lose their middle. Names that people copy into the next command should stay
    /// whole.
    pub(super) fn shortened(self, headings: &[&str]) -> Self {
        Self { shortened_columns: self.indexes(headings), ..self }
    }

    fn indexes(&self, headings: &[&str]) -> Vec<usize> {
        let heading_row = &self.rows[0];
        headings.iter().filter_map(|heading| heading_row.iter().position(|cell| cell == heading)).collect()
    }

    pub(super) fn add_row(&mut self, mut cells: Vec<String>) {
        // Control characters in names could change the terminal's state, or forge a column or a row.
        for cell in &mut cells {
            if cell.chars().any(is_unprintable) {
                *cell = cell.escape_debug().to_string();
            }
        }
        self.rows.push(cells);
    }

    pub(super) fn text(&self, layout: Layout) -> String {
        let mut columns = self.columns();
        let column_count = columns.len();
        if let Layout::Fit(width) = layout {
            self.fit(&mut columns, width);
        }

        let mut tabbed_lines = String::new();
        for row in &self.rows {
            write_row(&mut tabbed_lines, row, &columns);
        }
        let text = align(&tabbed_lines);

        match column_count - columns.len() {
            0 => text,
            1 => text + "(1 more column with --wide)\n",
            hidden => format!("{text}({hidden} more columns with --wide)\n"),
        }
    }

    fn columns(&self) -> Vec<Column> {
        let column_count = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let mut columns = Vec::new();
        for index in 0..column_count {
            let mut width = 0;
            let mut min_width = MIN_WIDTH;
            for cell in self.rows.iter().filter_map(|row| row.get(index)) {
                width = width.max(width_of(cell));
                // Keep numbers whole, because a part of a number would look like another number.
                if cell.parse::<i64>().is_ok() {
                    min_width = min_width.max(cell.len());
                }
            }
            columns.push(Column { index, width, min_width, is_shortened: self.shortened_columns.contains(&index) });
        }
        columns
    }

    /// Removes and narrows columns until a line fits into `width`, as far as that is possible.
    fn fit(&self, columns: &mut Vec<Column>, width: usize) {
        for index in self.optional_columns.iter().rev() {
            if line_width(columns.iter().map(Column::wanted_width)) > width {
                columns.retain(|column| column.index != *index);
            }
        }

        let excess = line_width(columns.iter().map(|column| column.width)).saturating_sub(width);
        for _ in 0..excess {
            let Some(column) = column_to_narrow(columns) else { break };
            column.width -= 1;
        }
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(Layout::Plain))
    }
}

/// Chooses the widest column that can still shrink. Columns with spare width go first.
fn column_to_narrow(columns: &mut [Column]) -> Option<&mut Column> {
    let mut candidates: Vec<&mut Column> = columns.iter_mut().filter(|column| column.can_shrink()).collect();
    if candidates.iter().any(|column| column.has_spare_width()) {
        candidates.retain(|column| column.has_spare_width());
    }
    candidates.into_iter().max_by_key(|column| column.width)
}

fn line_width(widths: impl Iterator<Item = usize>) -> usize {
    widths.map(|width| width + GAP).sum::<usize>().saturating_sub(GAP)
}

fn cell_lines(cell: &str, column: &Column) -> Vec<String> {
    if width_of(cell) <= column.width {
        vec![cell.to_owned()]
    } else if column.is_shortened {
        vec![shorten(cell, column.width)]
    } else {
        wrap(cell, column.width)
    }
}

/// Appends the lines of a row, with tabs between the columns.
fn write_row(text: &mut String, row: &[String], columns: &[Column]) {
    let mut lines_by_column = Vec::new();
    for column in columns {
        let cell = row.get(column.index).map_or("", String::as_str);
        lines_by_column.push(cell_lines(cell, column));
    }

    let line_count = lines_by_column.iter().map(Vec::len).max().unwrap_or(0);
    for index in 0..line_count {
        let parts: Vec<&str> =
            lines_by_column.iter().map(|lines| lines.get(index).map_or("", String::as_str)).collect();
        text.push_str(&parts.join("\t"));
        text.push('\n');
    }
}

fn align(tabbed_lines: &str) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(GAP);
    writer.write_all(tabbed_lines.as_bytes()).expect("writing to memory cannot fail");
    let aligned = writer.into_inner().expect("writing to memory cannot fail");

    // Empty cells at the end of a line leave spaces behind.
    String::from_utf8_lossy(&aligned).lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// Leaves out the middle, because generated names begin with their application and differ at their end.
fn shorten(cell: &str, width: usize) -> String {
    const ELLIPSIS_WIDTH: usize = 1;
    let suffix_width = width / 2;
    let prefix_width = width - suffix_width - ELLIPSIS_WIDTH;

    let prefix_bytes = fitting_bytes(cell.chars(), prefix_width);
    let suffix_bytes = fitting_bytes(cell.chars().rev(), suffix_width);
    format!("{}…{}", &cell[..prefix_bytes], &cell[cell.len() - suffix_bytes..])
}

/// Breaks a cell into lines: between words or items if possible, and else between the parts of a name.
fn wrap(cell: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut rest = cell;
    loop {
        let max_line_bytes = fitting_bytes(rest.chars(), width);
        if max_line_bytes == rest.len() {
            break;
        }

        let line_bytes = break_position(&rest[..max_line_bytes]);
        lines.push(rest[..line_bytes].to_owned());
        rest = rest[line_bytes..].trim_start();
    }
    lines.push(rest.to_owned());
    lines
}

/// Where to end a line, given the most text that fits on it: after its last separator, or else at its end (bytes).
fn break_position(longest_line: &str) -> usize {
    const BETWEEN_WORDS: [char; 2] = [' ', ','];
    const WITHIN_NAMES: [char; 5] = ['-', '.', '_', '/', ':'];

    let last_separator = longest_line.rfind(BETWEEN_WORDS).or_else(|| longest_line.rfind(WITHIN_NAMES));
    match last_separator {
        Some(position) => position + 1,
        None => longest_line.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_take_two_cells_of_a_terminal() {
        let mut table = Table::new(&["NAME", "LAG"]);
        table.add_row(vec!["注文処理注文処理".into(), "1".into()]);
        assert_eq!(table.text(Layout::Fit(17)), "NAME          LAG\n注文処理注文  1\n処理\n");
        assert_eq!(table.shortened(&["NAME"]).text(Layout::Fit(17)), "NAME         LAG\n注文…文処理  1\n");
    }

    #[test]
    fn table_aligns_columns_without_trailing_spaces() {
        let mut table = Table::new(&["NAME", "PARTITIONS"]);
        table.add_row(vec!["orders".into(), "12".into()]);
        table.add_row(vec!["a".into(), String::new()]);
        assert_eq!(table.to_string(), "NAME    PARTITIONS\norders  12\na\n");
    }

    #[test]
    fn table_escapes_control_characters() {
        let mut table = Table::new(&["NAME"]);
        table.add_row(vec!["a\u{1b}[31m".into()]);
        assert_eq!(table.to_string(), "NAME\na\\u{1b}[31m\n");
    }

    #[test]
    fn cell_cannot_forge_a_column_or_a_row_or_reverse_its_line() {
        let mut table = Table::new(&["NAME", "LAG"]);
        for name in ["a\t1\nb", "\u{202e}", "\u{2028}"] {
            table.add_row(vec![name.into(), "2".into()]);
        }
        assert_eq!(table.to_string(), "NAME      LAG\na\\t1\\nb   2\n\\u{202e}  2\n\\u{2028}  2\n");
    }

    #[test]
    fn large_table_has_one_line_for_each_row() {
        let long_value = "v".repeat(70_000);
        let mut table = Table::new(&["NAME", "VALUE"]);
        table.add_row(vec!["long".into(), long_value.clone()]);
        for number in 0..100_000 {
            table.add_row(vec![number.to_string(), "1".into()]);
        }

        let text = table.to_string();
        assert_eq!(text.lines().count(), 100_002);
        assert!(text.contains(&long_value) && text.ends_with("\n99999  1\n"));
    }

    #[test]
    fn least_useful_column_is_left_out_first() {
        let mut table = Table::new(&["NAME", "ID", "STATE"]).optional(&["STATE", "ID"]);
        table.add_row(vec!["orders".into(), "1234".into(), "Empty".into()]);

        assert_eq!(table.text(Layout::Fit(19)), "NAME    ID    STATE\norders  1234  Empty\n");
        assert_eq!(table.text(Layout::Fit(18)), "NAME    STATE\norders  Empty\n(1 more column with --wide)\n");
    }

    #[test]
    fn shortened_name_keeps_both_ends() {
        let mut table = Table::new(&["CLIENT"]).shortened(&["CLIENT"]);
        table.add_row(vec!["zählung-5c1e0a77-thread-2".into()]);

        assert_eq!(table.text(Layout::Fit(16)), "CLIENT\nzählung…thread-2\n");
        assert_eq!(table.text(Layout::Wide), "CLIENT\nzählung-5c1e0a77-thread-2\n");
    }

    #[test]
    fn wrapping_loses_nothing_and_keeps_numbers_whole() {
        let name = format!("orders.eu-west,{}", "é".repeat(40));
        let number = i64::MAX.to_string();
        let mut table = Table::new(&["NAME", "END"]);
        table.add_row(vec![name.clone(), number.clone()]);

        for width in 1..90 {
            let text = table.text(Layout::Fit(width));
            let limit = width.max(MIN_WIDTH + GAP + number.len());
            assert!(text.lines().all(|line| line.chars().count() <= limit), "{text}");
            assert!(text.contains(&number), "{text}");

            let parts: String = text.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
            assert_eq!(parts, name);
        }
    }
}
