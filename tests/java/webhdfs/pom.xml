<!-- The shaded client of Hadoop 3.5.0 needs this jar for `webhdfs://` (tests/upstream/hadoop-shaded-webhdfs-lacks-jersey.sh).
     scripts/java.sh installs it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ozone.tests</groupId>
  <artifactId>webhdfs</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.hadoop</groupId>
      <artifactId>hadoop-client-minicluster</artifactId>
      <version>3.5.0</version>
      <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
  </dependencies>
</project>
