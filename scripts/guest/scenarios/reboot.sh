# shellcheck shell=bash
# What root's default store and the stores of services remember after a reboot.

# Each service's settings, to which `follow_advice` adds.
DYNAMIC=(DynamicUser=yes User=dynamic)
WEB=(User=www-data PrivateTmp=yes)
HARDENED=(ProtectSystem=strict ReadWritePaths=/run/rlock StateDirectory=rlock-root)

# once FILE SETTING... -- COMMAND...: a service with these settings and those in the file runs the command once.
once() {
    local advised
    mapfile -t advised <"$1"
    service "${advised[@]}" "${@:2:$#-2}" rlock run -k job:migrate --once v7 -- "${@: -1}"
}

# follow_advice FILE SETTING...: writes the settings that rlock advises such a service to the file.
follow_advice() {
    exits 78 "$1: the default store is refused" service "${@:2}" -- rlock run -k job:migrate -- true
    grep -Eo 'RLOCK_URL=local:[[:alnum:]/_-]+|StateDirectory=[[:alnum:]_-]+' <(output) |
        sed 's/^RLOCK_URL/Environment=&/' >"$1"
    printed $'^[^\n]+$' "$1: the advice has one line"
    exits 1 "$1: the advised store runs the job" once "$@" -- false
    prints '^$' "$1: it records a success without a warning" once "$@" -- true
    exits 0 "$1: the next start does not repeat the job" once "$@" -- false
}

boot_1() {
    local install
    prints '^$' "root's --once-per does not warn" rlock run -k job:daily --once-per 200d -- true
    rlock run -k job:deploy --supersede=9 -- true
    exits 0 "root's locks are in /run/rlock" rlock run -k job:a -- rlock ttl --url local:/run/rlock job:a
    prints '^$' "a hardened service of root does not warn" once /dev/null "${HARDENED[@]}" -- true

    follow_advice dynamic "${DYNAMIC[@]}"
    follow_advice web "${WEB[@]}"
    prints 'rlock: ' "--once in a private /var/tmp warns" \
        once /dev/null "${WEB[@]}" Environment=RLOCK_URL=local:/var/tmp/locks -- true

    # Without systemd, the same message has a command for root.
    exits 78 "nobody: the default store is refused" runuser -u nobody -- rlock run -k job:migrate -- true
    install=$(grep -Eo 'install -d[[:alnum:] /_-]* /[[:alnum:]/_-]+' <(output) || echo false)
    grep -Eo 'RLOCK_URL=local:[[:alnum:]/_-]+' <(output) >nobody
    exits 0 "nobody: the advised command works" sh -c "$install"
    exits 0 "nobody: the advised store runs the job" as_nobody true
    shut_down
}

as_nobody() {
    runuser -u nobody -- env "$(<nobody)" rlock run -k job:migrate --once v7 -- "$1"
}

boot_2() {
    prints 'job:daily +ok' "status remembers root's job" rlock status
    prints 'job:daily +finished' "history remembers root's job" rlock history job:daily
    exits 0 "root's --once-per does not repeat" rlock run -k job:daily --once-per 200d -- false
    exits 75 "root's build 7 does not follow build 9" rlock run -k job:deploy --supersede=7 -- true
    exits 0 "a hardened service of root does not repeat the job" once /dev/null "${HARDENED[@]}" -- false
    exits 0 "dynamic: the job does not repeat" once dynamic "${DYNAMIC[@]}" -- false
    exits 0 "web: the job does not repeat" once web "${WEB[@]}" -- false
    exits 0 "nobody: the job does not repeat" as_nobody false
}
