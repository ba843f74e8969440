//! Adapts reference pages for reading in a terminal.

use std::fmt::Write as _;

use super::MARK;

/// Rewrites each Markdown table as a list of entries, because its rows are wider than a terminal.
pub fn plain_text(page: &str) -> String {
    let mut out = String::new();
    let mut header = None::<Vec<String>>;
    let mut in_code = false;
    for line in page.trim_end_matches(MARK).trim_end().lines() {
        in_code ^= line.starts_with("```");
        if in_code || !line.starts_with('|') {
            header = None;
            let _ = writeln!(out, "{line}");
        } else if let Some(header) = &header {
            if !line.starts_with("|-") {
                write_entry(&mut out, header, &split_cells(line));
            }
        } else {
            header = Some(split_cells(line));
        }
    }
    out
}

fn split_cells(row: &str) -> Vec<String> {
    let row = row.replace("\\|", "\0");
    let inner = row.trim().trim_matches('|').split('|');
    inner.map(|cell| cell.trim().replace('\0', "|")).collect()
}

fn write_entry(out: &mut String, header: &[String], cells: &[String]) {
    let name = cells[0].trim_start_matches('[');
    let name = name.split_once("](").map_or(name, |(name, _)| name);
    let _ = writeln!(out, "{}", name.trim_matches('`'));
    for (title, cell) in header.iter().zip(cells).skip(1) {
        if !cell.is_empty() {
            let _ = writeln!(out, "    {title}: {cell}");
        }
    }
}

/// Returns the section of a page that documents the nested block `name`, such as `stage.json`.
pub fn block_section<'p>(page: &'p str, name: &str) -> Option<&'p str> {
    let start = page.find(&format!("\n### {name}\n"))? + 1;
    let section = &page[start..];
    let end = ["\n## ", "\n### "]
        .iter()
        .filter_map(|heading| section.find(heading))
        .min();
    Some(&section[..end.unwrap_or(section.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_become_lists() {
        let page = format!(
            "# a\n\n| Name | Type | Default |\n|---|---|---|\n| `b` | x\\|y |  |\n| [c](#c) | z | `1` |\n\n{MARK}"
        );
        let expected = "# a\n\nb\n    Type: x|y\nc\n    Type: z\n    Default: `1`\n";
        assert_eq!(plain_text(&page), expected);
    }

    #[test]
    fn finds_the_section_of_a_nested_block() {
        let page = "# a\n\n### stage.json\n\nJSON.\n\n### stage.regex\n\nRegex.\n\n## Exports\n";
        let section = |name| block_section(page, name);
        assert_eq!(section("stage.json"), Some("### stage.json\n\nJSON.\n"));
        assert_eq!(section("stage.regex"), Some("### stage.regex\n\nRegex.\n"));
        assert_eq!(section("stage"), None);
    }
}
