#!/usr/bin/env bash
# The step of action.yml: finds, downloads or builds rlock, and locks the rest of the job.
set -euo pipefail
checkout=$(realpath "$(dirname "$0")/..")

say() {
    echo "rlock: $*" >&2
}

die() {
    say "$@"
    exit 1
}

has_rlock() {
    command -v rlock >/dev/null || return
    # Earlier releases lack `freeze`, and do not stop a step whose lease is lost.
    rlock freeze --help &>/dev/null && return
    say "$(command -v rlock) is older than 0.8.0, so this job gets its own rlock"
    return 1
}

# Prints the action's repository, or nothing for an action that is used by its path. GitHub's runner unpacks an action
# in _actions/OWNER/NAME/REF. Inside another composite action, its github.action_repository names that outer action.
repository() {
    if [[ ${ACT-} ]]; then
        echo "$ACTION_REPOSITORY"
    elif [[ $GITHUB_ACTION_PATH =~ /_actions/([^/]+/[^/]+)/ ]]; then
        echo "${BASH_REMATCH[1]}"
    fi
}

default_archive() {
    local repository version
    repository=$(repository)
    [[ $repository ]] || return 0
    version=$(sed -n '/^version = /{s/.*"\(.*\)".*/\1/p;q}' "$checkout/Cargo.toml")
    echo "$GITHUB_SERVER_URL/$repository/releases/download/v$version/rlock-$version-$(uname -m)-unknown-linux-musl.tar.gz"
}

# usage: fetch URL|PATH FILE
fetch() {
    if [[ $1 == *://* ]]; then
        curl --fail --silent --show-error --location --globoff --retry 2 --max-time 300 --output "$2" --url "$1"
    else
        cp -- "$1" "$2"
    fi
}

# Unpacks the archive that was fetched from this address, if its checksum is right.
unpack() {
    local name=${1##*/} expected=$INPUT_SHA256 sum file actual
    if [[ ! $expected ]] && fetch "${1%"$name"}SHA256SUMS" "$work/SHA256SUMS"; then
        while read -r sum file; do
            if [[ ${file#\*} == "$name" ]]; then expected=$sum; fi
        done <<<"$(tr -d '\r' <"$work/SHA256SUMS")"
    fi
    [[ $expected ]] || die "no SHA256SUMS beside the archive has its checksum; give the input sha256"
    read -r actual _ < <(sha256sum <"$work/archive")
    [[ $actual == "${expected,,}" ]] || die "the archive has the checksum $actual, not $expected; check the inputs archive and sha256"
    tar -xzf "$work/archive" -C "$work/bin" --strip-components=1 --no-same-owner --wildcards --no-wildcards-match-slash '*/rlock'
}

build() {
    command -v cargo >/dev/null || die "no release archive was fetched, and there is no cargo to build rlock; check the input archive, or install rlock on the runner"
    say "no release archive was fetched, so rlock is built, which takes a few minutes"
    # The job's own directory may choose another toolchain.
    (cd "$checkout" && cargo install --quiet --locked --path . --root "$work" --target-dir "$work/build")
}

install_rlock() {
    local archive=${INPUT_ARCHIVE:-$(default_archive)}
    work=$(mktemp -d "$RUNNER_TEMP/rlock.XXXXXX")
    mkdir "$work/bin"
    PATH=$work/bin:$PATH
    if [[ $archive ]] && fetch "$archive" "$work/archive"; then
        unpack "$archive"
    else
        build
    fi
    echo "$work/bin" >>"$GITHUB_PATH"
}

# Prints the claims that this step has added to RLOCK_CLAIM.
own_claims() {
    local IFS=, all claim own=()
    read -ra all < <(sed -n 's/^RLOCK_CLAIM=//p' "$GITHUB_ENV" | tail -n 1)
    for claim in "${all[@]}"; do
        [[ ,${RLOCK_CLAIM-}, == *",$claim,"* ]] || own+=("$claim")
    done
    echo "${own[*]}"
}

[[ $(uname -s) == Linux ]] || die "rlock runs only on Linux; give this job a Linux runner"
keys=()
while IFS= read -r key; do
    if [[ $key ]]; then keys+=("--key=$key"); fi
done <<<"$INPUT_KEY"
((${#keys[@]})) || die "the input key is empty; give the key to lock"
has_rlock || install_rlock
# A cancel signals only this shell, which would ignore INT while it has a command in the foreground.
trap 'exit 130' INT
rlock acquire --follow-job --die-with-parent "${keys[@]}" \
    ${INPUT_WAIT:+"--wait=$INPUT_WAIT"} ${INPUT_TTL:+"--ttl=$INPUT_TTL"} \
    --format env --label "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/actions/runs/$GITHUB_RUN_ID" >>"$GITHUB_ENV" &
wait $!
echo "claim=$(own_claims)" >>"$GITHUB_OUTPUT"
