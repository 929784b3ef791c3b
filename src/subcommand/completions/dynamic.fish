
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
            case @VALUED@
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
    env @FOR_KEYS@=1 timeout --foreground 2 rlock --store-timeout 1s $store list 2>/dev/null
end

complete -c rlock -n "__fish_rlock_using_subcommand inspect ttl history check retire force-release freeze unfreeze list status stats metrics export" -f -a "(__rlock_keys)"
complete -c rlock -n "__fish_rlock_using_subcommand hold acquire renew release" -f
complete -c rlock -n "__fish_rlock_using_subcommand completions" -f -a "bash zsh fish"
complete -c rlock -n __rlock_in_command -f -a "(__rlock_complete_command)"
