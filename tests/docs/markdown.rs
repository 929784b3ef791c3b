//! Finds the sections, fenced blocks, tables, links and code spans of a page, with their line numbers.

/// The content under one `##` heading.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) title: String,
    pub(crate) blocks: Vec<Block>,
    /// The rows of its tables, with their line.
    pub(crate) rows: Vec<(usize, Vec<String>)>,
}

/// One fenced block.
#[derive(Debug)]
pub(crate) struct Block {
    /// The line of its fence, from 1.
    pub(crate) line: usize,
    /// The nearest heading above it, of any level.
    pub(crate) heading: String,
    /// The first word of the fence.
    pub(crate) language: String,
    /// The rest of the fence: the path to write the block to.
    pub(crate) file: String,
    pub(crate) text: String,
}

/// An inline link: `[text](target)`.
pub(crate) struct Link<'a> {
    pub(crate) text: &'a str,
    pub(crate) target: &'a str,
}

/// The sections in their order.
pub(crate) fn sections(page: &str) -> Vec<Section> {
    let mut sections = vec![section("")];
    let mut open: Option<Block> = None;
    let mut last_heading = "";
    for (at, line) in page.lines().enumerate() {
        let current = sections.last_mut().unwrap();
        match (&mut open, line.strip_prefix("```")) {
            (Some(_), Some(_)) => current.blocks.extend(open.take()),
            (Some(block), None) => block.text.extend([line, "\n"]),
            (None, Some(info)) => {
                let (language, file) = info.split_once(' ').unwrap_or((info, ""));
                open = Some(Block {
                    line: at + 1,
                    heading: last_heading.to_owned(),
                    language: language.to_owned(),
                    file: file.to_owned(),
                    text: String::new(),
                });
            }
            (None, None) => {
                assert!(!line.starts_with("    "), "line {}: an indented block is run by no test", at + 1);
                last_heading = heading(line).unwrap_or(last_heading);
                if let Some(title) = line.strip_prefix("## ") {
                    sections.push(section(title));
                } else if line.starts_with('|') {
                    current.rows.push((at + 1, cells(line)));
                }
            }
        }
    }
    assert!(open.is_none(), "a block has no end: {open:?}");
    sections
}

fn section(title: &str) -> Section {
    Section { title: title.to_owned(), blocks: Vec::new(), rows: Vec::new() }
}

pub(crate) fn blocks(page: &str) -> Vec<Block> {
    sections(page).into_iter().flat_map(|section| section.blocks).collect()
}

/// The text of a line that is a heading.
pub(crate) fn heading(line: &str) -> Option<&str> {
    line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')
}

/// The cells of a table row.
pub(crate) fn cells(row: &str) -> Vec<String> {
    let row = row.replace("\\|", "\0");
    let cells = row.trim_matches('|').split('|');
    cells.map(|cell| cell.trim().replace('\0', "|")).collect()
}

/// The lines outside fenced blocks, with their numbers.
pub(crate) fn prose(page: &str) -> Vec<(usize, &str)> {
    let mut is_block = false;
    let mut found = Vec::new();
    for (at, line) in page.lines().enumerate() {
        if line.starts_with("```") {
            is_block = !is_block;
        } else if !is_block {
            found.push((at + 1, line));
        }
    }
    found
}

/// Inline code spans, with their line numbers.
pub(crate) fn inline_code(page: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (number, line) in prose(page) {
        assert!(line.matches('`').count() % 2 == 0, "line {number}: keep a code span on one line: {line}");
        let line = line.replace("\\|", "|");
        found.extend(line.split('`').skip(1).step_by(2).map(|code| (number, code.to_owned())));
    }
    found
}

/// The links outside fenced blocks.
pub(crate) fn links(page: &str) -> Vec<Link<'_>> {
    let mut found = Vec::new();
    for (_, line) in prose(page) {
        for (at, _) in line.match_indices("](") {
            let (_, text) = line[..at].rsplit_once('[').unwrap_or_else(|| panic!("keep a link on one line: {line}"));
            let (target, _) = line[at + "](".len()..].split_once(')').unwrap();
            found.push(Link { text, target });
        }
    }
    found
}
