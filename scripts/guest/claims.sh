# shellcheck shell=bash
# Claims that last through an event on the host. The directory of each set is /srv/work/NAME.

# take_claims NAME USER URL: starts a service that will nest a run, and acquires a key, which a step adopts.
take_claims() {
    local at=/srv/work/$1
    install -d -o "$2" "$at"
    echo "$2 $3" >"$at/who"
    unit "$1" "User=$2" "WorkingDirectory=$at" "Environment=RLOCK_URL=$3" RemainAfterExit=yes \
        "ExecStart=rlock run -k job:$1 -- /usr/local/bin/nest job:$1"
    program nest <<'END'
rlock run -n -k "$1" -- touch started
until [ -e go ]; do sleep 1; done
rlock run -n -k "$1" -- true >nested 2>&1
echo "exit $?" >>nested
END
    systemctl start "$1"
    await "$1: the holder starts" 60 test -e "$at/started"
    as_owner "$1" rlock acquire -k "job:$1-steps" --ttl 1h >"$at/claim"
    step "$1"
}

as_owner() {
    local user url
    read -r user url <"/srv/work/$1/who"
    setpriv --reuid "$user" --regid "$user" --init-groups --reset-env env "RLOCK_URL=$url" "${@:2}"
}

step() {
    as_owner "$1" env "RLOCK_CLAIM=$(<"/srv/work/$1/claim")" rlock run -n -k "job:$1-steps" -- true
}

check_claims() {
    local at=/srv/work/$1 claim
    claim=$(<"$at/claim")
    exits 75 "$1: the holder still keeps others out" as_owner "$1" rlock run -n -k "job:$1" -- true
    touch "$at/go"
    await "$1: the holder ends" 60 shows "$1" MainPID 0
    prints '^exit 0$' "$1: a nested run adopts the claim" cat "$at/nested"
    prints '^0$' "$1: the holder succeeds" shows "$1" ExecMainStatus '.*'
    exits 0 "$1: the holder has released" as_owner "$1" rlock run -n -k "job:$1" -- true
    exits 0 "$1: a step adopts the acquired claim" step "$1"
    exits 0 "$1: renew works" as_owner "$1" rlock renew "$claim"
    exits 0 "$1: release works" as_owner "$1" rlock release -w 10s "$claim"
    exits 0 "$1: the acquired key is free" as_owner "$1" rlock run -n -k "job:$1-steps" -- true
}
