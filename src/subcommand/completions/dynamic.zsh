# Completes the keys that have a holder or a waiter. The generated part below completes the options.
(( $+functions[_rlock_keys] )) ||
_rlock_keys() {
    local option value
    local -a expl keys store
    for option in --url --config --password-file --tls-ca --tls-cert --tls-key; do
        # The option may come after or before the subcommand.
        value=${opt_args[$option]:-$_rlock_opt_args[$option]}
        if [[ -n $value ]]; then
            store+=($option ${(Q)value})
        fi
    done
    keys=(${(f)"$(timeout --foreground 2 rlock --store-timeout 1s $store list --json 2>/dev/null | sed -En '@KEYS@')"})
    _wanted keys expl 'held key' compadd -a keys
}
