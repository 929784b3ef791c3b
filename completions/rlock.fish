# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_rlock_global_optspecs
    string join \n url= config= store-timeout= recovery-grace= password-file= password-command= tls-ca= tls-cert= tls-key= tls-server-name= tls-insecure log-entries= log-max-age= json q/quiet v/verbose trace h/help V/version
end

function __fish_rlock_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_rlock_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_rlock_using_subcommand
    set -l cmd (__fish_rlock_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c rlock -n "__fish_rlock_needs_command" -l url -d 'The store: a redis://, postgres://, etcd://, zk://, consul:// or local: URL [default: local:]' -r -f
complete -c rlock -n "__fish_rlock_needs_command" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_needs_command" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_needs_command" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_needs_command" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_needs_command" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_needs_command" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_needs_command" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_needs_command" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_needs_command" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_needs_command" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_needs_command" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_needs_command" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_needs_command" -l json -d 'Print one JSON object per line instead of a table'
complete -c rlock -n "__fish_rlock_needs_command" -s q -l quiet -d 'Do not report waiting; with -qq, do not report a busy lock either'
complete -c rlock -n "__fish_rlock_needs_command" -s v -l verbose -d 'Also report transient events, such as failed renewals and restored locks'
complete -c rlock -n "__fish_rlock_needs_command" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_needs_command" -s V -l version -d 'Print version'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "run" -d 'Run a command while holding the lock'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "hold" -d 'Hold a lock for the calling script, until a descriptor closes'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "acquire" -d 'Take a lock and leave it held, until it is released or expires'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "renew" -d 'Extend the lease of an acquired lock'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "release" -d 'Release an acquired lock'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "inspect" -d 'Show who holds a key and who is waiting for it'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "list" -d 'List the keys that rlock holds or is waiting for'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "ttl" -d 'Print the time left on a key\'s lease'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "force-release" -d 'Take keys away from their holders'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "freeze" -d 'Keep jobs from starting, for a maintenance window'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "unfreeze" -d 'End a freeze early, from any host'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "status" -d 'Show the state of every job, problems first'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "history" -d 'Show what happened to a key'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "stats" -d 'Summarise the runs of each key'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "check" -d 'Check that a job still succeeds and is not stuck'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "metrics" -d 'Print metrics in the Prometheus text format'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "retire" -d 'Stop expecting a job, or dismiss a failure'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "fence" -d 'Run a command unless a newer fencing token has been seen'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "doctor" -d 'Check whether the store is safe to lock with'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "init" -d 'Create rlock\'s database tables in PostgreSQL'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "export" -d 'Print a store\'s records, for a move or a backup'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "import" -d 'Merge an export into a store'
complete -c rlock -n "__fish_rlock_needs_command" -f -a "completions" -d 'Print a shell completion script'
complete -c rlock -n "__rlock_in_options run" -s k -l key -d 'The name of the lock, such as job:backup; repeat to lock several' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__rlock_in_options run" -s w -l wait -l timeout -d 'Limit the wait, not the command; giving up counts as a failure [default: forever]' -r -f
complete -c rlock -n "__rlock_in_options run" -l ttl -d 'How soon a dead host\'s lock is freed; does not limit the command [default: 30s]' -r -f
complete -c rlock -n "__rlock_in_options run" -l max-runtime -d 'Stop the command after this long and exit 124 [default: never]' -r -f
complete -c rlock -n "__rlock_in_options run" -l once-per -d 'Succeed once per hour, day, week, month, DUR or cron time, on any host' -r -f -a "hour day week month"
complete -c rlock -n "__rlock_in_options run" -l once -d 'Succeed once for this ID, such as a commit' -r -f
complete -c rlock -n "__rlock_in_options run" -l name -l once-name -d 'Name the job, if several jobs share a key' -r -f
complete -c rlock -n "__rlock_in_options run" -l expect -d 'Expect a success this often, or at cron times [default: by --once-per]' -r -f
complete -c rlock -n "__rlock_in_options run" -l overdue-after -d 'Report the job as overdue if it has no success this long after its period began or its cron time' -r -f
complete -c rlock -n "__rlock_in_options run" -l permits -d 'Let up to N runs hold the key at once' -r -f
complete -c rlock -n "__rlock_in_options run" -s c -d 'Run this shell command, for pipes and redirections' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__rlock_in_options run" -l shell -d 'The shell for -c, such as bash [default: /bin/sh]' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__rlock_in_options run" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__rlock_in_options run" -l label -d 'A note shown next to the holder' -r -f
complete -c rlock -n "__rlock_in_options run" -l unset -d 'Ignore these settings of the config file, as in --unset once-per,skip' -r -f
complete -c rlock -n "__rlock_in_options run" -l attempts -d 'Start the command at most N times for one ID or period [default: no limit]' -r -f
complete -c rlock -n "__rlock_in_options run" -l supersede -d 'Replace earlier waiters that have this option too; with =N, the highest build number wins'
complete -c rlock -n "__rlock_in_options run" -s E -l conflict-exit-code -d 'The exit code when the lock is busy; only `run` allows 0 [default: 75]' -r -f
complete -c rlock -n "__rlock_in_options run" -l warn-held -d 'Warn if the lock has been held for longer than this, even with --skip or -qq' -r -f
complete -c rlock -n "__rlock_in_options run" -l max-queue -d 'Exit 75 at once if more than N are already waiting' -r -f
complete -c rlock -n "__rlock_in_options run" -l jitter -d 'Sleep for a random time up to this long before requesting the lock [default: 0]' -r -f
complete -c rlock -n "__rlock_in_options run" -l wait-log -d 'How often to log a wait if stderr is not a terminal [default: after 1, 2 and 4 minutes, then every 5]' -r -f
complete -c rlock -n "__rlock_in_options run" -l success-codes -d 'Count these exit codes of the command as 0, as in 24 or 1,100-127' -r -f
complete -c rlock -n "__rlock_in_options run" -l hold-at-least -d 'Keep the lock this long after the command starts, even if it exits sooner [default: 0]' -r -f
complete -c rlock -n "__rlock_in_options run" -l on-lost -d 'What to do when the lease is about to be lost [default: terminate]' -r -f -a "terminate\t'Send --signal, then KILL: the command is dead before anyone else gets the lock'
pause\t'Stop the command with SIGSTOP, and continue it if the lease can be renewed after all'
kill\t'Send KILL immediately'
warn\t'Print a warning and let the command continue without the lock'"
complete -c rlock -n "__rlock_in_options run" -l signal -d 'The signal that --on-lost terminate sends first [default: TERM]' -r -f -a "(string split ' ' (kill -l))"
complete -c rlock -n "__rlock_in_options run" -l kill-after -d 'The time between --signal and KILL [default: a sixth of the ttl, at most 5s]' -r -f
complete -c rlock -n "__rlock_in_options run" -l pause-at-most -d 'Kill a command that has been paused for this long, 1s to 24h [default: 1h]' -r -f
complete -c rlock -n "__rlock_in_options run" -l report -d 'Append the outcome as one line of JSON to a file, an open descriptor, or stdout (-)' -r -F
complete -c rlock -n "__rlock_in_options run" -l metrics -d 'Write the run\'s Prometheus metrics to this file at the end; - is stdout' -r -F
complete -c rlock -n "__rlock_in_options run" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__rlock_in_options run" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__rlock_in_options run" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__rlock_in_options run" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__rlock_in_options run" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__rlock_in_options run" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__rlock_in_options run" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__rlock_in_options run" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__rlock_in_options run" -l wait-replicas -d 'Require this many replicas to acknowledge the lock, or exit 69' -r
complete -c rlock -n "__rlock_in_options run" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__rlock_in_options run" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__rlock_in_options run" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__rlock_in_options run" -s n -l nonblock -l nb -d 'Do not wait: exit 75 if the lock is held'
complete -c rlock -n "__rlock_in_options run" -l skip -d 'Exit 0 silently if the lock is held, for cron'
complete -c rlock -n "__rlock_in_options run" -l keep-stderr -d 'If the command fails, store the last 2 KiB of its stderr, for `history`'
complete -c rlock -n "__rlock_in_options run" -s s -l shared -d 'Share the lock with any number of other shared runs'
complete -c rlock -n "__rlock_in_options run" -l dry-run -d 'Only say whether the command would start, and why'
complete -c rlock -n "__rlock_in_options run" -l follow-job -d 'Stop waiting and release the lock when the CI job ends'
complete -c rlock -n "__rlock_in_options run" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__rlock_in_options run" -s x -l exclusive -d 'Take an exclusive lock (the default)'
complete -c rlock -n "__rlock_in_options run" -l no-reenter -d 'Wait for the lock even if an outer rlock holds it'
complete -c rlock -n "__rlock_in_options run" -l again -d 'Run this ID or period again: forget its success and its attempts'
complete -c rlock -n "__rlock_in_options run" -l next -d 'Go to the head of the queue, behind only earlier waiters that have this option too'
complete -c rlock -n "__rlock_in_options run" -l local-first -d 'Queue on this host first, so that only one of its waiters queues in the store'
complete -c rlock -n "__rlock_in_options run" -l leave-running -d 'Release the lock when the command\'s first process exits, and leave the others running'
complete -c rlock -n "__rlock_in_options run" -l hold-tree -d 'Hold the lock until every process that the command started has ended, even a daemon'
complete -c rlock -n "__rlock_in_options run" -l die-with-parent -d 'Stop when the process that started rlock dies'
complete -c rlock -n "__rlock_in_options run" -l no-forward -d 'Do not forward signals to the command'
complete -c rlock -n "__rlock_in_options run" -s q -l quiet -d 'Do not report waiting; with -qq, do not report a busy lock either'
complete -c rlock -n "__rlock_in_options run" -s v -l verbose -d 'Also report transient events, such as failed renewals and restored locks'
complete -c rlock -n "__rlock_in_options run" -l json -d 'With --dry-run, print the verdict as one JSON object'
complete -c rlock -n "__rlock_in_options run" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__rlock_in_options run" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s k -l key -d 'The name of the lock, such as job:backup; repeat to lock several' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s w -l wait -l timeout -d 'Limit the wait, not the command; giving up counts as a failure [default: forever]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l ttl -d 'How soon a dead host\'s lock is freed; does not limit the script [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l max-runtime -d 'Stop the script once it has held the lock for this long [default: never]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l permits -d 'Let up to N runs hold the key at once' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l format -d 'Print the claim, as acquire does [default: print nothing]' -r -f -a "word\t'One word, for renew, release and RLOCK_CLAIM'
env\t'Lines for a CI env file: RLOCK_CLAIM and, with one key, RLOCK_KEY, RLOCK_TOKEN and RLOCK_SLOT'
sh\t'The same variables as shell commands, for eval'
json\t'One JSON object'"
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l label -d 'A note shown next to the holder' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l unset -d 'Ignore these settings of the config file, as in --unset once-per,skip' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l supersede -d 'Replace earlier waiters that have this option too; with =N, the highest build number wins'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s E -l conflict-exit-code -d 'The exit code when the lock is busy; only `run` allows 0 [default: 75]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l warn-held -d 'Warn if the lock has been held for longer than this, even with -qq' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l max-queue -d 'Exit 75 at once if more than N are already waiting' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l jitter -d 'Sleep for a random time up to this long before requesting the lock [default: 0]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l wait-log -d 'How often to log a wait if stderr is not a terminal [default: after 1, 2 and 4 minutes, then every 5]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l hold-at-least -d 'Keep the lock this long, even if the script ends sooner [default: 0]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l on-lost -d 'What to do when the lease is about to be lost: terminate, kill or warn [default: terminate]' -r -f -a "terminate\t'Send --signal, then KILL: the command is dead before anyone else gets the lock'
pause\t'Stop the command with SIGSTOP, and continue it if the lease can be renewed after all'
kill\t'Send KILL immediately'
warn\t'Print a warning and let the command continue without the lock'"
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l signal -d 'The signal that --on-lost terminate sends first [default: TERM]' -r -f -a "(string split ' ' (kill -l))"
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l kill-after -d 'The time between --signal and KILL [default: a sixth of the ttl, at most 5s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l report -d 'Append the outcome as one line of JSON to a file, when the lock ends' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l wait-replicas -d 'Require this many replicas to acknowledge the lock, or exit 69' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s n -l nonblock -l nb -d 'Do not wait: exit 75 if the lock is held'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s s -l shared -d 'Share the lock with any number of other shared runs'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l follow-job -d 'Stop waiting and release the lock when the CI job ends'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s u -l unlock -d 'Release the descriptor\'s locks now'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s x -l exclusive -d 'Take an exclusive lock (the default)'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l no-reenter -d 'Wait for the lock even if an outer rlock holds it'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l next -d 'Go to the head of the queue, behind only earlier waiters that have this option too'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l local-first -d 'Queue on this host first, so that only one of its waiters queues in the store'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l no-forward -d 'Do not stop the script when the background rlock gets TERM, INT, HUP or QUIT'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s q -l quiet -d 'Do not report waiting; with -qq, do not report a busy lock either'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s v -l verbose -d 'Also report transient events, such as failed renewals and restored locks'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l json -d 'Same as --format json'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand hold" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s k -l key -d 'The name of the lock, such as job:backup; repeat to lock several' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s w -l wait -l timeout -d 'Limit the wait, not the command; giving up counts as a failure [default: forever]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l ttl -d 'How long the lease lasts, 2s to 30d; required except on GitHub Actions' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l permits -d 'Let up to N runs hold the key at once' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l format -d 'How to print the claim [default: word]' -r -f -a "word\t'One word, for renew, release and RLOCK_CLAIM'
env\t'Lines for a CI env file: RLOCK_CLAIM and, with one key, RLOCK_KEY, RLOCK_TOKEN and RLOCK_SLOT'
sh\t'The same variables as shell commands, for eval'
json\t'One JSON object'"
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l label -d 'A note shown next to the holder' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l unset -d 'Ignore these settings of the config file, as in --unset once-per,skip' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l supersede -d 'Replace earlier waiters that have this option too; with =N, the highest build number wins'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s E -l conflict-exit-code -d 'The exit code when the lock is busy; only `run` allows 0 [default: 75]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l wait-log -d 'How often to log a wait if stderr is not a terminal [default: after 1, 2 and 4 minutes, then every 5]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s n -l nonblock -l nb -d 'Do not wait: exit 75 if the lock is held'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s s -l shared -d 'Share the lock with any number of other shared runs'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l follow-job -d 'Stop waiting and release the lock when the CI job ends'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s x -l exclusive -d 'Take an exclusive lock (the default)'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l no-reenter -d 'Wait for the lock even if an outer rlock holds it'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l next -d 'Go to the head of the queue, behind only earlier waiters that have this option too'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l die-with-parent -d 'Give up when the process that started rlock dies'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s q -l quiet -d 'Do not report waiting; with -qq, do not report a busy lock either'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s v -l verbose -d 'Also report transient events, such as failed renewals and restored locks'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l json -d 'Same as --format json'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand acquire" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l ttl -d 'Make the lease last this long from now, 2s to 30d; it never gets shorter [default: the claim\'s ttl]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l json -d 'Print one JSON object per claim'
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand renew" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand renew" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand release" -s w -l wait -d 'Wait at most this long for the runs that use the lock, then exit 75 [default: forever]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand release" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand release" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand release" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand release" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand release" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand release" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand release" -s n -l nonblock -d 'If a run is still using the lock, exit 75 at once and leave it held'
complete -c rlock -n "__fish_rlock_using_subcommand release" -l json -d 'Print one JSON object per claim'
complete -c rlock -n "__fish_rlock_using_subcommand release" -s q -l quiet -d 'Suppress messages about waiting'
complete -c rlock -n "__fish_rlock_using_subcommand release" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand release" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand release" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -s k -l key -d 'Same as the argument KEY' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l watch -d 'Redraw every second until q; if not on a terminal or with --json, print a line per change'
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l json -d 'Print one JSON object per key'
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -s v -l verbose -d 'Also show what only this kind of store has'
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand inspect" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand list" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand list" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand list" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand list" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand list" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand list" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand list" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand list" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand list" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand list" -l all -d 'Also list other programs\' keys, at most 10000, those without an expiry first; needs a PATTERN'
complete -c rlock -n "__fish_rlock_using_subcommand list" -l watch -d 'Redraw every second until q; if not on a terminal or with --json, print a line per change'
complete -c rlock -n "__fish_rlock_using_subcommand list" -l json -d 'Print one JSON object per line instead of a table'
complete -c rlock -n "__fish_rlock_using_subcommand list" -s q -l quiet -d 'Do not show the progress of a long search'
complete -c rlock -n "__fish_rlock_using_subcommand list" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand list" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand list" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -s k -l key -d 'Same as the argument KEY' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l ms -d 'Print milliseconds: -1 for a lock that never expires, -2 for a free key'
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l json -d 'Print one JSON object per key'
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -s v -l verbose -d 'Show what each server of a quorum has, even if they agree'
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand ttl" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l claim -d 'Act only on this holding or waiting claim, as shown by `inspect`; with ID@KEY, KEY may be left out' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l reason -d 'Your reason, for the holder or waiter and for the log; up to 256 bytes' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l label -d 'A note shown next to your user and host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -s w -l wait -d 'How long to wait for the release, or forever [default: until 2s after the lease expires]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -s k -l key -d 'Same as the argument KEY' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -s y -l yes -d 'Do not ask for confirmation'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l now -d 'Release the key without waiting for the holder\'s command to stop: two commands may overlap'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l json -d 'Print one JSON object per key'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -s q -l quiet -d 'Suppress messages about waiting'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -s v -l verbose -d 'Also report the holder\'s lease, and each server of a quorum'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand force-release" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l for -d 'How long the keys stay frozen after this command has returned, 2s to 30d' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l reason -d 'Why the keys are frozen, for `inspect` and `status`' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -s w -l wait -d 'Wait at most this long for running commands, then undo and exit 75 [default: forever]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l format -d 'Print the claims, so that the maintenance can run under them on this host' -r -f -a "sh\t'A shell command that sets RLOCK_CLAIM, for eval'
env\t'A line for a CI env file'
word\t'One word, for RLOCK_CLAIM'"
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -s q -l quiet -d 'Do not name the keys or the commands that are waited for'
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand freeze" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l all -d 'End every freeze of these keys, not only one, whoever made it'
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -s q -l quiet -d 'Name only the freezes that remain, or that were not your own'
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand unfreeze" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand status" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand status" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand status" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand status" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand status" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand status" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand status" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand status" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand status" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand status" -l log-entries -d 'The number of log entries that runs keep [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand status" -l watch -d 'Redraw every second until q; if not on a terminal or with --json, print a line per change'
complete -c rlock -n "__fish_rlock_using_subcommand status" -l json -d 'Print one JSON object per key'
complete -c rlock -n "__fish_rlock_using_subcommand status" -s q -l quiet -d 'Print only the jobs that have a problem'
complete -c rlock -n "__fish_rlock_using_subcommand status" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand status" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand history" -s k -l key -d 'A key by its exact name, never a glob; may be repeated' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand history" -l since -d 'Show only entries newer than this, such as 24h, yesterday, 03:00 or \'2026-12-29 14:05\' in local time' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand history" -l lines -d 'Show only the last N entries' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand history" -l name -d 'Show only the runs that have this --name' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand history" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand history" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand history" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand history" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand history" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand history" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand history" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand history" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand history" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand history" -l failed -d 'Show only runs that failed, timed out waiting, were lost or were force-released'
complete -c rlock -n "__fish_rlock_using_subcommand history" -l json -d 'Print one JSON object per line instead of a table'
complete -c rlock -n "__fish_rlock_using_subcommand history" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand history" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand history" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l since -d 'Count only runs that ended since then, such as 24h, yesterday, 03:00 or \'2026-12-29 14:05\' in local time' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l json -d 'Print one JSON object per line instead of a table'
complete -c rlock -n "__fish_rlock_using_subcommand stats" -s q -l quiet -d 'Do not show the progress of a long search'
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand stats" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand stats" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand check" -l name -d 'Check only the job that has this --name' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l max-age -d 'Fail unless a run has succeeded within this time' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l max-held -d 'Fail if a holder has had the key for longer than this, or if the log has no run' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l max-queue -d 'Fail if more than N are waiting, or if the log has no run' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -s k -l key -d 'Same as the argument KEY' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand check" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand check" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand check" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand check" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand check" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand check" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand check" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l log-entries -d 'The number of log entries that runs keep [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l log-max-age -d 'The time for which runs keep log entries [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand check" -l shared -d 'Apply --max-age to the shared runs'
complete -c rlock -n "__fish_rlock_using_subcommand check" -l json -d 'Print one JSON object per key'
complete -c rlock -n "__fish_rlock_using_subcommand check" -s q -l quiet -d 'Print only the jobs that have a problem'
complete -c rlock -n "__fish_rlock_using_subcommand check" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand check" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand check" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l output -d 'Replace this file atomically instead, for node_exporter\'s textfile collector; - is stdout' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -s q -l quiet -d 'Do not show the progress of a long search'
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand metrics" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand retire" -s k -l key -d 'A key by its exact name, never a glob; may be repeated' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l job -d 'Retire only this job of the key: NAME, NAME@SCHEDULE, or @SCHEDULE if it has no name' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l host -d 'Dismiss only the failures on this host, of all jobs or of --job, and still expect the next run' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l dismiss -d 'Dismiss the failures and missed runs so far, of all jobs or of --job, and expect the next run'
complete -c rlock -n "__fish_rlock_using_subcommand retire" -s q -l quiet -d 'Do not name what was retired or dismissed'
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand retire" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand retire" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__rlock_in_options fence" -l state -d 'The file that records the highest token seen, one per key; created if missing' -r -F
complete -c rlock -n "__rlock_in_options fence" -l token -d 'The lock holder\'s RLOCK_TOKEN' -r -f
complete -c rlock -n "__rlock_in_options fence" -s w -l wait -d 'Wait at most this long for the state file, then exit 75 [default: forever]' -r -f
complete -c rlock -n "__rlock_in_options fence" -l shell -d 'The shell for -c, such as bash [default: /bin/sh]' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__rlock_in_options fence" -s c -d 'Run this shell command' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__rlock_in_options fence" -s n -l nonblock -d 'Exit 75 at once if the state file is locked'
complete -c rlock -n "__rlock_in_options fence" -l evict -d 'Stop a command that runs under a lower token, instead of waiting for it'
complete -c rlock -n "__rlock_in_options fence" -s q -l quiet -d 'Do not report waiting; with -qq, do not report a busy lock either'
complete -c rlock -n "__rlock_in_options fence" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__rlock_in_options fence" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -s k -l key -d 'Check the permissions for this key, even while it is held' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l ttl -d 'Check for this lease, and print its timeline' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l kill-after -d 'The --kill-after of your runs, for the timeline' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l wait-replicas -d 'The --wait-replicas of your runs' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l accept -d 'Do not count these known findings, as in persistence,fsync' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l acl -d 'Only print the Redis command or the SQL that grants access to the keys matching this glob' -r -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l for -d 'With --acl, grant only what these subcommands need, as in run,inspect [default: all]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l recovery-grace -d 'How long to grant no new locks after Redis or PostgreSQL restarts or fails over [default: 3s to 5m]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l json -d 'Print one JSON object'
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand doctor" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand init" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand init" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand init" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand init" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand init" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand init" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand init" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand init" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand init" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand init" -s q -l quiet -d 'Do not say that the database tables were created'
complete -c rlock -n "__fish_rlock_using_subcommand init" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand init" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand init" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand export" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand export" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand export" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand export" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand export" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand export" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand export" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand export" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand export" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand export" -s q -l quiet -d 'Print only errors on stderr, as for a backup from cron'
complete -c rlock -n "__fish_rlock_using_subcommand export" -s v -l verbose -d 'Name every key that a message is about'
complete -c rlock -n "__fish_rlock_using_subcommand export" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand export" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand export" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand import" -l url -d 'The store, such as redis://db1; see rlock run --help' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand import" -l config -d 'The config file [default: /etc/rlock/config.toml]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand import" -l store-timeout -d 'Exit 69 if the store does not respond for this long [default: 30s]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand import" -l password-file -d 'Read the password, or Consul\'s token, from this file for each login' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand import" -l password-command -d 'Get the password from this shell command for each login' -r -f -a "(__fish_complete_command)"
complete -c rlock -n "__fish_rlock_using_subcommand import" -l tls-ca -d 'For TLS, trust only the CAs or server certificates in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand import" -l tls-cert -d 'For TLS, present the client certificate in this PEM file' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand import" -l tls-key -d 'The client certificate\'s key [default: in the file of --tls-cert]' -r -F
complete -c rlock -n "__fish_rlock_using_subcommand import" -l tls-server-name -d 'For TLS, expect this name in the certificate, not the URL\'s host' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand import" -l log-entries -d 'Keep this many entries in a key\'s log, at most 10000; 0 turns the log off [default: 64]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand import" -l log-max-age -d 'Remove log entries older than this [default: 7d]' -r -f
complete -c rlock -n "__fish_rlock_using_subcommand import" -s q -l quiet -d 'Print neither the progress nor the summary'
complete -c rlock -n "__fish_rlock_using_subcommand import" -s v -l verbose -d 'Name every key that a message is about'
complete -c rlock -n "__fish_rlock_using_subcommand import" -l trace -d 'Trace what rlock does, on stderr'
complete -c rlock -n "__fish_rlock_using_subcommand import" -l tls-insecure -d 'For TLS, accept any certificate, even that of an impostor'
complete -c rlock -n "__fish_rlock_using_subcommand import" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c rlock -n "__fish_rlock_using_subcommand completions" -s h -l help -d 'Print help (see more with \'--help\')'

# The generated part above completes options and their values. The rest completes keys and the wrapped command.

# Prints the words of the wrapped command before the cursor; fails if there is no command yet.
function __rlock_command
    set -l words (commandline -opc)
    set -e words[1]
    set -l sub
    while set -q words[1]
        set -l word $words[1]
        set -e words[1]
        # The last of several short options may take the next word.
        if string match -qr -- '^-[^-].' $word
            set word -(string sub -s -1 -- $word)
        end
        switch $word
            case --
                contains -- "$sub" run fence; or return 1
                string join \n -- $words
                return 0
            case --accept --acl --attempts --claim --config --conflict-exit-code --expect --for --format --hold-at-least --host --jitter --job --key --kill-after --label --lines --log-entries --log-max-age --max-age --max-held --max-queue --max-runtime --metrics --name --on-lost --once --once-name --once-per --output --overdue-after --password-command --password-file --pause-at-most --permits --reason --recovery-grace --report --shell --signal --since --state --store-timeout --success-codes --timeout --tls-ca --tls-cert --tls-key --tls-server-name --token --ttl --unset --url --wait --wait-log --wait-replicas --warn-held -E -c -k -w
                # Fail if the cursor is on the option's value.
                set -q words[1]; or return 1
                set -e words[1]
            case '-*'
            case '*'
                if not set -q sub[1]
                    set sub $word
                else if contains -- "$sub" run fence
                    string join \n -- $word $words
                    return 0
                end
        end
    end
    # The word at the cursor may start the command.
    contains -- "$sub" run fence; and not string match -q -- '-*' (commandline -ct)
end

function __rlock_in_options
    __fish_rlock_using_subcommand $argv; and not __rlock_command >/dev/null
end

function __rlock_in_command
    __fish_rlock_using_subcommand run fence; and __rlock_command >/dev/null
end

function __rlock_complete_command
    complete -C (string join ' ' -- (string escape -- (__rlock_command)) (commandline -ct))
end

# Prints the keys that have a holder, a waiter or a log, one per line.
function __rlock_keys
    set -l words (commandline -opc)
    set -l store (string match -r -- '^--(?:url|config|password-file|tls-ca|tls-cert|tls-key)=.*' $words)
    for option in --url --config --password-file --tls-ca --tls-cert --tls-key
        if set -l at (contains -i -- $option $words)
            set -a store $option $words[(math $at + 1)]
        end
    end
    env _RLOCK_COMPLETE_KEYS=1 timeout --foreground 2 rlock --store-timeout 1s $store list 2>/dev/null
end

complete -c rlock -n "__fish_rlock_using_subcommand inspect ttl history check retire force-release freeze unfreeze list status stats metrics export" -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand hold acquire renew release" -f
complete -c rlock -n "__fish_rlock_using_subcommand completions" -f -a "bash zsh fish"
complete -c rlock -n __rlock_in_command -f -a "(__rlock_complete_command)"
