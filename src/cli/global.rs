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
    /// Redis and Valkey are redis[s]://[USER@]HOST[:PORT][/DB] or unix:///PATH[?db=N&user=USER]. Redis Sentinel is
    /// redis[s]+sentinel://[USER@]HOST,HOST,HOST/SERVICE[/DB], and Redis Cluster is
    /// redis[s]+cluster://[USER@]HOST,HOST; see rlock-redis(7) and rlock-redis-failover(7).
    ///
    /// PostgreSQL is postgres://[USER@]HOST[:PORT]/DATABASE, with the parameters and variables of psql; see
    /// rlock-postgres(7).
    ///
    /// etcd is etcd[s]://HOST,HOST,HOST, ZooKeeper is zk[s]://HOST,HOST,HOST[/CHROOT], and Consul is consul[s]://HOST;
    /// see rlock-etcd-zookeeper-consul(7). In these schemes, the s means TLS. If the URL is only
    /// etcd: or consul:, rlock takes the address from ETCDCTL_ENDPOINTS or CONSUL_HTTP_ADDR. Where rlock has no setting
    /// of its own for the login or for TLS, it uses the variables of etcdctl and consul. If those variables name the
    /// address of another store, rlock ignores them.
    ///
    /// local: is a per-user directory on this host: /run/rlock for root, ~/.local/state/rlock for everyone else. If no
    /// store is configured, rlock uses this directory and prints a notice, or exits 78 where it cannot be meant;
    /// RLOCK_URL=local: prevents both. If the directory of local:/PATH belongs to root and has mode 2770, the members of
    /// its group share the locks: see "The local store" in rlock-stores(7).
    ///
    /// Put a password in RLOCK_URL or the config file (SCHEME://USER:PASSWORD@HOST), or use --password-file. This option
    /// rejects passwords, because every user of the host can read a command line. In the commands that rlock suggests,
    /// SCHEME://***@HOST stands for the URL in RLOCK_URL or the config file, if that names the same store.
    ///
    /// For a quorum of 3, 5 or more independent Redis servers, repeat --url, or put spaces between the URLs. After a
    /// server starts, its vote does not count for 5 minutes. To change this time, add ?quorum-max-ttl=DUR to a URL; see
    /// "A quorum of Redis servers" in rlock-redis-failover(7).
    #[arg(long, global = true, value_name = "URL", value_hint = ValueHint::Other, env = "RLOCK_URL", hide_env_values = true, action = ArgAction::Append)]
    pub url: Option<OsString>,
    /// Whether the URL came from the environment.
    #[arg(skip)]
    pub url_from_environment: bool,
    /// The config file [default: /etc/rlock/config.toml]
    ///
    /// A TOML file with defaults for long options, for example `url = "redis://db1"`. A table such as `[keys."job:*"]`
    /// has the settings of a job. rlock-configuration(7) lists the settings, and the subcommands that use each setting.
    /// The command line overrides the environment, which overrides the file. There is no per-user file, so a manual run
    /// uses the same store as cron.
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
    /// This time also limits the password command, and the reading of TLS and password files. If rlock cannot read the
    /// config file, a password file or the time zone within this time (at least 2s) at startup, it exits 78.
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub store_timeout: Option<String>,
    /// How long Redis or PostgreSQL, after a restart or a promotion, grants nothing new [default: 3s, or longer]
    ///
    /// The server may have lost locks, and their holders get this long to reclaim them. It can be from 0 to 24h, and
    /// counts against --store-timeout, not --wait. If it is as long as the longest ttl in use, even a holder that
    /// cannot reach the server is safe.
    ///
    /// The default is the run's ttl, between 30s and 5m, on a server that was promoted or has loaded or restored data,
    /// and on a Redis that is reached by neither loopback nor a unix socket. On PostgreSQL, any time other than 0 is
    /// raised to at least 18s with a pooler, and to 30s after a restore. These longer times do not count against
    /// --store-timeout. See "When Redis loses a lock" in rlock-redis-failover(7).
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, env = "RLOCK_RECOVERY_GRACE", hide_env_values = true)]
    pub recovery_grace: Option<String>,
    /// Whether the grace came from the environment.
    #[arg(skip)]
    pub recovery_grace_from_environment: bool,
    /// Read the password, or Consul's token, from this file for each login
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub password_file: Option<PathBuf>,
    /// Get the password from this shell line for each login
    ///
    /// Use this for short-lived tokens. The password command has no terminal and no input, and rlock never shows its
    /// output. If it runs for longer than --store-timeout, rlock kills it. See "Passwords" in rlock-stores(7).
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
    /// Suppress messages about waiting; -qq also suppresses the busy message
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub quiet: u8,
    /// Also report transient events, such as failed renewals and restored locks
    ///
    /// In the foreground of a terminal, `rlock run -v` also turns --trace on, unless it has -q.
    #[arg(short, long, global = true)]
    pub verbose: bool,
    /// Print each step to stderr; the lines are for people, and may change
    ///
    /// The trace shows the settings, the connections, the requests to the store, the command and the signals, even with
    /// -q or --skip. It has no passwords, and none of the command's arguments. RLOCK_TRACE=true turns it on too. See
    /// "Watching a run" in rlock-troubleshooting(7).
    #[arg(long, global = true)]
    pub trace: bool,
}
