<?xml version="1.0" encoding="UTF-8"?>
<!--
  Template for a cluster with three or more datanodes. Copy it to ozone-site.xml on every machine, and substitute host
  names for SCM, OM and THIS-MACHINE. /usr/share/doc/ozone/docs/operations/installation.md has the commands that create
  the two certificate files.
-->
<configuration>
  <property><name>ozone.metadata.dirs</name><value>/var/lib/ozone</value></property>
  <property>
    <name>hdds.datanode.dir</name>
    <value>/var/lib/ozone/hdds</value>
    <description>The disks of the datanode, one directory each, separated by commas.</description>
  </property>
  <property><name>ozone.server.default.replication</name><value>THREE</value></property>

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
</configuration>
