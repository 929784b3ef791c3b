//! The pages of section 7, converted from docs/ by mandown.
//!
//! mandown prints tables as raw rows and links as file names, so both are rewritten before it sees them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::see_also;
use crate::docs::features::{STORES_PAGE, stores_page};
use crate::docs::help::{EXIT_CODES_PAGE, exit_codes_page};
use crate::docs::markdown::{cells, links, sections};
use crate::docs::{files_in, read};

/// Pages about the repository, which are of no use on a host.
const NOT_INSTALLED: [&str; 5] = ["architecture", "benchmarks", "contributing", "formats", "mechanisms"];

/// A row of the README's tables of pages.
pub(super) struct Topic {
    name: String,
    /// Becomes the NAME section, which apropos(1) searches.
    summary: String,
}

fn listed_in_readme() -> Vec<Topic> {
    let section = sections(&read("README.md")).into_iter().find(|section| section.title == "Documentation").unwrap();
    let topic = |(_, cells): &(usize, Vec<String>)| Topic {
        name: links(&cells[0])[0].text.to_owned(),
        summary: cells[1].clone(),
    };
    section.rows.iter().filter(|(_, cells)| cells[0].starts_with('[')).map(topic).collect()
}

/// The topics that have a man page.
pub(super) fn all() -> Vec<Topic> {
    listed_in_readme().into_iter().filter(|topic| !NOT_INSTALLED.contains(&topic.name.as_str())).collect()
}

impl Topic {
    pub(super) fn source(&self) -> String {
        format!("docs/{}.md", self.name)
    }

    pub(super) fn man_name(&self) -> String {
        format!("rlock-{}", self.name)
    }

    pub(super) fn man_path(&self) -> String {
        format!("man/{}.7", self.man_name())
    }

    pub(super) fn man_page(&self) -> String {
        let name = self.man_name();
        let source = self.source();
        // These pages are themselves generated, and may be rewritten in the same run.
        let page = match source.as_str() {
            EXIT_CODES_PAGE => exit_codes_page(),
            STORES_PAGE => stores_page(),
            _ => read(&source),
        };
        let markdown = format!("## NAME\n\n{name} - {}\n\n{}", self.summary, adapt_markdown(&page));
        let body = adapt_roff(&mandown::convert(&markdown, &name, 7));
        let linked: BTreeSet<String> = links(&page).iter().filter_map(|link| man_name_of(link.target)).collect();
        let mut related = vec![("rlock".to_owned(), 1)];
        related.extend(linked.into_iter().map(|name| (name, 7)));
        // Hyphenation would break options and paths.
        format!(
            ".\\\" Generated from {source}. Do not edit.\n.TH {name} 7 \"\" rlock rlock\n.nr HY 0\n.nh\n.ds AD l\n.ad l\n{body}{}",
            see_also(&related)
        )
    }
}

/// The man page that a link from docs/ leads to, if there is one.
fn man_name_of(target: &str) -> Option<String> {
    let name = target.split('#').next()?.strip_suffix(".md")?;
    let is_installed = !name.contains('/') && !NOT_INSTALLED.contains(&name);
    is_installed.then(|| format!("rlock-{name}"))
}

/// Rewrites the title, the headings, the tables and the links of a page.
fn adapt_markdown(page: &str) -> String {
    let body = page.split_once("\n\n").unwrap().1;
    let mut out = if body.starts_with("## ") { String::new() } else { "## DESCRIPTION\n\n".to_owned() };
    let mut is_code = false;
    let mut header = Vec::new();
    for line in body.lines() {
        if !line.starts_with('|') {
            header.clear();
        }
        if let Some(info) = line.strip_prefix("```") {
            if let Some((_, file)) = info.split_once(' ') {
                let _ = writeln!(out, "`{file}`:\n");
            }
            is_code = !is_code;
            out += "```\n";
        } else if is_code {
            let _ = writeln!(out, "{line}");
        } else if line.starts_with("## ") {
            let _ = writeln!(out, "{}", line.to_uppercase());
        } else if line.starts_with("|---") || line.starts_with("<!--") {
            out.push('\n');
        } else if line.starts_with('|') && header.is_empty() {
            header = cells(line);
        } else if line.starts_with('|') {
            out += &tagged_paragraph(&header, &cells(&spell_out_links(line)));
        } else {
            let _ = writeln!(out, "{}", spell_out_links(line));
        }
    }
    out
}

/// A table row as its first cell in bold, with the others indented below it. That fits any width of terminal.
fn tagged_paragraph(header: &[String], row: &[String]) -> String {
    let label = |(title, cell): (&String, &String)| {
        if header.len() == 2 { cell.clone() } else { format!("*{title}*: {cell}") }
    };
    let filled = header.iter().zip(row).skip(1).filter(|(_, cell)| !matches!(cell.as_str(), "" | "—"));
    let lines: Vec<String> = filled.map(label).collect();
    let tag = if row[0].starts_with('`') { row[0].clone() } else { format!("**{}**", row[0]) };
    format!("{tag}\n\n> {}\n\n", lines.join("\\\n> "))
}

/// Follows the text of each link with the man page or the file of the repository that it leads to.
fn spell_out_links(line: &str) -> String {
    let mut out = line.to_owned();
    for link in links(line) {
        let text = link.text;
        let file = link.target.split('#').next().unwrap();
        let path = file.strip_prefix("../").map_or(format!("docs/{file}"), str::to_owned);
        let spelled = match man_name_of(link.target) {
            Some(name) => format!("{text} (see **{name}**(7))"),
            None if file.is_empty() || text == path => text.to_owned(),
            None => format!("{text} (see {path})"),
        };
        out = out.replace(&format!("[{text}]({})", link.target), &spelled);
    }
    out
}

/// Brings mandown's output into the style of the other pages: bold literals, no doubled blank lines, and characters
/// that survive copying into a shell.
fn adapt_roff(roff: &str) -> String {
    let mut roff = roff.to_owned();
    for (from, to) in [
        ("`\\f[CR]", "\\fB"),
        ("\\fP`", "\\fR"),
        ("\\fP", "\\fR"),
        // groff takes even an escaped dot at the start of a line for a request.
        ("\n\\.", "\n\\&."),
        ("\\.", "."),
        ("'", "\\(aq"),
        ("`", "\\(ga"),
        ("~", "\\(ti"),
        ("^", "\\(ha"),
        (".nf\n.fi\n", ".br\n"),
        (".RS\n.PP\n.nf\n", ".PP\n.RS 4\n.nf\n"),
        (".RS\n.PP\n", ".RS 4\n"),
        (".RS\n.IP", ".RS 0\n.IP"),
    ] {
        roff = roff.replace(from, to);
    }
    let mut out = String::new();
    let mut is_code = false;
    // The first line is mandown's own title.
    for line in roff.lines().skip(1) {
        match line {
            ".nf" => is_code = true,
            ".fi" => is_code = false,
            _ => {}
        }
        if is_code || !line.is_empty() {
            let _ = writeln!(out, "{line}");
        }
    }
    out.replace("\"\n.PP\n", "\"\n")
}

#[test]
fn the_readme_lists_every_page() {
    let mut listed: Vec<String> = listed_in_readme().iter().map(Topic::source).collect();
    listed.sort();
    assert_eq!(listed, files_in("docs"));
}
