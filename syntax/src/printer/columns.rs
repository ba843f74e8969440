//! Column alignment with elastic tab stops.
//!
//! A line consists of cells, each terminated by a tab or vertical tab, and trailing text. Cells in
//! the same column of consecutive lines are padded to the widest one plus a space. A line without
//! cells, or a form feed, ends all columns.

use super::layout::KEEP;

/// Columns that are padded with tabs are a multiple of this width.
const TAB_WIDTH: usize = 8;

/// Maximum padding per file, beyond which alignment is skipped. Otherwise, a 1 MB key above 100,000
/// short ones would need 100 GB.
const PADDING_MAX: usize = 16 << 20;

struct TableCell<'a> {
    text: &'a [u8],
    /// The width in characters.
    width: usize,
    /// Whether the cell ends with a tab. A column of empty cells that end with vertical tabs is
    /// dropped.
    tab: bool,
    /// The column index, or `None` for the trailing text.
    column: Option<usize>,
}

/// Vertically adjacent cells.
struct TableColumn {
    width: usize,
    droppable: bool,
}

#[derive(Default)]
struct TableSection<'a> {
    lines: Vec<Vec<TableCell<'a>>>,
    columns: Vec<TableColumn>,
    /// The columns that the next line may continue, from left to right.
    open: Vec<usize>,
}

/// Replaces the layout markers with spaces and tabs, except between [`KEEP`] markers.
pub(super) fn align(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() * 2);
    let mut padding_left = PADDING_MAX;
    let mut section = TableSection::default();
    let mut line = Vec::new();
    let mut start = 0;
    let mut keep = false;

    for (at, byte) in text.iter().enumerate() {
        match byte {
            &KEEP => keep = !keep,
            _ if keep => {}
            b'\t' | b'\x0b' => {
                line.push(TableCell::new(&text[start..at], *byte == b'\t'));
                start = at + 1;
            }
            b'\n' | b'\x0c' => {
                line.push(TableCell::new(&text[start..at], false));
                start = at + 1;
                let single = line.len() == 1;
                section.push(std::mem::take(&mut line));
                if *byte == b'\x0c' || single {
                    std::mem::take(&mut section).write(&mut out, &mut padding_left);
                }
            }
            _ => {}
        }
    }

    line.push(TableCell::new(&text[start..], false));
    section.push(line);
    section.write(&mut out, &mut padding_left);
    // The last line has no line break.
    out.pop();
    out
}

impl<'a> TableCell<'a> {
    fn new(text: &'a [u8], tab: bool) -> Self {
        let counts = |byte: &&u8| **byte != KEEP && **byte & 0xC0 != 0x80;
        let width = text.iter().filter(counts).count();
        Self {
            text,
            width,
            tab,
            column: None,
        }
    }
}

impl TableColumn {
    fn width(&self) -> usize {
        if self.droppable { 0 } else { self.width }
    }
}

impl<'a> TableSection<'a> {
    fn push(&mut self, mut line: Vec<TableCell<'a>>) {
        let cells = line.len() - 1;
        self.open.truncate(cells);
        for (index, cell) in line.iter_mut().take(cells).enumerate() {
            if index == self.open.len() {
                self.open.push(self.columns.len());
                self.columns.push(TableColumn {
                    width: 0,
                    droppable: true,
                });
            }
            let column = &mut self.columns[self.open[index]];
            column.width = column.width.max(cell.width + 1);
            column.droppable &= cell.width == 0 && !cell.tab;
            cell.column = Some(self.open[index]);
        }
        self.lines.push(line);
    }

    fn write(self, out: &mut Vec<u8>, padding_left: &mut usize) {
        let cells = self.lines.iter().flatten();
        let padding: usize = cells.map(|cell| self.padding(cell)).sum();
        let align = padding <= *padding_left;
        if align {
            *padding_left -= padding;
        }
        for line in &self.lines {
            // Leading empty cells are indentation, which uses tabs.
            let mut indent = true;
            for cell in line {
                indent &= cell.text.is_empty();
                out.extend_from_slice(cell.text);
                let Some(column) = cell.column else {
                    continue;
                };
                let width = match (align, self.columns[column].width()) {
                    (false, 1..) => cell.width + 1,
                    (_, width) => width,
                };
                let (fill, count) = if indent {
                    (b'\t', width.div_ceil(TAB_WIDTH))
                } else {
                    (b' ', width.saturating_sub(cell.width))
                };
                out.extend(std::iter::repeat_n(fill, count));
            }
            out.push(b'\n');
        }
    }

    fn padding(&self, cell: &TableCell<'_>) -> usize {
        let width = cell.column.map_or(0, |column| self.columns[column].width());
        width.saturating_sub(cell.width)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aligned(text: &str) -> String {
        String::from_utf8(align(text.as_bytes())).unwrap()
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let table = [
            ("a\x0b= 1\nbbb\x0b= 2", "a   = 1\nbbb = 2"),
            ("a\x0b= 1\x0cbbb\x0b= 2", "a = 1\nbbb = 2"),
            ("a\x0b= 1\nx\nbbb\x0b= 2", "a = 1\nx\nbbb = 2"),
            ("\ta\x0b= 1\n\tbbb\x0b= 2\n", "\ta   = 1\n\tbbb = 2\n"),
            ("é\x0b= 1\nbb\x0b= 2", "é  = 1\nbb = 2"),
            ("a = 1\t// x\nbb = 22\t// y", "a = 1   // x\nbb = 22 // y"),
            ("\x0ba\n\x0bb", "a\nb"),
            ("", ""),
            ("\n\n", "\n\n"),
        ];
        for (text, expected) in table {
            assert_eq!(aligned(text), expected, "{text:?}");
        }
    }

    #[test]
    fn padding_has_a_limit() {
        let long = "k".repeat(10_000);
        let lines = "a\x0b= 1\n".repeat(10_000);
        let text = aligned(&format!("{long}\x0b= 0\n{lines}"));
        assert!(text.len() < 200_000, "{}", text.len());
        assert!(text.ends_with("a = 1\n"));
    }
}
