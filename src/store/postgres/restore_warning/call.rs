//! Reads the arguments of `dropdb`, `pg_restore` and psql.

/// The options that all three programs have. Each is `LETTER,NAME` or `NAME`, followed by `=` if it takes a value.
const COMMON_OPTIONS: &str = "h,host= p,port= U,username= w,no-password W,password";
/// The programs that, without options, run their arguments on the same host and with the same variables.
const WRAPPERS: [&str; 5] = ["env", "nice", "nohup", "time", "timeout"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PgTool {
    Dropdb,
    PgRestore,
    Psql,
}

impl PgTool {
    fn named(path: &str) -> Option<Self> {
        match path.rsplit('/').next()? {
            "dropdb" => Some(Self::Dropdb),
            "pg_restore" => Some(Self::PgRestore),
            "psql" => Some(Self::Psql),
            _ => None,
        }
    }

    /// The options whose effect on a DROP is known. Those that select a part of a dump are not among them.
    fn options(self) -> impl Iterator<Item = &'static str> {
        let own = match self {
            Self::Dropdb => "e,echo f,force i,interactive if-exists maintenance-db=",
            Self::PgRestore => {
                "d,dbname= c,clean C,create e,exit-on-error F,format= j,jobs= O,no-owner v,verbose x,no-privileges \
                 1,single-transaction if-exists no-acl no-comments role="
            }
            Self::Psql => {
                "d,dbname= c,command= f,file= a,echo-all A,no-align b,echo-errors e,echo-queries o,output= q,quiet \
                 t,tuples-only v,set= variable= X,no-psqlrc 1,single-transaction"
            }
        };
        own.split(' ').chain(COMMON_OPTIONS.split(' '))
    }

    /// Returns the name of the option that is `written` as its letter or its name, and whether it takes a value.
    fn option(self, written: &str) -> Option<(&'static str, bool)> {
        let entry = self.options().find(|entry| entry.trim_end_matches('=').split(',').any(|it| it == written))?;
        Some((entry.trim_end_matches('=').rsplit(',').next()?, entry.ends_with('=')))
    }
}

/// A call of one of the programs, all of whose arguments are understood.
#[derive(Clone)]
pub(super) struct ToolCall {
    program: PgTool,
    /// The names and values of the options, in their order. A flag has an empty value.
    options: Vec<(&'static str, String)>,
    operand: Option<String>,
    input: Option<String>,
}

impl ToolCall {
    /// Parses `words`, which may begin with assignments and wrappers. `input` is the file that stdin comes from.
    pub(super) fn parse(words: &[String], input: Option<&str>) -> Option<Self> {
        // Any other variable of libpq may choose another server.
        let is_harmless = |word: &str| word.contains('=') && (!word.starts_with("PG") || word.starts_with("PGPASS"));
        let mut words = words.iter().map(String::as_str).peekable();
        while let Some(word) = words.next_if(|word| is_harmless(word) || WRAPPERS.contains(word)) {
            if word == "timeout" {
                words.next_if(|limit| !limit.starts_with('-'))?;
            }
        }
        let program = PgTool::named(words.next().filter(|word| !word.contains('='))?)?;
        let mut call = Self { program, options: Vec::new(), operand: None, input: input.map(Into::into) };
        while let Some(word) = words.next() {
            if let Some(long) = word.strip_prefix("--") {
                let (name, joined) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
                let (name, takes_value) = program.option(name)?;
                let value = if takes_value { joined.or_else(|| words.next())? } else { "" };
                call.options.push((name, value.into()));
            } else if let Some(letters) = word.strip_prefix('-') {
                call.add_letters(letters, &mut words)?;
            } else if call.operand.replace(word.into()).is_some() {
                return None;
            }
        }
        Some(call)
    }

    /// Adds a group of short options such as `-cC`. The first that takes a value gets the rest, or the next of `words`.
    fn add_letters<'a>(&mut self, mut letters: &'a str, words: &mut dyn Iterator<Item = &'a str>) -> Option<()> {
        while !letters.is_empty() {
            let (letter, rest) = letters.split_at_checked(1)?;
            let (name, takes_value) = self.program.option(letter)?;
            if takes_value {
                let value = if rest.is_empty() { words.next()? } else { rest };
                self.options.push((name, value.into()));
                break;
            }
            self.options.push((name, String::new()));
            letters = rest;
        }
        Some(())
    }

    pub(super) fn program(&self) -> PgTool {
        self.program
    }

    pub(super) fn values(&self, option: &'static str) -> impl Iterator<Item = &str> {
        self.options.iter().filter(move |(name, _)| *name == option).map(|(_, value)| value.as_str())
    }

    pub(super) fn value(&self, option: &'static str) -> Option<&str> {
        self.values(option).last()
    }

    pub(super) fn has(&self, option: &'static str) -> bool {
        self.value(option).is_some()
    }

    /// The name or connection string of the database, unless it is left to the environment.
    pub(super) fn database(&self) -> Option<&str> {
        self.value("dbname").or(self.operand.as_deref().filter(|_| self.program != PgTool::PgRestore))
    }

    /// The files whose DROP statements the call runs. `pg_restore` runs them only with `--clean` and `--dbname`.
    pub(super) fn files(&self) -> Vec<&str> {
        match self.program {
            PgTool::PgRestore if self.has("clean") && self.has("dbname") => {
                Vec::from_iter(self.operand.as_deref().or(self.input.as_deref()))
            }
            PgTool::Psql if self.has("file") || self.has("command") => self.values("file").collect(),
            PgTool::Psql => Vec::from_iter(self.input.as_deref()),
            _ => Vec::new(),
        }
    }
}
