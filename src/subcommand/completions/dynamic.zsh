# Completes the keys that have a holder, a waiter or a log. The generated part below completes the options.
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
    keys=(${(f)"$(@FOR_KEYS@=1 timeout --foreground 2 rlock --store-timeout 1s $store list 2>/dev/null)"})
    _wanted keys expl key compadd -a keys
}
