# shellcheck shell=bash
# The power fails just after runs on an ordinary user's default store, and on root's.

boot_1() {
    local user
    for user in as_app env; do
        $user rlock run -k job:deploy --supersede=5 -- true
    done
    sync
    for user in as_app env; do
        $user rlock run -k job:deploy --supersede=9 -- true
        $user rlock run -k job:migrate --once v7 -- true
    done
    as_app rlock run -k job:held -c 'touch /srv/work/held; sleep 600' &
    await "the holder starts" 30 test -e /srv/work/held
    as_app rlock run -k job:plain -- printenv RLOCK_TOKEN >token
    # This also commits the journal, so the new records exist on the disk without their data.
    sync token .
    cut_power
}

boot_2() {
    local user
    exits 0 "a job that had ended runs again" as_app rlock run -n -k job:plain -- printenv RLOCK_TOKEN
    exits 0 "its token has risen" test "$(output)" -gt "$(<token)"
    exits 0 "a job that was running runs again" as_app rlock run -n -k job:held -- true
    for user in as_app env; do
        exits 75 "build 7 does not follow build 9 ($($user whoami))" $user rlock run -k job:deploy --supersede=7 -- true
        exits 0 "--once does not repeat ($($user whoami))" $user rlock run -k job:migrate --once v7 -- false
    done
    exits 0 "doctor finds no problem" as_app rlock doctor
}
