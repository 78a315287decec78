# Configures Corosync and Pacemaker on one of two servers. It takes $NODELIST, and the node id $FAVOURED.

cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: test
    token: 10000
}
system {
    allow_knet_handle_fallback: yes
    sched_rr: no
}
quorum {
    provider: corosync_votequorum
    device {
        model: net
        votes: 1
        net {
            host: host-3
            tls: off
            algorithm: ffsplit
            tie_breaker: $FAVOURED
        }
    }
}
$NODELIST
END

# The test is the power switch: it removes the request when the other server is off.
cat >/usr/sbin/fence_test <<'END'
#!/bin/sh
case $(sed -n 's/^action=//p') in
    metadata) echo '<resource-agent name="fence_test"><parameters/><actions><action name="off"/></actions></resource-agent>' ;;
    off | reboot) touch /run/fence; while [ -e /run/fence ]; do sleep 0.2; done ;;
esac
END
chmod +x /usr/sbin/fence_test

# A container has no NBD devices. So a service takes its volume as the agent does, and then keeps a connection open.
for volume in db-1 db-2; do
    cat >/etc/systemd/system/$volume.service <<END
[Service]
Environment=QUOIN_IDENTITY=/etc/quoin/pacemaker.pem URI=nbd+unix:///$volume?socket=/run/quoin/nbd.sock
ExecStartPre=quoin volume unpublish $volume --all
ExecStartPre=quoin volume publish $volume %H
ExecStartPre=nbdcopy \$URI null:
ExecStart=sh -c 'sleep infinity | nbdcopy - \$URI'
END
done

service() {
    echo "<primitive id='db-$1' class='systemd' type='db-$1'>
        <operations><op id='start-$1' name='start' interval='0' timeout='100s'/></operations></primitive>"
}

cat >/var/lib/pacemaker/cib/cib.xml <<END
<cib validate-with="none" admin_epoch="0" epoch="1" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="load" name="load-threshold" value="1000%"/>
        <nvpair id="election" name="dc-deadtime" value="5s"/>
        <nvpair id="late-start" name="startup-fencing" value="false"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <primitive id="power" class="stonith" type="fence_test">
        <instance_attributes id="power-parameters">
          <nvpair id="hosts" name="pcmk_host_list" value="host-1 host-2"/>
        </instance_attributes>
      </primitive>
      $(service 1)
      $(service 2)
    </resources>
    <constraints>
      <rsc_location id="home-1" rsc="db-1" node="host-1" score="100"/>
      <rsc_location id="home-2" rsc="db-2" node="host-2" score="100"/>
    </constraints>
  </configuration>
  <status/>
</cib>
END
chown hacluster:haclient /var/lib/pacemaker/cib/cib.xml
systemctl daemon-reload
