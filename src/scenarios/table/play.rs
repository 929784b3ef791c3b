//! Plays the lines of a scenario on a fleet, and compares each outcome with the expected one.

use std::collections::BTreeMap;
use std::fs;

use super::status;
use super::syntax::{self, Scenario, ScenarioLine};
use crate::scenarios::fleet::{Behaviour, Fleet, Progress};

/// Monday 2027-03-01 at 00:00 UTC.
const BEGINNING_MS: u64 = 1_803_859_200_000;
const DEFAULT_HOST: &str = "web1";

struct Player {
    fleet: Fleet,
    variables: BTreeMap<String, String>,
    /// What the last call has printed.
    output: String,
}

/// Plays `scenario`. Fails with its first wrong line, and what is wrong there.
pub(super) fn play(scenario: &Scenario) -> Result<(), (&ScenarioLine, String)> {
    let directory = kit::tempdir();
    let variables = [("dir".into(), directory.path().to_str().unwrap().into())].into();
    let mut player = Player { fleet: Fleet::new("UTC0", BEGINNING_MS), variables, output: String::new() };
    for line in &scenario.lines {
        if let Err(why) = player.play(&line.text) {
            return Err((line, format!("at {}: {why}", syntax::timestamp(player.fleet.now_ms()))));
        }
    }
    Ok(())
}

impl Player {
    fn play(&mut self, line: &str) -> Result<(), String> {
        if let Some((name, text)) = line.strip_prefix("let ").and_then(|rest| rest.split_once(" = ")) {
            self.variables.insert(name.trim().into(), text.into());
            return Ok(());
        }
        let (at_ms, line) = syntax::time(line, self.fleet.now_ms())?;
        self.fleet.advance(at_ms);

        let line = self.expand(line)?;
        let (first, rest) = syntax::first_word(&line);
        let (host, line) = first.strip_suffix('$').map_or((None, &*line), |host| (Some(host), rest));
        let fleet = &mut self.fleet;
        let setup = host.map(|host| fleet.hosts.entry(host.into()).or_default());
        match (syntax::first_word(line), setup) {
            (("", _), None) => {}
            (("says", text), None) if syntax::contains(&self.output, text) => {}
            (("lacks", text), None) if !syntax::contains(&self.output, text) => {}
            (("says" | "lacks", _), None) => return Err(format!("the output is:\n{}", self.output)),
            (("config", ""), None) => fleet.config.clear(),
            (("config", ""), Some(setup)) => setup.config.clear(),
            (("config", text), None) => fleet.config.extend([text, "\n"]),
            (("config", text), Some(setup)) => setup.config.extend([text, "\n"]),
            (("zone", zone), None) => fleet.zone = zone.into(),
            (("zone", zone), Some(setup)) => setup.zone = Some(zone.into()),
            (("clock", shift), Some(setup)) => setup.ahead_ms = syntax::shift_ms(shift)?,
            (("clocks", shift), None) => fleet.set_clock(at_ms.saturating_add_signed(syntax::shift_ms(shift)?)),
            (("store", "emptied"), None) => fleet.store.contents().keys.clear(),
            (("store", "full"), None) => fleet.store.contents().is_full = true,
            _ => return self.call(host.unwrap_or(DEFAULT_HOST), line),
        }
        Ok(())
    }

    /// Replaces each `$NAME` in `text`, and in what replaces it.
    fn expand(&self, text: &str) -> Result<String, String> {
        let now = syntax::timestamp(self.fleet.now_ms());
        let mut parts = text.split('$');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let length = part.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(part.len());
            let (name, rest) = part.split_at(length);
            let value = match name {
                "" => "$".into(),
                "date" => now.strftime("%F").to_string(),
                "time" => now.strftime("%T").to_string(),
                // A temporary directory may have a blank in its path.
                "dir" => format!("'{}'", self.variables[name]),
                _ => self.expand(self.variables.get(name).ok_or_else(|| format!("${name} is not defined"))?)?,
            };
            expanded.extend([value.as_str(), rest]);
        }
        Ok(expanded)
    }

    /// The arguments of the command that the last call has printed in a line with this `advice`.
    fn advised_command(&self, advice: &str) -> Result<String, String> {
        let line = self.output.lines().find(|line| syntax::contains(line, advice));
        match line.and_then(|line| {
            line.rsplit_once(": rlock ").or_else(|| line.rsplit_once(": env ")?.1.split_once(" rlock "))
        }) {
            Some((_, arguments)) => Ok(arguments.replace("COMMAND", "./by-hand.sh")),
            None => Err(format!("no such advice in:\n{}", self.output)),
        }
    }

    fn call(&mut self, host: &str, line: &str) -> Result<(), String> {
        let (line, expected) = line.split_once(" => ").map_or((line, None), |(line, it)| (line, Some(it.trim())));
        let braces = line.trim_end().strip_suffix('}').and_then(|line| line.rsplit_once('{'));
        let (line, behaviour) = braces.unwrap_or((line, ""));
        let behaviour = syntax::behaviour(behaviour)?;
        let arguments = match line.strip_prefix("follow ") {
            Some(advice) => syntax::words(&self.advised_command(advice.trim())?),
            None => syntax::words(line),
        };
        let is_run = matches!(&*arguments[0], "run" | "hold" | "acquire");

        let progress;
        (progress, self.output) = match &*arguments[0] {
            "status" => {
                self.output = status::verify(&mut self.fleet, host, &arguments, expected.ok_or("`=>` is missing")?)?;
                return Ok(());
            }
            "cat" => match fs::read_to_string(&arguments[1]) {
                Ok(text) => (Progress::Exited(0), text),
                Err(error) => (Progress::Exited(1), error.to_string()),
            },
            _ => self.fleet.call(host, &arguments, behaviour),
        };
        // The next line follows the end of a command that takes its usual second.
        let usual_ms = Behaviour::default().takes_ms;
        self.fleet.advance(self.fleet.now_ms() + usual_ms.filter(|_| is_run).unwrap_or(0));

        let outcome = match progress {
            Progress::Started(_) => "ran".into(),
            Progress::Waiting => "waits".into(),
            Progress::Exited(0) if is_run => "skipped".into(),
            Progress::Exited(code) => format!("exit {code}"),
        };
        let (expected, text) = syntax::outcome_and_text(expected.unwrap_or(if is_run { "ran" } else { "exit 0" }));
        let has_text = match text {
            Some(text) => syntax::contains(&self.output, text),
            // cron would mail whatever a run prints.
            None => self.output.is_empty() || !is_run,
        };
        if outcome == expected && has_text { Ok(()) } else { Err(format!("got {outcome}: {}", self.output)) }
    }
}
