//! The pages of section 7, converted from docs/ by mandown.
//!
//! mandown prints tables as raw rows and links as file names, so both are rewritten before it sees them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::see_also;
use crate::docs::features::{STORES_PAGE, stores_page};
use crate::docs::help::{EXIT_CODES_PAGE, exit_codes_page};
use crate::docs::links::heading_at;
use crate::docs::markdown::{cells, links};
use crate::docs::options::{OPTIONS_PAGE, options_page};
use crate::docs::{files_in, read};

/// A page of the manual that is also a man page.
pub(super) struct Topic {
    /// The path below docs/, without `.md`.
    page: &'static str,
    /// Becomes the NAME section, which apropos(1) searches.
    summary: &'static str,
    /// Further names that open this page.
    aliases: &'static [&'static str],
}

/// All pages but those in docs/dev/, which are of no use on a host.
pub(super) const ALL: &[Topic] = &[
    Topic { page: "install", summary: "install and upgrade rlock", aliases: &[] },
    Topic {
        page: "guide",
        summary: "a tutorial: a first job, a failure, a stuck lock and a lost server",
        aliases: &[],
    },
    Topic { page: "how-it-works", summary: "leases, the keeper, choosing a ttl, and the terms", aliases: &[] },
    Topic { page: "troubleshooting", summary: "find out why a job does not run, by symptom", aliases: &[] },
    Topic { page: "recipes/cron", summary: "run a job from cron on several hosts", aliases: &[] },
    Topic { page: "recipes/flock", summary: "move from flock to rlock", aliases: &[] },
    Topic { page: "recipes/systemd", summary: "run a job from a systemd timer", aliases: &[] },
    Topic { page: "recipes/declared-jobs", summary: "keep a job's command in the config file", aliases: &[] },
    Topic { page: "recipes/after", summary: "run a job only after another has succeeded", aliases: &[] },
    Topic { page: "recipes/ping", summary: "ping a monitor when a job has succeeded", aliases: &[] },
    Topic { page: "recipes/maintenance", summary: "keep jobs from running in a maintenance window", aliases: &[] },
    Topic { page: "recipes/github-actions", summary: "lock a CI job on GitHub Actions", aliases: &[] },
    Topic { page: "recipes/gitlab-ci", summary: "lock a CI job on GitLab", aliases: &[] },
    Topic { page: "recipes/jenkins", summary: "lock a pipeline on Jenkins", aliases: &[] },
    Topic { page: "recipes/containers", summary: "lock in a container's entry point, and on Kubernetes", aliases: &[] },
    Topic { page: "recipes/make", summary: "lock the targets of a Makefile", aliases: &[] },
    Topic { page: "recipes/standby", summary: "run a service on one host at a time", aliases: &[] },
    Topic {
        page: "reference/options",
        summary: "every option, the command's environment, and limits on input",
        aliases: &[],
    },
    Topic { page: "reference/configuration", summary: "the config file", aliases: &[] },
    Topic { page: "reference/exit-codes", summary: "exit codes, and the report of a run", aliases: &[] },
    Topic {
        page: "reference/processes",
        summary: "background processes, signals, and how a command is stopped",
        aliases: &[],
    },
    Topic { page: "reference/guarantees", summary: "what rlock guarantees, and what it assumes", aliases: &[] },
    Topic { page: "reference/once", summary: "one success per day or per release, across hosts", aliases: &[] },
    Topic {
        page: "reference/status",
        summary: "how status decides that a job fails, hangs or is overdue",
        aliases: &[],
    },
    Topic { page: "reference/monitoring", summary: "alerts, metrics and the log of runs", aliases: &[] },
    Topic { page: "reference/locks", summary: "shared locks, permits, nested runs and queues", aliases: &[] },
    Topic { page: "reference/freezes", summary: "the rules of freeze and unfreeze", aliases: &[] },
    Topic {
        page: "reference/scripts",
        summary: "let a script lock itself, and share locks with other tools",
        aliases: &[],
    },
    Topic { page: "reference/ci", summary: "cancelled CI jobs, lost leases, and locks across steps", aliases: &[] },
    Topic { page: "reference/fencing", summary: "fencing tokens, work on other hosts, and pausing", aliases: &[] },
    Topic { page: "stores/stores", summary: "choose or change a store, lock locally, and log in", aliases: &[] },
    Topic { page: "stores/redis", summary: "set up Redis or Valkey, or use a hosted service", aliases: &[] },
    Topic {
        page: "stores/redis-failover",
        summary: "Sentinel, Cluster, quorums, and recovery of lost locks",
        aliases: &[],
    },
    Topic { page: "stores/postgres", summary: "lock on PostgreSQL", aliases: &[] },
    Topic {
        page: "stores/etcd-zookeeper-consul",
        summary: "lock on etcd, ZooKeeper or Consul",
        aliases: &["etcd", "zookeeper", "consul"],
    },
];

impl Topic {
    pub(super) fn source(&self) -> String {
        format!("docs/{}.md", self.page)
    }

    pub(super) fn man_name(&self) -> String {
        format!("rlock-{}", self.page.rsplit('/').next().unwrap())
    }

    /// The path and the text of the man page, and of a one-line redirection for each alias.
    pub(super) fn man_files(&self) -> Vec<(String, String)> {
        let redirection = format!(".so man7/{}.7\n", self.man_name());
        let aliases = self.aliases.iter().map(|alias| (format!("man/rlock-{alias}.7"), redirection.clone()));
        aliases.chain([(self.man_path(), self.man_page())]).collect()
    }

    pub(super) fn man_path(&self) -> String {
        format!("man/{}.7", self.man_name())
    }

    fn man_page(&self) -> String {
        let name = self.man_name();
        let source = self.source();
        // These pages are themselves generated, and may be rewritten in the same run.
        let page = match source.as_str() {
            EXIT_CODES_PAGE => exit_codes_page(),
            OPTIONS_PAGE => options_page(),
            STORES_PAGE => stores_page(),
            _ => read(&source),
        };
        let markdown = format!("## NAME\n\n{name} - {}\n\n{}", self.summary, adapt_markdown(&source, &page));
        let body = adapt_roff(&mandown::convert(&markdown, &name, 7));
        let linked: BTreeSet<String> =
            links(&page).iter().filter_map(|link| man_name_of(&linked_file(&source, link.target)?)).collect();
        let mut related = vec![("rlock".to_owned(), 1)];
        related.extend(linked.into_iter().map(|name| (name, 7)));
        // Hyphenation would break options and paths.
        format!(
            ".\\\" Generated from {source}. Do not edit.\n.TH {name} 7 \"\" rlock rlock\n.nr HY 0\n.nh\n.ds AD l\n.ad l\n{body}{}",
            see_also(&related)
        )
    }
}

/// The path in the repository to which a link on the page `source` leads. `None` for a link within the page.
fn linked_file(source: &str, target: &str) -> Option<String> {
    let file = target.split('#').next().filter(|file| !file.is_empty())?;
    let mut parts: Vec<&str> = source.split('/').collect();
    parts.pop();
    for part in file.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

/// The name of the man page that is generated from the file at `path`.
fn man_name_of(path: &str) -> Option<String> {
    ALL.iter().find(|topic| topic.source() == path).map(Topic::man_name)
}

/// Rewrites the title, the headings, the tables and the links of a page.
fn adapt_markdown(source: &str, page: &str) -> String {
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
            out += &tagged_paragraph(&header, &cells(&spell_out_links(source, line)));
        } else {
            let _ = writeln!(out, "{}", spell_out_links(source, line));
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

/// The words that name the section of the page at `path` to which `target` leads, as in `"TLS" in `.
fn section_of(path: &str, target: &str) -> String {
    let heading = target.split_once('#').and_then(|(_, anchor)| heading_at(path, anchor));
    heading.map(|heading| format!("\"{heading}\" in ")).unwrap_or_default()
}

/// Follows the text of each link with the man page or the file of the repository that it leads to.
fn spell_out_links(source: &str, line: &str) -> String {
    let mut out = line.to_owned();
    for link in links(line) {
        let text = link.text;
        let path = linked_file(source, link.target).filter(|path| path != text);
        let spelled = path.map_or(text.to_owned(), |path| match man_name_of(&path) {
            Some(name) => format!("{text} (see {}**{name}**(7))", section_of(&path, link.target)),
            None => format!("{text} (see {path})"),
        });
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
    let readme = read("README.md");
    let (_, table) = readme.split_once("## Documentation").unwrap();
    let listed: Vec<String> = links(table).iter().filter_map(|link| linked_file("README.md", link.target)).collect();
    for path in files_in("docs") {
        assert!(listed.contains(&path), "{path}");
    }
}

#[test]
fn every_page_for_users_has_a_man_page() {
    for path in files_in("docs") {
        assert_eq!(man_name_of(&path).is_none(), path.starts_with("docs/dev/"), "{path}");
    }
}
