//! The options that every subcommand accepts. Their doc comments are the help and the man pages.

#![allow(
    clippy::doc_markdown,
    rustdoc::bare_urls,
    rustdoc::broken_intra_doc_links,
    reason = "these comments are printed as help, where backticks are noise"
)]
#![allow(clippy::struct_excessive_bools, reason = "a command-line flag is a bool")]

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgAction, Args, ValueHint};

/// Options shared by all subcommands.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// The store: a redis://, postgres://, etcd://, zk://, consul:// or local: URL [default: local:]
    ///
    /// Redis or Valkey: redis://[USER@]HOST[:PORT][/DB], or rediss:// for TLS. For unix sockets, see rlock-redis(7).
    /// For Sentinel, Cluster and a quorum of independent servers, see rlock-redis-failover(7).
    ///
    /// PostgreSQL: postgres://[USER@]HOST[:PORT]/DATABASE, as for psql. See rlock-postgres(7).
    ///
    /// etcd, ZooKeeper or Consul: etcd://HOST,HOST,HOST, zk://HOST,HOST,HOST or consul://HOST. See
    /// rlock-etcd-zookeeper-consul(7).
    ///
    /// A directory on this host: local:/PATH, or just local: for your user's own (/run/rlock for root, otherwise
    /// ~/.local/state/rlock). It does not lock out other hosts. See rlock-stores(7).
    ///
    /// If no store is configured, rlock uses local: and prints a notice. It exits 78 instead where a local lock is
    /// probably a mistake, as on a hosted CI runner. If a local lock is what you want, set RLOCK_URL=local: to prevent
    /// both.
    ///
    /// This option refuses a password, because every user of the host can read a command line. Put the URL with its
    /// password (SCHEME://USER:PASSWORD@HOST) in RLOCK_URL or the config file, or use --password-file. rlock suggests
    /// commands with SCHEME://***@HOST, which means: take the login from there.
    #[arg(long, global = true, value_name = "URL", value_hint = ValueHint::Other, env = "RLOCK_URL", hide_env_values = true, action = ArgAction::Append)]
    pub url: Option<OsString>,
    /// Whether the URL came from the environment.
    #[arg(skip)]
    pub url_from_environment: bool,
    /// The config file [default: /etc/rlock/config.toml]
    ///
    /// A TOML file with defaults for long options, for example `url = "redis://db1"`. A section such as
    /// `[keys."job:*"]` has the settings for the keys that match. The command line overrides the environment, which
    /// overrides the file. There is no per-user file, so a manual run uses the same store as cron. See
    /// rlock-configuration(7).
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath, env = "RLOCK_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Whether the config path came from the environment.
    #[arg(skip)]
    pub config_from_environment: bool,
    /// The long names of the options on the command line.
    #[arg(skip)]
    pub given: Vec<String>,
    /// Exit 69 if the store does not respond for this long [default: 30s]
    ///
    /// The same limit applies to --password-command, and to reading TLS and password files. At startup, rlock exits 78
    /// if it cannot read the config file, a password file or the time zone in this time (or in 2s, if that is longer).
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub store_timeout: Option<String>,
    /// How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]
    ///
    /// The server may have lost locks whose commands are still running. This pause, the grace, lets their holders take
    /// them back. It can be from 0 to 24h. Set it to 0 for a throwaway server. If it is as long as your longest ttl,
    /// even a holder that cannot reach the server is safe.
    ///
    /// A run waits for the grace even with -n or --skip. The time that you set counts against --store-timeout, not
    /// --wait. For the default, see rlock-redis-failover(7) and rlock-postgres(7).
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, env = "RLOCK_RECOVERY_GRACE", hide_env_values = true)]
    pub recovery_grace: Option<String>,
    /// Whether the grace came from the environment.
    #[arg(skip)]
    pub recovery_grace_from_environment: bool,
    /// Read the password, or Consul's token, from this file for each login
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub password_file: Option<PathBuf>,
    /// Get the password from this shell command for each login
    ///
    /// Use this for short-lived tokens. The shell command has no terminal and no input, and rlock never shows its
    /// output. If it runs for longer than --store-timeout, rlock kills it. See rlock-stores(7).
    #[arg(long, global = true, value_name = "CMD", value_hint = ValueHint::CommandString)]
    pub password_command: Option<OsString>,
    /// For TLS, trust only the CAs or server certificates in this PEM file
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_ca: Option<PathBuf>,
    /// For TLS, present the client certificate in this PEM file
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_cert: Option<PathBuf>,
    /// The client certificate's key [default: in the file of --tls-cert]
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_key: Option<PathBuf>,
    /// For TLS, expect this name in the certificate, not the URL's host
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", value_hint = ValueHint::Other)]
    pub tls_server_name: Option<String>,
    /// For TLS, accept any certificate, even that of an impostor
    #[arg(long, global = true, hide_short_help = true)]
    pub tls_insecure: bool,
    /// Keep this many entries in a key's log, at most 10000; 0 turns the log off [default: 64]
    ///
    /// A run writes three entries. Each run trims the log to its own limits, so set the same limits in the config file
    /// of every host.
    #[arg(long, global = true, hide_short_help = true, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub log_entries: Option<String>,
    /// Remove log entries older than this [default: 7d]
    ///
    /// A key's totals and its last success are kept this long after its last run, but at least 45 days.
    #[arg(long, global = true, hide_short_help = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub log_max_age: Option<String>,
    /// Print one JSON object per line instead of a table
    #[arg(long, global = true)]
    pub json: bool,
    /// Do not report waiting; with -qq, do not report a busy lock either
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub quiet: u8,
    /// Also report transient events, such as failed renewals and restored locks
    ///
    /// In the foreground of a terminal, `rlock run -v` also turns --trace on, unless it has -q.
    #[arg(short, long, global = true)]
    pub verbose: bool,
    /// Trace what rlock does, on stderr
    ///
    /// The trace shows the settings, the connections, the requests to the store, the command and the signals, even with
    /// -q or --skip. It has no passwords, and none of the command's arguments. Its format may change, so do not parse
    /// it. RLOCK_TRACE=true turns it on too. See rlock-troubleshooting(7).
    #[arg(long, global = true)]
    pub trace: bool,
}
