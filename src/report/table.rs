//! Tables, and how they are fitted to the width of a terminal.

mod owners;

use textwrap::{Options, WordSplitter};

pub(crate) use self::owners::drop_domains;
use crate::text::{columns, fitted};

/// The blanks between two columns.
const GAP: &str = "  ";

/// A column that may be made narrower, and down to how many characters.
#[derive(Clone, Copy)]
pub(crate) struct Shrink {
    column: usize,
    least: usize,
    cut: Cut,
}

#[derive(Clone, Copy)]
enum Cut {
    Middle,
    Owner,
}

impl Shrink {
    /// Shortens cells by removing their middle, since keys that share a prefix differ at their ends.
    pub(crate) const fn middle(column: usize, least: usize) -> Self {
        Self { column, least, cut: Cut::Middle }
    }

    /// Shortens owners to their host names, and the host names only as far as they stay distinct.
    pub(crate) const fn owner(column: usize, least: usize) -> Self {
        Self { column, least, cut: Cut::Owner }
    }
}

/// Aligns rows in columns two spaces apart.
pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    let widths = widths(rows);
    let line = |row: &Vec<String>| {
        let padded = |(cell, width): (&String, &usize)| cell.clone() + &" ".repeat(width - columns(cell));
        row.iter().zip(&widths).map(padded).collect::<Vec<_>>().join(GAP).trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

/// Whether the aligned `rows` fit into `width` columns.
pub(crate) fn fits(rows: &[Vec<String>], width: usize) -> bool {
    sum_of(&widths(rows)) <= width
}

/// Like [`aligned`], but shrinks the columns in `steps`, in order, until the table fits `width`. Numbers are never
/// truncated, so a very narrow terminal still wraps.
pub(crate) fn aligned_within(mut rows: Vec<Vec<String>>, width: usize, steps: &[Shrink]) -> String {
    let mut widths = widths(&rows);
    for &Shrink { column, least, cut } in steps {
        let excess = sum_of(&widths).saturating_sub(width);
        let most = widths[column].saturating_sub(excess).max(least);
        widths[column] = widths[column].min(match cut {
            Cut::Middle => most,
            Cut::Owner => owners::distinct_width(rows.iter().map(|row| row[column].as_str()), most),
        });
    }
    for &Shrink { column, cut, .. } in steps {
        for row in &mut rows {
            row[column] = match cut {
                Cut::Middle => without_middle(&row[column], widths[column]),
                Cut::Owner => owners::cut(&row[column], widths[column]),
            };
        }
    }
    aligned(&rows)
}

/// Breaks `line` between words to fit `width`. The lines after the first begin with `indent`.
pub(crate) fn wrapped(line: &str, width: usize, indent: &str) -> String {
    let options = Options::new(width).subsequent_indent(indent).word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(line, options) + "\n"
}

fn widths(rows: &[Vec<String>]) -> Vec<usize> {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |at: usize| rows.iter().filter_map(|row| row.get(at)).map(|cell| columns(cell)).max();
    (0..count).map(|at| width(at).unwrap_or(0)).collect()
}

fn sum_of(widths: &[usize]) -> usize {
    widths.iter().map(|width| width + GAP.len()).sum::<usize>().saturating_sub(GAP.len())
}

fn without_middle(text: &str, most: usize) -> String {
    if columns(text) <= most {
        return text.to_owned();
    }
    let start = fitted(text, most.div_ceil(2));
    let room = most - columns(&start);
    let end = text.char_indices().map(|(at, _)| &text[at..]).find(|end| columns(end) <= room);
    start + end.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const STEPS: [Shrink; 2] = [Shrink::owner(1, 6), Shrink::middle(0, 5)];

    #[test]
    fn each_step_takes_only_what_is_needed() {
        let rows = vec![["job:eu:web1", "root@db1 (rlock pid 7)", "21s"].map(String::from).to_vec()];
        let within = |width| aligned_within(rows.clone(), width, &STEPS);
        assert_eq!(within(40), "job:eu:web1  root@db1 (rlock pid 7)  21s\n");
        assert_eq!(within(27), "job:eu:web1  root@db1  21s\n");
        assert_eq!(within(21), "job…web1  db1  21s\n");
        assert_eq!(within(1), "jo…b1  db1  21s\n");
    }

    proptest! {
        #[test]
        fn a_table_fits_and_keeps_its_numbers(key in "[a鍵:]{1,60}", holder in "[a鍵 ]{1,60}", width in 18..90_usize) {
            let table = aligned_within(vec![vec![key, holder, "21s".into()]], width, &STEPS);
            prop_assert!(columns(table.trim_end()) <= width && table.ends_with("  21s\n"), "{}", table);
        }
    }
}
