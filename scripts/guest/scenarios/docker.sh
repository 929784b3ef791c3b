# shellcheck shell=bash
# A container is the first to use root's default store, so Docker creates the directories.

in_container() {
    docker run --rm --network none -e RLOCK_URL=local: \
        -v /run/rlock:/run/rlock -v /var/lib/rlock-root:/var/lib/rlock-root rlock /usr/bin/rlock "$@"
}

boot_1() {
    import_image
    exits 1 "the store does not exist yet" test -e /run/rlock -o -e /var/lib/rlock-root
    exits 0 "the container runs its job" in_container run -k job:migrate --once v7 -- /bin/busybox true
    printed '^$' "it gives no warning"
    exits 0 "the host runs its job" rlock run -n -k job:a -- true
    exits 0 "the host sees the container's record" rlock run -k job:migrate --once v7 -- /bin/busybox false
    prints '^700.700$' "the directories are private" stat -c %a /run/rlock /var/lib/rlock-root
    exits 0 "the host acquires a key" rlock acquire -k job:a --ttl 1h
    exits 75 "the container is kept out" in_container run -n -k job:a -- /bin/busybox true
}
