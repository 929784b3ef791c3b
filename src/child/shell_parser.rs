//! Parses a shell line into its pipelines and commands. It expands nothing, and reads on after a syntax error.

use super::shell_line::is_assignment;

/// Deeper nesting is not read, so that no line can exhaust the stack.
const DEEPEST: usize = 100;
const WORD_ENDS: [char; 10] = [' ', '\t', '\n', ';', '&', '|', '<', '>', '(', ')'];
/// The operators, each before any operator that begins it.
const REDIRECTIONS: [&str; 12] = ["&>>", "&>", "<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">"];
const CASE_ARM_ENDS: [&str; 3] = [";;&", ";;", ";&"];
/// The keywords that begin the next part of a compound command, and the keywords that end it.
const NEXT_PARTS: [&str; 4] = ["then", "elif", "else", "do"];
const LAST_WORDS: [&str; 4] = ["fi", "done", "esac", "}"];

/// One command, or several with `|` between them.
#[derive(Debug)]
pub(super) struct Pipeline {
    pub(super) text: String,
    pub(super) commands: Vec<ShellCommand>,
    pub(super) separator: Separator,
}

/// What follows a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Separator {
    And,
    Or,
    Background,
    /// A semicolon, a newline or nothing.
    Plain,
}

/// A simple command, a compound command or the definition of a function.
#[derive(Debug, Default)]
pub(super) struct ShellCommand {
    /// The program and its arguments as they were typed. Only a simple command has any.
    pub(super) words: Vec<String>,
    /// The operators of the redirections.
    pub(super) redirections: Vec<&'static str>,
    /// The name of the function that this command defines.
    pub(super) function: Option<String>,
    /// The bodies, conditions and command substitutions.
    pub(super) lists: Vec<(StatusUse, Vec<Pipeline>)>,
}

/// What a command does with the exit status of a list inside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatusUse {
    /// The status becomes the command's own, as in `{ a; }` and `x=$(a)`.
    Returned,
    /// The status decides what runs next, as in `if a`. A function's status may do so too.
    Tested,
    /// Nothing sees the status, as in `echo $(a)`.
    Dropped,
}

impl ShellCommand {
    pub(super) fn program(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    pub(super) fn arguments(&self) -> &[String] {
        self.words.get(1..).unwrap_or_default()
    }

    fn add(&mut self, status_use: StatusUse, lists: impl IntoIterator<Item = Vec<Pipeline>>) {
        self.lists.extend(lists.into_iter().map(|list| (status_use, list)));
    }
}

pub(super) fn parse(line: &str) -> Vec<Pipeline> {
    Parser { rest: line, here_documents: Vec::new(), depth: 0 }.all()
}

/// Returns the commands of `list` at every depth.
pub(super) fn all_commands(list: &[Pipeline]) -> Vec<&ShellCommand> {
    let mut all = Vec::new();
    for command in list.iter().flat_map(|pipeline| &pipeline.commands) {
        all.push(command);
        all.extend(command.lists.iter().flat_map(|(_, inner)| all_commands(inner)));
    }
    all
}

/// The command substitutions that have been found in some words.
type Substitutions = Vec<Vec<Pipeline>>;

struct Parser<'a> {
    rest: &'a str,
    /// The operator and the delimiter of each here-document whose text begins on the next line.
    here_documents: Vec<(&'static str, String)>,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn all(&mut self) -> Vec<Pipeline> {
        let mut list = self.list();
        // Only a syntax error leaves anything.
        while self.next_char().is_some() {
            list.extend(self.list());
        }
        list
    }

    /// Reads pipelines up to whatever ends the enclosing command, or its present part.
    fn list(&mut self) -> Vec<Pipeline> {
        let mut list = Vec::new();
        loop {
            self.skip_lines();
            let word = self.peek_word();
            let is_at_operator = self.rest.starts_with(')') || CASE_ARM_ENDS.iter().any(|it| self.rest.starts_with(it));
            if self.rest.is_empty() || is_at_operator || NEXT_PARTS.contains(&word) || LAST_WORDS.contains(&word) {
                return list;
            }
            if !self.take(";") {
                list.push(self.pipeline());
            }
        }
    }

    fn pipeline(&mut self) -> Pipeline {
        let start = self.rest;
        self.keyword(&["!"]);
        let mut commands = vec![self.command()];
        while !self.rest.starts_with("||") && self.take_any(&["|&", "|"]).is_some() {
            self.skip_lines();
            commands.push(self.command());
        }
        let text = self.since(start).into();
        let separator = match self.take_any(&["&&", "||", "&"]) {
            Some("&&") => Separator::And,
            Some("||") => Separator::Or,
            Some(_) => Separator::Background,
            None => Separator::Plain,
        };
        Pipeline { text, commands, separator }
    }

    fn command(&mut self) -> ShellCommand {
        let mut command = ShellCommand::default();
        self.descend();
        match self.keyword(&["if", "while", "until", "{", "for", "case", "[["]) {
            Some("case") => self.case(&mut command),
            Some("[[") => self.bash_test(&mut command),
            Some(keyword) => self.compound(keyword, &mut command),
            None if self.take("(") => command.add(StatusUse::Returned, [self.up_to_parenthesis()]),
            None => {}
        }
        self.words_and_redirections(&mut command);
        self.depth -= 1;
        command
    }

    /// Reads an `if`, a loop or a pair of braces, after its first `keyword`.
    fn compound(&mut self, mut keyword: &str, command: &mut ShellCommand) {
        if keyword == "for" {
            self.argument(command);
            self.skip_lines();
            if self.keyword(&["in"]).is_some() {
                while !self.argument(command).is_empty() {}
            }
        }
        loop {
            let is_condition = matches!(keyword, "if" | "elif" | "while" | "until");
            command.add(if is_condition { StatusUse::Tested } else { StatusUse::Returned }, [self.list()]);
            let Some(next) = self.keyword(&NEXT_PARTS) else { break };
            keyword = next;
        }
        self.keyword(&LAST_WORDS);
    }

    fn case(&mut self, command: &mut ShellCommand) {
        self.argument(command);
        self.skip_lines();
        self.keyword(&["in"]);
        self.skip_lines();
        while self.peek_word() != "esac" {
            self.take("(");
            while !self.argument(command).is_empty() || self.take("|") {}
            self.take(")");
            command.add(StatusUse::Returned, [self.list()]);
            if self.take_any(&CASE_ARM_ENDS).is_none() {
                break;
            }
            self.skip_lines();
        }
        self.keyword(&["esac"]);
    }

    /// Reads the inside of `[[ … ]]`, where no operator has its usual meaning.
    fn bash_test(&mut self, command: &mut ShellCommand) {
        command.words.push("[[".into());
        while self.keyword(&["]]"]).is_none() && (!self.argument(command).is_empty() || self.next_char().is_some()) {}
    }

    fn words_and_redirections(&mut self, command: &mut ShellCommand) {
        // A keyword may follow a compound command without a semicolon, as in `{ (a) }`.
        let is_compound = !command.lists.is_empty();
        let mut assigned = Substitutions::new();
        loop {
            self.skip_blanks();
            let is_descriptor =
                |word: &str| word.parse::<u8>().is_ok() && self.rest[word.len()..].starts_with(['<', '>']);
            if is_descriptor(self.peek_word()) {
                self.argument(command);
            } else if let Some(operator) = self.take_any(&REDIRECTIONS) {
                self.redirection(operator, command);
            } else if self.take("(") {
                self.after_parenthesis(command);
            } else if self.peek_word().is_empty() || is_compound || command.function.is_some() {
                break;
            } else if command.words.is_empty() && is_assignment(self.peek_word()) {
                self.word(&mut assigned);
            } else {
                let word = self.argument(command);
                command.words.push(word.into());
            }
        }
        command.add(if command.words.is_empty() { StatusUse::Returned } else { StatusUse::Dropped }, assigned);
    }

    fn redirection(&mut self, operator: &'static str, command: &mut ShellCommand) {
        command.redirections.push(operator);
        let target = self.argument(command);
        if matches!(operator, "<<" | "<<-") {
            self.here_documents.push((operator, target.replace(['\'', '"', '\\'], "")));
        }
    }

    /// Reads the rest of `name() { … }`, or of bash's `<(…)` and `name=(…)`.
    fn after_parenthesis(&mut self, command: &mut ShellCommand) {
        let inside = self.up_to_parenthesis();
        if inside.is_empty() && !command.words.is_empty() {
            command.function = command.words.pop();
            self.skip_lines();
            let body = Pipeline { text: String::new(), commands: vec![self.command()], separator: Separator::Plain };
            command.add(StatusUse::Tested, [vec![body]]);
        } else {
            command.add(StatusUse::Dropped, [inside]);
        }
    }

    fn up_to_parenthesis(&mut self) -> Vec<Pipeline> {
        let list = self.list();
        self.take(")");
        list
    }

    /// Reads a word whose substitutions only supply text. The word is empty if an operator comes next.
    fn argument(&mut self, command: &mut ShellCommand) -> &'a str {
        let mut found = Substitutions::new();
        let word = self.word(&mut found);
        command.add(StatusUse::Dropped, found);
        word
    }

    fn word(&mut self, found: &mut Substitutions) -> &'a str {
        self.skip_blanks();
        let start = self.rest;
        while !self.rest.is_empty() && !self.rest.starts_with(WORD_ENDS) {
            self.piece(false, found);
        }
        self.since(start)
    }

    /// Reads one character of a word, or a whole quotation or expansion. `is_quoted` means inside double quotes.
    fn piece(&mut self, is_quoted: bool, found: &mut Substitutions) {
        self.descend();
        match self.next_char() {
            Some('\\') => _ = self.next_char(),
            Some('\'') if !is_quoted => self.rest = self.rest.split_once('\'').map_or("", |(_, after)| after),
            Some('"') => self.pieces_up_to("\"", true, found),
            Some('`') => found.push(self.backquoted(is_quoted)),
            Some('$') if self.take("{") => self.pieces_up_to("}", is_quoted, found),
            Some('$') if self.rest.starts_with("((") => self.arithmetic(found),
            Some('$') if self.take("(") => found.push(self.up_to_parenthesis()),
            _ => {}
        }
        self.depth -= 1;
    }

    fn pieces_up_to(&mut self, end: &str, is_quoted: bool, found: &mut Substitutions) {
        while !self.rest.is_empty() && !self.take(end) {
            self.piece(is_quoted, found);
        }
    }

    /// Reads from a parenthesis to the one that closes it.
    fn arithmetic(&mut self, found: &mut Substitutions) {
        let mut open = 0;
        while !self.rest.is_empty() {
            match self.take_any(&["(", ")"]) {
                Some("(") => open += 1,
                Some(_) if open == 1 => return,
                Some(_) => open -= 1,
                None => self.piece(true, found),
            }
        }
    }

    /// Reads up to the closing backquote. The shell removes one level of backslashes before it parses that text.
    fn backquoted(&mut self, is_quoted: bool) -> Vec<Pipeline> {
        let mut text = String::new();
        while let Some(c) = self.next_char().filter(|c| *c != '`') {
            let escapes =
                c == '\\' && (self.rest.starts_with(['`', '\\', '$']) || is_quoted && self.rest.starts_with('"'));
            text.extend(if escapes { self.next_char() } else { Some(c) });
        }
        Parser { rest: &text, here_documents: Vec::new(), depth: self.depth }.all()
    }

    /// Skips blanks, continued lines and a comment.
    fn skip_blanks(&mut self) {
        while self.take_any(&[" ", "\t", "\\\n"]).is_some() {}
        if self.rest.starts_with('#') {
            self.rest = self.rest.trim_start_matches(|c| c != '\n');
        }
    }

    /// Also skips newlines, and the here-documents that follow them.
    fn skip_lines(&mut self) {
        self.skip_blanks();
        while self.take("\n") {
            for (operator, delimiter) in std::mem::take(&mut self.here_documents) {
                self.skip_here_document(operator, &delimiter);
            }
            self.skip_blanks();
        }
    }

    fn skip_here_document(&mut self, operator: &str, delimiter: &str) {
        while !self.rest.is_empty() {
            let (line, rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
            self.rest = rest;
            if line == delimiter || operator == "<<-" && line.trim_start_matches('\t') == delimiter {
                return;
            }
        }
    }

    /// Takes the next word if it is one of `keywords`.
    fn keyword(&mut self, keywords: &[&'static str]) -> Option<&'static str> {
        self.skip_blanks();
        let keyword = keywords.iter().find(|keyword| **keyword == self.peek_word())?;
        self.take(keyword).then_some(keyword)
    }

    /// The next word, or its beginning if it has quoted blanks or operators.
    fn peek_word(&self) -> &'a str {
        self.rest.split(WORD_ENDS).next().unwrap_or_default()
    }

    fn take(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_any(&mut self, texts: &[&'static str]) -> Option<&'static str> {
        texts.iter().copied().find(|text| self.take(text))
    }

    fn next_char(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    /// What has been read since `start` was the rest.
    fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    fn descend(&mut self) {
        self.depth += 1;
        if self.depth > DEEPEST {
            self.rest = "";
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn programs(line: &str) -> String {
        let list = parse(line);
        let names = all_commands(&list).into_iter().map(ShellCommand::program).filter(|name| !name.is_empty());
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_the_first_word_of_a_command_is_its_program() {
        for line in [
            "a x | b x && c x",
            "X=1 2>x a; ! b &\nc # x",
            r#"a "$(b "x; x" `c \`\``)" ${x:-;x} $((x|(x)))"#,
            "for x in x do; do a; done; case x in (x|x) b;; x) c; esac",
            "if a; then b; else { (c) }; fi > x",
            "x() { a; }; b <<-'E' <<F\nx\n\tE\nx\nF\nc \\\n x",
        ] {
            assert_eq!(programs(line), "a b c", "{line}");
        }
    }

    #[test]
    fn deep_nesting_is_cut_off() {
        for opening in ["(", "$(", "\"${", "$((", "if ", "f() ", "case x in x) "] {
            assert_eq!(programs(&format!("a; x={} b", opening.repeat(20_000))).get(..1), Some("a"));
            assert_eq!(programs(&format!("a; {}", opening.repeat(20_000))).get(..1), Some("a"));
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_to_its_end(parts in prop::collection::vec(select(
            "a,é, ,\n,;,;;,&,|,<,>,<<,(,),$,{,},`,',\",\\,#,=,2,! ,if ,then ,fi ,for ,in ,do ,case ,esac ,[[ "
                .split(',').collect::<Vec<_>>()
        ), 0..24)) {
            let line = format!("first; {}", parts.concat());
            prop_assert!(programs(&line).starts_with("first"));
        }
    }
}
