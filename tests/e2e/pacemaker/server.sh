# Prepares server $N of two, and defines the test's commands. PostgreSQL will listen on $PORT.

hostname server-$N
ip addr add 192.0.2.$N/24 dev eth1
ip link set eth1 up
other=192.0.2.$((3 - N))
programs=$(echo /usr/lib/postgresql/*/bin)
mkdir -p /srv/db
install -d -o postgres /run/postgresql
# Otherwise both would have nearly the same pids, and the pid file that one leaves could name a process of the other.
echo ${N}0000 >/proc/sys/kernel/ns_last_pid

# A busy host can hold a guest up for seconds, which must not look like a failure.
cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: test
    token: 10000
    consensus: 4000
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
nodelist {
    node {
        nodeid: 1
        name: server-1
        ring0_addr: 192.0.2.1
    }
    node {
        nodeid: 2
        name: server-2
        ring0_addr: 192.0.2.2
    }
}
END

# Unlike in the manual, nothing powers a lost server off, so that only Quoin keeps it from writing. `on-fail` keeps it
# from taking the volume back.
cat >/var/lib/pacemaker/cib/cib.xml <<END
<cib validate-with="none" admin_epoch="0" epoch="1" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="fencing" name="stonith-enabled" value="false"/>
        <nvpair id="load" name="load-threshold" value="1000%"/>
        <nvpair id="election" name="dc-deadtime" value="5s"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <group id="db">
        <meta_attributes id="db-options">
          <nvpair id="stay" name="resource-stickiness" value="INFINITY"/>
        </meta_attributes>
        <primitive id="disk" class="ocf" provider="quoin" type="volume">
          <instance_attributes id="disk-parameters">
            <nvpair id="volume" name="volume" value="db"/>
          </instance_attributes>
          <operations>
            <op id="disk-monitor" name="monitor" interval="10s" on-fail="block"/>
          </operations>
        </primitive>
        <primitive id="files" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="files-parameters">
            <nvpair id="device" name="device" value="/dev/quoin/db"/>
            <nvpair id="directory" name="directory" value="/srv/db"/>
            <nvpair id="fstype" name="fstype" value="ext4"/>
          </instance_attributes>
        </primitive>
        <primitive id="postgres" class="ocf" provider="heartbeat" type="pgsql">
          <instance_attributes id="postgres-parameters">
            <nvpair id="pgctl" name="pgctl" value="$programs/pg_ctl"/>
            <nvpair id="psql" name="psql" value="$programs/psql"/>
            <nvpair id="pgdata" name="pgdata" value="/srv/db/data"/>
            <nvpair id="pgport" name="pgport" value="$PORT"/>
            <nvpair id="logfile" name="logfile" value="/tmp/postgres.log"/>
          </instance_attributes>
        </primitive>
      </group>
    </resources>
    <constraints/>
    <op_defaults>
      <meta_attributes id="operations">
        <nvpair id="timeout" name="timeout" value="240s"/>
      </meta_attributes>
    </op_defaults>
  </configuration>
  <status/>
</cib>
END
chown hacluster:haclient /var/lib/pacemaker/cib/cib.xml

# It copies the empty database of Debian's package, because initdb is slow under emulation.
create_database() {
    agent start &&
        mkfs.ext4 -q /dev/quoin/db &&
        mount /dev/quoin/db /srv/db &&
        cp -a /var/lib/postgresql/*/main /srv/db/data &&
        printf '%s\n' "listen_addresses = '0.0.0.0'" 'recovery_init_sync_method = syncfs' >/srv/db/data/postgresql.conf &&
        printf '%s\n' 'local all all trust' 'host all all samenet trust' >/srv/db/data/pg_hba.conf &&
        umount /srv/db &&
        agent stop
}

start_cluster() {
    quoin attach-daemon >/dev/console 2>&1 &
    busybox syslogd -S -l 6 -O /dev/console
    install -o postgres /dev/null /tmp/postgres.log
    tail -f /tmp/postgres.log >/dev/console 2>&1 &
    corosync >/dev/null 2>&1 || return
    PCMK_logfile=none pacemakerd >/dev/console 2>&1 &
    pacemaker=$!
}

stop_cluster() {
    kill $pacemaker && wait $pacemaker && corosync-cfgtool -H
}

# Whether both servers have joined, and Pacemaker has nothing left to do.
is_settled() {
    [ "$(cibadmin --query --scope status | grep -c 'join="member"')" = 2 ] && crm_resource --wait
}

# Frames for the other server go to nobody.
cut_cable() {
    ip neighbour replace $other lladdr 02:00:00:00:00:00 dev eth1
}

mend_cable() {
    ip neighbour flush dev eth1 nud all
}
