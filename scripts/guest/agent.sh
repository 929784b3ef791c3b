# shellcheck shell=bash
# Runs in the guest. Reads "FILE STAGE" from the host, calls that function of the file, and answers with its output and
# a last line that says what the host is to do.
#
# A scenario defines boot_1. If that ends with `cut_power` or `shut_down`, boot_2 follows in the next boot.
tests=/opt/tests/guest
port=$(echo /dev/vport*)
exec 3<>"$port"

while read -r file stage <&3; do
    rm -f /run/ending
    (
        cd /root || exit
        export HOME=/root
        # shellcheck source=scripts/guest/checks.sh
        source $tests/checks.sh
        # shellcheck source=/dev/null
        source "$tests/$file"
        set -eEu
        trap 'fail "$file, line $LINENO: $BASH_COMMAND"' ERR
        await "the boot ends" 200 systemctl is-active multi-user.target
        "$stage"
        [[ -e /run/ending ]] || echo finish >/run/ending
    ) </dev/null >&3 2>&1 3>&-
    [[ -e /run/ending ]] || echo "FAILED: $stage did not reach its end" >&3
    ending=$(cat /run/ending 2>/dev/null || echo finish)
    # The host keeps the console, for whoever looks into a failure.
    [[ $ending == cut_power ]] ||
        journalctl --boot --no-hostname --lines 300 _TRANSPORT={journal,stdout,syslog} | cat >/dev/console
    echo "@$ending" >&3
    [[ $ending != shut_down ]] || systemctl poweroff
done
