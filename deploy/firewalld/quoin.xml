<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Quoin</short>
  <description>Replicated block storage: what the machines of a cluster need from each other. It does not open NBD, iSCSI, the console or the admin ports.</description>
  <!-- The cluster manager and the mover. -->
  <port protocol="tcp" port="7400"/>
  <port protocol="tcp" port="7470"/>
  <!-- The storage nodes of up to 32 disks. A range would include their admin ports. -->
  <port protocol="tcp" port="7410"/>
  <port protocol="tcp" port="7412"/>
  <port protocol="tcp" port="7414"/>
  <port protocol="tcp" port="7416"/>
  <port protocol="tcp" port="7418"/>
  <port protocol="tcp" port="7422"/>
  <port protocol="tcp" port="7424"/>
  <port protocol="tcp" port="7426"/>
  <port protocol="tcp" port="7428"/>
  <port protocol="tcp" port="7430"/>
  <port protocol="tcp" port="7432"/>
  <port protocol="tcp" port="7434"/>
  <port protocol="tcp" port="7436"/>
  <port protocol="tcp" port="7438"/>
  <port protocol="tcp" port="7440"/>
  <port protocol="tcp" port="7442"/>
  <port protocol="tcp" port="7444"/>
  <port protocol="tcp" port="7446"/>
  <port protocol="tcp" port="7448"/>
  <port protocol="tcp" port="7450"/>
  <port protocol="tcp" port="7452"/>
  <port protocol="tcp" port="7454"/>
  <port protocol="tcp" port="7456"/>
  <port protocol="tcp" port="7458"/>
  <port protocol="tcp" port="7460"/>
  <port protocol="tcp" port="7462"/>
  <port protocol="tcp" port="7464"/>
  <port protocol="tcp" port="7466"/>
  <port protocol="tcp" port="7468"/>
  <port protocol="tcp" port="7472"/>
  <port protocol="tcp" port="7474"/>
  <port protocol="tcp" port="7476"/>
</service>
