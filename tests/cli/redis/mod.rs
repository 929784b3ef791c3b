//! On Redis: one server, or the deployment that `RLOCK_DEPLOYMENT` names.

mod applications;
mod bystanders;
mod celery_urls;
mod failed_releases;
mod followed_jobs;
mod foreign_keys;
mod hung_files;
mod large_list;
mod late_responses;
mod leave_queue;
mod local_first;
mod lock_libraries;
mod lost_lease;
mod open_connections;
mod pause_outages;
mod proxies;
mod queue_options;
mod random_signals;
mod release_retries;
mod server;
mod setuid;
mod stuck_locks;
mod suggested_commands;
mod wrong_protocol;

type Fixture = kit::Fixture<kit::Redis>;
