//! Describes this process as the owner of a claim, and shows an owner to people.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::unistd::{Uid, User, gethostname};

use super::within;
use crate::child::{Program, shell_line};
use crate::ci::GitHubJob;
use crate::claim::Owner;
use crate::claim::metadata::{ACQUIRE, HOLD};
use crate::job::schedule::timetable::Timetable;
use crate::lock::boot;
use crate::settings::{Command, RunSettings};
use crate::text::{is_plain_path, shown};

/// The local user list. It is read first, because a lookup through NSS needs a thread.
const PASSWD: &str = "/etc/passwd";

/// The timeout for looking up a user, since the directory server may be down.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);

/// How much of a name is shown.
const MOST_SHOWN: usize = 64;

impl Owner {
    /// Describes this process. May start a thread, so call it after the last fork.
    pub fn here(run: &RunSettings) -> Self {
        let set: Vec<String> =
            if run.keys.len() > 1 { run.keys.iter().map(ToString::to_string).collect() } else { Vec::new() };
        let (machine, boot) = if run.command.is_none() { boot::present().unzip() } else { (None, None) };
        Self {
            cmd: run.command.as_ref().map_or(Some(ACQUIRE.into()), program),
            acquired: run.command.is_none(),
            machine,
            boot,
            ci_job: run.github_job.as_ref().map(GitHubJob::id),
            pause_at_most_ms: run.on_lost.pause_at_most().map(crate::clock::ms),
            once: run.once.as_ref().map(|once| once.work.id.clone()),
            once_name: run.once_name.clone(),
            once_per: run.once.as_ref().and_then(|once| once.rule.clone()),
            supersede: run.supersede,
            build: run.build,
            again: run.resets_build,
            next: run.next,
            expect_ms: run.expect.map(crate::clock::ms),
            due_ms: run.next_period_ends_ms,
            timetable: run.timetable.as_ref().map(|timetable| timetable.checksum().into()),
            schedule: run.timetable.as_ref().map(Timetable::schedule),
            zone: run.timetable.as_ref().and_then(Timetable::posix_zone),
            overdue_after_ms: run.timetable.as_ref().and_then(Timetable::overdue_after_ms),
            own_ttl: run.has_own_ttl,
            backfill: run.once.as_ref().is_some_and(|once| once.invocation.is_backfill(&once.work.id)),
            ahead: run.once.as_ref().is_some_and(|once| once.invocation.is_ahead(&once.work.id)),
            args: run.command_checksum.map(Into::into),
            words: run.words_checksum.map(Into::into),
            dated: run.clock_parts.map(Into::into),
            overdue_ms: run.timetable.as_ref().and_then(|timetable| timetable.first_limit_ms(run.launched_ms)),
            warn_held_ms: run.warn_held.map(crate::clock::ms),
            may_hold_ms: run.is_meant_to_end().then(|| run.max_runtime.map_or(0, crate::clock::ms)),
            declared: run.declaration.clone(),
            set_size: set.len(),
            set,
            ..Self::this_process(run.label.clone())
        }
    }

    /// Describes this process when it has no claim, such as for the log entry of `force-release`.
    pub fn this_process(label: Option<String>) -> Self {
        let host = gethostname().ok().map(|host| lossy(&host));
        Self { host, pid: Some(std::process::id()), user: Some(user()), label, ..Self::default() }
    }

    /// Formats the owner for messages, escaped and truncated: `backup@db1 (pg_dump, nightly, rlock pid 4121)`. The pid
    /// is labelled, since a reader would take it for the command's.
    pub fn shown(&self) -> String {
        self.shown_up_to(MOST_SHOWN)
    }

    /// The owner without its pid, for messages whose reader has no use for it.
    pub(crate) fn without_pid(&self) -> Self {
        Self { pid: None, ..self.clone() }
    }

    /// Like [`Self::shown`], but without truncating the fields.
    pub(super) fn in_full(&self) -> String {
        self.shown_up_to(usize::MAX)
    }

    /// Like [`Self::shown`], with room for the reason of a freeze.
    pub(crate) fn as_freezer(&self) -> String {
        self.shown_up_to(4 * MOST_SHOWN)
    }

    /// The ID of `--once` with the job's name, not escaped.
    pub(crate) fn named_id(&self) -> Option<String> {
        let id = self.once.as_ref()?;
        Some(self.once_name.as_ref().map_or_else(|| id.clone(), |name| format!("{id} of {name}")))
    }

    fn shown_up_to(&self, most: usize) -> String {
        let part = |part: &Option<String>| part.as_deref().map(|text| shown(text, most));
        let mut line = part(&self.user).unwrap_or_else(|| "somebody".into());
        if let Some(host) = part(&self.host) {
            line = format!("{line}@{host}");
        }
        let cmd = if self.freeze { Some("rlock freeze".into()) } else { part(&self.cmd) };
        let pid = self.pid.map(|pid| format!("rlock pid {pid}"));
        let about: Vec<String> = [cmd, part(&self.label), pid].into_iter().flatten().collect();
        if about.is_empty() { line } else { format!("{line} ({})", about.join(", ")) }
    }
}

fn lossy(text: &OsStr) -> String {
    text.to_string_lossy().into_owned()
}

/// The name of the command's program. `None` if its first word is no program, and may be a piece of shell.
fn program(command: &Command) -> Option<String> {
    let first = match command {
        Command::Shell(line) => OsStr::new(shell_line::program_in(line).unwrap_or("sh")),
        Command::Argv(args) => {
            args.first().filter(|first| is_plain_path(&lossy(first)) || Program::find(vec![first.into()]).is_ok())?
        }
        Command::Descriptor(_) => OsStr::new(HOLD),
    };
    Some(lossy(Path::new(first).file_name().unwrap_or(first)))
}

fn user() -> String {
    let uid = Uid::effective();
    fs::read(PASSWD).ok().and_then(|text| name_in(&text, uid)).unwrap_or_else(|| looked_up(uid))
}

/// Finds the name of `uid` in the text of a passwd file.
fn name_in(passwd: &[u8], uid: Uid) -> Option<String> {
    let number = uid.to_string();
    passwd.split(|byte| *byte == b'\n').find_map(|line| {
        let mut fields = line.split(|byte| *byte == b':');
        let name = fields.next().filter(|name| !name.is_empty())?;
        (fields.nth(1)? == number.as_bytes()).then(|| String::from_utf8_lossy(name).into_owned())
    })
}

/// Looks `uid` up through NSS, falling back to the number.
fn looked_up(uid: Uid) -> String {
    match within(LOOKUP_TIMEOUT, move || Ok(User::from_uid(uid)?)) {
        Ok(Some(user)) => user.name,
        _ => format!("uid {uid}"),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use proptest::prelude::*;

    use super::*;
    use crate::claim::ClaimOptions;
    use crate::claim::metadata::LONGEST_METADATA;

    fn db1() -> Owner {
        let text = |text: &str| Some(text.to_owned());
        Owner {
            host: text("db1"),
            pid: Some(4121),
            user: text("backup"),
            cmd: text("pg_dump"),
            label: text("nightly"),
            ..Owner::default()
        }
    }

    #[test]
    fn metadata_is_members_of_json_and_reads_back() {
        let text = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump","label":"nightly""#;
        assert_eq!(db1().to_members(), text);
        assert_eq!(Owner::from_members(text), db1());
        assert_eq!(Owner::default().to_members(), "");
    }

    #[test]
    fn other_metadata_is_taken_as_far_as_it_goes() {
        for (record, shown) in [
            ("", "somebody"),
            ("no json", "somebody"),
            (r#""host":7,"pid":-1,"user":{"a":[]},"new":true"#, "somebody"),
            (r#""pid":4121,"new":{"x":1}"#, "somebody (rlock pid 4121)"),
            (r#""host":"a\u001b[2J","user":"u\u202e""#, r"u\u{202e}@a\x1b[2J"),
            (r#""cmd":"c"},"x":{"#, "somebody"),
        ] {
            assert_eq!(Owner::from_members(record).shown(), shown, "{record}");
        }
        assert_eq!(db1().shown(), "backup@db1 (pg_dump, nightly, rlock pid 4121)");
    }

    #[test]
    fn this_process_is_named_by_its_program_alone() {
        let program = |command: &Command| program(command).unwrap();
        let argv = Command::Argv(["/usr/bin/pg_dump", "--password=hunter2"].map(OsString::from).to_vec());
        assert_eq!(program(&argv), "pg_dump");
        assert!(!user().is_empty());
        assert_eq!(program(&Command::Shell("$secret".into())), "sh");
        assert_eq!(program(&Command::Shell("A=secret /bin/make secret".into())), "make");
        assert_eq!(program(&Command::Argv(vec!["/".into()])), "/");
    }

    #[test]
    fn a_name_is_found_by_its_number() {
        let passwd = b"root:x:0:0:root:/root:/bin/sh\n#:\n:x:7:7\n1000\nme:x:1000:0::/home/me:/bin/sh\nyou:x:1000:0";
        let name = |uid| name_in(passwd, Uid::from_raw(uid));
        assert_eq!((name(0), name(1000)), (Some("root".into()), Some("me".into())));
        assert_eq!((name(7), name(100), name_in(b"", Uid::from_raw(0))), (None, None, None));
        assert!(!looked_up(Uid::effective()).is_empty());
    }

    proptest! {
        #![proptest_config(crate::testing::scaled_cases(256))]

        #[test]
        fn metadata_fits_and_is_json_whatever_it_holds(host: String, user: String, cmd: String, label in "\\PC{0,2000}", control in "[\\x00-\\x1f\"]{0,1500}") {
            let owner = Owner { once: Some(cmd.clone()), pause_at_most_ms: Some(86_400_000), acquired: true, set: vec![host.clone(); 64], set_size: 64, host: Some(host), pid: Some(1), user: Some(user), cmd: Some(cmd), label: Some(label + &control), ..Owner::default() };
            let build = Some(ClaimOptions::GREATEST_BUILD);
            let earlier_builds = crate::claim::EarlierBuilds::Replaced;
            let slot = Some(u32::MAX);
            let longest = ClaimOptions { wants_slot: true, slot, supersede: true, build, earlier_builds, next: true };
            prop_assert!(owner.to_metadata(longest).len() <= LONGEST_METADATA);
            let members = owner.to_members();
            prop_assert!(members.len() <= LONGEST_METADATA);
            let back = Owner::from_members(&members);
            prop_assert_eq!(back.pid, Some(1));
            let label = owner.label.unwrap();
            let kept = back.label.unwrap();
            prop_assert!(kept == label || kept.strip_suffix('…').is_some_and(|start| label.starts_with(start)));
        }

        #[test]
        fn no_metadata_is_too_strange(metadata: String) {
            let shown = Owner::from_members(&metadata).shown();
            prop_assert!(!shown.chars().any(char::is_control));
        }
    }
}
