//! Turns each kind of block and table into a script.

use std::fmt::Write as _;

use kit::quoted;
use rlock::settings::DEFAULT_PATH;

use super::host::Step;
use crate::docs::markdown::{Block, Section};

/// Acquires, waits for, inspects and force-releases a lock, using the config file.
const ALL_OPERATIONS: &str = "
rlock list
rlock run -q -k job:all -- sleep 600 &
retry rlock inspect job:all
rlock run -q -k job:all -- echo waiter ran &
retry sh -c 'rlock list | grep -q [1-9]$'
rlock ttl job:all
rlock force-release --yes job:all
wait $!
rlock retire job:all
";

/// Sets `zone` to one in which it is 02:31, so that the manual's new nightly jobs are on time.
const AT_NIGHT: &str =
    "west=$((($(date +%s) / 60 - 151) % 1440)); zone=NIGHT$((west / 60)):$(printf %02d $((west % 60)))\n";

/// A prompt with its answer.
const CONFIRMED: &str = "[y/N] y";

/// How the advice to retry a job begins, if its command is in the config file.
const PASTED_RETRY: &str = "env -u RLOCK_URL rlock run ";

/// The steps of a section, in order.
pub(crate) fn of(section: &Section) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    for block in &section.blocks {
        let line = block.line;
        match block.language.as_str() {
            "sh" => steps.push(shell(block)),
            "console" => steps.push(console(block)),
            "toml" => {
                let file = if block.file.is_empty() { DEFAULT_PATH } else { &block.file };
                let script = format!("{}export RLOCK_CONFIG={file}{ALL_OPERATIONS}", write_file(block)?);
                steps.push(Step::new(line, script).checked(ran(1)));
            }
            "crontab" => steps.push(crontab(block)?),
            "ini" => steps.extend(unit(block)?),
            other => return Err(format!("line {line}: no test runs a block of {other:?}")),
        }
    }
    let rows = section.rows.iter().skip_while(|(_, cells)| cells[0] != "with flock").skip(2);
    steps.extend(rows.map(|(line, cells)| flock_row(*line, cells)));
    Ok(steps)
}

/// Scans the output for errors, since `redis-cli` exits 0 on them, and for the text of a final `echo`.
fn shell(block: &Block) -> Step {
    let is_error = |line: &str| ["ERR ", "NOPERM ", "WRONGPASS ", "(error)"].iter().any(|word| line.starts_with(word));
    let echoed = block.text.rsplit_once("-- echo ").map(|(_, word)| word.trim_end().to_owned());
    Step::new(block.line, block.text.clone()).checked(move |out| match out.lines().find(|line| is_error(line)) {
        Some(_) => Err("an error of Redis".into()),
        None => match &echoed {
            Some(word) if out.lines().all(|line| line != word) => Err(format!("it prints no {word}")),
            _ => Ok(()),
        },
    })
}

/// Counts the lines that the stub scripts print when they run.
fn ran(times: usize) -> impl Fn(&str) -> Result<(), String> {
    move |out| {
        let found = out.matches(" ran\n").count();
        if found == times { Ok(()) } else { Err(format!("{found} of {times} commands ran")) }
    }
}

/// Replays the lines with a prompt, and compares the transcript. It waits where a reader would be slower than rlock.
pub(crate) fn console(block: &Block) -> Step {
    let mut script = "set +eu\nlast=0\n".to_owned();
    for line in block.text.lines() {
        let command = match line.split_once("$ ") {
            // What it says depends on the grace, which the host turns off.
            Some(("", command)) if command.contains("doctor") => format!("env -u RLOCK_RECOVERY_GRACE {command}"),
            Some(("", command)) if command.contains("force-release") && block.text.contains(CONFIRMED) => {
                confirmed(command)
            }
            // Its ID is today's, so paste what `status` prints now.
            Some(("", command)) if command.starts_with(PASTED_RETRY) => {
                assert_eq!(block.text.matches(command).count(), 2, "line {}: it is not the advice", block.line);
                format!("eval \"$(rlock status 2>&1 | grep -o '{PASTED_RETRY}.*')\"")
            }
            Some(("", command)) => command.to_owned(),
            Some(("web2", command)) => format!("unshare --uts sh -c {}", quoted(format!("hostname web2; {command}"))),
            _ => continue,
        };
        let _ = writeln!(script, "printf '%s\\n' {}\n(exit $last)\n{command}\nlast=$?", quoted(line));
        if command.ends_with('&') {
            script.push_str("retry pgrep -x sleep -P \"$(retry pgrep -P $!)\" > /dev/null\n");
        } else if command.starts_with("kill ") && !command.contains("-STOP") {
            script.push_str("wait 2> /dev/null\n");
        }
    }
    let page = masked(&block.text);
    Step::new(block.line, script).checked(move |out| {
        let out = masked(out);
        if shows(&page, &out) { Ok(()) } else { Err(format!("the page says otherwise:\n{page}--- but it is\n{out}")) }
    })
}

/// A script that runs `command` at a terminal, and answers its prompt. The result follows the prompt unwrapped.
fn confirmed(command: &str) -> String {
    let command = quoted(format!("{command} > result 2>&1"));
    format!(
        ": > screen; {{ retry grep -q y/N screen; echo y; retry test -s result; }} | script -qec {command} /dev/null > screen\n\
         tr -d '\\r' < screen; cat result"
    )
}

/// On a page, the line `...` stands for any lines.
fn shows(page: &str, out: &str) -> bool {
    let Some((first, rest)) = page.split_once("\n...") else { return page == out };
    out.strip_prefix(first).is_some_and(|out| out.match_indices('\n').any(|(at, _)| shows(rest, &out[at..])))
}

/// Masks the parts that vary between runs: numbers, units, claims and column widths. An exit code does not vary.
fn masked(text: &str) -> String {
    let mut out = String::new();
    for line in text.lines() {
        let is_code = line.parse::<u8>().is_ok();
        let line = line.replace('=', "= ").replace(';', " ; ").replace('/', "/ ");
        let words = line.split_whitespace().map(|word| {
            let inner = word.trim_matches(|c: char| !c.is_alphanumeric());
            let has_digit = inner.contains(|c: char| c.is_ascii_digit());
            let is_varying = inner.chars().all(|c| c.is_ascii_hexdigit() || "TZhms.:-".contains(c));
            if has_digit && is_varying && !is_code { word.replace(inner, "#") } else { word.to_owned() }
        });
        out.extend([words.collect::<Vec<_>>().join(" "), "\n".into()]);
    }
    out
}

/// A script that writes the block to its file. Settings without a file are added to the config file.
pub(super) fn write_file(block: &Block) -> Result<String, String> {
    let is_added = block.language == "toml" && block.file.is_empty();
    let (redirect, file) = if is_added { (">>", DEFAULT_PATH) } else { (">", block.file.as_str()) };
    let (folder, _) = file.rsplit_once('/').ok_or(format!("line {}: the file has no name", block.line))?;
    Ok(format!("mkdir -p {folder}\ncat {redirect} {file} <<'END OF FILE'\n{}END OF FILE\n", block.text))
}

/// Every job, run as cron does.
fn crontab(block: &Block) -> Result<Step, String> {
    let is_field = |word: &str| word.chars().all(|c| c.is_ascii_digit() || "*/,-".contains(c));
    let mut settings = String::new();
    let mut script = AT_NIGHT.to_owned();
    let mut jobs = 0;
    for line in block.text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let fields = words.iter().take_while(|word| is_field(word)).count();
        if fields == 5 && !line.contains('%') {
            jobs += usize::from(line.contains("rlock run "));
            let at = line.find(words[5]).ok_or("a job")?;
            let job = quoted(&line[at..]);
            let _ = writeln!(
                script,
                "env -i TZ=$zone HOME=/root LOGNAME=root SHELL=/bin/sh PATH=/usr/bin:/bin{settings} /bin/sh -c {job}"
            );
        } else if words.len() == 1 && line.contains('=') {
            let _ = write!(settings, " {line}");
        } else {
            return Err(format!("line {}: neither a setting nor five fields and a command: {line}", block.line));
        }
    }
    Ok(Step::new(block.line, script).checked(ran(jobs)))
}

/// Verified by systemd; a service is also started by hand.
fn unit(block: &Block) -> Result<Vec<Step>, String> {
    let verify = format!("{}systemd-analyze verify {}\n", write_file(block)?, block.file);
    let silent = |out: &str| if out.is_empty() { Ok(()) } else { Err("systemd found a mistake".to_owned()) };
    let mut steps = vec![Step::new(block.line, verify).checked(silent)];
    if let Some(start) = block.text.lines().find_map(|line| line.strip_prefix("ExecStart=")) {
        steps.push(Step::new(block.line, format!("{AT_NIGHT}TZ=$zone {start}\n")).checked(ran(1)));
    }
    Ok(steps)
}

/// A row of the flock table: both commands while the lock is free, then while it is held.
fn flock_row(line: usize, cells: &[String]) -> Step {
    let [flock, rlock, held] = cells else { panic!("line {line}: {cells:?}") };
    let flock = flock.trim_matches('`');
    let rlock = rlock.trim_matches('`');
    let waits = held == "waits";
    let timeout = if waits { 1 } else { 60 };
    let codes = if waits { "124 124".to_owned() } else { held.replace(" and ", " ") };
    // The rlock form must also work under `set -u`.
    let script = format!(
        r"export RLOCK_URL=local:
cat > flock.sh <<'END'
#!/bin/sh
{flock}
END
cat > rlock.sh <<'END'
#!/bin/sh
set -u
{rlock}
END
chmod +x flock.sh rlock.sh
./flock.sh > flock.out
./rlock.sh > rlock.out
grep -q 'cmd ran' flock.out
cmp flock.out rlock.out
flock -F /run/lock/job sleep 600 & left=$!
rlock run -k job:sync -- sleep 600 & right=$!
mkdir /run/lock/job.d
retry sh -c '! flock -n /run/lock/job true && rlock inspect job:sync' > status
set +e
timeout {timeout} ./flock.sh > /dev/null 2>&1; printf '%s ' $? > codes
timeout {timeout} ./rlock.sh > /dev/null 2>&1; echo $? >> codes
kill $left $right; wait
rmdir /run/lock/job.d
cat codes
"
    );
    Step::new(line, script).checked(move |out| {
        if out == format!("{codes}\n") {
            Ok(())
        } else {
            Err(format!("while the lock is held, they must exit with {codes}"))
        }
    })
}
