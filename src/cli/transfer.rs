//! The arguments of `export` and `import`. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Subcommand, ValueHint};

use super::common_codes::common_codes;

/// The subcommands that move records between stores.
#[derive(Debug, Subcommand)]
pub(crate) enum TransferArgs {
    /// Print a store's records, for a move or a backup.
    ///
    /// Prints a line of JSON for each key: the IDs that --once has recorded, the highest build, and what `rlock status`
    /// knows of its jobs. Locks, tokens and most log entries are not exported. A read-only login is enough. See
    /// rlock-stores(7).
    #[command(after_long_help = AFTER_EXPORT)]
    Export {
        /// Include only these keys, or the keys that match these globs: * ? [a-z]
        #[arg(value_name = "PATTERN", value_hint = ValueHint::Other)]
        patterns: Vec<OsString>,
    },
    /// Merge an export into a store.
    ///
    /// If the store has a newer record or a higher build, the import keeps it. So you can repeat an import, run it again
    /// after it was killed, and import the exports of several stores. On PostgreSQL, it first does what `rlock init`
    /// does. See rlock-stores(7).
    #[command(after_long_help = AFTER_IMPORT)]
    Import {
        /// The files that `rlock export` has written; - or no file means stdin
        #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
        files: Vec<OsString>,
    },
}

const AFTER_EXPORT: &str = concat!(
    "Exit codes:
  0    done, even if some keys are held
  1    the store has nothing to export, or nothing that matches",
    common_codes!(64, 69, 70),
    "
  71   stdout cannot be written, or the operating system refused something else
  77   refused by the store: the login, or some keys, which are left out
  78   bad configuration, or some keys are damaged and are left out

Examples:
  rlock export > records.jsonl
  rlock export 'job:*'"
);

const AFTER_IMPORT: &str = concat!(
    "Exit codes:
  0    every record is in the store
  1    some records are left out; stderr names their keys
  64   a usage error, or a file cannot be opened
  69   the store is unreachable or failing; repeat the import",
    common_codes!(70, 71, 77),
    "
  78   bad configuration, a damaged key, or an export that is truncated, damaged or from a newer rlock

Examples:
  rlock import records.jsonl"
);
