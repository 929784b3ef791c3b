# shellcheck shell=sh
# Runs the file `recipe`, whose heading is $1, on a throwaway host of commands/host.rs. Its holder is killed, or cut off
# from the store and the far side. The work ignores TERM, and must be over before that of the next holder begins.

home=/var/lib/job
as_user='setpriv --reuid=4712 --regid=4712 --clear-groups'
caller='env'

set_up_host() {
    install -d -m 755 -o 4712 $home /etc/rlock
    cp recipe $home
    cd $home || exit
    echo "job:*:4712:4712::$home:/bin/sh" >>/etc/passwd
    # A lease that is short, but outlasts a busy machine.
    printf 'url = "redis://db1"\nttl = "6s"\n' >/etc/rlock/config.toml
    cat >deploy.sh <<END
#!/bin/sh
trap '' TERM HUP
read -r name < $home/name
for i in \$(seq 10); do echo "beat \$name" >> $home/log; sleep 0.05; done
while [ "\$name" = old ]; do echo "beat \$name" >> $home/log; sleep 0.05; done
END
    chmod 755 deploy.sh
    install -m 666 /dev/null log
    ip netns add holder
    ip link add far type veth peer name near netns holder
    ip address add 10.0.0.1/24 dev far
    ip -n holder address add 10.0.0.2/24 dev near
    ip -n holder link set near up
    ip link set far up
    redis-cli -h db1 CONFIG SET protected-mode no
    printf '127.0.0.1 localhost\n10.0.0.1 web1 db1\n' >/etc/hosts
}

set_up_ssh() {
    caller=$as_user
    install -d -m 755 -o 4712 .ssh
    mkdir /run/sshd
    ssh-keygen -q -t ed25519 -N '' -f host
    $as_user ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
    cp .ssh/id_ed25519.pub .ssh/authorized_keys
    echo "web1 $(cat host.pub)" >.ssh/known_hosts
    /usr/sbin/sshd -f /dev/null -h $home/host -o ListenAddress=10.0.0.1 -o PasswordAuthentication=no
    retry sh -c "$as_user ssh web1 true"
}

set_up_sudo() {
    caller=$as_user
    printf 'Defaults !pam_acct_mgmt, !pam_session\njob ALL = NOPASSWD: /usr/local/bin/rlock\n' >/etc/sudoers
}

set_up_psql() {
    set -- /usr/lib/postgresql/*/bin
    $as_user "$1/initdb" --auth=trust --no-sync --locale=C data
    echo 'host all all 10.0.0.0/24 trust' >>data/pg_hba.conf
    $as_user "$1/pg_ctl" -D data -l log -o "-k $home -h db1 -c dynamic_shared_memory_type=mmap -c log_error_verbosity=terse" start
    export PGHOST=db1 PGUSER=job PGDATABASE=postgres
    cat >deploy.sql <<SQL
DO \$\$ DECLARE name text := rtrim(pg_read_file('$home/name'), chr(10)); BEGIN
    FOR i IN 1 .. CASE name WHEN 'old' THEN 99999 ELSE 10 END LOOP
        RAISE LOG 'beat %', name;
        PERFORM pg_sleep(0.05);
    END LOOP;
END \$\$
SQL
}

# Docker's client, with podman as its engine.
set_up_docker() {
    export CONTAINERS_CONF=$home/containers.conf DOCKER_HOST=unix://$home/engine STORAGE_DRIVER=vfs
    cat >containers.conf <<END
[containers]
default_ulimits = []
cgroups = "no-conmon"
netns = "none"
volumes = ["$home:$home", "/usr:/usr:ro"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
END
    tar -C / -c bin lib lib64 | podman import --change "WORKDIR $home" - docker.io/library/app
    podman system service --time 0 "$DOCKER_HOST" &
    retry docker version
    docker run --detach --name app app sleep 600
}

set_up_host
"set_up_${1%% *}"
for fault in kill cut; do
    echo "the fault is: $fault"
    : >log
    echo old >name
    # shellcheck disable=SC2086 # it has several words
    ip netns exec holder $caller sh recipe &
    holder=$!
    retry grep -q 'beat old' log
    echo new >name
    if [ $fault = kill ]; then kill -KILL $holder; else ip -n holder link set near down; fi
    wait $holder || true
    # Without a successor the work goes on.
    : >log
    retry grep -q 'beat old' log
    $caller sh recipe
    turns=$(grep -ao 'beat [a-z][a-z]*' log | uniq | tr '\n' ' ')
    echo "$turns"
    [ "$turns" = 'beat old beat new ' ]
done
