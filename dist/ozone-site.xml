<?xml version="1.0" encoding="UTF-8"?>
<!--
  Configuration of this machine: servers, mounts and the command line. `ozone getconf list` shows every key.
  By default, SCM, OM, one datanode and the S3 gateway run on this machine and accept only local connections.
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
    <description>THREE requires three datanodes.</description>
  </property>

  <!--
    For a multi-machine cluster, use the same file on all machines. Enable security, and substitute host names for
    SCM and OM. Only hdds.datanode.client.address, which names the machine itself, differs.
    /usr/share/doc/ozone/packaging.md has the commands that create the two certificate files.

  <property><name>ozone.security.enabled</name><value>true</value></property>
  <property><name>ozone.security.join.certificate.file</name><value>/var/lib/ozone/join.pem</value></property>
  <property><name>ozone.security.client.certificate.file</name><value>/var/lib/ozone/client.pem</value></property>
  <property><name>ozone.scm.client.address</name><value>SCM</value></property>
  <property><name>ozone.scm.block.client.address</name><value>SCM</value></property>
  <property><name>ozone.scm.datanode.address</name><value>SCM</value></property>
  <property><name>ozone.scm.security.service.address</name><value>SCM</value></property>
  <property><name>ozone.om.address</name><value>OM</value></property>
  <property><name>hdds.datanode.client.address</name><value>THIS-MACHINE</value></property>
  <property><name>hdds.datanode.hostname</name><value>THIS-MACHINE</value></property>
  -->
</configuration>
