# A share and its clients in one guest. /pod has the image's files and the chart's objects.
#
# The guest itself is the client that writes. The other clients and each server have network namespaces.

SERVICE=198.51.100.100
# A pod's gateway, and so the address of a client on the server's own node.
GATEWAY=198.51.100.1
WRITER=192.0.2.1
starts=0

# chart KIND PATH: a part of one of the share's objects.
chart() {
    jq -r ".[] | select(.kind == \"$1\" and (.metadata.name | endswith(\"-files\"))) | $2" /pod/objects.json
}

prepare() {
    options=$(chart StorageClass '.mountOptions | join(",")')
    capabilities=$(chart StatefulSet '.spec.template.spec.containers[0].securityContext.capabilities.add | join(",+")')
    mkdir /pod/files/config /pod/files/share
    chart ConfigMap '.data["ganesha.conf"]' >/pod/files/config/ganesha.conf
    cp -a /dev/null /dev/urandom /pod/files/dev
    cp /usr/bin/setpriv /pod/files/usr/bin
    cp /lib/*/libcap-ng.so.0 /pod/files/usr/lib
    modprobe -a loop nfsv4
    mkfs.ext4 -q -b 4096 /tmp/volume 64M
    # Only what the server syncs reaches the volume.
    sysctl -q vm.dirty_writeback_centisecs=0 net.ipv4.ip_forward=1
    # While there is no server, its packets vanish here.
    ip -batch - <<END
address add $WRITER/32 dev lo
address add $GATEWAY/32 dev lo
link add void arp off up type veth peer void-end
link set void-end up
route replace default dev void src $WRITER
END
}

# add_host NAME ADDRESS
add_host() {
    ip -batch - <<END
netns add $1
link add $1 up type veth peer eth0 netns $1
END
    ip -netns "$1" -batch - <<END
link set lo up
link set eth0 up
address add $2/32 dev eth0
route add default via $GATEWAY dev eth0 onlink
END
}

# mount_as NAME ADDRESS [,OPTION]: mounts the share at /NAME, as another client.
mount_as() {
    add_host "$1" "$2" && ip route add "$2" dev "$1" && mkdir "/$1" &&
        nsenter --net="/run/netns/$1" unshare --uts sh -c "hostname $1; mount -t nfs -o $options${3:-} $SERVICE:/ /$1"
}

# masquerade FLAGS: hides the other clients behind the node's address, as network plugins do.
masquerade() {
    nft -f - <<END
flush ruleset
table ip node {
    chain out {
        type nat hook postrouting priority srcnat
        ip saddr 203.0.113.0/24 tcp dport 2049 masquerade $1
    }
}
END
}

# Gives the next server its network, and the volume under a new device number.
move() {
    starts=$((starts + 1))
    pod=pod$starts
    add_host $pod $SERVICE && losetup /dev/loop$starts /tmp/volume && mount -o commit=600 /dev/loop$starts /pod/files/share
}

# Starts the server as a container runtime would. Nobody reaches it yet.
start() {
    nsenter --net=/run/netns/$pod unshare --mount sh -ec "
        mount --rbind /pod/files /mnt; mount -o remount,bind,ro /mnt
        mount -t proc proc /mnt/proc; mount -t tmpfs tmp /mnt/tmp
        exec chroot /mnt setpriv --no-new-privs --bounding-set=-all,+$capabilities serve-share" >/tmp/$pod.log 2>&1 &
    server=$!
    until grep -qs 'SERVER INITIALIZED' /tmp/$pod.log; do
        kill -0 $server || { cat /tmp/$pod.log; return 1; }
        sleep 0.2
    done
}

# connect ADDRESS: lets the clients reach the server, the writer from this address.
connect() {
    ip route add $SERVICE dev $pod src "$1"
}

# Behind a Service, an old connection still leads to the dead machine, so nobody resets it.
silence_old_connection() {
    [ "$old_port" ] && ip -netns $pod rule add to $WRITER dport "$old_port" blackhole
}

# The server's machine dies: it says nothing more, and loses what it has not synced (EXT4_IOC_SHUTDOWN).
crash() {
    old_port=$(ss -Htn state established dst $SERVICE | sed -E 's/[^:]*:([0-9]+).*/\1/')
    ip link delete $pod &&
        perl -e 'open(my $dir, "<", shift); ioctl($dir, 0x8004587d, my $how = pack("L", 2)) or die $!' /pod/files/share &&
        end KILL
}

# Kubelet stops the pod.
stop() {
    end TERM && ip link delete $pod
}

end() {
    kill "-$1" $server
    wait $server
    umount /pod/files/share && losetup --detach /dev/loop$starts
}

# Holds a lock and appends numbered records, each with an fsync, until /tmp/finish exists.
start_writer() {
    mkdir /writer && mount -t nfs -o "$options" $SERVICE:/ /writer || return
    : >/tmp/synced
    perl -MIO::File -MFcntl=:flock -e '
        $| = 1;
        open(my $file, ">", "/writer/records") or die "open: $!";
        flock($file, LOCK_EX) or die "lock: $!";
        for (my $number = 1; !-e "/tmp/finish"; $number++) {
            syswrite($file, "$number\n") && $file->sync or die "write: $!";
            print "$number\n";
            select(undef, undef, undef, 0.2);
        }
        close($file) or die "close: $!"' >/tmp/synced 2>/tmp/error &
    writer=$!
}

# Waits until the writer has synced more records, or has failed.
writes() {
    wanted=$(($(wc -l </tmp/synced) + 3))
    until [ "$(wc -l </tmp/synced)" -ge $wanted ]; do
        ! grep . /tmp/error || return
        sleep 0.5
    done
}

# Another client keeps asking for the writer's lock, and ends with any answer other than a refusal.
start_rival() {
    mount_as rival 192.0.2.2 || return
    while flock --nonblock --conflict-exit-code 9 3 3>>/rival/records; [ $? = 9 ]; do
        : >/tmp/refused
        sleep 1
    done >/dev/console 2>&1 &
    rival=$!
}

# The server answers only after its grace period.
rival_is_refused() {
    rm -f /tmp/refused
    until [ -e /tmp/refused ]; do
        kill -0 $rival || return
        sleep 0.5
    done
}

# Linux asks for a directory's delegation when it checks one again that it has used.
use_directory() {
    grep -q Y /sys/module/nfsv4/parameters/directory_delegations && mkdir /writer/dir || return
    for name in 1 2 3; do
        touch /writer/dir/$name && stat --cached=never /writer/dir && ls -l /writer/dir || return
    done
}

# Rewrites the list of clients as the image with tag 1 leaves it during a grace period.
record_addresses() {
    for client in /pod/files/share/clients/v4recov/*; do
        rm -r "$client" && mkdir "${client%/*}/::ffff:$WRITER-${client##*/}" \
            "${client%/*}/../v4old/::ffff:$GATEWAY-${client##*/}" || return
    done
}

# Waits until the server has found that this many of its two clients have reclaimed their locks.
reclaimed() {
    until grep -F "reclaim complete($1) clid count(2)" /tmp/$pod.log; do
        ! grep 'NOT IN GRACE' /tmp/$pod.log || grep -F "reclaim complete($1) clid count(2)" /tmp/$pod.log || return
        sleep 0.5
    done
}

# The rival gets the lock when the writer has ended, and finds every record.
finish() {
    touch /tmp/finish && wait $writer && wait $rival && flock --nonblock /rival/records cmp /tmp/synced /rival/records
}
