<?xml version="1.0" encoding="UTF-8"?>
<!--
  Configuration of this machine: servers, mounts and the command line. `ozone getconf list` shows every key.
  By default, SCM, OM, one datanode and the S3 gateway run on this machine and accept only local connections.
  For several machines, replace this file with ozone-site.cluster.xml, which stores three copies.
-->
<configuration>
  <property>
    <name>ozone.metadata.dirs</name>
    <value>/var/lib/ozone</value>
  </property>
  <property>
    <name>hdds.datanode.dir</name>
    <value>/var/lib/ozone/hdds</value>
    <description>The disks of the datanode, one directory each, separated by commas.</description>
  </property>
  <property>
    <name>ozone.server.default.replication</name>
    <value>ONE</value>
    <description>One copy: the loss of a disk loses data. THREE requires three datanodes.</description>
  </property>
</configuration>
